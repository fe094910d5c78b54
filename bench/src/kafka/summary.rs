//! The result of one target in one workload. A rate is the median of the rounds, whereas percentiles cover the records
//! of all rounds together, so that no bad round is hidden. Pure.

use ouzel_protocol::units::counted;
use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use super::load::Load;
use super::tally::Counts;
use super::turn_result::{Percentiles, TurnResult};
use super::validity::{Assessment, Flaw, assess};
use crate::latencies::{Latencies, rounded};

/// The result of one target in one workload. A search contributes the highest rate that passed in each round.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    pub(crate) target: String,
    pub(crate) rounds: usize,
    /// The figure in the summary. The workload's `metric` names its unit.
    pub(crate) figure: Option<Spread>,
    /// The reasons why the figures must not be used. If there are none, the result is valid.
    pub(crate) invalid: Vec<Flaw>,
    /// In a search, the offered rate. A round in which no rate passed counts as 0.
    pub(crate) records_per_s: Option<Spread>,
    pub(crate) mb_per_s: Option<f64>,
    pub(crate) catch_up_mb_per_s: Option<Spread>,
    pub(crate) jobs: Option<Spread>,
    pub(crate) jobs_per_s: Option<Spread>,
    pub(crate) broker_cpu_us_per_job: Option<Spread>,
    pub(crate) broker_cpu_us_per_record: Option<Spread>,
    pub(crate) generator_cpu_us_per_record: Option<Spread>,
    pub(crate) ack: Option<Percentiles>,
    pub(crate) end_to_end: Option<Percentiles>,
    /// The p99 of single rounds: to the receipt, or to the acknowledgement if there are no consumers.
    pub(crate) round_p99_us: Option<Spread>,
    pub(crate) errors: u64,
    pub(crate) client_bound: bool,
    /// Other events that affect these figures.
    pub(crate) notes: Vec<String>,
    #[serde(skip)]
    pub(crate) ack_latencies: Latencies,
    #[serde(skip)]
    pub(crate) end_to_end_latencies: Latencies,
}

/// A figure over the rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Summary {
    pub(crate) fn new(target: &str, load: &Load, p99_ms_max: Option<u64>, turns: &[&TurnResult]) -> Summary {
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

        let figures: Vec<f64> = results.iter().filter_map(|turn| turn.figure(load)).collect();
        let speeds: Vec<f64> = figures.iter().map(|figure| load.metric().speed(*figure)).collect();
        let Assessment { invalid, mut notes } = assess(load, &deciding, &speeds);
        notes.extend(notes_of_counts(&counts));
        notes.extend(match p99_ms_max {
            None if load.workers.is_some() => None,
            None => note_of_pace(turns),
            Some(_) if results.len() < rounds.len() => {
                Some("no rate met the latency target in at least one round; raise --p99".to_owned())
            }
            Some(_) => (pick(false).count() < rounds.len())
                .then(|| "the search ended before any rate failed, so the real maximum may be higher".to_owned()),
        });

        let cpu_us = |cores_used: fn(&TurnResult) -> Option<f64>| {
            Spread::of(results.iter().filter_map(|turn| turn.cpu_us_per_record(cores_used(turn)?)))
        };
        Summary {
            target: target.to_owned(),
            rounds: rounds.len(),
            figure: if p99_ms_max.is_some() { records_per_s } else { Spread::of(figures.into_iter()) },
            invalid,
            records_per_s,
            mb_per_s: records_per_s.map(|rate| rounded(load.megabytes(rate.median), 3)),
            catch_up_mb_per_s: Spread::of(results.iter().filter_map(|turn| turn.catch_up_mb_per_s)),
            jobs: Spread::of(results.iter().filter_map(|turn| turn.jobs.map(|_| turn.counts.received as f64))),
            jobs_per_s: Spread::of(results.iter().filter_map(|turn| Some(turn.jobs?.jobs_per_s))),
            broker_cpu_us_per_job: Spread::of(results.iter().filter_map(|turn| turn.jobs?.broker_cpu_us_per_job)),
            broker_cpu_us_per_record: cpu_us(|turn| turn.host.broker_cores_used),
            generator_cpu_us_per_record: cpu_us(|turn| Some(turn.host.generator_cores_used)),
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

    /// Returns the broker's CPU time for each job of a queue, or for each record of any other workload.
    pub(crate) fn broker_cpu_us(&self) -> Option<Spread> {
        self.broker_cpu_us_per_job.or(self.broker_cpu_us_per_record)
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
    pub(crate) fn of(values: impl Iterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        Some(Spread { median: values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]), min, max })
    }

    /// Returns the median, and the range if the rounds differ.
    pub(crate) fn text(self, format: impl Fn(f64) -> String) -> String {
        let [median, min, max] = [self.median, self.min, self.max].map(format);
        if min == max { median } else { format!("{median} ({min} to {max})") }
    }
}
