//! Finds out whether a device throttles commits, and at which rate. Pure.
//!
//! A limit is suspected if commits stall in two windows, at the same rate in both. A slow or noisy disk can look the
//! same, so a trial decides: the stalls of a throttled device end when the commits become fewer.

use std::time::Duration;

use ouzel_runtime::Instant;

const WINDOW: Duration = Duration::from_secs(1);
/// Duration from which an operation counts as a stall.
const STALL_MIN: Duration = Duration::from_millis(4);
/// Stalls in a window of a throttled device. A cgroup causes ten, and a hiccup of the disk one.
const STALL_COUNT_MIN: u32 = 5;
/// The lowest limit that is believed, in commits a second.
const LIMIT_MIN: u32 = 200;
/// The largest mean size of commits whose number matters. Larger ones reach a volume's limit of bytes first.
const COMMIT_BYTES_MAX: u64 = 32 * 1024;
/// Time for which the result of a trial holds. It grows eightfold with each equal result.
const HOLD_MIN: Duration = Duration::from_secs(8);
const HOLD_MAX: Duration = Duration::from_secs(512);

/// Sums over operations of the journals.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitTimes {
    commit_count: u32,
    stall_count: u32,
    bytes: u64,
    seconds: f64,
    squared_seconds: f64,
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    state: State,
    window_start: Option<Instant>,
    window: CommitTimes,
    /// The result of the last trial, and the time for which it holds.
    last_trial: Option<(Option<u32>, Duration)>,
}

/// Rates and limits are in commits a second.
#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Calm,
    /// Commits have stalled at this rate.
    Suspicious { rate: u32 },
    /// Commits are paced for one window. `cost` is that of the window before.
    Trial { limit: u32, cost: f64 },
    /// The trial has confirmed a limit, or none.
    Decided { limit: Option<u32>, until: Instant },
}

impl Detector {
    /// Returns the limit by which commits are paced now.
    pub(super) fn limit(&self) -> Option<u32> {
        match self.state {
            State::Calm | State::Suspicious { .. } => None,
            State::Trial { limit, .. } => Some(limit),
            State::Decided { limit, .. } => limit,
        }
    }

    pub(super) fn confirmed_limit(&self, now: Instant) -> Option<u32> {
        match self.state {
            State::Decided { limit, until } if now < until => limit,
            _ => None,
        }
    }

    /// Adds operations that have ended. Decides at the end of a window.
    pub(super) fn note(&mut self, now: Instant, times: CommitTimes) {
        self.window = self.window.plus(times);
        let elapsed = now - *self.window_start.get_or_insert(now);
        if elapsed < WINDOW {
            return;
        }

        self.window_start = Some(now);
        let window = std::mem::take(&mut self.window);
        self.state = match (self.state, window.stalled_rate(elapsed)) {
            // The limit has fallen, for example with the last burst credit of a volume.
            (State::Decided { limit: Some(limit), .. }, Some(rate)) if rate < limit / 2 => State::Suspicious { rate },
            (State::Decided { until, .. }, _) if now < until => self.state,
            (State::Decided { limit, .. }, _) => limit.map_or(State::Calm, |rate| State::Suspicious { rate }),
            (State::Trial { limit, cost }, _) => self.decide(now, (window.cost() < cost / 4.0).then_some(limit)),
            (State::Suspicious { rate: before }, Some(rate)) if is_alike(before, rate) => {
                State::Trial { limit: before.midpoint(rate), cost: window.cost() }
            }
            (_, Some(rate)) => State::Suspicious { rate },
            (_, None) => {
                // Only a limit that is met again at once holds longer.
                self.last_trial.take_if(|(limit, _)| limit.is_some());
                State::Calm
            }
        };
    }

    fn decide(&mut self, now: Instant, limit: Option<u32>) -> State {
        let equal = self.last_trial.filter(|(before, _)| before.is_some() == limit.is_some());
        let hold = equal.map_or(HOLD_MIN, |(_, hold)| HOLD_MAX.min(8 * hold));
        self.last_trial = Some((limit, hold));
        State::Decided { limit, until: now + hold }
    }
}

impl CommitTimes {
    pub(super) fn of_write(took: Duration, bytes: usize) -> Self {
        Self { commit_count: 1, bytes: bytes as u64, ..Self::of_sync(took) }
    }

    pub(super) fn of_sync(took: Duration) -> Self {
        let seconds = took.as_secs_f64();
        Self { stall_count: (took >= STALL_MIN).into(), seconds, squared_seconds: seconds * seconds, ..Self::default() }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            commit_count: self.commit_count + other.commit_count,
            stall_count: self.stall_count + other.stall_count,
            bytes: self.bytes + other.bytes,
            seconds: self.seconds + other.seconds,
            squared_seconds: self.squared_seconds + other.squared_seconds,
        }
    }

    /// Returns the commits a second, if many small commits have stalled again and again.
    fn stalled_rate(self, elapsed: Duration) -> Option<u32> {
        let rate = (f64::from(self.commit_count) / elapsed.as_secs_f64()) as u32;
        let is_busy = rate >= LIMIT_MIN && self.seconds >= elapsed.as_secs_f64() / 4.0;
        let is_small = self.bytes <= u64::from(self.commit_count) * COMMIT_BYTES_MAX;
        let has_stalled = self.stall_count >= STALL_COUNT_MIN && self.delay_s() >= STALL_MIN.as_secs_f64() / 2.0;
        (is_busy && is_small && has_stalled).then_some(rate)
    }

    /// Returns the squared seconds for each commit. The waits of all records behind an operation grow with that square.
    fn cost(self) -> f64 {
        self.squared_seconds / f64::from(self.commit_count.max(1))
    }

    /// Returns the mean duration of the operation that an arriving record meets. More records meet a long one.
    fn delay_s(self) -> f64 {
        self.squared_seconds / self.seconds.max(f64::EPSILON)
    }
}

fn is_alike(rate: u32, other: u32) -> bool {
    rate.abs_diff(other) <= rate / 8
}
