//! Builds the arguments of one of ouzel's commands from flags.

use anyhow::{Result, anyhow};
use clap::{Args, Command};

/// Parses the flags that have a value. An error names the command.
pub(super) fn translate<A: Args>(command: &'static str, flags: &[(&str, Option<&str>)]) -> Result<A> {
    let words = flags.iter().filter_map(|(flag, value)| value.map(|value| format!("--{flag}={value}")));
    let matches = A::augment_args(Command::new(command).no_binary_name(true)).try_get_matches_from(words);
    matches.and_then(|matches| A::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        anyhow!("{} of {command}", text.trim_start_matches("error: ").lines().next().unwrap_or_default())
    })
}
