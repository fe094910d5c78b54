//! `ouzel bench` without a subcommand: turns flags and profiles into targets, prints the report and writes its page.

use std::fs::OpenOptions;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use ouzel_bench::kafka::{self, Comparison, RunArgs, Table, TargetName};
use ouzel_bench::progress::Progress;
use ouzel_toolkit::kafka::Target;
use ouzel_toolkit::numbers::grouped;

use super::progress_line::watched;
use crate::login::LoginArgs;
use crate::output::{print_json, print_line, print_note, table};
use crate::printable::printable;
use crate::refusal::without_request_names;
use crate::target::SelectedCluster;

/// Runs the workloads, and prints their results. Fails after that if a record was lost or refused.
pub(super) fn run(args: &RunArgs, login: &LoginArgs, json: bool) -> Result<()> {
    let targets = targets(args, login)?;
    args.report.as_deref().map(check_writable).transpose()?;
    let progress = Arc::new(Progress::default());
    let comparison = watched(&progress, None, |note| kafka::run(args, &targets, &progress, note))?;
    let written = args.report.as_deref().map(|path| write_page(path, &comparison)).transpose();
    if json { print_json(&comparison) } else { print_tables(&comparison, args.verbose) }?;
    written?;
    match comparison {
        Comparison { failure: Some(failure), .. } => bail!("{failure}"),
        Comparison { first_error: Some(first), errors, .. } => {
            bail!("{} errors; the first was: {first}", grouped(errors))
        }
        _ => Ok(()),
    }
}

fn targets(args: &RunArgs, login: &LoginArgs) -> Result<Vec<Target>> {
    let target = |name: Option<&str>, bootstrap: Option<&str>, profile: Option<&str>, login: &LoginArgs| {
        let chosen = SelectedCluster::resolve(bootstrap, None, profile, login)?.brokers()?;
        let bootstrap = chosen.kafka_address().to_owned();
        Ok(Target { name: name.unwrap_or(&bootstrap).to_owned(), bootstrap, security: chosen.login.security()? })
    };
    if args.bootstrap.is_some() || args.profile.is_some() {
        let profile = args.profile.as_deref();
        return Ok(vec![target(profile, args.bootstrap.as_deref(), profile, login)?]);
    }
    let named = |TargetName { name, bootstrap }: &TargetName| match bootstrap {
        Some(bootstrap) => target(Some(name), Some(bootstrap), None, login),
        // The flags are the login of the other targets.
        None => target(Some(name), None, Some(name), &LoginArgs::default()),
    };
    args.targets.iter().map(named).collect()
}

/// Checks before a long run that its page can be written. Leaves the file as it was.
fn check_writable(path: &Path) -> Result<()> {
    let is_new = !path.exists();
    OpenOptions::new().append(true).create(true).open(path).with_context(|| cannot_write(path))?;
    if is_new {
        std::fs::remove_file(path).with_context(|| cannot_write(path))?;
    }
    Ok(())
}

fn write_page(path: &Path, comparison: &Comparison) -> Result<()> {
    std::fs::write(path, kafka::page(comparison)).with_context(|| cannot_write(path))?;
    print_note(&format!("wrote {}", path.display()));
    Ok(())
}

fn cannot_write(path: &Path) -> String {
    format!("cannot write the --report file {}", path.display())
}

fn print_tables(comparison: &Comparison, is_verbose: bool) -> Result<()> {
    if comparison.workloads.is_empty() {
        return print_line("the run was interrupted before it had measured anything");
    }

    print_note("");
    print_table(comparison.summary_table())?;
    if comparison.cancelled {
        print_line("the run was interrupted, so the results are incomplete")?;
    }
    comparison.invalid_reasons().iter().try_for_each(|reason| print_remark(reason))?;
    if let Some(warning) = &comparison.warning {
        print_line(warning)?;
    }

    print_line(&format!("\n{}\n", comparison.host_line()))?;
    print_table(comparison.targets_table())?;
    for result in &comparison.workloads {
        print_line("")?;
        print_table(result.table(is_verbose))?;
        result.notes().iter().try_for_each(|note| print_remark(note))?;
    }
    Ok(())
}

/// Prints a line that may quote the error of a request.
fn print_remark(text: &str) -> Result<()> {
    print_line(&printable(&without_request_names(text)))
}

fn print_table(Table { header, rows }: Table) -> Result<()> {
    print_line(&table(&header.iter().map(String::as_str).collect::<Vec<_>>(), &[], rows))
}
