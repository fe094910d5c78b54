//! Decides when to read a producer's socket only once per millisecond, so that its requests arrive in groups. Pure: the
//! caller passes the time.
//!
//! librdkafka sends one request per partition, so a moderate load arrives as thousands of small requests per second.
//! Each of them would wake this shard, wake the partition's owner, and often get a commit of its own. A group shares
//! all of that, for up to a millisecond of latency.
//!
//! The same delay would throttle a producer that is waiting for its responses. So we only coalesce if the connection
//! has shown that it can keep enough requests in flight, and we stop as soon as it falls behind its usual rate. See
//! `docs/design/shards.md`.

use std::time::Duration;

use ouzel_runtime::Instant;

/// Time between two reads. Ticks are aligned to the node's clock, so that different connections share commits too.
const TICK: Duration = Duration::from_millis(1);
/// A tick with this many bytes is a large enough group, so the next read is not delayed. That lets a backlog drain.
const TICK_BYTES_MAX: usize = 48 * 1024;
/// With fewer requests per tick, coalescing would save too little to be worth its latency.
const TICK_REQUEST_COUNT_MIN: u32 = 3;
/// With more requests in flight on average, commits are large without our help.
const IN_FLIGHT_MEAN_MAX: u32 = 16;
/// With a longer mean wait for a response, there are already fewer commits than ticks.
const LATENCY_MAX: Duration = Duration::from_millis(2);

/// Time for which the usual rate is measured.
const SAMPLE_TIME: Duration = Duration::from_millis(100);
/// A longer gap between two requests restarts the sample, because a stall would make the usual rate look too low.
const SAMPLE_GAP_MAX: Duration = Duration::from_millis(5);
/// Time in which a producer catches up after a stall, and in which its rate looks too high.
const CATCH_UP_TIME: Duration = Duration::from_millis(10);
/// Time after which the usual rate is measured again.
const COALESCING_TIME: Duration = Duration::from_secs(2);

/// How far a producer may be behind its usual rate: this much, plus a twentieth of the time since coalescing began.
const LAG_MAX: Duration = Duration::from_millis(5);
/// After slowing a producer down, we leave it alone for this many times as long as it has lost.
const BACKOFF_PER_LAG: u32 = 200;
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// The state of one connection.
pub(crate) struct ReadCoalescing {
    phase: Phase,
    last_arrival: Instant,
    /// The most requests that the client has had in flight, which is a lower bound on its window.
    in_flight_peak: u32,
}

enum Phase {
    /// Reads are not delayed, and nothing is measured before this time.
    Off {
        until: Instant,
    },
    /// Reads are not delayed, so that we see the producer's usual rate.
    Sampling(Sample),
    On(Period),
}

/// A produce request that has just been read.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) at: Instant,
    /// Size of its batches.
    pub(crate) bytes: usize,
    /// Earlier produce requests of the connection that have no response yet.
    pub(crate) in_flight_count: u32,
}

/// Totals over the requests since `started`.
struct Sample {
    started: Instant,
    request_count: u32,
    /// Requests that arrived while an earlier one was in flight.
    pipelined_count: u32,
    in_flight_sum: u32,
    bytes: usize,
}

/// A period of coalescing, which ends early unless the producer keeps up its usual rate.
struct Period {
    started: Instant,
    /// The mean time between two requests in the sample.
    usual_spacing: Duration,
    request_count: u32,
    next_check: Instant,
    was_behind: bool,
    tick_end: Instant,
    tick_bytes: usize,
}

impl Default for ReadCoalescing {
    fn default() -> Self {
        let long_ago = Instant::from_nanos(0);
        Self { phase: Phase::Off { until: long_ago }, last_arrival: long_ago, in_flight_peak: 0 }
    }
}

impl ReadCoalescing {
    /// Accounts for a request. Returns the time before which the socket should not be read again, if there is one.
    pub(crate) fn on_request(&mut self, arrival: Arrival) -> Option<Instant> {
        let now = arrival.at;
        let is_after_gap = now - self.last_arrival > SAMPLE_GAP_MAX;
        self.last_arrival = now;
        self.in_flight_peak = self.in_flight_peak.max(arrival.in_flight_count + 1);

        match &mut self.phase {
            Phase::On(period) if now - period.started < COALESCING_TIME => match period.check_rate(now) {
                Ok(()) => return period.next_read(arrival),
                Err(lag) => self.phase = Phase::Off { until: now + (lag * BACKOFF_PER_LAG).min(BACKOFF_MAX) },
            },
            Phase::Off { until } if is_after_gap => *until = (now + CATCH_UP_TIME).max(*until),
            Phase::Off { until } if now < *until => {}
            Phase::Off { .. } => self.phase = Phase::Sampling(Sample::new(now)),
            Phase::Sampling(sample) if !is_after_gap => {
                sample.add(arrival);
                if now - sample.started >= SAMPLE_TIME {
                    let period = sample.start_period(now, self.in_flight_peak);
                    self.phase = period.map_or_else(|| Phase::Sampling(Sample::new(now)), Phase::On);
                }
            }
            // The period is over, or the sample is spoiled.
            Phase::On(_) | Phase::Sampling(_) => self.phase = Phase::Off { until: now + CATCH_UP_TIME },
        }
        None
    }
}

impl Sample {
    fn new(now: Instant) -> Self {
        Self { started: now, request_count: 0, pipelined_count: 0, in_flight_sum: 0, bytes: 0 }
    }

    fn add(&mut self, arrival: Arrival) {
        self.request_count = self.request_count.saturating_add(1);
        self.pipelined_count = self.pipelined_count.saturating_add(u32::from(arrival.in_flight_count > 0));
        self.in_flight_sum = self.in_flight_sum.saturating_add(arrival.in_flight_count);
        self.bytes += arrival.bytes;
    }

    /// Returns a period if the requests came back to back, and yet in groups that make for tiny commits. The client
    /// must also be able to go on sending while a request waits for a tick and then for its commit.
    fn start_period(&self, now: Instant, in_flight_peak: u32) -> Option<Period> {
        let elapsed = now - self.started;
        let usual_spacing = elapsed / self.request_count;
        let tick_count = (elapsed.as_nanos() / TICK.as_nanos()) as usize;
        let in_flight_mean = self.in_flight_sum / self.request_count;
        // Little's law.
        let latency = usual_spacing * in_flight_mean;

        let is_frequent = usual_spacing <= TICK / TICK_REQUEST_COUNT_MIN;
        let is_pipelined = self.pipelined_count >= self.request_count / 4;
        let has_room_to_wait = usual_spacing * in_flight_peak >= 2 * TICK;
        let has_tiny_commits =
            in_flight_mean < IN_FLIGHT_MEAN_MAX && latency < LATENCY_MAX && self.bytes < tick_count * TICK_BYTES_MAX;

        (is_frequent && is_pipelined && has_room_to_wait && has_tiny_commits).then_some(Period {
            started: now,
            usual_spacing,
            request_count: 0,
            next_check: now + CATCH_UP_TIME,
            was_behind: false,
            tick_end: now,
            tick_bytes: 0,
        })
    }
}

impl Period {
    /// Counts a request. If the producer is behind its usual rate in two checks in a row, fails with the time by which
    /// it is behind. One that was only held up by a stall catches up between the two.
    fn check_rate(&mut self, now: Instant) -> Result<(), Duration> {
        self.request_count = self.request_count.saturating_add(1);
        if now < self.next_check {
            return Ok(());
        }

        let elapsed = now - self.started;
        let lag = elapsed.saturating_sub(self.usual_spacing * self.request_count);
        let is_behind = lag > LAG_MAX + elapsed / 20;
        if is_behind && self.was_behind {
            return Err(lag);
        }

        self.was_behind = is_behind;
        self.next_check = now + CATCH_UP_TIME;
        Ok(())
    }

    /// Returns the end of the current tick, unless this tick has already brought enough bytes.
    fn next_read(&mut self, arrival: Arrival) -> Option<Instant> {
        if arrival.at >= self.tick_end {
            let tick_nanos = TICK.as_nanos() as u64;
            self.tick_end = Instant::from_nanos((arrival.at.as_nanos() + 1).next_multiple_of(tick_nanos));
            self.tick_bytes = 0;
        }

        self.tick_bytes += arrival.bytes;
        (self.tick_bytes < TICK_BYTES_MAX).then_some(self.tick_end)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const RUN_US: u64 = 10_000_000;
    /// The model's clock advances in steps of this size.
    const STEP_US: usize = 10;

    /// When a producer sends its requests.
    #[derive(Clone, Copy, Debug)]
    enum Producer {
        /// One every so many microseconds, whatever the broker does.
        Every(u64),
        /// Whenever fewer than this many are in flight.
        Window(usize),
        /// Bursts of varying size up to this one, each after all responses to the last.
        Flushing(usize),
    }

    /// A producer, and a disk with one commit in flight.
    #[derive(Clone, Copy, Debug)]
    struct Model {
        producer: Producer,
        /// The requests that the producer sends at the very start, which show the broker its window.
        first_burst_count: usize,
        request_bytes: usize,
        commit_us: u64,
        /// Every commit that starts in the first millisecond of a half second takes this much longer.
        stall_us: u64,
    }

    #[derive(Debug, Default)]
    struct Totals {
        requests: usize,
        commits: usize,
        /// The longest time that a request has waited in the socket.
        delay_us_max: u64,
    }

    impl Model {
        fn of(producer: Producer) -> Self {
            Self { producer, first_burst_count: 64, request_bytes: 2_500, commit_us: 250, stall_us: 0 }
        }

        fn run(self, may_coalesce: bool) -> Totals {
            let mut totals = Totals::default();
            let mut coalescing = ReadCoalescing::default();
            let mut paused_until = None;
            // The times at which the unread requests were sent.
            let mut socket = VecDeque::from(vec![0; self.first_burst_count]);
            let mut queued_count = 0;
            let mut committing_count = 0;
            let mut commit_end_us = 0;

            for now_us in (0..RUN_US).step_by(STEP_US) {
                if now_us >= commit_end_us {
                    totals.requests += std::mem::take(&mut committing_count);
                }

                let outstanding = socket.len() + queued_count + committing_count;
                let sent_count = match self.producer {
                    Producer::Every(spacing_us) => usize::from(now_us % spacing_us == 0),
                    Producer::Window(size) => size.saturating_sub(outstanding),
                    Producer::Flushing(size) if outstanding == 0 => 1 + totals.commits * 7 % size,
                    Producer::Flushing(_) => 0,
                };
                socket.extend(std::iter::repeat_n(now_us, sent_count));

                let at = Instant::from_nanos(1_000_000_000) + Duration::from_micros(now_us);
                let may_read = !may_coalesce || paused_until.is_none_or(|until| at >= until);
                while may_read && let Some(sent_us) = socket.pop_front() {
                    totals.delay_us_max = totals.delay_us_max.max(now_us - sent_us);
                    let in_flight_count = (queued_count + committing_count) as u32;
                    paused_until = coalescing.on_request(Arrival { at, bytes: self.request_bytes, in_flight_count });
                    queued_count += 1;
                }

                if committing_count == 0 && queued_count > 0 {
                    committing_count = std::mem::take(&mut queued_count);
                    let stall_us = if now_us % 500_000 < 1_000 { self.stall_us } else { 0 };
                    commit_end_us = now_us + self.commit_us + stall_us;
                    totals.commits += 1;
                }
            }
            totals
        }
    }

    #[test]
    fn a_stream_of_small_requests_shares_commits_and_waits_for_at_most_a_tick() {
        for stall_us in [0, 30_000] {
            let model = Model { stall_us, ..Model::of(Producer::Every(130)) };
            let usual = model.run(false);
            let coalesced = model.run(true);

            assert!(coalesced.commits * 3 < usual.commits, "{coalesced:?} {usual:?}");
            assert!(coalesced.requests + 20 >= usual.requests, "{coalesced:?} {usual:?}");
            assert!(coalesced.delay_us_max <= 1_000, "{coalesced:?}");
        }
    }

    #[test]
    fn a_load_that_would_gain_little_or_be_throttled_is_never_delayed() {
        let stream = Model::of(Producer::Every(130));
        for model in [
            Model { commit_us: 50, ..Model::of(Producer::Window(1)) },
            Model { commit_us: 900, ..Model::of(Producer::Every(500)) },
            Model::of(Producer::Window(64)),
            Model { first_burst_count: 0, commit_us: 1_100, ..Model::of(Producer::Window(5)) },
            Model { first_burst_count: 0, ..Model::of(Producer::Flushing(16)) },
            Model { commit_us: 50, ..stream },
            Model { commit_us: 2_000, ..Model::of(Producer::Every(250)) },
            Model { request_bytes: 16 * 1024, ..stream },
        ] {
            assert_eq!(model.run(true).delay_us_max, 0, "{model:?}");
        }
    }

    #[test]
    fn a_producer_that_starts_to_wait_for_its_responses_after_a_burst_keeps_its_rate() {
        let windows = [2, 5, 16].map(Producer::Window);
        for producer in windows.into_iter().chain([3, 16].map(Producer::Flushing)) {
            for commit_us in [50, 250, 600, 1_100] {
                let model = Model { commit_us, request_bytes: 100, ..Model::of(producer) };
                let ratio = model.run(true).requests as f64 / model.run(false).requests as f64;
                assert!(ratio > 0.99, "{model:?}: {ratio}");
            }
        }
    }

    #[test]
    fn a_backlog_is_read_without_further_pauses() {
        let mut coalescing = ReadCoalescing { in_flight_peak: 64, ..ReadCoalescing::default() };
        let arrival = |us: u64| Arrival { at: Instant::from_nanos(us * 1_000), bytes: 1_024, in_flight_count: 1 };
        let last_pause = (0..=1_100).map(|index| coalescing.on_request(arrival(100 * index))).last();
        assert_eq!(last_pause, Some(Some(Instant::from_nanos(111_000_000))));

        let pauses: Vec<_> = (0..100).map(|_| coalescing.on_request(arrival(111_000))).collect();
        assert!(pauses[..47].iter().all(Option::is_some) && pauses[47..].iter().all(Option::is_none), "{pauses:?}");
    }
}
