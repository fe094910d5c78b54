//! `ouzel schema copy`: selects the two registries, handles signals, and prints the progress and the outcome.

use std::time::Duration;

use anyhow::{Result, ensure};
use ouzel_protocol::units::counted;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use super::args::{CopyArgs, RegistryArgs};
use crate::interrupt::Signals;
use crate::output::{print_json, print_line, warn};
use crate::printable::printable;
use crate::progress::Progress;
use crate::registry::{Copier, CopyOptions, CopyReport, Interrupted, Registry};

/// The pause between two copies with `--follow`.
const FOLLOW_PAUSE: Duration = Duration::from_secs(5);

pub(super) async fn run(selected: &RegistryArgs, args: &CopyArgs, json: bool) -> Result<()> {
    let source = open(selected, "--from", args.from.as_deref()).await?;
    let target = open(selected, "--to", args.to.as_deref()).await?;
    ensure!(
        ![&source, &target].iter().all(|registry| registry.url().is_some_and(|url| url.uses_password_variable)),
        "OUZEL_REGISTRY_PASSWORD would be sent to both registries; unset OUZEL_REGISTRY_USER, and name the user only \
         in the URL that the password is for"
    );

    let options = CopyOptions { dry_run: args.dry_run, force: args.force, drop_rules: args.drop_rules };
    let mut copier = Copier::new(&source, &target, options);
    let stop = stop_at_signal()?;
    let mut progress = Progress::new(json);
    let mut report = copier.copy(&stop, &mut |line: String| progress.show(line)).await?;

    let route = format!("from {} to {}", source.name(), target.name());
    let printed = print(&report, &route, &[], args.dry_run, json);
    if args.follow && printed.is_ok() {
        report = follow(&mut copier, &route, report, stop, json).await?;
    }
    // A closed stdout counts as a success, so the result comes first.
    let problems = counted(report.problems.len(), "problem");
    ensure!(report.problems.is_empty(), "not everything can be copied, because of {problems}");
    printed
}

async fn open(selected: &RegistryArgs, flag: &str, url: Option<&str>) -> Result<Registry> {
    match url {
        Some(url) => Registry::at_url(flag, url, selected.registry_ca_file.as_deref()),
        None => selected.open().await,
    }
}

/// Turns the first signal into a request to stop, so that the copy can restore the target's mode.
fn stop_at_signal() -> Result<watch::Receiver<bool>> {
    let mut signals = Signals::new()?;
    let (sender, stop) = watch::channel(false);
    tokio::spawn(async move {
        signals.next().await;
        sender.send_replace(true);
    });
    Ok(stop)
}

/// Repeats the copy until a signal, and outlasts outages of either registry. Prints only what is new, and returns the
/// last report.
async fn follow(
    copier: &mut Copier<'_>,
    route: &str,
    mut last: CopyReport,
    mut stop: watch::Receiver<bool>,
    json: bool,
) -> Result<CopyReport> {
    let mut last_error = String::new();
    while timeout(FOLLOW_PAUSE, stop.wait_for(|is_stopped| *is_stopped)).await.is_err() {
        match copier.copy(&stop, &mut drop::<String>).await {
            Ok(report) => {
                if report.has_changes() || report.problems != last.problems || report.warnings != last.warnings {
                    print(&report, route, &last.warnings, false, json)?;
                }
                last = report;
                last_error.clear();
            }
            Err(error) if error.is::<Interrupted>() => break,
            Err(error) => {
                let line = format!("the copy failed, and will be retried: {error:#}");
                if line != last_error {
                    warn(&line, json);
                }
                last_error = line;
            }
        }
    }
    ensure!(last_error.is_empty(), "stopped while the copy was failing; see the warning above");
    Ok(last)
}

/// Prints a report, without the warnings that the user has already seen. `route` names the two registries.
fn print(report: &CopyReport, route: &str, seen: &[String], dry_run: bool, json: bool) -> Result<()> {
    report.warnings.iter().filter(|warning| !seen.contains(warning)).for_each(|warning| warn(warning, json));
    if json {
        let mut object = json!(report);
        object["dry_run"] = dry_run.into();
        return print_json(&object);
    }

    for problem in &report.problems {
        print_line(&printable(&problem.to_string()))?;
    }
    let [copied, deleted, changed] =
        if dry_run { ["would copy", "soft-delete", "change"] } else { ["copied", "soft-deleted", "changed"] };
    print_line(&format!(
        "{copied} {} {route}, {deleted} {}, and {changed} {}; the source listed {}, and the target already had {}",
        counted(report.copied, "version"),
        report.deleted,
        counted(report.settings, "setting"),
        counted(report.subjects, "subject"),
        counted(report.present, "version"),
    ))
}
