//! The user's own commands, which `ouzel queue work` and `ouzel consume --exec CMD` run. They work on whatever
//! producers send, so a bug in one of them must not hand out our login.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use anyhow::Result;
use rustix::process::{DumpableBehavior, Pid, Signal, kill_process_group, set_dumpable_behavior};
use tokio::process::{Child, Command};

use crate::target::Target;

/// The variables of ours that a command inherits. Any other one may hold a secret or lead to one.
const INHERITED: [&str; 4] = ["OUZEL_CA_FILE", "OUZEL_LOG", "OUZEL_LOG_FORMAT", "OUZEL_TLS"];

/// Hides our environment, memory and descriptors in /proc, where a command could read them because it runs as our user.
pub(crate) fn hide_this_process() -> Result<()> {
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Prepares a command that gets the addresses of the cluster, but no login.
pub(crate) fn prepare(program: impl AsRef<OsStr>, cluster: &Target) -> Command {
    let mut command = Command::new(program);
    // In a process group of its own, the command does not receive the terminal's Ctrl-C, so it can finish its work.
    command.process_group(0);

    for (name, _) in std::env::vars_os() {
        if name.as_bytes().starts_with(b"OUZEL_") && !INHERITED.iter().any(|inherited| name == *inherited) {
            command.env_remove(name);
        }
    }

    // Without an address, a nested `ouzel` would use the active profile or the local node's token, which may have more
    // rights than we do.
    command.env("OUZEL_BOOTSTRAP", &cluster.address);
    command.envs(cluster.admin.iter().map(|admin| ("OUZEL_ADMIN", admin)));
    command
}

/// Kills a command from [`prepare`] and its children, unless it has already ended.
pub(crate) fn kill(child: &Child) {
    // A child that has been waited for has no id, so this cannot hit a process that has reused the number.
    if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        let _ = kill_process_group(group, Signal::KILL);
    }
}
