//! `ouzel man`: writes one man page for each command, from the texts of `--help`. Runs on the CLI's main thread.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_mangen::Man;
use serde_json::json;

use crate::output::print_json;

/// `ouzel man`.
#[derive(Debug, Args)]
#[command(after_help = "Writes one page per command, in section 1. The Debian package installs them for you.\n\n\
                        Examples:\n  \
                        ouzel man ~/.local/share/man/man1\n  \
                        ouzel man /tmp/man && man -l /tmp/man/ouzel-serve.1")]
pub(crate) struct ManArgs {
    /// Output directory; created if it is missing
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

pub(crate) fn run(args: &ManArgs, root: Command, json: bool) -> Result<()> {
    let dir = &args.dir;
    let mut command = root.disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    let written = std::fs::create_dir_all(dir).and_then(|()| write(&command, dir, &mut pages));
    written.with_context(|| format!("cannot write man pages to {}; choose a writable directory", dir.display()))?;
    if json { print_json(&json!({ "dir": dir.display().to_string(), "pages": pages })) } else { Ok(()) }
}

/// Writes the page of a command and those of its subcommands.
fn write(command: &Command, dir: &Path, pages: &mut Vec<String>) -> io::Result<()> {
    let man = Man::new(command.clone());
    pages.push(man.get_filename());
    man.generate_to(dir)?;
    command.get_subcommands().filter(|below| !below.is_hide_set()).try_for_each(|below| write(below, dir, pages))
}
