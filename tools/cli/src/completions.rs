//! `ouzel completions`: prints the completions of a shell, generated from `args.rs`. Runs on the CLI's main thread.

use anyhow::{Context, Result};
use clap::CommandFactory;
use clap_complete::generate;
use serde_json::json;

use crate::args::{Cli, CompletionsArgs};
use crate::output::{Output, print_json};

pub(crate) fn run(args: &CompletionsArgs, json: bool) -> Result<()> {
    let mut script = Vec::new();
    generate(args.shell, &mut Cli::command(), "ouzel", &mut script);
    if json {
        let script = String::from_utf8(script).context("the completions are not UTF-8")?;
        return print_json(&json!({ "shell": args.shell.to_string(), "script": script }));
    }
    let mut output = Output::new();
    output.write(&script)?;
    output.flush()
}
