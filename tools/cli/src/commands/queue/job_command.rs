//! The command that `ouzel queue work` runs for each job.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ouzel_client::Job;
use rustix::fs::{Access, access};

use super::args::QueueWorkArgs;
use crate::record_json::headers_as_short_json;
use crate::user_command::{Launcher, RunningCommand};

/// The largest key or list of headers that goes into the environment. Linux refuses to start a program with a much
/// larger variable, which would let a single job stop every worker.
const VARIABLE_BYTES_MAX: usize = 32 * 1024;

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

/// Starts the command, with the job's value on stdin and its metadata in the environment.
pub(super) fn start(args: &QueueWorkArgs, launcher: &Launcher, job: &Job, json: bool) -> Result<RunningCommand> {
    let (program, arguments) = args.command.split_first().expect("without a command, jobs are only printed");
    let mut command = launcher.command(program);
    command.args(arguments);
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
    let headers = headers_as_short_json(job, VARIABLE_BYTES_MAX);
    for (name, value) in [("JOB_KEY", job.key.as_deref()), ("JOB_HEADERS", headers.as_deref())] {
        match value.filter(|value| value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0)) {
            Some(value) => command.env(name, OsStr::from_bytes(value)),
            None => command.env_remove(name),
        };
    }

    RunningCommand::start(command, job.value.as_deref()).with_context(|| format!("cannot run `{}`", program.display()))
}
