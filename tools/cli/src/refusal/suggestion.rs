//! Turns a command line that was typed out of habit into one that can be pasted. It fixes one word at a time with the
//! table in `habits`, and only suggests a line that the parser accepts.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;

use clap::Command;
use clap::error::{ContextKind, Error, ErrorKind};

use super::habits::{Fix, fix_of};
use crate::connect::bootstrap_behind_command;
use crate::profile;
use crate::shell::shell_word;
use crate::target::{KAFKA_PORT, LOCAL_KAFKA, with_port};

/// The most fixes for one command line, so that rows that lead to each other cannot loop.
const FIXES_MAX: usize = 16;
/// The flags whose value may be a wildcard.
const WILDCARD_FLAGS: [&str; 7] = ["--topic", "-t", "--skip-topic", "--group", "--skip-group", "--user", "--host"];
/// The flags that take an address, and their counterparts that take a profile.
const PROFILE_FLAGS: [(&str, &str); 3] =
    [("--source", "--source-profile"), ("--bootstrap", "--profile"), ("-b", "--profile")];

/// What to tell the user about a rejected command line.
pub(super) enum Suggestion {
    /// A question with the whole corrected line.
    Line(String),
    /// The fixes that are known, if they do not add up to a valid line.
    Hints(Vec<String>),
}

/// Returns the suggestion for a command line that cannot be parsed.
pub(super) fn for_usage(root: &Command, words: &[OsString]) -> Suggestion {
    let Some(mut line) = Line::new(words) else { return Suggestion::Hints(Vec::new()) };
    let typed = line.words.clone();
    let mut hints: Vec<String> = Vec::new();
    for _ in 0..FIXES_MAX {
        let Some(error) = error_of(root, &line.words) else { return Suggestion::Line(line.question()) };
        let Some(word) = rejected_word(&error) else {
            if line.words != typed && line.default_to_list(root, error.kind()) || line.unflag_topic(root, &error) {
                continue;
            }
            break;
        };

        let Some(fix) = line.fix(root, &word) else {
            // The last fix has brought in a word that this command does not have either.
            if !typed.iter().any(|given| given.starts_with(&word)) {
                return Suggestion::Hints(Vec::new());
            }
            break;
        };
        match fix {
            Fix::Advice(advice) => {
                hints.push(advice.to_owned());
                break;
            }
            Fix::Word(flag) | Fix::Address(flag) if flag.starts_with('-') => hints.push(format!("use {flag}")),
            _ => {}
        }
    }

    let command = command_of(root, &line.words).names;
    if !command.is_empty() && command != command_of(root, &typed).names {
        hints.insert(0, format!("use `{} {command}`", root.get_name()));
    }
    hints.dedup();
    Suggestion::Hints(hints)
}

/// Returns a question for a command that has failed with `error` because a valid argument was meant as something else:
/// a count as a topic, or a profile as a host.
pub(super) fn for_failure(root: &Command, words: &[OsString], error: &str) -> Option<String> {
    let mut line = Line::new(words)?;
    let is_count = |word: &String| word.parse::<u64>().is_ok() && error.starts_with(&format!("topic {word} does not"));
    if let Some(at) = line.words.iter().position(is_count) {
        line.words.insert(at, "--count".to_owned());
    } else {
        let is_host = |name: &String| error.contains(&format!(" {name}:{KAFKA_PORT}"));
        let name = profile::names().ok()?.into_iter().find(is_host)?;
        let (at, flag) = PROFILE_FLAGS.iter().find_map(|(address_flag, profile_flag)| {
            let at = line.words.iter().position(|word| is_spelling_of(address_flag, word))?;
            line.detach_value(at, address_flag);
            (line.words.get(at + 1) == Some(&name)).then_some((at, profile_flag))
        })?;
        line.words[at] = (*flag).to_owned();
        line.reason = Some(format!("{name} is a profile"));
    }
    error_of(root, &line.words).is_none().then(|| line.question())
}

/// The command that a line names.
pub(super) struct NamedCommand {
    /// Its names, without that of the binary.
    pub(super) names: String,
    /// The positions of those names in the line.
    positions: Vec<usize>,
    has_subcommands: bool,
}

/// Returns the command that the words name.
pub(super) fn command_of(root: &Command, words: &[impl AsRef<std::ffi::OsStr>]) -> NamedCommand {
    let mut command = root;
    let mut names = Vec::new();
    let mut positions = Vec::new();
    for (at, word) in words.iter().enumerate().skip(1) {
        if let Some(below) = command.find_subcommand(word) {
            command = below;
            names.push(below.get_name());
            positions.push(at);
        }
    }
    NamedCommand { names: names.join(" "), positions, has_subcommands: command.has_subcommands() }
}

/// A command line that is being fixed.
struct Line {
    /// The words, starting with the binary.
    words: Vec<String>,
    /// The arguments that belong on stdin.
    input: Vec<String>,
    /// What went wrong, if the corrected line does not make that obvious.
    reason: Option<String>,
}

impl Line {
    /// Returns `None` if a word is not text, and so cannot be printed.
    fn new(words: &[OsString]) -> Option<Line> {
        let words = bootstrap_behind_command(words.to_vec()).into_iter().map(|word| word.into_string().ok());
        Some(Line { words: words.collect::<Option<_>>()?, input: Vec::new(), reason: None })
    }

    fn question(&self) -> String {
        let reason = self.reason.as_ref().map(|reason| format!("{reason}, so ")).unwrap_or_default();
        format!("{reason}did you mean `{self}`?")
    }

    /// Applies the fix for a rejected word, and returns it.
    fn fix(&mut self, root: &Command, word: &str) -> Option<Fix> {
        let at = (1..self.words.len()).find(|&at| {
            is_spelling_of(word, &self.words[at])
                && error_of(root, &self.words[..=at])
                    .is_some_and(|error| rejected_word(&error).as_deref() == Some(word))
        })?;
        self.detach_value(at, word);
        let command = command_of(root, &self.words[..at]);
        let fix_at = |at: usize| Some((at, fix_of(&command.names, command.has_subcommands, &self.words[at])?));

        // kcat and Kafka's scripts select the action with a flag, which may come after the flags that depend on it.
        let later_flags = (at..self.words.len()).filter(|&at| word.starts_with('-') && self.words[at].starts_with('-'));
        let is_action = |(_, fix): &(usize, Fix)| matches!(fix, Fix::Command(_) | Fix::Subcommand);
        let (at, fix) = later_flags.filter_map(fix_at).find(is_action).or_else(|| fix_at(at))?;

        match fix {
            Fix::Word(words) => self.replace(at..at + 1, words),
            Fix::Command(names) => self.switch_command(&command, at, names),
            Fix::Subcommand => {
                let names = format!("{} {}", command.names, self.words[at].trim_start_matches('-'));
                self.switch_command(&command, at, &names);
            }
            Fix::Verb => self.put_noun_first(root, at),
            Fix::Address(flag) => self.merge_address(at, flag)?,
            Fix::Stdin => self.input.push(self.words.remove(at)),
            Fix::ConfigFile => {
                Path::new(word).extension().filter(|extension| *extension == "toml" || *extension == "properties")?;
                self.replace(at..at, "--config");
            }
            Fix::Quote => self.restore_wildcard(at)?,
            Fix::Advice(_) => {}
        }
        Some(fix)
    }

    /// Completes a line that names a kind of thing but no particular one, like `topics` or `get topics`. Returns
    /// whether it was such a line.
    fn default_to_list(&mut self, root: &Command, problem: ErrorKind) -> bool {
        let Some(&last) = command_of(root, &self.words).positions.last() else { return false };
        match problem {
            ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                self.replace(last + 1..last + 1, "list");
            }
            ErrorKind::MissingRequiredArgument if self.words[last] == "describe" => {
                self.replace(last..last + 1, "list")
            }
            _ => return false,
        }
        true
    }

    /// Makes the topic the first argument in a line like `produce -t orders hello`, where the parser would take `hello`
    /// for a second topic. Returns whether it was such a line.
    fn unflag_topic(&mut self, root: &Command, error: &Error) -> bool {
        let command = command_of(root, &self.words);
        let flag = self.words.windows(2).position(|pair| pair[0] == "-t" || pair[0] == "--topic");
        let (Some(at), "produce", ErrorKind::ArgumentConflict) = (flag, &*command.names, error.kind()) else {
            return false;
        };
        self.words.remove(at);
        let topic = self.words.remove(at);
        self.words.insert(command.positions[0] + 1, topic);
        true
    }

    /// Splits `--port=9092` and `-p9092` into the flag and its value, and `-Ce` into two flags.
    fn detach_value(&mut self, at: usize, flag: &str) {
        let rest = self.words[at].split_off(flag.len());
        match rest.strip_prefix('=') {
            Some(value) => self.words.insert(at + 1, value.to_owned()),
            None if rest.is_empty() => {}
            None if rest.len() <= 2 && rest.chars().all(char::is_alphabetic) => {
                self.words.insert(at + 1, format!("-{rest}"));
            }
            None => self.words.insert(at + 1, rest),
        }
    }

    fn replace(&mut self, range: std::ops::Range<usize>, words: &str) {
        self.words.splice(range, words.split_whitespace().map(str::to_owned));
    }

    fn switch_command(&mut self, old: &NamedCommand, at: usize, names: &str) {
        self.words.remove(at);
        for &position in old.positions.iter().rev() {
            self.words.remove(position);
        }
        self.replace(1..1, names);
    }

    fn put_noun_first(&mut self, root: &Command, at: usize) {
        let is_noun = |word: &String| {
            let is_command = root.find_subcommand(word).is_some();
            is_command || !word.starts_with('-') && matches!(fix_of("", true, word), Some(Fix::Command(_)))
        };
        if self.words.get(at + 1).is_some_and(is_noun) {
            self.words.swap(at, at + 1);
        } else {
            self.replace(at..at, "topic");
        }
    }

    fn merge_address(&mut self, at: usize, flag: &str) -> Option<()> {
        let given = self.words.get(at + 1)?.clone();
        let given = given.split_once("://").map_or(&*given, |(_, rest)| rest);
        // A URL's password must not be printed.
        let given = given.rsplit('@').next()?;
        self.words.splice(at..at + 2, [flag.to_owned(), LOCAL_KAFKA.to_owned()]);
        let first = self.words.iter().position(|word| word == flag)?;
        if first < at {
            self.words.drain(at..at + 2);
        }

        let earlier = with_port(self.words.get(first + 1)?, KAFKA_PORT);
        let (host, port) = earlier.rsplit_once(':')?;
        // Besides a plain port, there are Kafka's `:9092` and Docker's `19092:9092`.
        let given_port = given.strip_prefix(':').unwrap_or(given).split(':').next()?.parse::<u16>();
        self.words[first + 1] = match given_port {
            Ok(port) => format!("{host}:{port}"),
            Err(_) if given.bytes().all(|byte| byte.is_ascii_digit()) => return None,
            Err(_) => with_port(given, port.parse().ok()?),
        };
        Some(())
    }

    /// Replaces the file names after a flag with the pattern that they came from. `at` is the second of them.
    fn restore_wildcard(&mut self, at: usize) -> Option<()> {
        let start =
            at.checked_sub(1).filter(|&start| start > 0 && WILDCARD_FLAGS.contains(&&*self.words[start - 1]))?;
        let count = self.words[start..].iter().take_while(|word| Path::new(word).exists()).count();
        let [first, others @ ..] = &self.words[start..start + count] else { return None };
        others.first()?;

        let entries = std::fs::read_dir(".").ok()?.flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let visible: Vec<String> = names.filter(|name| !name.starts_with('.')).collect();
        let mut prefix = if count == visible.len() { String::new() } else { first.clone() };
        while !others.iter().all(|name| name.starts_with(&prefix)) {
            prefix.pop();
        }
        // A pattern that would have matched other files too is not what the user typed, and might select too much.
        if visible.iter().filter(|name| name.starts_with(&prefix)).count() != count {
            return None;
        }

        self.words.splice(start..start + count, [format!("{prefix}*")]);
        self.reason = Some("the shell expands * to file names unless it is in quotes".to_owned());
        Some(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments = self.words[1..].iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
        let text = self.input.join(" ");
        let input = shell_word(&text);
        if self.input.is_empty() {
            write!(f, "ouzel {arguments}")
        } else if Path::new(&text).is_file() {
            write!(f, "ouzel {arguments} < {input}")
        } else if text.contains('\\') {
            // The `echo` of some shells would interpret the backslash.
            write!(f, "printf '%s\\n' {input} | ouzel {arguments}")
        } else {
            write!(f, "echo {input} | ouzel {arguments}")
        }
    }
}

/// Returns the reason why the parser rejects a line. Asking for help is not an error.
fn error_of(root: &Command, words: &[String]) -> Option<Error> {
    let words = bootstrap_behind_command(words.iter().map(Into::into));
    root.clone().try_get_matches_from(words).err().filter(|error| error.kind() != ErrorKind::DisplayHelp)
}

fn rejected_word(error: &Error) -> Option<String> {
    match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg).map(ToString::to_string),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand).map(ToString::to_string),
        _ => None,
    }
}

/// Returns whether `given` is the word itself, or that flag with a value attached.
fn is_spelling_of(word: &str, given: &str) -> bool {
    let is_short_flag = word.starts_with('-') && word.len() == 2;
    let rest = given.strip_prefix(word);
    rest.is_some_and(|rest| rest.is_empty() || is_short_flag || word.starts_with("--") && rest.starts_with('='))
}
