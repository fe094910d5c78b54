//! Words the error of an invalid command line: one line, without the terms of Rust, and with ouzel's spelling for the
//! flags of Kafka's scripts, rpk and kcat. Pure.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, Error, ErrorKind};

/// Words of other tools: the start of ouzel's command, the words, and the replacement. The first row that fits counts.
const HINTS: &[(&str, &str, &str)] = &[
    ("consume", "--from-beginning", "--from earliest"),
    ("consume", "--max-messages --num", "--count N"),
    ("consume", "--partitions", "--partition 0,1"),
    ("consume", "--include --whitelist --regex -r --pattern", "a pattern as the topic, like 'orders.*'"),
    ("consume", "--property --formatter-property --formatter", "--print timestamp,headers,key or --format"),
    ("consume", "--meta-only --pretty-print", "--format json or a format string"),
    ("consume", "--follow --tail", "--last N to print the last records, or --from -N to keep following"),
    ("consume", "-Z", "--null TEXT"),
    ("produce", "--property --reader-property", "--key-separator, --header, --file or --format json"),
    ("produce", "--compression-codec", "--compression CODEC"),
    ("produce", "--request-required-acks", "--acks all"),
    ("produce", "--output-format -o", "--verbose"),
    ("produce", "-l", "stdin for the lines of a file, or --file for a whole file"),
    ("topic", "--replicas", "--replication-factor R"),
    ("topic", "--topic-config --add-config --set", "--config KEY=VALUE"),
    ("topic", "--delete-config", "--config KEY="),
    ("topic", "--topic -t", "the name without a flag, like `ouzel topic describe orders`"),
    ("topic", "--create --list --describe --alter --delete", "a command without dashes, like `ouzel topic list`"),
    ("topic", "add-partitions alter-config", "`ouzel topic alter`"),
    ("topic", "trim trim-prefix truncate purge empty", "`ouzel topic delete-records`"),
    ("topic", "--regex -r", "a pattern as the topic, like 'orders.*'"),
    ("group", "--group -g", "the name without a flag, like `ouzel group describe billing`"),
    ("group", "--list --describe --delete", "a command without dashes, like `ouzel group list`"),
    ("group", "seek --reset-offsets", "`ouzel group reset-offsets`"),
    ("group", "offset-delete --delete-offsets", "`ouzel group delete-offsets`"),
    ("group", "--to --to-datetime --by-duration", "--to-earliest, --to-latest, --to-offset N or --to-time -1h"),
    ("group", "--dry-run --all-topics", "no flag, because this is the default"),
    ("group", "--topics", "--topic for each topic"),
    ("cluster", "info health metadata", "`ouzel cluster status`"),
    ("cluster config", "--set --add-config --alter", "KEY=VALUE without a flag"),
    ("config", "set", "`ouzel cluster config retention.ms=3d` for a cluster, or --set KEY=VALUE"),
    ("user", "--password --new-password", "--new-password-file FILE, because others can read arguments"),
    ("acl", "--allow-principal --principal", "--user USER"),
    ("acl", "--deny-principal", "--user USER --deny"),
    ("acl", "--producer --consumer", "--preset producer or --preset consumer"),
    ("acl", "--resource-pattern-type", "--topic-prefix or --group-prefix"),
    ("serve", BROKER_FLAGS, "--join HOST:PORT to join a cluster"),
    ("serve", "--override", "--set KEY=VALUE"),
    ("", "--bootstrap-server --broker-list --brokers --zookeeper -X", "--bootstrap HOST:PORT"),
    ("", "--command-config --consumer.config --producer.config -F", "--profile NAME"),
    ("", "--password --sasl-password", "--password-file FILE or OUZEL_PASSWORD, because others can read arguments"),
    ("", "--token", "--token-file FILE, because others can read arguments"),
    ("", "consume -C", "`ouzel consume TOPIC`"),
    ("", "produce -P", "`ouzel produce TOPIC`"),
    ("", "-L", "`ouzel topic list` or `ouzel cluster status`"),
    ("", "-J --format", "--json"),
];
const BROKER_FLAGS: &str = "--bootstrap -b --bootstrap-server --brokers -X";

/// Messages of Rust's number parsers, and their replacements.
const NUMBERS: [(&str, &str); 4] = [
    ("invalid digit found in string", "expected a whole number, like 5"),
    ("cannot parse integer from empty string", "expected a whole number, like 5"),
    ("number too large to fit in target type", "the number is too large"),
    ("number too small to fit in target type", "the number is too small"),
];

/// Returns the problem, a hint if there is one, and the command that shows the help.
pub(super) fn line(root: &Command, error: &Error, words: &[OsString]) -> String {
    let command = command_of(root, words);
    let text = error.to_string();
    let lines =
        text.lines().take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"));
    let (tips, problem): (Vec<&str>, Vec<&str>) =
        lines.map(str::trim).filter(|line| !line.is_empty()).partition(|line| line.starts_with("tip: "));
    // clap's tips about `--` never help: the word was meant as a flag, or as the value of one.
    let tip = tips.iter().find(|tip| tip.contains("similar")).map(|tip| tip.replacen("tip: ", "; ", 1));
    let hint = hint(error, &command).map(|hint| format!("; use {hint}")).or(tip).unwrap_or_default();
    format!("{}{hint}; see `{command} --help`", without_rust(problem.join(" ")))
}

/// Returns the command that the words name, from the name of the binary on.
fn command_of(root: &Command, words: &[OsString]) -> String {
    let mut command = root;
    let mut names = vec![root.get_name()];
    for word in words {
        if let Some(below) = command.find_subcommand(word) {
            command = below;
            names.push(below.get_name());
        }
    }
    names.join(" ")
}

fn hint(error: &Error, command: &str) -> Option<&'static str> {
    let word = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg)?.to_string(),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand)?.to_string(),
        _ => return None,
    };
    let is_here = |start: &str| start.split_whitespace().all(|name| command.split(' ').any(|given| given == name));
    let row = HINTS.iter().find(|(start, words, _)| is_here(start) && words.split(' ').any(|known| known == word));
    row.map(|(.., hint)| *hint)
}

/// Rewords the messages about numbers, such as `0 is not in 1..=4294967295`.
fn without_rust(problem: String) -> String {
    if let Some((flag, reason)) = problem.rsplit_once(": ")
        && let Some((least, most)) = reason.split_once(" is not in ").and_then(|(_, range)| range.split_once(".."))
    {
        // The largest number of a type is no limit of ouzel.
        let is_limit = |most: &u64| *most != u64::from(u16::MAX) && *most < u64::from(u32::MAX);
        let given: Option<i128> = reason.split(' ').next().and_then(|given| given.parse().ok());
        return match most.trim_start_matches('=').parse().ok().filter(is_limit) {
            Some(most) => format!("{flag}: expected {least} to {most}"),
            None if given < least.parse().ok() => format!("{flag}: expected at least {least}"),
            None => format!("{flag}: the number is too large"),
        };
    }
    NUMBERS.iter().fold(problem, |problem, (of_rust, plain)| problem.replace(of_rust, plain))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    fn refusal_of(text: &str) -> String {
        let words: Vec<OsString> = ["ouzel"].into_iter().chain(text.split_whitespace()).map(Into::into).collect();
        line(&Cli::command(), &Cli::from_words(&words).expect_err(text), &words)
    }

    #[test]
    fn a_refused_command_line_is_one_line_that_names_its_help() {
        for (text, expected) in [
            ("topic create orders --xyzzy", "found; see `ouzel topic create --help`"),
            ("topic create orders --partitions 0", "expected 1 to 10000; see `ouzel topic create --help`"),
            ("topic alter orders --partitions -1", "expected 1 to 10000"),
            ("topic list --brokers a:1", "use --bootstrap"),
            ("bench verify --rounds 0", "expected at least 1"),
            ("top --interval-ms 5", "expected at least 100"),
            ("produce t -p 99999999999", "too large"),
            ("produce", "<TOPIC>"),
            ("nonsense", "nonsense"),
            ("consume t --from yesterday", "RFC 3339"),
            ("consume t --count -5", "'--count <N>': expected a whole number"),
            ("consume t --untill end", "--until'"),
            ("topic consume t", "use `ouzel consume TOPIC`"),
            ("-b a:1 -C -t orders", "use `ouzel consume TOPIC`"),
        ] {
            let line = refusal_of(text);
            assert!(line.contains(expected) && !line.contains('\n'), "{line}");
        }
    }

    #[test]
    fn every_flag_of_another_tool_gets_its_hint() {
        for (command, words, hint) in HINTS {
            for word in words.split(' ').filter(|word| !["consume", "produce"].contains(word)) {
                let line = refusal_of(&format!("{command} {word}"));
                assert!(line.contains(&format!("; use {hint};")), "{line}");
            }
        }
    }
}
