//! `ouzel migration check`: turns flags and profiles into two clusters, shows the progress, and prints the report.
//! Compares nothing itself. Runs on the CLI's main thread.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use indicatif::ProgressBar;
use ouzel_migration::{CheckArgs, Finding, Kind, Report, Step};
use ouzel_protocol::units::counted;
use ouzel_toolkit::kafka::Target;
use ouzel_toolkit::numbers::grouped;

use crate::connect::BrokerArgs;
use crate::output::{print_json, print_line, print_note};
use crate::printable::printable;
use crate::profile;
use crate::target::{KAFKA_PORT, check_addresses, with_port};
use crate::units::human_bytes;

/// Findings of one kind in the text. JSON has all.
const SHOWN_MAX: usize = 20;
/// Time between two lines about the progress, if stderr is no terminal.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// Time between two turns of the spinner on a terminal.
const TICK: Duration = Duration::from_millis(200);

/// `ouzel migration ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum MigrationCommand {
    /// Compare a Kafka cluster with its copy in ouzel, and exit with 0 if you can cut over without losing anything
    #[command(after_help = "\
Compares topics, partition counts, effective settings, every record, group offsets, ACLs, users and quotas, without \
changing either cluster.

Examples:
  ouzel migration check --source kafka.lan:9092 --bootstrap ouzel.lan:9092
  ouzel profile set kafka -b kafka.lan:9093 --user mirror --password-file mirror.pass --ca-file ca.pem
  ouzel migration check --source-profile kafka --profile prod
  ouzel migration check --source kafka.lan:9092 --skip-group 'console-consumer-*' --accept extra-records")]
    Check(Box<MigrationCheckArgs>),
}

/// `ouzel migration check`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kafka").required(true).multiple(true).args(["source", "source_profile"]))]
pub(crate) struct MigrationCheckArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    check: CheckArgs,
}

/// The cluster that is copied from.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Kafka brokers of the cluster that is copied from, separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// Connect to the source with this profile's brokers, TLS and credentials; the other flags apply to --bootstrap
    #[arg(long, value_name = "PROFILE")]
    source_profile: Option<String>,
}

/// Runs the check and prints its report. Fails unless the switch is safe.
pub(crate) fn run(MigrationCommand::Check(args): &MigrationCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    let (kafka, ouzel) = (args.source.target()?, ouzel_target(broker)?);
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(TICK);
    let (prints_lines, mut printed_at) = (!json && !std::io::stderr().is_terminal(), Instant::now());
    let report = ouzel_migration::check(&args.check, &kafka, &ouzel, &mut |step| {
        bar.set_message(progress(step));
        if prints_lines && printed_at.elapsed() >= PROGRESS_EVERY {
            print_note(&progress(step));
            printed_at = Instant::now();
        }
    });
    bar.finish_and_clear();
    let report = report?;
    let printed = if json { print_json(&report) } else { print_line(&text(&report)) };
    // A closed stdout counts as a success, so the result comes first.
    let blocking = report.findings.iter().filter(|finding| finding.is_blocking).count();
    ensure!(report.is_safe, "do not switch yet: {} to resolve", counted(blocking, "finding"));
    printed
}

impl SourceArgs {
    pub(crate) fn has_profile(&self) -> bool {
        self.source_profile.is_some()
    }

    /// Returns the source. It never gets a login from the flags or the environment, because those are ouzel's.
    pub(crate) fn target(&self) -> Result<Target> {
        let (stored, login) = self.source_profile.as_deref().map(profile::stored).transpose()?.unwrap_or_default();
        let named = self.source.clone().or(stored).context("the source profile has no address; add --source")?;
        let bootstrap = with_port(&named, KAFKA_PORT);
        check_addresses(&bootstrap, if self.source.is_some() { "--source" } else { "--source-profile" })?;
        let security = login.security().context("the source profile has no usable credentials")?;
        Ok(Target { name: "Kafka (--source or --source-profile)".to_owned(), bootstrap, security })
    }
}

/// Returns the Kafka port of this cluster.
pub(crate) fn ouzel_target(broker: &BrokerArgs) -> Result<Target> {
    let chosen = broker.target()?;
    let bootstrap = chosen.kafka_address().to_owned();
    Ok(Target {
        name: format!("ouzel (from {})", chosen.source.of_bootstrap()),
        bootstrap,
        security: chosen.login.security()?,
    })
}

fn progress(step: Step) -> String {
    match step {
        Step::Listing => "reading topics, groups and ACLs".to_owned(),
        Step::Comparing { partitions_done, partitions, bytes } => {
            format!("compared {partitions_done} of {}, read {}", counted(partitions, "partition"), human_bytes(bytes))
        }
        Step::Watching => "watching for changes".to_owned(),
    }
}

fn text(report: &Report) -> String {
    let mut lines = Vec::new();
    for findings in report.findings.chunk_by(|one, next| one.kind == next.kind) {
        lines.extend(section(findings).iter().map(|line| printable(line)));
    }
    let Report { topics, partitions, records, groups, acls, .. } = *report;
    let counts = [(topics, "topic"), (partitions, "partition"), (records, "record"), (groups, "group"), (acls, "ACL")];
    lines.push(format!("compared {}", counts.map(|(count, noun)| counted(grouped(count), noun)).join(", ")));
    if report.is_safe {
        let has_accepted = report.findings.iter().any(|finding| finding.kind != Kind::Note);
        lines.push(format!(
            "nothing would be lost{}",
            if has_accepted { ", apart from the differences that you accepted" } else { "" }
        ));
    }
    lines.join("\n")
}

/// Returns the lines for the findings of one kind.
fn section(findings: &[Finding]) -> Vec<String> {
    let Some(Finding { kind, is_blocking, .. }) = findings.first() else { return Vec::new() };
    let advice = if *is_blocking || *kind == Kind::Note { kind.remedy() } else { "accepted" };
    let mut lines = vec![format!("{}: {advice}", kind.name())];
    for finding in findings.iter().take(SHOWN_MAX) {
        lines.push(format!("  {finding}"));
        lines.extend(finding.command.iter().map(|command| format!("    {command}")));
    }
    if findings.len() > SHOWN_MAX {
        lines.push(format!("  and {} more; use --json to see them all", findings.len() - SHOWN_MAX));
    }
    lines.push(String::new());
    lines
}
