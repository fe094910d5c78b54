//! The results of a whole run, for `--json`, the terminal and the HTML page. A rate is the median of the rounds.
//! Percentiles are those of the records of all rounds together, so that no bad round is hidden.

use ouzel_protocol::units::counted;
use ouzel_toolkit::host::now_ms;
use ouzel_toolkit::kafka::{Layout, Target};
use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use super::args::Workload;
use super::load::Load;
use super::tally::Counts;
use super::turn_result::{Percentiles, TurnResult};
use crate::latencies::{Latencies, rounded};
use crate::report::human_us;

/// The results of all workloads and targets.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    bench: &'static str,
    /// The version of the generator.
    pub(crate) version: &'static str,
    /// Milliseconds since 1970.
    pub(crate) started_ms: i64,
    pub(crate) generator_cores: usize,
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
}

/// The description of a target.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TargetFacts {
    pub(crate) name: String,
    bootstrap: String,
    cluster_id: Option<String>,
    nodes: usize,
    replication_factor: i16,
    tls: bool,
    sasl: bool,
}

/// The results of one workload.
#[derive(Clone, Debug, Serialize)]
pub struct WorkloadResult {
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    /// The limit of a search.
    pub(crate) p99_ms_max: Option<u64>,
    /// One for each target, in the order of the command line.
    pub(crate) summaries: Vec<Summary>,
    /// In the order in which they ran.
    pub(crate) turns: Vec<TurnResult>,
}

/// The result of one target in one workload. A search contributes the highest rate that passed in each round.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    pub(crate) target: String,
    rounds: usize,
    /// In a search, the offered rate. A round in which no rate passed counts as 0.
    records_per_s: Option<Spread>,
    mb_per_s: Option<f64>,
    catch_up_mb_per_s: Option<Spread>,
    jobs: Option<Spread>,
    jobs_per_s: Option<Spread>,
    broker_cpu_us_per_job: Option<Spread>,
    ack: Option<Percentiles>,
    end_to_end: Option<Percentiles>,
    /// The p99 of single rounds: to the receipt, or to the acknowledgement if there are no consumers.
    round_p99_us: Option<Spread>,
    errors: u64,
    client_bound: bool,
    /// The reasons to doubt these figures.
    notes: Vec<String>,
    #[serde(skip)]
    pub(crate) ack_latencies: Latencies,
    #[serde(skip)]
    pub(crate) end_to_end_latencies: Latencies,
}

/// A figure over the rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Spread {
    median: f64,
    min: f64,
    max: f64,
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
    pub(crate) fn new(targets: Vec<TargetFacts>) -> Comparison {
        Comparison {
            bench: "run",
            version: env!("CARGO_PKG_VERSION"),
            started_ms: now_ms(),
            generator_cores: std::thread::available_parallelism().map_or(1, usize::from),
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
        self.workloads.push(result);
    }

    /// Returns the facts that make the targets comparable, or not.
    pub fn targets_table(&self) -> Table {
        let turns = || self.workloads.iter().flat_map(|result| &result.turns);
        let mut table = Table::new("target", self.targets.iter().map(|target| &target.name));
        let mut row = |name: &str, cell: &dyn Fn(&TargetFacts) -> Option<String>| table.push(name, &self.targets, cell);
        row("bootstrap", &|target| Some(target.bootstrap.replace(',', ", ")));
        row("nodes", &|target| Some(target.nodes.to_string()));
        row("replication factor", &|target| Some(target.replication_factor.to_string()));
        row("security", &|target| Some(target.security_protocol().to_owned()));
        row("acks=all", &|target| turns().find(|turn| turn.target == target.name).map(|turn| turn.durability.clone()));
        table
    }
}

impl TargetFacts {
    pub(crate) fn new(target: &Target, layout: &Layout, replication_factor: i16) -> TargetFacts {
        TargetFacts {
            name: target.name.clone(),
            bootstrap: target.bootstrap.clone(),
            cluster_id: layout.cluster_id.clone(),
            nodes: layout.nodes.len(),
            replication_factor,
            tls: target.security.tls.is_some(),
            sasl: target.security.login.is_some(),
        }
    }

    /// Returns the value of `security.protocol` in Kafka's clients.
    fn security_protocol(&self) -> &'static str {
        match (self.sasl, self.tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

impl WorkloadResult {
    pub(crate) fn new(
        workload: Workload,
        load: Load,
        p99_ms_max: Option<u64>,
        targets: &[Target],
        turns: Vec<TurnResult>,
    ) -> Self {
        let summary = |target: &Target| {
            let own: Vec<&TurnResult> = turns.iter().filter(|turn| turn.target == target.name).collect();
            Summary::new(&target.name, &load, p99_ms_max, &own)
        };
        WorkloadResult { workload, summaries: targets.iter().map(summary).collect(), load, p99_ms_max, turns }
    }

    /// Returns the figures of all targets.
    pub fn table(&self) -> Table {
        let mut table = Table::new(&self.workload.name(), self.summaries.iter().map(|summary| &summary.target));
        let mut row = |name: &str, cell: &dyn Fn(&Summary) -> Option<String>| table.push(name, &self.summaries, cell);
        let whole = |value: f64| grouped(value.round() as u64);
        let rate = self.p99_ms_max.map_or("records/s".to_owned(), |ms| format!("records/s within a p99 of {ms} ms"));
        row(&rate, &|summary| Some(summary.records_per_s?.text(whole)));
        row("MB/s", &|summary| Some(format!("{:.1}", summary.mb_per_s?)));
        row("catch-up MB/s", &|summary| Some(summary.catch_up_mb_per_s?.text(|mb| format!("{mb:.1}"))));
        row("jobs per turn", &|summary| Some(summary.jobs?.text(whole)));
        row("jobs/s", &|summary| Some(summary.jobs_per_s?.text(whole)));
        row("broker CPU per job", &|summary| Some(summary.broker_cpu_us_per_job?.text(|us| format!("{us:.2} us"))));
        let kinds: [(&str, PercentilesOf); 2] = [("ack", |of| of.ack), ("end-to-end", |of| of.end_to_end)];
        for (kind, of) in kinds {
            row(&format!("{kind} p50"), &|summary| Some(human_us(of(summary)?.p50_us)));
            row(&format!("{kind} p99"), &|summary| Some(human_us(of(summary)?.p99_us)));
            row(&format!("{kind} p99.9"), &|summary| Some(human_us(of(summary)?.p999_us)));
            row(&format!("{kind} max"), &|summary| Some(human_us(of(summary)?.max_us)));
        }
        row("p99 per round", &|summary| Some(summary.round_p99_us.filter(|_| summary.rounds > 1)?.text(human_us)));
        row("errors", &|summary| (summary.rounds > 0).then(|| grouped(summary.errors)));
        table
    }

    /// Returns the reasons to doubt the figures, one sentence each.
    pub fn notes(&self) -> Vec<String> {
        let of = |summary: &Summary| summary.notes.iter().map(|note| format!("{}: {note}", summary.target)).collect();
        self.summaries.iter().flat_map::<Vec<_>, _>(of).collect()
    }
}

type PercentilesOf = fn(&Summary) -> Option<Percentiles>;

impl Summary {
    fn new(target: &str, load: &Load, p99_ms_max: Option<u64>, turns: &[&TurnResult]) -> Summary {
        let mut rounds: Vec<&[&TurnResult]> = turns.chunk_by(|one, next| one.round == next.round).collect();
        // An interrupted search has not found its rate.
        if rounds.len() > 1 && turns.last().is_some_and(|turn| turn.is_search_open) {
            rounds.pop();
        }
        // The rates that pass rise during a search, and those that fail fall. So the last of each kind decides.
        let last = |round: &[&'_ TurnResult], is_pass: bool| {
            round.iter().rposition(|turn| p99_ms_max.is_none_or(|ms| turn.passes(ms)) == is_pass)
        };
        let pick = |is_pass| rounds.iter().filter_map(move |round| Some(round[last(round, is_pass)?]));
        let results: Vec<&TurnResult> = pick(true).collect();
        let deciding: Vec<&TurnResult> = pick(true).chain(pick(false)).collect();
        let rate = |turn: &&TurnResult| p99_ms_max.and(turn.rate).map_or(turn.records_per_s, |rate| rate as f64);
        let records_per_s = Spread::of(results.iter().map(rate).chain(std::iter::repeat(0.0)).take(rounds.len()));
        let records_per_s = records_per_s.filter(|_| load.workers.is_none());
        let (mut ack_latencies, mut end_to_end_latencies) = (Latencies::new(), Latencies::new());
        for turn in &results {
            ack_latencies.add(&turn.ack_latencies);
            end_to_end_latencies.add(&turn.end_to_end_latencies);
        }
        let mut counts = Counts::default();
        turns.iter().for_each(|turn| counts.add(&turn.counts));
        let mut notes = notes_of_counts(&counts);
        notes.extend(note_of_generator(load, &deciding));
        notes.extend(match p99_ms_max {
            None if load.workers.is_some() => None,
            None => note_of_pace(turns),
            Some(_) if results.len() < rounds.len() => {
                Some("no rate met the latency target in at least one round; raise --p99".to_owned())
            }
            Some(_) => (pick(false).count() < rounds.len())
                .then(|| "the search ended before any rate failed, so the real maximum may be higher".to_owned()),
        });
        Summary {
            target: target.to_owned(),
            rounds: rounds.len(),
            records_per_s,
            mb_per_s: records_per_s.map(|rate| rounded(load.megabytes(rate.median), 3)),
            catch_up_mb_per_s: Spread::of(results.iter().filter_map(|turn| turn.catch_up_mb_per_s)),
            jobs: Spread::of(results.iter().filter_map(|turn| turn.jobs.map(|_| turn.counts.received as f64))),
            jobs_per_s: Spread::of(results.iter().filter_map(|turn| Some(turn.jobs?.jobs_per_s))),
            broker_cpu_us_per_job: Spread::of(results.iter().filter_map(|turn| turn.jobs?.broker_cpu_us_per_job)),
            ack: Percentiles::of(&ack_latencies),
            end_to_end: Percentiles::of(&end_to_end_latencies),
            round_p99_us: Spread::of(results.iter().filter_map(|turn| turn.p99_us())),
            errors: counts.errors(),
            client_bound: deciding.iter().any(|turn| turn.client_bound),
            notes,
            ack_latencies,
            end_to_end_latencies,
        }
    }
}

fn notes_of_counts(counts: &Counts) -> Vec<String> {
    let [failed, missing, misplaced, retries, throttled] =
        [counts.failed, counts.missing, counts.misplaced, counts.retries, counts.throttled].map(grouped);
    let first =
        |message: &Option<String>| message.as_ref().map(|text| format!("; first error: {text}")).unwrap_or_default();
    let errors =
        format!("{failed} records failed, {missing} are missing, and {misplaced} were duplicated or out of order");
    [
        (counts.errors(), errors + &first(&counts.first_error)),
        (counts.retries, format!("{} needed a retry{}", counted(retries, "error"), first(&counts.first_retry))),
        (counts.throttled, format!("a quota throttled {}", counted(throttled, "response"))),
    ]
    .into_iter()
    .filter_map(|(count, note)| (count > 0).then_some(note))
    .collect()
}

fn note_of_generator(load: &Load, turns: &[&TurnResult]) -> Option<String> {
    let bound = || turns.iter().filter(|turn| turn.client_bound);
    let busy_share = Spread::of(bound().map(|turn| turn.generator_busy_share))?.max;
    if load.workers.is_some() {
        return Some(format!(
            "the generator's worker thread was up to {:.0} % busy, so compare broker CPU rather than throughput",
            busy_share * 100.0
        ));
    }
    let delay_us = Spread::of(bound().map(|turn| turn.generator_wake_delay_p99_us))?.max;
    Some(format!(
        "the generator was a bottleneck in {} of {}: a thread was up to {:.0} % busy, and woke up {} late at p99; give \
         it free cores, and more --producers and --consumers",
        bound().count(),
        counted(turns.len(), "turn"),
        busy_share * 100.0,
        human_us(delay_us),
    ))
}

fn note_of_pace(turns: &[&TurnResult]) -> Option<String> {
    let behind = turns.iter().filter(|turn| turn.has_fallen_behind()).count();
    let mut note = format!("fell behind the offered rate in {behind} of {}", counted(turns.len(), "turn"));
    let unsent: u64 = turns.iter().map(|turn| turn.counts.unsent).sum();
    if unsent > 0 {
        note +=
            &format!("; {} records were never sent, and count as waiting until the end of the turn", grouped(unsent));
    }
    (behind > 0).then_some(note)
}

impl Spread {
    fn of(values: impl Iterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        Some(Spread { median: values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]), min, max })
    }

    /// Returns the median, and the range if the rounds differ.
    fn text(self, format: impl Fn(f64) -> String) -> String {
        let [median, min, max] = [self.median, self.min, self.max].map(format);
        if min == max { median } else { format!("{median} ({min} to {max})") }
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
        let target =
            |name: &&str| Target { name: (*name).to_owned(), bootstrap: "h:1".to_owned(), security: <_>::default() };
        let targets: Vec<Target> = names.iter().map(target).collect();
        let mut comparison =
            Comparison::new(targets.iter().map(|of| TargetFacts::new(of, &Layout::default(), 1)).collect());
        comparison.add(WorkloadResult::new(Workload::Latency, Load::of("latency"), p99_ms_max, &targets, turns));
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
        let table = comparison.workloads[0].table();
        let row = |name: &str| table.rows.iter().find(|row| row[0] == name).expect("a row")[1..].join(" | ");
        assert!(row("ack p99").starts_with("800.") && row("ack p50").starts_with("2.00 ms"), "{table:?}");
        assert_eq!((row("records/s"), row("errors")), ("100 | -".to_owned(), "7 | -".to_owned()));
        assert!(matches!(&comparison.workloads[0].notes()[..], [note] if note.contains("7 are missing")));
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
