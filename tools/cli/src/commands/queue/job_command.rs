//! The child process that `ouzel queue work` runs for one job.

use std::ffi::OsStr;
use std::fmt;
use std::io::Cursor;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ouzel_client::Job;
use rustix::fs::{Access, access};
use tokio::io::AsyncWriteExt;
use tokio::process::Child;
use tokio::time::sleep;

use super::args::QueueWorkArgs;
use crate::record_json::headers_as_json;
use crate::target::Target;
use crate::user_command;

/// The largest key or list of headers that goes into the environment. Linux refuses to start a program with a much
/// larger variable, which would let a single job stop every worker.
const VARIABLE_BYTES_MAX: usize = 32 * 1024;

/// A running command. Dropping it kills the command and its children.
pub(super) struct JobCommand {
    child: Child,
    input: Bytes,
}

/// The way in which a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Exited(i32),
    Signalled(i32),
    TimedOut,
}

impl JobCommand {
    /// Fails unless the command's program exists and is executable.
    pub(super) fn check_program(args: &QueueWorkArgs) -> Result<()> {
        let program = Path::new(&args.command[0]);
        let is_executable = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
        let is_found = match std::env::var_os("PATH") {
            _ if program.as_os_str().as_bytes().contains(&b'/') => is_executable(program),
            Some(path) => std::env::split_paths(&path).any(|directory| is_executable(&directory.join(program))),
            // The C library has a search path of its own.
            None => true,
        };
        ensure!(is_found, "cannot run `{}`: it does not exist or is not executable", program.display());
        Ok(())
    }

    pub(super) fn start(args: &QueueWorkArgs, cluster: &Target, job: &Job, json: bool) -> Result<JobCommand> {
        let (program, arguments) = args.command.split_first().expect("without a command, jobs are only printed");
        let mut command = user_command::prepare(program, cluster);
        command.args(arguments).stdin(Stdio::piped());
        if json {
            command.stdout(std::io::stderr());
        }

        // The names cannot start with `OUZEL_`, because `ouzel` would take them for misspelt settings.
        command
            .env("JOB_QUEUE", &args.queue)
            .env("JOB_TOPIC", &*job.topic)
            .env("JOB_PARTITION", job.partition.to_string())
            .env("JOB_OFFSET", job.offset.to_string())
            .env("JOB_ATTEMPT", job.delivery_count().to_string())
            .env("JOB_TIMESTAMP", job.timestamp.to_string());
        // Writing to a slice fails once it is full, so the size of a job's headers cannot cost us any more than that.
        let mut buffer = Cursor::new([0; VARIABLE_BYTES_MAX]);
        let fits = serde_json::to_writer(&mut buffer, &headers_as_json(job)).is_ok();
        let headers = fits.then(|| &buffer.get_ref()[..buffer.position() as usize]);
        for (name, value) in [("JOB_KEY", job.key.as_deref()), ("JOB_HEADERS", headers)] {
            match value.filter(|value| value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0)) {
                Some(value) => command.env(name, OsStr::from_bytes(value)),
                None => command.env_remove(name),
            };
        }

        let child = command.spawn().with_context(|| format!("cannot run `{}`", program.display()))?;
        Ok(JobCommand { child, input: job.value.clone().unwrap_or_default() })
    }

    /// Writes the job to the command's stdin, and waits until the command has ended or its time is up.
    pub(super) async fn wait(mut self, time_limit: Option<Duration>) -> Result<Ending> {
        let mut stdin = self.child.stdin.take().expect("stdin is a pipe");
        let input = std::mem::take(&mut self.input);
        let feed = async move {
            // A command does not have to read its input.
            let _ = stdin.write_all(&input).await;
            drop(stdin);
            std::future::pending().await
        };

        let status = tokio::select! {
            status = self.child.wait() => status.context("cannot wait for the command")?,
            () = sleep(time_limit.unwrap_or_default()), if time_limit.is_some() => return Ok(Ending::TimedOut),
            () = feed => unreachable!("it never ends"),
        };
        Ok(status.code().map_or_else(|| Ending::Signalled(status.signal().unwrap_or_default()), Ending::Exited))
    }
}

impl Drop for JobCommand {
    fn drop(&mut self) {
        user_command::kill(&self.child);
    }
}

impl Ending {
    pub(super) fn exit_code(self) -> Option<i32> {
        match self {
            Self::Exited(code) => Some(code),
            Self::Signalled(_) | Self::TimedOut => None,
        }
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exit code {code}"),
            Self::Signalled(signal) => write!(f, "killed by signal {signal}"),
            Self::TimedOut => f.write_str("killed after --job-timeout"),
        }
    }
}
