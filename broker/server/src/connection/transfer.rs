//! Follows how quickly a client sends a frame or takes a response, and rates the clients that would hold on to their
//! memory for too long while others are waiting for it.
//!
//! We only see the kernel's byte counts, and those of a reader come in bursts, because TCP does not reopen a receive
//! window until a good part of the buffer is free. A steady reader of 150 KB/s can look stalled for more than a second,
//! so the rate is an average over the whole transfer.

use std::time::Duration;

use ouzel_runtime::Instant;

/// The progress of one frame or message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    begun_at: Instant,
    /// The connection's count of bytes at `begun_at`.
    begun_bytes: u64,
    /// The last check that saw progress.
    moved_at: Instant,
    moved_bytes: u64,
}

/// What a transfer has to achieve during a shortage.
#[derive(Clone, Copy)]
pub(super) struct Allowance {
    /// How long the client may pause. It is not rated at all until it has been watched for that long.
    pub(super) pause: Duration,
    /// The time for the whole transfer.
    pub(super) total: Duration,
    pub(super) direction: Direction,
}

/// What a client is transferring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    Request,
    Response,
}

/// A client that is too slow for a shortage. The greater of two laggards is closed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Laggard {
    /// The memory that the client holds, multiplied by the time that it will still need at its rate.
    byte_seconds: u64,
    pub(super) held_bytes: u64,
    pub(super) direction: Direction,
}

impl Transfer {
    /// Starts at the connection's current count of received or acknowledged bytes.
    pub(super) fn new(now: Instant, counted_bytes: u64) -> Self {
        Self { begun_at: now, begun_bytes: counted_bytes, moved_at: now, moved_bytes: 0 }
    }

    /// Returns the progress after another check.
    pub(super) fn observe(self, now: Instant, counted_bytes: u64) -> Self {
        let moved_bytes = counted_bytes.saturating_sub(self.begun_bytes);
        if moved_bytes > self.moved_bytes { Self { moved_at: now, moved_bytes, ..self } } else { self }
    }

    pub(super) fn has_moved(&self) -> bool {
        self.moved_bytes > 0
    }

    pub(super) fn stalled_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.moved_at)
    }

    /// Rates a transfer of `held_bytes`. Returns `None` if it stays within its allowance.
    pub(super) fn laggard(&self, now: Instant, held_bytes: u64, allowance: Allowance) -> Option<Laggard> {
        let elapsed = now.saturating_duration_since(self.begun_at);
        if elapsed < allowance.pause {
            return None;
        }

        let is_stalled = self.stalled_for(now) >= allowance.pause;
        let bytes_per_second = if is_stalled { 1.0 } else { self.moved_bytes as f64 / elapsed.as_secs_f64() };
        let seconds_left = held_bytes.saturating_sub(self.moved_bytes).max(1) as f64 / bytes_per_second;
        if !is_stalled && elapsed.as_secs_f64() + seconds_left <= allowance.total.as_secs_f64() {
            return None;
        }

        let byte_seconds = (held_bytes as f64 * seconds_left) as u64;
        Some(Laggard { byte_seconds, held_bytes, direction: allowance.direction })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Rates a client that has moved at a steady rate for `moving_s`, and has then paused until `now_s`.
    fn rate(held_bytes: u64, bytes_per_second: u64, moving_s: u64, now_s: u64) -> Option<Laggard> {
        let at = |seconds| Instant::from_nanos(0) + Duration::from_secs(seconds);
        let allowance =
            Allowance { pause: Duration::from_secs(2), total: Duration::from_secs(16), direction: Direction::Response };
        let transfer = Transfer::new(at(0), 7).observe(at(moving_s), 7 + bytes_per_second * moving_s);
        transfer.laggard(at(now_s), held_bytes, allowance)
    }

    #[test]
    fn a_client_that_will_finish_in_time_is_not_a_laggard() {
        assert_eq!(rate(MB, 150_000, 3, 4), None);
        assert_eq!(rate(28 * MB, 5 * MB, 3, 3), None);
        assert_eq!(rate(28 * MB, 0, 0, 1), None, "it is too early to tell");
    }

    #[test]
    fn clients_that_hold_more_and_move_more_slowly_are_closed_first() {
        let worst_first = [
            rate(28 * MB, 10 * MB, 2, 4),
            rate(MB, 0, 0, 2),
            rate(28 * MB, 150_000, 3, 3),
            rate(MB, 15_000, 3, 3),
            rate(MB, 15_000, 60, 60),
        ];
        assert!(worst_first.iter().all(Option::is_some), "{worst_first:?}");
        assert!(worst_first.is_sorted_by(|one, next| one > next), "{worst_first:?}");
    }
}
