//! `ouzel bench`: starts the load generator, shows its progress, and prints its report. Measures nothing itself. The
//! load generator runs on the main thread; the progress line and Ctrl-C have a thread each.

mod comparison;
mod progress_line;

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use clap::Args;
use ouzel_bench::args::{BenchCommand, HoldArgs, VerifyArgs};
use ouzel_bench::hold::HoldReport;
use ouzel_bench::kafka::RunArgs;
use ouzel_bench::progress::Progress;
use ouzel_bench::report::Report;
use ouzel_bench::verify::VerifyReport;
use ouzel_bench::{consume, e2e, produce};
use ouzel_toolkit::numbers::grouped;
use serde_json::json;

use self::progress_line::watched;
use crate::login::LoginArgs;
use crate::output::{print_json, print_line, table};
use crate::target::{SelectedCluster, Source};

const AFTER_HELP: &str = "\
Without arguments, this starts a temporary broker and runs the standard suite, which takes about two minutes. With \
--target, it measures any Kafka-compatible broker instead. Several targets take turns, and the first is compared \
with each of the others. Press Ctrl-C to stop and see the results so far.

Examples:
  ouzel bench                                             measure ouzel on this machine
  ouzel bench small-requests --scaling --report out.html  compare 1, 2, 4 and more shards
  ouzel bench --embedded --target kafka=localhost:9092    compare it with a local Kafka
  ouzel bench --target ouzel=a.lan:9092 --target kafka=b.lan:9092 --report out.html
  ouzel bench latency --target fsync=b.lan:9092 --config flush.messages=1
  ouzel bench max-rate --target staging --target prod     compare two profiles
  ouzel bench compressed --compression zstd --batch-bytes 256KiB
  ouzel bench large-batches reads --native                compare the two protocols
  ouzel bench produce --embedded --seconds 5
  ouzel bench verify --rounds 5";

/// `ouzel bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = AFTER_HELP)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    command: Option<BenchCommand>,
    #[command(flatten)]
    workloads: Box<RunArgs>,
    #[command(flatten)]
    login: LoginArgs,
}

/// Runs one benchmark and prints its report.
pub(crate) fn run(BenchArgs { command, mut workloads, login }: BenchArgs, json: bool) -> Result<()> {
    let Some(mut command) = command else {
        if workloads.has_embedded() {
            // If there are other targets, the flags are their login.
            let own = embedded_login(&if workloads.has_targets() { LoginArgs::default() } else { login.clone() })?;
            (workloads.security, workloads.token_file) = (own.security()?, own.token_file);
        }
        return comparison::run(&workloads, &login, json);
    };

    choose_brokers(&mut command, &login)?;
    let progress = Arc::new(Progress::default());
    let (load, report) = match &command {
        BenchCommand::Verify(args) => return verify(args, json),
        BenchCommand::Hold(args) => return hold(args, json),
        BenchCommand::Produce(args) => {
            (&args.load, watched(&progress, args.load.records, |_| produce::run(args, &progress))?)
        }
        BenchCommand::Consume(args) => {
            (&args.load, watched(&progress, args.load.records, |_| consume::run(args, &progress))?)
        }
        BenchCommand::EndToEnd(args) => {
            (&args.load, watched(&progress, args.load.records, |_| e2e::run(args, &progress))?)
        }
    };

    report.check_measured()?;
    print_report(&report, load.verbose, json)?;
    if report.errors > 0 {
        let first = report.first_error.unwrap_or_default();
        bail!("{} errors; the first was: {first}", grouped(report.errors));
    }
    Ok(())
}

fn choose_brokers(command: &mut BenchCommand, login: &LoginArgs) -> Result<()> {
    let load = match command {
        BenchCommand::Verify(args) => {
            let login = embedded_login(login)?;
            (args.security, args.token_file) = (login.security()?, login.token_file);
            return Ok(());
        }
        BenchCommand::Hold(args) => &mut args.load,
        BenchCommand::Produce(args) => &mut args.load,
        BenchCommand::Consume(args) => &mut args.load,
        BenchCommand::EndToEnd(args) => &mut args.load,
    };
    if load.embedded {
        let login = embedded_login(login)?;
        (load.security, load.token_file) = (login.security()?, login.token_file);
    } else {
        let target =
            SelectedCluster::resolve(load.bootstrap.as_deref(), None, load.profile.as_deref(), login)?.brokers()?;
        // The storage counters describe a single node, whereas a profile stands for a whole cluster.
        if load.admin.is_none() && !matches!(target.source, Source::Profile(_)) {
            load.admin = target.admin;
        }
        (load.security, load.bootstrap) = (target.login.security()?, Some(target.address));
    }
    Ok(())
}

/// Returns the login at a broker that the run starts. Such a broker gets the token, and has no users.
fn embedded_login(flags: &LoginArgs) -> Result<LoginArgs> {
    let has_only_token = *flags == LoginArgs::of_token(flags.token_file.clone());
    ensure!(has_only_token, "an embedded broker has no users to log in as; to secure it, pass only --token-file");
    Ok(LoginArgs::of_token(flags.token_file.clone().or(LoginArgs::of_environment().token_file)))
}

fn print_report(report: &Report, is_verbose: bool, json: bool) -> Result<()> {
    if json {
        return print_json(report);
    }
    let rows = report.rows(is_verbose).into_iter().map(|(name, value)| vec![name, value]);
    print_line(&table(&[&format!("bench {}", report.bench), ""], &[], rows))
}

fn hold(args: &HoldArgs, json: bool) -> Result<()> {
    let report = ouzel_bench::hold::run(args)?;
    if json {
        return print_json(&report);
    }
    print_line(&table(&["bench hold", ""], &[], hold_rows(&report)))
}

fn hold_rows(report: &HoldReport) -> Vec<Vec<String>> {
    let mib = |bytes: u64| format!("{:.1} MiB", bytes as f64 / (1 << 20) as f64);
    [
        ("connections opened", format!("{} of {}", grouped(report.opened as u64), grouped(report.connections as u64))),
        ("closed by the broker", grouped(report.ended as u64)),
        ("seconds", format!("{:.1}", report.seconds)),
        ("broker memory before", mib(report.broker_rss_bytes_before)),
        ("broker memory added", mib(report.broker_rss_bytes_added)),
        ("broker memory peak", mib(report.broker_rss_bytes_max)),
        ("broker CPU", format!("{:.2} % of a core", report.broker_cpu_percent)),
        ("normal produces", format!("{} acknowledged, {} refused", report.probes, report.probe_errors)),
        ("slowest produce", format!("{:.1} ms", report.probe_ms_max)),
    ]
    .map(|(name, value)| vec![name.to_owned(), value])
    .into()
}

fn verify(args: &VerifyArgs, json: bool) -> Result<()> {
    let report = ouzel_bench::verify::run(args, &mut |line| {
        // Rounds take seconds, so each line is printed at once. With `--json`, stdout is reserved for the one object.
        if json { eprintln!("{line}") } else { println!("{line}") }
    })?;
    if json {
        print_json(&verify_json(&report))?;
    } else {
        print_line(&report.lines().join("\n"))?;
    }
    match report.failure {
        Some(failure) => bail!("{failure}"),
        None => Ok(()),
    }
}

fn verify_json(report: &VerifyReport) -> serde_json::Value {
    json!({
        "seed": report.seed,
        "passed": report.passed,
        "failed": report.failed,
        "skipped": report.skipped,
        "kills": report.kills,
        "power_cuts": report.cuts,
        "unsynced_writes_kept": report.cut_writes.kept,
        "unsynced_writes_torn": report.cut_writes.torn,
        "unsynced_writes_lost": report.cut_writes.lost,
        "records_written_lost": report.lost.records(),
        "records_written_lost_age_ms_max": report.lost.age_ms_max(),
        "records_sent": report.records_sent,
        "records_acked": report.records_acked,
        "records_read": report.records_read,
        "batches_refused": report.batches_refused,
        "recoveries": report.recoveries.count,
        "crashes_with_a_commit_in_flight": report.recoveries.unproven,
        "torn_tails": report.recoveries.torn_tails,
        "journal_wraps": report.recoveries.wraps,
        "failure": report.failure,
        "kept": report.kept,
    })
}
