//! Prints the doctor's report: a table of findings, the remedies, and the result.

use anyhow::Result;
use ouzel_runtime::host::FlushTimes;
use serde_json::{Value, json};

use super::DoctorReport;
use super::finding::State;
use super::result::commits_per_second;
use crate::output::{print_json, print_line, table};

pub(super) fn print(examination: &DoctorReport, json: bool) -> Result<()> {
    if json {
        return print_json(&as_json(examination));
    }
    let rows = examination
        .findings
        .iter()
        .map(|finding| vec![finding.check.to_owned(), finding.state.name().to_owned(), finding.seen.clone()]);
    print_line(&table(&["check", "state", "details"], &[], rows))?;
    let remedies: Vec<String> = examination
        .findings
        .iter()
        .filter_map(|finding| {
            Some(format!("  {} ({}): {}", finding.check, finding.state.name(), finding.remedy.as_ref()?))
        })
        .collect();
    if !remedies.is_empty() {
        print_line(&format!("\nSuggested fixes:\n{}", remedies.join("\n")))?;
    }
    print_line(&format!("\n{}", examination.result.summary))
}

fn as_json(examination: &DoctorReport) -> Value {
    let warnings = examination.findings.iter().filter(|finding| finding.state == State::Warning).count();
    json!({
        "data_dir": examination.dir.data_dir,
        "measured_in": examination.dir.measured,
        "starts": examination.result.starts,
        "survives_power_loss": examination.result.survives_power_loss,
        "result": examination.result.summary,
        "warnings": warnings,
        "findings": examination.findings,
        "measured": examination.times.as_ref().map(times),
    })
}

fn times(times: &FlushTimes) -> Value {
    let us = |sorted, share| FlushTimes::percentile(sorted, share).as_micros() as u64;
    json!({
        "commits": times.commits.len(),
        "write_p50_us": us(&times.writes, 0.5),
        "flush_p50_us": us(&times.flushes, 0.5),
        "flush_p99_us": us(&times.flushes, 0.99),
        "flush_max_us": us(&times.flushes, 1.0),
        "commit_p50_us": us(&times.commits, 0.5),
        "commits_per_second": commits_per_second(times),
        "bytes_per_second": times.bytes_per_second,
        "writes_per_second": times.writes_per_second,
    })
}
