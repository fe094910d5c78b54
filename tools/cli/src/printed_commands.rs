//! A test only: the binary accepts every command that the product prints or that its documents name. The commands are
//! taken from the help, from the sources that print them, and from README and docs.

use std::path::Path;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::args::Cli;
use crate::commands::kafka_tool::{self, Tool};

/// Paths with commands in backticks, from the root of the repository. Decisions are excluded: they record history, and
/// commands change.
const SOURCES: [&str; 17] = [
    "README.md",
    "docs",
    "tools/cli/src",
    "client/src",
    "broker/core/src",
    "broker/remote/src",
    "broker/bucket/src",
    "broker/admin/src",
    "broker/groups/src",
    "broker/server/src",
    "runtime/src",
    "storage/src",
    "bench/src",
    "broker/admin-api/src",
    "tools/migration/src",
    "tools/mirror/src",
    "tools/toolkit/src",
];
const HISTORY: &str = "docs/decisions";

/// Start of a command in backticks. It is escaped, so that this file itself does not contain one.
const IN_BACKTICKS: &str = "\u{60}ouzel ";

/// Texts that end a command within a line of a shell.
const ENDS: [&str; 6] = [" |", " >", " <", " &&", " #", "  "];

#[test]
fn the_binary_accepts_every_printed_command() {
    let mut commands = Vec::new();
    examples(&Cli::command(), &mut commands);
    let of_help = commands.len();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    SOURCES.iter().for_each(|source| collect(&root, Path::new(source), &mut commands));
    assert!(of_help > 40 && commands.len() > of_help + 60, "{of_help} and {} commands", commands.len());
    let wrong: Vec<String> = commands.iter().filter_map(|(source, line)| judge(source, line)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Collects the examples in the help of a command and of its subcommands.
fn examples(command: &clap::Command, commands: &mut Vec<(String, String)>) {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    commands.extend(in_shell(&help).map(|line| (format!("{} --help", command.get_name()), line)));
    command.get_subcommands().for_each(|below| examples(below, commands));
}

/// Collects the commands in a file, or in all files below a directory.
fn collect(root: &Path, source: &Path, commands: &mut Vec<(String, String)>) {
    let path = root.join(source);
    if path.is_dir() {
        let entries = std::fs::read_dir(&path).expect("a directory of the repository");
        let entries = entries.map(|entry| source.join(entry.expect("an entry").file_name()));
        entries.filter(|entry| *entry != Path::new(HISTORY)).for_each(|entry| collect(root, &entry, commands));
        return;
    }
    let is_document = path.extension().is_some_and(|extension| extension == "md");
    if !is_document && path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let text = std::fs::read_to_string(&path).expect("a file of the repository");
    let name = source.display().to_string();
    if is_document {
        let blocks = text.split("```").skip(1).step_by(2).filter(|block| block.starts_with("sh"));
        commands.extend(blocks.flat_map(in_shell).map(|line| (name.clone(), line)));
    }
    // A string may continue in the next line.
    let joined: String = text
        .split("\\\n")
        .enumerate()
        .fold(String::new(), |joined, (index, part)| joined + if index == 0 { part } else { part.trim_start() });
    let in_backticks = joined.split(IN_BACKTICKS).skip(1).filter_map(|rest| rest.split_once('`'));
    commands.extend(in_backticks.map(|(words, _)| (name.clone(), format!("ouzel {words}"))));
}

/// Returns the commands of this binary among the lines of a shell.
fn in_shell(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter_map(|line| {
        let line = line.trim_start();
        let start = if line.starts_with("ouzel ") { 0 } else { line.find("| ouzel ")? + 2 };
        Some(line[start..].to_owned())
    })
}

/// Returns the fault of a command, if there is one. A command that is only named, without its required arguments, is
/// correct.
fn judge(source: &str, line: &str) -> Option<String> {
    let end = ENDS.iter().filter_map(|end| line.find(end)).min().unwrap_or(line.len());
    let line = line[..end].split('\'').enumerate();
    // A text in quotes is one word.
    let words = line.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    let words = words.filter(|word| *word != "...");
    let words: Vec<String> = words.map(filled_in).collect();
    // The ready line of a broker is no command.
    if words.get(1).is_some_and(|word| word == "ready") {
        return None;
    }
    let is_tool = words.get(1).is_some_and(|word| word == kafka_tool::COMMAND);
    let error = if is_tool { Tool::try_parse_from(&words[1..]).err() } else { Cli::try_parse_from(&words).err() };
    match error.map(|error| error.kind()) {
        None
        | Some(
            ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            | ErrorKind::MissingSubcommand
            | ErrorKind::MissingRequiredArgument,
        ) => None,
        Some(kind) => Some(format!("{source}: `{}`: {kind}", words.join(" "))),
    }
}

/// Replaces placeholders in braces by a name, and those of a node, a partition, an offset and an id by a number.
fn filled_in(word: &str) -> String {
    let numbers = ["{node}", "{index}", "{partition}", "{end}", "{id}"];
    let word = numbers.iter().fold(word.to_owned(), |word, number| word.replace(number, "1"));
    let mut parts = word.split('{');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |filled, part| filled + "name" + part.split_once('}').map_or("", |(_, rest)| rest))
}
