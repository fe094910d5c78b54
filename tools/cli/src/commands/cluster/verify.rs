//! `ouzel cluster verify`: has a node compare the replicas, shows the progress, and prints the result. This module only
//! formats; the broker compares. Runs on the CLI's main thread.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ouzel_protocol::units::counted;
use serde::Deserialize;
use serde_json::{Value, json};

use super::args::VerifyArgs;
use crate::connect::block_on;
use crate::output::{listed, print_json, print_line, print_note};
use crate::units::human_bytes;

const PATH: &str = "/api/v1/verifications";
/// Longest pause between two requests for the report.
const POLL_MAX: Duration = Duration::from_millis(500);
/// Time between two lines about the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

#[derive(Debug, Deserialize)]
struct Report {
    id: u64,
    is_done: bool,
    is_agreed: bool,
    partitions: u64,
    agreeing: u64,
    differing: u64,
    not_compared: u64,
    single_copy: u64,
    read_bytes: u64,
    findings: Vec<Finding>,
    left_out: u64,
}

#[derive(Debug, Deserialize)]
struct Finding {
    topic: String,
    partition: u32,
    differences: Vec<Difference>,
    not_compared: Option<String>,
    can_repair: bool,
    is_repaired: bool,
}

#[derive(Debug, Deserialize)]
struct Difference {
    node: u32,
    first_offset: u64,
    last_offset: u64,
    records: u64,
}

/// Runs `ouzel cluster verify`. Fails unless all replicas were compared and agree.
pub(crate) fn run(args: &VerifyArgs, json: bool) -> Result<()> {
    let (report, body) = block_on(final_report(args, json))?;
    let printed = if json { print_json(&body) } else { print_line(&report.text(args.repair)) };
    if !report.is_agreed {
        let Report { differing, not_compared, partitions, .. } = report;
        bail!(
            "not all replicas are known to agree: of {partitions} partitions, {differing} differ and {not_compared} were not compared"
        );
    }
    printed
}

/// Begins a verification, and returns its last report, also as JSON.
async fn final_report(args: &VerifyArgs, json: bool) -> Result<(Report, Value)> {
    let mut http = args.port.http()?;
    let mut body = http.post(PATH, json!({ "topic": args.topic, "repair": args.repair }).to_string()).await?;
    let begun = Instant::now();
    let mut shown = begun;
    loop {
        let report: Report = serde_json::from_slice(&body).context("the broker has a different version")?;
        if report.is_done {
            return Ok((report, serde_json::from_slice(&body)?));
        }
        if shown.elapsed() >= PROGRESS_EVERY {
            shown = Instant::now();
            print_note(&if json { json!({ "progress": report.progress() }).to_string() } else { report.progress() });
        }
        tokio::time::sleep((begun.elapsed() / 4).min(POLL_MAX)).await;
        body = http.get(&format!("{PATH}/{}", report.id)).await?;
    }
}

impl Report {
    fn progress(&self) -> String {
        let done = self.agreeing + self.differing + self.not_compared + self.single_copy;
        format!("{done} of {} partitions done, {} read", self.partitions, human_bytes(self.read_bytes))
    }

    /// Returns a line for each finding with its remedy, and the summary. `repairs` is set if a repair was ordered.
    fn text(&self, repairs: bool) -> String {
        let mut lines: Vec<String> = self.findings.iter().flat_map(|finding| finding.lines(repairs)).collect();
        let mut not_compared: BTreeMap<(&str, &str), Vec<u32>> = BTreeMap::new();
        for finding in &self.findings {
            if let Some(reason) = &finding.not_compared {
                not_compared.entry((&finding.topic, reason)).or_default().push(finding.partition);
            }
        }
        for ((topic, reason), partitions) in &not_compared {
            lines.push(format!("topic {topic}, partition {}: not compared, because {reason}", listed(partitions)));
        }
        if !not_compared.is_empty() {
            lines.push("  see `ouzel cluster status`, and verify again when the cluster is well".to_owned());
        }
        if self.left_out > 0 {
            lines.push(format!("{} further partitions are not listed", self.left_out));
        }
        lines.push(self.summary());
        lines.join("\n")
    }

    fn summary(&self) -> String {
        let Self { agreeing, differing, not_compared, single_copy, .. } = self;
        let counts = format!("{agreeing} equal, {differing} different, {not_compared} not compared");
        let verdict = match (self.is_agreed, agreeing) {
            (true, 0) => "there are no replicas to compare; ",
            (true, _) => "all replicas agree; ",
            (false, _) => "",
        };
        format!("{verdict}partitions: {counts}, {single_copy} with one copy; {} read", human_bytes(self.read_bytes))
    }
}

impl Finding {
    fn lines(&self, repairs: bool) -> Vec<String> {
        let Self { topic, partition, .. } = self;
        let Some(first) = self.differences.first() else { return Vec::new() };
        let described = self.differences.iter().map(|Difference { node, first_offset, last_offset, records }| {
            let records = counted(records, "record");
            format!(
                "topic {topic}, partition {partition}: node {node} differs in {records}, at offsets {first_offset} to \
                 {last_offset}"
            )
        });
        let remedy = match self {
            Self { is_repaired: true, .. } => "repaired: the replicas agree now".to_owned(),
            Self { not_compared: Some(_), .. } => "the comparison has not ended, so there may be more".to_owned(),
            Self { can_repair: true, .. } if repairs => {
                "the repair has not ended yet; see the log of that node, and verify again later".to_owned()
            }
            Self { can_repair: true, .. } => {
                format!("to replace them from another replica, run `ouzel cluster verify {topic} --repair`")
            }
            Self { can_repair: false, .. } => format!(
                "no replica is beyond doubt. Read /api/v1/topics/{topic}/partitions/{partition}/records?offset={} at the \
                 admin port of each node, and give the nodes that are wrong an empty data directory, one at a time",
                first.first_offset
            ),
        };
        described.chain([format!("  {remedy}")]).collect()
    }
}
