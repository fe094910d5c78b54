//! The guard: a second process that removes the mounts and the loop device when the first process has ended in any way,
//! even by `kill -9`. Until then it waits for the end of its stdin, which only the first process holds open. The guard
//! does not serve the disk, so it unmounts a dead one.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use crate::stack::{self, DiskPaths};

/// Name of the hidden subcommand.
pub(crate) const SUBCOMMAND: &str = "guard";

/// Starts the guard of the disk at `root`. The guard ends when the returned value is dropped, or with this process.
pub(crate) fn start(root: &std::path::Path) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe().context("cannot find the path of this program")?);
    command.arg(SUBCOMMAND).arg(root);
    // The guard has a process group of its own, so that neither Ctrl-C nor the kill of a process group reaches it.
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
    command.spawn().context("cannot start the guard")
}

/// Runs the guard: waits for the end of the first process, and then cleans up.
pub(crate) fn run(paths: &DiskPaths) {
    let mut input = Vec::new();
    // Nothing is ever sent. An error means the same as the end.
    let _ = std::io::stdin().read_to_end(&mut input);
    stack::tear_down(paths);
}
