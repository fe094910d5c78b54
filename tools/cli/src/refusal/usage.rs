//! Words the error of an invalid command line: one line, without the terms of Rust, and with a suggestion if the user
//! typed what another tool would accept.

use std::ffi::OsString;

use clap::Command;
use clap::error::Error;

use super::suggestion::{self, Suggestion, command_of};

/// Messages of Rust's number parsers, and their replacements.
const NUMBERS: [(&str, &str); 4] = [
    ("invalid digit found in string", "expected a whole number, like 5"),
    ("cannot parse integer from empty string", "expected a whole number, like 5"),
    ("number too large to fit in target type", "the number is too large"),
    ("number too small to fit in target type", "the number is too small"),
];

/// Returns the problem with the corrected line, or else with any hints and the command that shows the help.
pub(super) fn line(root: &Command, error: &Error, words: &[OsString]) -> String {
    let text = error.to_string();
    let lines =
        text.lines().take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"));
    let (tips, problem): (Vec<&str>, Vec<&str>) =
        lines.map(str::trim).filter(|line| !line.is_empty()).partition(|line| line.starts_with("tip: "));
    let problem = without_rust(problem.join(" "));
    let mut hints = match suggestion::for_usage(root, words) {
        Suggestion::Line(question) => return format!("{problem}; {question}"),
        Suggestion::Hints(hints) => hints,
    };

    if hints.is_empty() {
        // clap's tips about `--` never help: the word was meant as a flag, or as the value of one.
        hints.extend(tips.iter().find(|tip| tip.contains("similar")).map(|tip| tip.replacen("tip: ", "", 1)));
    }
    let command = format!("{} {}", root.get_name(), command_of(root, words).names);
    hints.push(format!("see `{} --help`", command.trim_end()));
    format!("{problem}; {}", hints.join("; "))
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
            ("topic list --brokers a:1", "`ouzel topic list --bootstrap a:1`"),
            ("bench verify --rounds 0", "expected at least 1"),
            ("top --interval-ms 5", "expected at least 100"),
            ("produce t -p 99999999999", "too large"),
            ("produce", "<TOPIC>"),
            ("nonsense", "nonsense"),
            ("consume t --from yesterday", "RFC 3339"),
            ("consume t --count -5", "'--count <N>': expected a whole number"),
            ("consume t --untill end", "--until'"),
            ("topic consume t", "did you mean `ouzel consume t`?"),
            ("-b a:1 -C -t orders", "did you mean `ouzel consume -t orders -b a:1`?"),
        ] {
            let line = refusal_of(text);
            assert!(line.contains(expected) && !line.contains('\n'), "{line}");
        }
    }
}
