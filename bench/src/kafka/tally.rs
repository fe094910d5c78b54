//! The counters and histograms of one client during a turn. All times count from the start of the turn. Pure.
//!
//! A record counts for the latencies if its intended send is in the measured time, however late it completes. It counts
//! for the rates and the plots over time if it completes in the measured time.

use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use super::load::Load;
use crate::latencies::Latencies;
use crate::process::ThreadTime;

/// Points of a plot over time at most.
const SLICES_MAX: u32 = 120;
/// Shortest time of one point.
const SLICE_MIN: Duration = Duration::from_millis(100);

/// The measured time of a turn.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) measured: Range<Duration>,
    /// The time in which the consumers do not fetch.
    pub(crate) pause: Option<Range<Duration>>,
    slices: u32,
}

impl Window {
    pub(crate) fn new(load: &Load) -> Window {
        let start = Duration::from_secs_f64(load.warmup_s);
        let slices = Duration::from_secs_f64(load.seconds).div_duration_f64(SLICE_MIN) as u32;
        Window {
            measured: start..load.end(),
            pause: load.pause_s.map(|seconds| start..start + Duration::from_secs_f64(seconds)),
            slices: slices.clamp(1, SLICES_MAX),
        }
    }

    /// Returns the time of one point of a plot.
    pub(crate) fn slice(&self) -> Duration {
        (self.measured.end - self.measured.start) / self.slices
    }
}

/// Records that were acknowledged, or records that were received.
#[derive(Clone, Debug)]
pub(crate) struct Flow {
    window: Window,
    pub(crate) latencies: Latencies,
    /// The latencies of the records that have completed in each slice of the measured time.
    pub(crate) slices: Vec<Latencies>,
    /// Records that completed after the measured time, and when the last of them did.
    late_records: u64,
    late_until: Duration,
}

impl Flow {
    fn new(window: &Window) -> Flow {
        let slices = vec![Latencies::coarse(); window.slices as usize];
        Flow {
            window: window.clone(),
            latencies: Latencies::new(),
            slices,
            late_records: 0,
            late_until: Duration::ZERO,
        }
    }

    /// Counts records that have completed.
    pub(crate) fn complete(&mut self, intended: Duration, now: Duration, records: u64) {
        self.charge(intended, now, records);
        if self.window.measured.contains(&now) {
            let index = (now - self.window.measured.start).as_nanos() / self.window.slice().as_nanos();
            let index = (index as usize).min(self.slices.len() - 1);
            self.slices[index].record(now.saturating_sub(intended), records);
        } else if now >= self.window.measured.end {
            self.late_records += records;
            self.late_until = now;
        }
    }

    /// Counts only the latency of records. For records that never complete, it is their wait so far.
    pub(crate) fn charge(&mut self, intended: Duration, now: Duration, records: u64) {
        if self.window.measured.contains(&intended) {
            self.latencies.record(now.saturating_sub(intended), records);
        }
    }

    /// Returns the number of records that have completed in the measured time.
    pub(crate) fn records(&self) -> u64 {
        self.slices.iter().map(Latencies::count).sum()
    }

    /// Returns the records per second. If the target stalled for the whole measured time, that time is extended until
    /// its responses arrived, so the result is only 0 if nothing completed after the warm-up.
    pub(crate) fn rate(&self) -> f64 {
        let Range { start, end } = self.window.measured;
        match self.records() {
            0 => self.late_records as f64 / (self.late_until.max(end) - start).as_secs_f64(),
            records => records as f64 / (end - start).as_secs_f64(),
        }
    }

    fn add(&mut self, other: &Flow) {
        self.late_records += other.late_records;
        self.late_until = self.late_until.max(other.late_until);
        self.latencies.add(&other.latencies);
        self.slices.iter_mut().zip(&other.slices).for_each(|(slice, other)| slice.add(other));
    }
}

/// The counts of a whole turn, with its warm-up.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Counts {
    /// Records that were acknowledged.
    pub(crate) acknowledged: u64,
    /// Records that were received, summed over the subscriptions.
    pub(crate) received: u64,
    /// Records that were sent, and refused or never acknowledged.
    pub(crate) failed: u64,
    /// Acknowledged records that a subscription did not receive.
    pub(crate) missing: u64,
    /// Records that were received twice or out of order.
    pub(crate) misplaced: u64,
    /// Records of the schedule that were never sent, because the target had not acknowledged earlier ones.
    pub(crate) unsent: u64,
    /// Retriable errors of partitions, and lost connections.
    pub(crate) retries: u64,
    /// Responses that a quota has delayed.
    pub(crate) throttled: u64,
    pub(crate) first_error: Option<String>,
    pub(crate) first_retry: Option<String>,
}

impl Counts {
    /// Returns the number of records that make a run fail.
    pub(crate) fn errors(&self) -> u64 {
        self.failed + self.missing + self.misplaced
    }

    /// Keeps the message of an error, if it is the first.
    pub(crate) fn explain(&mut self, message: impl ToString) {
        self.first_error.get_or_insert_with(|| message.to_string());
    }

    /// Counts a retry, and keeps the reason of the first.
    pub(crate) fn retry(&mut self, reason: impl ToString) {
        self.retries += 1;
        self.first_retry.get_or_insert_with(|| reason.to_string());
    }

    pub(crate) fn add(&mut self, other: &Counts) {
        self.acknowledged += other.acknowledged;
        self.received += other.received;
        self.failed += other.failed;
        self.missing += other.missing;
        self.misplaced += other.misplaced;
        self.unsent += other.unsent;
        self.retries += other.retries;
        self.throttled += other.throttled;
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
        self.first_retry = self.first_retry.take().or_else(|| other.first_retry.clone());
    }
}

/// The measurements of one client, or the sum of several.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    pub(crate) produced: Flow,
    pub(crate) consumed: Flow,
    pub(crate) counts: Counts,
    /// The delays with which a producer woke up to send.
    pub(crate) wake_delays: Latencies,
    /// Records of the backlog that were received after the pause.
    pub(crate) backlog_records: u64,
    /// The time at which the last of them was received.
    pub(crate) backlog_read_at: Duration,
    /// The share of the measured time in which the busiest thread ran, or waited for a core.
    pub(crate) busy_share: f64,
    /// The largest share of the measured time in which a thread waited for a core.
    pub(crate) waiting_share: f64,
}

impl Tally {
    pub(crate) fn new(window: &Window) -> Tally {
        Tally {
            produced: Flow::new(window),
            consumed: Flow::new(window),
            counts: Counts::default(),
            wake_delays: Latencies::new(),
            backlog_records: 0,
            backlog_read_at: Duration::ZERO,
            busy_share: 0.0,
            waiting_share: 0.0,
        }
    }

    /// Adds how the client's thread spent the `measured` time.
    pub(crate) fn with_thread_time(self, time: ThreadTime, measured: Duration) -> Tally {
        let share = |part: Duration| part.div_duration_f64(measured).min(1.0);
        Tally { busy_share: share(time.busy()), waiting_share: share(time.waiting), ..self }
    }

    /// Counts records that a consumer has received.
    pub(crate) fn receive(&mut self, intended: Duration, now: Duration, records: u64) {
        self.counts.received += records;
        self.consumed.complete(intended, now, records);
        if self.consumed.window.pause.as_ref().is_some_and(|pause| intended < pause.end && now >= pause.end) {
            self.backlog_records += records;
            self.backlog_read_at = now;
        }
    }

    pub(crate) fn add(&mut self, other: &Tally) {
        self.produced.add(&other.produced);
        self.consumed.add(&other.consumed);
        self.counts.add(&other.counts);
        self.wake_delays.add(&other.wake_delays);
        self.backlog_records += other.backlog_records;
        self.backlog_read_at = self.backlog_read_at.max(other.backlog_read_at);
        self.busy_share = self.busy_share.max(other.busy_share);
        self.waiting_share = self.waiting_share.max(other.waiting_share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_record_that_completes_after_the_end_counts_for_the_latency_but_not_for_the_rate() {
        let mut flow = Flow::new(&Window::new(&Load::of("fixed-rate --warmup 1 --seconds 2")));
        flow.complete(ms(500), ms(600), 1);
        flow.complete(ms(900), ms(1_150), 10);
        flow.complete(ms(2_999), ms(7_999), 100);
        assert_eq!((flow.records(), flow.slices[1].count(), flow.latencies.count()), (10, 10, 100));
        assert!((flow.latencies.quantile_us(0.5) / 5e6 - 1.0).abs() < 0.01);
    }

    #[test]
    fn a_stall_during_the_whole_measured_time_gives_a_low_rate_instead_of_none() {
        let mut flow = Flow::new(&Window::new(&Load::of("latency --warmup 1 --seconds 2")));
        flow.complete(ms(500), ms(600), 1);
        assert_eq!(flow.rate(), 0.0);
        flow.complete(ms(900), ms(5_000), 10);
        assert_eq!(flow.rate(), 2.5);
    }

    #[test]
    fn the_backlog_is_the_records_from_before_the_end_of_the_pause() {
        let mut tally = Tally::new(&Window::new(&Load::of("backlog --warmup 1 --seconds 4")));
        for (intended, now) in [(900, 950), (1_500, 3_100), (2_999, 3_400), (3_001, 3_500)] {
            tally.receive(ms(intended), ms(now), 5);
        }
        assert_eq!((tally.backlog_records, tally.backlog_read_at, tally.counts.received), (10, ms(3_400), 20));
    }
}
