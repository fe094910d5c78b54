//! The result of one turn, as `--json` prints it. MB are 10^6 bytes of record values, before compression. Pure.

use ouzel_toolkit::numbers::grouped;
use serde::Serialize;

use super::args::Workload;
use super::load::{Load, Metric};
use super::queue::JobFigures;
use super::tally::{Counts, Tally, Window};
use crate::host::HostLoad;
use crate::latencies::{Latencies, rounded};
use crate::report::{human_us, is_client_bound};

/// A producer that wakes up later than this at p99 distorts the latencies, if that is also half of their own p99.
const WAKE_DELAY_US_MAX: f64 = 1_000.0;
/// A target that acknowledges a smaller share of the offered rate has fallen behind.
const KEPT_UP_SHARE: f64 = 0.95;

/// The result of one turn.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TurnResult {
    pub(crate) target: String,
    /// From 1.
    pub(crate) round: u32,
    /// Records offered each second. Null without a limit, and for workers.
    pub(crate) rate: Option<u64>,
    /// Records acknowledged each second, or received in `reads`.
    pub(crate) records_per_s: f64,
    pub(crate) mb_per_s: f64,
    /// Summed over the subscriptions.
    pub(crate) received_mb_per_s: f64,
    /// From the intended send to the acknowledgement.
    pub(crate) ack: Option<Percentiles>,
    /// From the intended send to the receipt. In `reads`, from the fetch to its response.
    pub(crate) end_to_end: Option<Percentiles>,
    /// The rate at which the consumers have read the backlog.
    pub(crate) catch_up_mb_per_s: Option<f64>,
    #[serde(flatten)]
    pub(crate) jobs: Option<JobFigures>,
    #[serde(flatten)]
    pub(crate) counts: Counts,
    pub(crate) durability: String,
    /// Share of the time in which the busiest thread of the generator ran, or waited for a core.
    pub(crate) generator_busy_share: f64,
    /// The largest share of the time in which one of its threads waited for a core.
    pub(crate) generator_waiting_share: f64,
    pub(crate) generator_wake_delay_p99_us: f64,
    /// Whether those delays distort the latencies.
    #[serde(skip)]
    pub(crate) is_generator_late: bool,
    #[serde(flatten)]
    pub(crate) host: HostLoad,
    /// Whether the target was still getting faster at the end of `--warmup-max`.
    #[serde(skip)]
    pub(crate) is_warm_up_unfinished: bool,
    /// Whether the generator may have limited the result.
    pub(crate) client_bound: bool,
    pub(crate) samples: Vec<Sample>,
    /// Set if a search wanted another turn after this one.
    #[serde(skip)]
    pub(crate) is_search_open: bool,
    #[serde(skip)]
    pub(crate) ack_latencies: Latencies,
    #[serde(skip)]
    pub(crate) end_to_end_latencies: Latencies,
}

/// The usual percentiles of latencies.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Percentiles {
    pub(crate) p50_us: f64,
    pub(crate) p90_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) max_us: f64,
}

/// The records that have completed in one slice of the measured time.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Sample {
    /// The middle of the slice, from the end of the warm-up.
    pub(crate) at_s: f64,
    pub(crate) mb_per_s: f64,
    pub(crate) received_mb_per_s: f64,
    pub(crate) ack_p99_us: Option<f64>,
    pub(crate) end_to_end_p99_us: Option<f64>,
}

impl TurnResult {
    pub(crate) fn new(target: &str, round: u32, load: &Load, tally: Tally, durability: String) -> TurnResult {
        let window = Window::new(load);
        let records_per_s =
            if load.workload == Workload::Reads { tally.consumed.rate() } else { tally.produced.rate() };
        let catch_up = window.pause.as_ref().and_then(|pause| tally.backlog_read_at.checked_sub(pause.end));
        let wake_delay_us = tally.wake_delays.quantile_us(0.99);
        let is_late = load.rate.is_some()
            && wake_delay_us > WAKE_DELAY_US_MAX.max(tally.produced.latencies.quantile_us(0.99) / 2.0);
        TurnResult {
            target: target.to_owned(),
            round,
            rate: load.rate.filter(|_| load.workers.is_none()),
            records_per_s: rounded(records_per_s, 3),
            mb_per_s: rounded(load.megabytes(records_per_s), 3),
            received_mb_per_s: rounded(load.megabytes(tally.consumed.rate()), 3),
            ack: Percentiles::of(&tally.produced.latencies),
            end_to_end: Percentiles::of(&tally.consumed.latencies),
            catch_up_mb_per_s: catch_up
                .map(|time| rounded(load.megabytes(tally.backlog_records as f64) / time.as_secs_f64().max(1e-6), 3)),
            jobs: None,
            durability,
            generator_busy_share: rounded(tally.busy_share, 3),
            generator_waiting_share: rounded(tally.waiting_share, 3),
            generator_wake_delay_p99_us: wake_delay_us,
            is_generator_late: is_late,
            host: HostLoad::default(),
            is_warm_up_unfinished: false,
            client_bound: is_client_bound(tally.busy_share) || is_late,
            samples: samples(load, &window, &tally),
            is_search_open: false,
            counts: tally.counts,
            ack_latencies: tally.produced.latencies,
            end_to_end_latencies: tally.consumed.latencies,
        }
    }

    /// Returns the value of the load's [`Metric`].
    pub(crate) fn figure(&self, load: &Load) -> Option<f64> {
        match load.metric() {
            Metric::RequestsPerS => Some(self.records_per_s / load.shape().records as f64),
            Metric::RecordsPerS => Some(self.records_per_s),
            Metric::MbPerS | Metric::UncompressedMbPerS => Some(load.megabytes(self.records_per_s)),
            Metric::CatchUpMbPerS => self.catch_up_mb_per_s,
            Metric::JobsPerS => self.jobs.map(|jobs| jobs.jobs_per_s),
            Metric::P50Us => self.end_to_end.or(self.ack).map(|percentiles| percentiles.p50_us),
        }
    }

    /// Returns that value in a form for which higher is better.
    pub(crate) fn speed(&self, load: &Load) -> Option<f64> {
        self.figure(load).map(|figure| load.metric().speed(figure))
    }

    /// Returns the CPU time per record of a process that kept this many cores busy.
    pub(crate) fn cpu_us_per_record(&self, cores_used: f64) -> Option<f64> {
        (self.records_per_s > 0.0 && cores_used > 0.0).then(|| rounded(cores_used * 1e6 / self.records_per_s, 4))
    }

    /// Returns the p99 to the receipt, or to the acknowledgement if there are no consumers.
    pub(crate) fn p99_us(&self) -> Option<f64> {
        self.end_to_end.or(self.ack).map(|percentiles| percentiles.p99_us)
    }

    /// Returns whether the target has taken and delivered every record, within this p99.
    pub(crate) fn passes(&self, p99_ms_max: u64) -> bool {
        self.counts.errors() + self.counts.unsent == 0 && self.p99_us().is_some_and(|us| us <= p99_ms_max as f64 * 1e3)
    }

    /// Returns whether clearly fewer records were acknowledged than offered.
    pub(crate) fn has_fallen_behind(&self) -> bool {
        self.counts.unsent > 0 || self.rate.is_some_and(|rate| self.records_per_s < rate as f64 * KEPT_UP_SHARE)
    }

    /// Describes the turn in one line.
    pub(crate) fn line(&self, load: &Load) -> String {
        let mut line = format!("{}: ", self.target);
        if let Some(jobs) = self.jobs {
            line += &format!("{} jobs/s", grouped(jobs.jobs_per_s.round() as u64));
            line.extend(jobs.broker_cpu_us_per_job.map(|us| format!(", {us:.2} us of broker CPU per job")));
        } else if load.closed_loop.is_some() {
            line.extend(self.figure(load).map(|figure| load.metric().text(figure)));
            return line;
        } else {
            line += &format!("{} records/s", grouped(self.records_per_s.round() as u64));
            line.extend(self.rate.map(|rate| format!(" of {}", grouped(rate))));
            line += &format!(", {:.1} MB/s", self.mb_per_s);
        }
        line.extend(self.ack.map(|ack| format!(", ack p99 {}", human_us(ack.p99_us))));
        line.extend(self.end_to_end.map(|all| format!(", end-to-end p99 {}", human_us(all.p99_us))));
        line.extend((self.counts.errors() > 0).then(|| format!(", {} errors", grouped(self.counts.errors()))));
        line.extend(self.client_bound.then_some(", client-bound"));
        line
    }
}

impl Percentiles {
    /// Returns `None` without latencies.
    pub(crate) fn of(latencies: &Latencies) -> Option<Percentiles> {
        (latencies.count() > 0).then(|| Percentiles {
            p50_us: latencies.quantile_us(0.5),
            p90_us: latencies.quantile_us(0.9),
            p99_us: latencies.quantile_us(0.99),
            p999_us: latencies.quantile_us(0.999),
            max_us: latencies.max_us(),
        })
    }
}

fn samples(load: &Load, window: &Window, tally: &Tally) -> Vec<Sample> {
    let seconds = window.slice().as_secs_f64();
    let mb_per_s = |slice: &Latencies| rounded(load.megabytes(slice.count() as f64) / seconds, 3);
    let p99_us = |slice: &Latencies| (slice.count() > 0).then(|| slice.quantile_us(0.99));
    let sample = |(index, (produced, consumed))| Sample {
        at_s: rounded((index as f64 + 0.5) * seconds, 3),
        mb_per_s: mb_per_s(produced),
        received_mb_per_s: mb_per_s(consumed),
        ack_p99_us: p99_us(produced),
        end_to_end_p99_us: p99_us(consumed),
    };
    tally.produced.slices.iter().zip(&tally.consumed.slices).enumerate().map(sample).collect()
}

#[cfg(test)]
impl TurnResult {
    /// Returns a turn of one second in which each record has this latency. `change` may alter its tally.
    pub(crate) fn sample(target: &str, round: u32, rate: u64, latency_ms: u64, change: fn(&mut Tally)) -> TurnResult {
        let load = Load::of(&format!("fixed-rate --warmup 0 --seconds 1 --rate {rate}"));
        let mut tally = Tally::new(&Window::new(&load));
        let (intended, now) = (std::time::Duration::ZERO, std::time::Duration::from_millis(latency_ms));
        tally.produced.complete(intended, now, rate);
        tally.receive(intended, now, rate);
        change(&mut tally);
        TurnResult::new(target, round, &load, tally, "with fsync".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_busy_or_late_generator_is_the_bottleneck() {
        let late = |tally: &mut Tally| tally.wake_delays.record(Duration::from_millis(3), 1);
        assert!(!TurnResult::sample("a", 1, 100, 4, |_| {}).client_bound);
        assert!(TurnResult::sample("a", 1, 100, 4, |tally| tally.busy_share = 0.95).client_bound);
        assert!(TurnResult::sample("a", 1, 100, 4, late).client_bound);
        assert!(!TurnResult::sample("a", 1, 100, 40, late).client_bound);
    }

    #[test]
    fn a_rate_passes_only_with_every_record_and_within_the_limit() {
        assert!(TurnResult::sample("a", 1, 100, 9, |_| {}).passes(10));
        assert!(!TurnResult::sample("a", 1, 100, 11, |_| {}).passes(10));
        assert!(!TurnResult::sample("a", 1, 100, 9, |tally| tally.counts.unsent = 1).passes(10));
        assert!(!TurnResult::sample("a", 1, 100, 9, |tally| tally.counts.missing = 1).passes(10));
    }
}
