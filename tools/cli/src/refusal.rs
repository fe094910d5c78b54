//! Reports errors: one line on stderr, and an exit code that is not 0. This module owns the form of the line, and never
//! decides which command fails. Runs on the CLI's main thread, last.

mod habits;
mod remedy;
mod request_names;
mod suggestion;
mod usage;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::ExitCode;

use clap::Command;
use clap::error::{Error as ClapError, ErrorKind as ClapErrorKind};
use ouzel_admin_api::client::HttpError;
use ouzel_client::{ClientError, ClientSecurity, MissingPart};
use serde_json::json;

use crate::connect::{NotOuzel, block_on};
use crate::output::{StdoutClosed, print_note};
use crate::urls;

pub(crate) use remedy::{LOGIN_FLAGS, explained};
pub(crate) use request_names::without_request_names;

/// Exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;
/// Exit code for all other errors.
const EXIT_FAILURE: u8 = 1;

/// Prints the error of a failed command. If the reader of stdout has gone away, that is no error.
pub(crate) fn report(root: &Command, error: &anyhow::Error, words: &[OsString], json: bool) -> ExitCode {
    if is_broken_pipe(error) {
        return ExitCode::SUCCESS;
    }
    if !error.is::<Reported>() {
        let mut said = other_broker_as_admin_port(error).map_or_else(|| said_once(error), |other| other.to_string());
        if let Some(question) = suggestion::for_failure(root, words, &said) {
            // The usual remedies would only mislead.
            said.truncate(said.find("; ").unwrap_or(said.len()));
            said = format!("{said}; {question}");
        }
        print_error(&said, json);
    }
    ExitCode::from(EXIT_FAILURE)
}

/// Fails if a list that the command has printed lacks a part.
pub(crate) fn check_complete(missing: Option<MissingPart>) -> anyhow::Result<()> {
    missing.map_or(Ok(()), |missing| Err(ClientError::Incomplete { missing }.into()))
}

/// A failure that the output of the command describes already. Only the exit code is left to set.
#[derive(Debug)]
pub(crate) struct Reported;

impl std::fmt::Display for Reported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the output describes a failure")
    }
}

/// Returns the real problem if the admin port has closed the connection because it is another broker's Kafka port.
fn other_broker_as_admin_port(error: &anyhow::Error) -> Option<NotOuzel> {
    let Some(HttpError::Broken { address, .. }) = error.downcast_ref() else { return None };
    block_on(async { Ok(NotOuzel::detect(address, ClientSecurity::default()).await) }).ok()?
}

/// Joins the error and its causes. Leaves out a cause if an error above quotes it already.
fn said_once(error: &anyhow::Error) -> String {
    let mut said = String::new();
    for cause in error.chain() {
        let cause = cause.downcast_ref::<ClientError>().map_or_else(|| cause.to_string(), explained);
        if said.is_empty() {
            said = cause;
        } else if !said.contains(&cause) {
            said = format!("{said}: {cause}");
        }
    }
    match error.downcast_ref() {
        Some(HttpError::Connect { .. } | HttpError::AllUnreachable { .. }) => said.push_str(
            "; check that the broker is running and that -b points to it; without a token, its admin port only listens \
             on loopback, so from another host you need a tunnel and --admin",
        ),
        Some(HttpError::Misdirected { .. }) => said.push_str(
            "; if you set --admin or OUZEL_ADMIN, remove it so that the bootstrap address alone selects the cluster, \
             and otherwise pass the right admin port with --admin",
        ),
        _ => {}
    }
    said
}

/// Prints the error of an invalid command line, or the requested help or version.
pub(crate) fn report_usage(root: &Command, error: &ClapError, words: &[OsString]) -> ExitCode {
    if matches!(error.kind(), ClapErrorKind::DisplayHelp | ClapErrorKind::DisplayVersion) {
        // A reader that closes early (`ouzel --help | head`) has seen enough.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    if error.kind() == ClapErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        let _ = error.print();
        return ExitCode::from(EXIT_USAGE);
    }
    print_error(&usage::line(root, error, words), words.iter().any(|word| word == "--json"));
    ExitCode::from(EXIT_USAGE)
}

/// Returns whether the error is caused by a reader of stdout that has gone away.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>())
        .any(|cause| cause.kind() == ErrorKind::BrokenPipe)
        && error.downcast_ref::<StdoutClosed>().is_some()
}

fn print_error(text: &str, json: bool) {
    let text = without_request_names(&urls::hide_in_text(text.strip_prefix("error: ").unwrap_or(text)));
    let line = text.split('\n').map(str::trim).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
    print_note(&if json { json!({ "error": line }).to_string() } else { format!("error: {line}") });
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn only_a_broken_pipe_on_stdout_ends_a_command_quietly() {
        let broken = || std::io::Error::from(ErrorKind::BrokenPipe);
        assert!(is_broken_pipe(&Err::<(), _>(broken()).context(StdoutClosed).expect_err("error")));
        assert!(!is_broken_pipe(&Err::<(), _>(broken()).context("cannot send to 127.0.0.1:9192").expect_err("error")));
    }
}
