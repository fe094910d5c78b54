//! `ouzel cluster verify`: has a node compare the replicas, shows the progress, and prints the result. This module only
//! formats; the broker compares. Runs on the CLI's main thread.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use ouzel_admin_api::{Difference, NewVerification, PartitionFinding, Verification};
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use super::args::VerifyArgs;
use crate::connect::{block_on, parse};
use crate::output::{listed, print_json, print_line, print_note};
use crate::units::human_bytes;

const PATH: &str = "/api/v1/verifications";
/// Longest pause between two requests for the report.
const POLL_MAX: Duration = Duration::from_millis(500);
/// Time between two lines about the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// Runs `ouzel cluster verify`. Fails unless all replicas were compared and agree, and no chunk has failed.
pub(crate) fn run(args: &VerifyArgs, json: bool) -> Result<()> {
    let (report, body) = block_on(final_report(args, json))?;
    let printed = if json { print_json(&body) } else { print_line(&text(&report, args)) };
    if !report.is_consistent {
        let Verification { differing, not_compared, partitions, .. } = report;
        bail!(
            "could not confirm that all replicas agree (partitions: {partitions} total, {differing} different, \
             {not_compared} not compared)"
        );
    }
    if report.chunk_failures > 0 {
        bail!("some tiered records cannot be read from the bucket: {}", counted(report.chunk_failures, "failure"));
    }
    printed
}

/// Begins a verification, and returns its last report, also as JSON.
async fn final_report(args: &VerifyArgs, json: bool) -> Result<(Verification, Value)> {
    let mut http = args.port.http().await?;
    let request = NewVerification { topic: args.topic.clone(), repair: args.repair, remote: args.remote };
    let mut body = http.post(PATH, &request).await?;
    // Only this node knows the verification.
    http = http.at(http.address());

    let begun = Instant::now();
    let mut shown = begun;
    loop {
        let report: Verification = parse(&body)?;
        if report.is_done {
            return Ok((report, serde_json::from_slice(&body)?));
        }
        if shown.elapsed() >= PROGRESS_EVERY {
            shown = Instant::now();
            print_note(&if json { json!({ "progress": progress(&report) }).to_string() } else { progress(&report) });
        }
        tokio::time::sleep((begun.elapsed() / 4).min(POLL_MAX)).await;
        body = http.get(&format!("{PATH}/{}", report.id)).await?;
    }
}

fn progress(report: &Verification) -> String {
    let done = report.agreeing + report.differing + report.not_compared + report.single_copy;
    format!("{done} of {} partitions done, {} read", report.partitions, human_bytes(report.read_bytes))
}

/// Returns a line for each finding with its remedy, and the summary.
fn text(report: &Verification, args: &VerifyArgs) -> String {
    let mut lines: Vec<String> =
        report.findings.iter().flat_map(|finding| finding_lines(finding, args.repair)).collect();
    lines.extend(report.findings.iter().flat_map(late_start_lines));
    let mut not_compared: BTreeMap<(&str, &str), Vec<u32>> = BTreeMap::new();
    for finding in &report.findings {
        if let Some(reason) = &finding.not_compared {
            not_compared.entry((&finding.topic, reason)).or_default().push(finding.partition);
        }
    }
    for ((topic, reason), partitions) in &not_compared {
        lines.push(format!("topic {topic}, partition {}: not compared, because {reason}", listed(partitions)));
    }
    if !not_compared.is_empty() {
        lines.push("  see `ouzel cluster status`, and verify again when the cluster is healthy".to_owned());
    }
    if report.left_out > 0 {
        lines.push(format!("{} more partitions are not shown", report.left_out));
    }
    lines.extend_from_slice(&report.chunk_findings);
    if report.chunk_failures > 0 {
        lines.push(
            "  restore each missing or damaged object, or delete its records with `ouzel topic delete-records`"
                .to_owned(),
        );
    }
    if args.remote {
        lines.push(format!("chunks in the bucket: {} intact, {} failed", report.intact_chunks, report.chunk_failures));
    }
    lines.push(summary(report));
    lines.join("\n")
}

fn summary(report: &Verification) -> String {
    let Verification { agreeing, differing, not_compared, single_copy, .. } = report;
    let counts = format!("{agreeing} equal, {differing} different, {not_compared} not compared");
    let result = match (report.is_consistent, agreeing) {
        (true, 0) => "there are no replicas to compare; ",
        (true, _) => "all replicas agree; ",
        (false, _) => "",
    };
    format!("{result}partitions: {counts}, {single_copy} with one replica; {} read", human_bytes(report.read_bytes))
}

fn finding_lines(finding: &PartitionFinding, repairs: bool) -> Vec<String> {
    let PartitionFinding { topic, partition, .. } = finding;
    let Some(first) = finding.differences.first() else { return Vec::new() };
    let described = finding.differences.iter().map(|Difference { node, first_offset, last_offset, records }| {
        let records = counted(records, "record");
        format!(
            "topic {topic}, partition {partition}: node {node} differs in {records}, at offsets {first_offset} to \
             {last_offset}"
        )
    });
    let remedy = match finding {
        PartitionFinding { is_repaired: true, .. } => "repaired: the replicas agree now".to_owned(),
        PartitionFinding { not_compared: Some(_), .. } => {
            "the comparison did not finish, so there may be more differences".to_owned()
        }
        PartitionFinding { can_repair: true, .. } if repairs => {
            "the repair has not finished yet; check that node's log, and verify again later".to_owned()
        }
        PartitionFinding { can_repair: true, .. } => {
            format!("to replace them from another replica, run `ouzel cluster verify {topic} --repair`")
        }
        PartitionFinding { can_repair: false, .. } => format!(
            "cannot tell which replica is correct. Compare \
             /api/v1/topics/{topic}/partitions/{partition}/records?offset={} on each node's admin port, then restart \
             the incorrect nodes with an empty data directory, one at a time",
            first.first_offset
        ),
    };
    described.chain([format!("  {remedy}")]).collect()
}

/// Returns a line for each replica that is missing the oldest records of its partition, and the remedy.
fn late_start_lines(finding: &PartitionFinding) -> Vec<String> {
    let PartitionFinding { topic, partition, late_starts, .. } = finding;
    let Some(end) = late_starts.iter().map(|late| late.last_offset.saturating_add(1)).max() else { return Vec::new() };

    let mut lines = Vec::new();
    for Difference { node, first_offset, last_offset, .. } in late_starts {
        lines.push(format!(
            "topic {topic}, partition {partition}: node {node} is missing offsets {first_offset} to {last_offset}, which \
             another replica has and the bucket does not"
        ));
    }
    lines.push(format!(
        "  consumers skip these records while that node leads. Save them with `ouzel consume` if you need them, then \
         run `ouzel topic delete-records {topic} --partition {partition} --before {end}`"
    ));
    lines
}
