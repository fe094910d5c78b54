//! The results of a whole run, for `--json`, the terminal and the HTML page. Pure.

use std::collections::BTreeMap;

use ouzel_protocol::units::counted;
use ouzel_toolkit::host::now_ms;
use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use super::args::Workload;
use super::load::{Load, Metric};
use super::summary::{Spread, Summary};
use super::targets::TargetFacts;
use super::turn_result::{Percentiles, TurnResult};
use super::validity::Cause;
use crate::host::Hardware;
use crate::latencies::rounded;
use crate::report::human_us;

/// Targets that differ by less than this factor are reported as equal.
const SAME_FACTOR: f64 = 1.05;

/// The results of all workloads and targets.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    bench: &'static str,
    /// The version of the generator.
    pub(crate) version: &'static str,
    /// Milliseconds since 1970.
    pub(crate) started_ms: i64,
    /// The generator's host, which is also that of the temporary broker.
    hardware: Hardware,
    /// Whether the run is complete, and every result can be trusted.
    pub(crate) valid: bool,
    pub(crate) targets: Vec<TargetFacts>,
    /// The workloads of which a turn has finished.
    pub workloads: Vec<WorkloadResult>,
    /// Records that failed, were missing, or arrived twice or out of order. If this is not 0, the run has failed.
    pub errors: u64,
    /// The message of the first error.
    pub first_error: Option<String>,
    /// The failure that has ended the run early.
    pub failure: Option<String>,
    /// Whether the operator ended the run early.
    pub cancelled: bool,
    /// Set if the run compares more shards than the host has cores to spare.
    pub warning: Option<String>,
}

/// The results of one workload.
#[derive(Clone, Debug, Serialize)]
pub struct WorkloadResult {
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    metric: Metric,
    /// How the first target compares with each of the others, or they with it if they have more shards.
    ratios: Vec<Ratio>,
    /// The number of shards of each target, if the run compares those.
    #[serde(skip)]
    pub(crate) shard_counts: Option<Vec<u16>>,
    /// The limit of a search.
    pub(crate) p99_ms_max: Option<u64>,
    /// One for each target, in the order of the command line.
    pub(crate) summaries: Vec<Summary>,
    /// In the order in which they ran.
    pub(crate) turns: Vec<TurnResult>,
}

/// How one target compares with another.
#[derive(Clone, Debug, Serialize)]
struct Ratio {
    target: String,
    against: String,
    /// Above 1 if `target` is better, for latencies too. Null if one of them has no result.
    speedup: Option<f64>,
    /// Whether both results are valid.
    valid: bool,
}

/// A table with one column for each target, after the column of the names.
#[derive(Clone, Debug)]
pub struct Table {
    /// The titles of the columns.
    pub header: Vec<String>,
    /// The cells.
    pub rows: Vec<Vec<String>>,
}

impl Comparison {
    /// Starts the results of a run that begins now.
    pub(crate) fn new(hardware: Hardware, targets: Vec<TargetFacts>) -> Comparison {
        Comparison {
            bench: "workloads",
            version: env!("CARGO_PKG_VERSION"),
            started_ms: now_ms(),
            warning: shared_cores_warning(&targets, hardware.cores),
            hardware,
            valid: true,
            targets,
            workloads: Vec::new(),
            errors: 0,
            first_error: None,
            failure: None,
            cancelled: false,
        }
    }

    pub(crate) fn add(&mut self, result: WorkloadResult) {
        for turn in result.turns.iter().filter(|turn| turn.counts.errors() > 0) {
            self.errors += turn.counts.errors();
            let message = turn.counts.first_error.as_deref().unwrap_or_default();
            self.first_error.get_or_insert_with(|| format!("target {}: {message}", turn.target));
        }
        self.valid &= result.summaries.iter().all(|summary| summary.invalid.is_empty());
        self.workloads.push(result);
    }

    /// Returns one row for each workload, with the main figure of each target and then the ratios.
    pub fn summary_table(&self) -> Table {
        let mut table = Table::new("summary", self.targets.iter().map(|target| &target.name));
        let name = |index: usize| &self.targets[index].name;
        table
            .header
            .extend(compared_pairs(&self.targets).map(|(own, other)| format!("{} vs {}", name(own), name(other))));
        for result in &self.workloads {
            let mut row = vec![result.workload.name()];
            for summary in &result.summaries {
                let text = summary.figure.map_or("-".to_owned(), |figure| result.metric.text(figure.median));
                row.push(if summary.invalid.is_empty() { text } else { format!("{text} (invalid)") });
            }
            row.extend(result.ratios.iter().map(Ratio::text));
            table.rows.push(row);
        }
        table
    }

    /// Returns why results are invalid and what to do about it. Each cause gets one sentence, which lists the results
    /// that it affects and describes the first of them.
    pub fn invalid_reasons(&self) -> Vec<String> {
        let mut by_cause: BTreeMap<Cause, (Vec<String>, &str)> = BTreeMap::new();
        for result in &self.workloads {
            for Summary { target, invalid, .. } in &result.summaries {
                for flaw in invalid {
                    let (names, _) = by_cause.entry(flaw.cause).or_insert((Vec::new(), &flaw.message));
                    names.push(format!("{} on {target}", result.workload.name()));
                }
            }
        }
        let sentence = |(mut names, message): (Vec<String>, &str)| {
            names.dedup();
            format!("{} {} invalid: {message}", names.join(", "), if names.len() == 1 { "is" } else { "are" })
        };
        by_cause.into_values().map(sentence).collect()
    }

    /// Describes the generator and its host in one line.
    pub fn host_line(&self) -> String {
        format!("Measured by ouzel {} on {}", self.version, self.hardware.line())
    }

    /// Returns the facts that make the targets comparable, or not.
    pub fn targets_table(&self) -> Table {
        let turns = || self.workloads.iter().flat_map(|result| &result.turns);
        let mut table = Table::new("target", self.targets.iter().map(|target| &target.name));
        let mut row = |name: &str, cell: &dyn Fn(&TargetFacts) -> Option<String>| table.push(name, &self.targets, cell);
        row("broker", &|target| target.software.clone());
        if self.targets.iter().any(|target| target.native) {
            row("protocol", &|target| Some(if target.native { "native" } else { "Kafka" }.to_owned()));
        }
        row("bootstrap", &|target| Some(target.bootstrap.replace(',', ", ")));
        row("nodes", &|target| Some(target.nodes.to_string()));
        row("replication factor", &|target| Some(target.replication_factor.to_string()));
        row("security", &|target| Some(target.security_protocol().to_owned()));
        row("topic settings", &|target| {
            let settings: Vec<String> = target.configs.iter().map(|(key, value)| format!("{key}={value}")).collect();
            (!settings.is_empty()).then(|| settings.join(", "))
        });
        row("acks=all", &|target| turns().find(|turn| turn.target == target.name).map(|turn| turn.durability.clone()));
        table
    }
}

impl WorkloadResult {
    pub(crate) fn new(load: Load, p99_ms_max: Option<u64>, targets: &[TargetFacts], turns: Vec<TurnResult>) -> Self {
        let summary = |target: &TargetFacts| {
            let own: Vec<&TurnResult> = turns.iter().filter(|turn| turn.target == target.name).collect();
            Summary::new(&target.name, &load, p99_ms_max, &own)
        };
        let summaries: Vec<Summary> = targets.iter().map(summary).collect();
        let metric = load.metric();
        let ratio = |(own, other): (usize, usize)| Ratio::new(metric, &summaries[own], &summaries[other]);
        let ratios = compared_pairs(targets).map(ratio).collect();
        let shard_counts = compared_shard_counts(targets);
        WorkloadResult { workload: load.workload, load, metric, ratios, shard_counts, p99_ms_max, summaries, turns }
    }

    /// Returns the figures of all targets. `is_verbose` adds how busy the generator and its host were.
    pub fn table(&self, is_verbose: bool) -> Table {
        let mut table = Table::new(&self.workload.name(), self.summaries.iter().map(|summary| &summary.target));
        let mut row = |name: &str, cell: &dyn Fn(&Summary) -> Option<String>| table.push(name, &self.summaries, cell);
        let whole = |value: f64| grouped(value.round() as u64);
        let rate = self.p99_ms_max.map_or("records/s".to_owned(), |ms| format!("records/s within a p99 of {ms} ms"));
        row(&rate, &|summary| Some(summary.records_per_s?.text(whole)));
        if self.workload != Workload::Latency {
            let metric = if self.load.compression.is_some() { Metric::UncompressedMbPerS } else { Metric::MbPerS };
            row(metric.unit(), &|summary| Some(format!("{:.1}", summary.mb_per_s?)));
        }
        row("catch-up MB/s", &|summary| Some(summary.catch_up_mb_per_s?.text(|mb| format!("{mb:.1}"))));
        row("jobs per turn", &|summary| Some(summary.jobs?.text(whole)));
        row("jobs/s", &|summary| Some(summary.jobs_per_s?.text(whole)));
        row("broker CPU per job", &|summary| Some(summary.broker_cpu_us_per_job?.text(|us| format!("{us:.2} us"))));
        let kinds: [(&str, PercentilesOf); 2] = [("ack", |of| of.ack), (self.load.receipt_name(), |of| of.end_to_end)];
        for (kind, of) in kinds {
            row(&format!("{kind} p50"), &|summary| Some(human_us(of(summary)?.p50_us)));
            row(&format!("{kind} p99"), &|summary| Some(human_us(of(summary)?.p99_us)));
            row(&format!("{kind} p99.9"), &|summary| Some(human_us(of(summary)?.p999_us)));
            row(&format!("{kind} max"), &|summary| Some(human_us(of(summary)?.max_us)));
        }
        row("p99 per round", &|summary| Some(summary.round_p99_us.filter(|_| summary.rounds > 1)?.text(human_us)));
        if self.load.closed_loop.is_some() || (self.shard_counts.is_some() && self.load.workers.is_none()) {
            let name = format!("broker CPU per {}", self.load.record_name());
            row(&name, &|summary| Some(summary.broker_cpu_us_per_record?.text(cpu_time)));
        }
        if self.shard_counts.is_some() {
            let first = &self.summaries[0];
            let ratio = |summary: &Summary| Some(summary.broker_cpu_us()?.median / first.broker_cpu_us()?.median);
            row(&format!("CPU relative to {}", first.target), &|summary| Some(format!("{:.2}", ratio(summary)?)));
        }
        if self.load.closed_loop.is_some_and(|closed_loop| closed_loop.is_per_record || is_verbose) {
            row("client CPU per record", &|summary| Some(summary.generator_cpu_us_per_record?.text(cpu_time)));
        }
        row("errors", &|summary| (summary.rounds > 0).then(|| grouped(summary.errors)));
        for (name, share_of) in SHARES.iter().filter(|_| is_verbose) {
            row(name, &|summary| {
                let own = self.turns.iter().filter(|turn| turn.target == summary.target);
                Some(Spread::of(own.filter_map(share_of))?.text(|share| format!("{:.0} %", share * 100.0)))
            });
        }
        table
    }

    /// Returns the events that affect the figures without making them invalid, one sentence each.
    pub fn notes(&self) -> Vec<String> {
        let of = |summary: &Summary| summary.notes.iter().map(|note| format!("{}: {note}", summary.target)).collect();
        self.summaries.iter().flat_map::<Vec<_>, _>(of).collect()
    }
}

/// Returns the number of shards of each target, if they are all temporary brokers that differ in that.
fn compared_shard_counts(targets: &[TargetFacts]) -> Option<Vec<u16>> {
    let counts: Vec<u16> = targets.iter().map(|target| target.shards).collect::<Option<_>>()?;
    (counts.first() != counts.last()).then_some(counts)
}

/// Returns a warning if the run compares numbers of shards on a host that is too small to show what they gain.
fn shared_cores_warning(targets: &[TargetFacts], cores: usize) -> Option<String> {
    let largest = *compared_shard_counts(targets)?.last()?;
    let shards = counted(largest, "shard");
    (usize::from(largest) >= cores).then(|| {
        format!("{shards} have to share this host's cores with the generator, so they look worse than on a larger host")
    })
}

/// Returns the positions of the two targets in each ratio. The first target is usually the subject, but when we compare
/// numbers of shards, it is the baseline.
fn compared_pairs(targets: &[TargetFacts]) -> impl Iterator<Item = (usize, usize)> {
    let is_first_baseline = compared_shard_counts(targets).is_some();
    (1..targets.len()).map(move |other| if is_first_baseline { (other, 0) } else { (0, other) })
}

type PercentilesOf = fn(&Summary) -> Option<Percentiles>;
type ShareOf = fn(&TurnResult) -> Option<f64>;

/// The rows that `--verbose` adds.
const SHARES: [(&str, ShareOf); 6] = [
    ("broker CPU, of one core", |turn| turn.host.broker_cores_used),
    ("JIT compilers, of broker CPU", |turn| turn.host.broker_cores_used.map(|_| turn.host.compiler_share)),
    ("busiest generator thread", |turn| Some(turn.generator_busy_share)),
    ("generator waiting for a core", |turn| Some(turn.generator_waiting_share)),
    ("host CPU used before the turn", |turn| Some(turn.host.background_share)),
    ("host CPU stolen", |turn| Some(turn.host.steal_share)),
];

fn cpu_time(micros: f64) -> String {
    if micros < 1.0 { format!("{:.0} ns", micros * 1e3) } else { format!("{micros:.1} us") }
}

impl Ratio {
    fn new(metric: Metric, own: &Summary, other: &Summary) -> Ratio {
        let speed = |summary: &Summary| summary.figure.map(|figure| metric.speed(figure.median));
        let speedup = speed(own).zip(speed(other)).map(|(own, other)| own / other);
        Ratio {
            target: own.target.clone(),
            against: other.target.clone(),
            speedup: speedup.filter(|speedup| speedup.is_normal()).map(|speedup| rounded(speedup, 4)),
            valid: own.invalid.is_empty() && other.invalid.is_empty(),
        }
    }

    /// Words the ratio. An invalid one shows no number, because people quote numbers without their footnotes.
    fn text(&self) -> String {
        match self.speedup {
            None => "-".to_owned(),
            Some(_) if !self.valid => "invalid".to_owned(),
            Some(speedup) if speedup >= SAME_FACTOR => format!("{speedup:.1}x faster"),
            Some(speedup) if speedup <= 1.0 / SAME_FACTOR => format!("{:.1}x slower", 1.0 / speedup),
            Some(_) => "about the same".to_owned(),
        }
    }
}

impl Table {
    fn new<'a>(title: &str, targets: impl Iterator<Item = &'a String>) -> Table {
        Table { header: std::iter::once(title.to_owned()).chain(targets.cloned()).collect(), rows: Vec::new() }
    }

    /// Appends a row, unless no column has a value.
    fn push<T>(&mut self, name: &str, columns: &[T], cell: &dyn Fn(&T) -> Option<String>) {
        let cells: Vec<Option<String>> = columns.iter().map(cell).collect();
        if cells.iter().any(Option::is_some) {
            let cells = cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            self.rows.push(std::iter::once(name.to_owned()).chain(cells).collect());
        }
    }
}

#[cfg(test)]
impl Comparison {
    /// Returns the results of one workload with these turns.
    pub(crate) fn sample(names: &[&str], p99_ms_max: Option<u64>, turns: Vec<TurnResult>) -> Comparison {
        let targets: Vec<TargetFacts> = names.iter().map(|name| TargetFacts::named(name)).collect();
        let mut comparison = Comparison::new(Hardware::default(), targets.clone());
        comparison.add(WorkloadResult::new(Load::of("fixed-rate"), p99_ms_max, &targets, turns));
        comparison
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bad_round_shows_in_the_percentiles_the_errors_and_the_notes() {
        let lossy = TurnResult::sample("a", 2, 100, 800, |tally| {
            tally.counts.missing = 7;
            tally.counts.explain("a gap");
        });
        let turns = vec![TurnResult::sample("a", 1, 100, 2, |_| {}), lossy, TurnResult::sample("a", 3, 100, 2, |_| {})];
        let comparison = Comparison::sample(&["a", "b"], None, turns);
        assert_eq!((comparison.errors, comparison.first_error.as_deref()), (7, Some("target a: a gap")));
        let table = comparison.workloads[0].table(false);
        let row = |name: &str| table.rows.iter().find(|row| row[0] == name).expect("a row")[1..].join(" | ");
        assert!(row("ack p99").starts_with("800.") && row("ack p50").starts_with("2.00 ms"), "{table:?}");
        assert_eq!((row("records/s"), row("errors")), ("100 | -".to_owned(), "7 | -".to_owned()));
        assert!(comparison.workloads[0].notes().iter().any(|note| note.contains("7 are missing")));
    }

    #[test]
    fn the_summary_has_a_ratio_only_if_both_results_are_valid() {
        let names = ["a", "slow", "fast", "cold"];
        let turn = |(name, latency_ms)| TurnResult::sample(name, 1, 100, latency_ms, |_| {});
        let mut turns: Vec<TurnResult> = names.into_iter().zip([2, 6, 1, 64]).map(turn).collect();
        turns[3].host.compiler_share = 0.6;
        let comparison = Comparison::sample(&names, None, turns);

        let row = &comparison.summary_table().rows[0];
        assert_eq!(row[5..], ["3.0x faster", "2.0x slower", "invalid"]);
        assert!(row[4].ends_with("(invalid)") && !row[1].contains("invalid") && !comparison.valid, "{row:?}");
        assert!(matches!(&comparison.invalid_reasons()[..], [reason] if reason.contains("on cold is invalid")));
    }

    #[test]
    fn an_interrupted_search_does_not_lower_the_rate_of_the_finished_ones() {
        let mut turns = [(1, 400), (2, 100)].map(|(round, rate)| TurnResult::sample("a", round, rate, 1, |_| {}));
        turns[1].is_search_open = true;
        let comparison = Comparison::sample(&["a"], Some(10), turns.into());
        assert_eq!(comparison.workloads[0].summaries[0].records_per_s.map(|rate| rate.median), Some(400.0));
    }

    #[test]
    fn a_search_reports_the_highest_rate_that_passed_and_a_generator_that_limited_it() {
        let steps = [(1, 100, 1), (1, 200, 1), (1, 400, 50), (1, 300, 1), (2, 100, 50), (3, 100, 1), (3, 200, 1)];
        let mut turns = steps.map(|(round, rate, latency_ms)| TurnResult::sample("a", round, rate, latency_ms, |_| {}));
        turns[2].client_bound = true;
        let comparison = Comparison::sample(&["a"], Some(10), turns.into());
        let summary = &comparison.workloads[0].summaries[0];
        assert_eq!(summary.records_per_s, Some(Spread { median: 200.0, min: 0.0, max: 300.0 }));
        assert!(summary.client_bound && summary.end_to_end.is_some_and(|all| all.max_us < 1_100.0), "{summary:?}");
    }
}
