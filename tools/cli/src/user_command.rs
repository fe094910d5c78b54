//! The user's own commands, which `ouzel queue work` and `ouzel consume --exec CMD` run. They work on whatever
//! producers send, so a bug in one of them must not hand out our login.

use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;

use anyhow::Result;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{DumpableBehavior, Pid, Signal, kill_process_group, set_dumpable_behavior};
use tokio::process::{Child, Command};

use crate::target::Target;

/// The variables of ours that a command inherits. Any other one may hold a secret or lead to one.
const INHERITED: [&str; 4] = ["OUZEL_CA_FILE", "OUZEL_LOG", "OUZEL_LOG_FORMAT", "OUZEL_TLS"];

/// The source of commands that get the addresses of a cluster, but not our login.
pub(crate) struct Launcher {
    cluster: Target,
}

/// A running command. Dropping it kills the command and its children, unless it has already ended.
pub(crate) struct RunningCommand(Child);

/// The way in which a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Exited(i32),
    Signalled(i32),
}

impl Launcher {
    /// Protects this process from the commands that it is going to start.
    pub(crate) fn new(cluster: Target) -> Result<Launcher> {
        // A command runs as our user, so it could otherwise read our environment, memory and descriptors in /proc.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        // A shell may have passed us a secret, as in `--password-file <(...)`. We keep such descriptors open, because
        // we may have to read them again, or they may hold a lock.
        close_fds::set_fds_cloexec_threadsafe(3, &[]);
        Ok(Launcher { cluster })
    }

    /// Prepares a command for [`RunningCommand::start`].
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        // In a process group of its own, the command does not receive the terminal's Ctrl-C, so it can finish its work.
        command.process_group(0);

        // Our login only comes from `OUZEL_*`. Other secrets, such as `KAFKA_*` or `AWS_*`, are the command's own.
        for (name, _) in std::env::vars_os() {
            if name.as_bytes().starts_with(b"OUZEL_") && !INHERITED.iter().any(|inherited| name == *inherited) {
                command.env_remove(name);
            }
        }

        // Without an address, a nested `ouzel` would use the active profile or the local node's token, which may have
        // more rights than we do.
        command.env("OUZEL_BOOTSTRAP", &self.cluster.address);
        command.envs(self.cluster.admin.iter().map(|admin| ("OUZEL_ADMIN", admin)));
        command
    }
}

impl RunningCommand {
    /// Starts a command from a [`Launcher`], with a new file as its stdin. Unlike a pipe, that cannot end early if we
    /// are killed. It has no name and is kept in memory, so it leaves nothing behind and needs no writable directory.
    pub(crate) fn start<'a>(mut command: Command, input: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Self> {
        let mut file = File::from(memfd_create("ouzel-stdin", MemfdFlags::CLOEXEC)?);
        for part in input {
            file.write_all(part)?;
        }
        file.rewind()?;
        command.stdin(file).spawn().map(RunningCommand)
    }

    pub(crate) async fn wait(mut self) -> io::Result<Ending> {
        let status = self.0.wait().await?;
        Ok(status.code().map_or_else(|| Ending::Signalled(status.signal().unwrap_or_default()), Ending::Exited))
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // A child that has been waited for has no id, so this cannot hit a process that has reused the number.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exit code {code}"),
            Self::Signalled(signal) => write!(f, "killed by signal {signal}"),
        }
    }
}
