//! Sizes a connection's fetch responses to the speed at which its client reads them.
//!
//! A response stays in our memory until the socket has accepted its last byte, so its cost is its size multiplied by
//! the time that it takes to send. Like TCP's congestion window, the limit starts small and doubles while responses
//! drain quickly. A distant consumer soon gets all that it asks for, while a slow one gets about a second's worth.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ouzel_runtime::Instant;

use crate::limits::{SMALL_RECORDS_BYTES, UNSENT_BYTES_MAX};
use crate::shard::record_memory::ReaderSpeed;

/// The first window, which is what Kafka's clients ask of one partition by default.
const INITIAL_BYTES: usize = 1024 * 1024;
/// The smallest window. The socket buffers this much anyway, so a smaller one would save nothing.
const BYTES_MIN: usize = UNSENT_BYTES_MAX as usize;
/// The time in which a full window should drain. Even a long round trip adds little to it.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// The smallest message that shows a client to be fast. The socket buffers take a smaller one even if nobody reads.
const TELLING_BYTES_MIN: usize = 2 * BYTES_MIN;
/// Smaller messages show the same if this many bytes of them are sent within [`DRAIN_TIME`].
const TELLING_PERIOD_BYTES_MIN: usize = 2 * TELLING_BYTES_MIN;
/// A client is slow if a message takes at least [`SLOW_TIME_MIN`], and drains at less than this rate.
const FAST_BYTES_PER_SECOND_MIN: f64 = 4.0 * 1024.0 * 1024.0;
/// A shorter send may just have been delayed by a busy shard.
const SLOW_TIME_MIN: Duration = Duration::from_millis(250);

/// What we have learned from the messages that were sent on one connection.
#[derive(Debug)]
pub(crate) struct ResponseWindow {
    bytes: Cell<usize>,
    speed: Cell<ReaderSpeed>,
    /// The start of the current period, and the bytes that have been sent in it.
    period: Cell<(Instant, usize)>,
}

impl Default for ResponseWindow {
    fn default() -> Self {
        Self {
            bytes: Cell::new(INITIAL_BYTES),
            speed: Cell::new(ReaderSpeed::Unknown),
            period: Cell::new((Instant::from_nanos(0), 0)),
        }
    }
}

impl ResponseWindow {
    /// Returns the bytes of records that the next response may have, unless its first batch is larger.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(crate) fn speed(&self) -> ReaderSpeed {
        self.speed.get()
    }

    /// Returns whether a response of this size may stay in memory for a long time.
    pub(crate) fn may_linger(&self, bytes: usize) -> bool {
        match self.speed() {
            ReaderSpeed::Slow => bytes > SMALL_RECORDS_BYTES,
            ReaderSpeed::Unknown => bytes >= TELLING_BYTES_MIN,
            ReaderSpeed::Fast => false,
        }
    }

    /// Counts a client as fast because it has read everything there is. A consumer at the tail gets too little to prove
    /// its speed in any other way, and it is the one that would suffer most from waiting for slow readers.
    pub(super) fn on_caught_up(&self) {
        self.speed.set(ReaderSpeed::Fast);
    }

    /// Adjusts the window after the socket has accepted a message of `bytes`, which took the time `sending`.
    pub(super) fn on_sent(&self, bytes: usize, sending: Range<Instant>) {
        let (period_start, earlier_bytes) = self.period.get();
        let is_same_period = sending.end < period_start + DRAIN_TIME;
        let period = if is_same_period { (period_start, earlier_bytes + bytes) } else { (sending.end, bytes) };
        self.period.set(period);

        let elapsed = sending.end.saturating_duration_since(sending.start);
        let bytes_per_second = bytes as f64 / elapsed.as_secs_f64();
        let drainable_bytes = (bytes_per_second * DRAIN_TIME.as_secs_f64()) as usize;
        if elapsed > DRAIN_TIME {
            self.bytes.set(drainable_bytes.max(BYTES_MIN));
        } else {
            self.bytes.set(self.bytes().max(drainable_bytes.min(2 * bytes)));
        }

        if elapsed >= SLOW_TIME_MIN && bytes_per_second < FAST_BYTES_PER_SECOND_MIN {
            self.speed.set(ReaderSpeed::Slow);
            self.period.set((sending.end, 0));
        } else if bytes >= TELLING_BYTES_MIN || period.1 >= TELLING_PERIOD_BYTES_MIN {
            self.speed.set(ReaderSpeed::Fast);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(0) + Duration::from_millis(ms)
    }

    /// Sends full windows to a client that reads at a steady rate and asks for up to 50 MiB.
    fn send(window: &ResponseWindow, count: usize, bytes_per_second: usize) {
        for _ in 0..count {
            let bytes = window.bytes().min(50 * MIB);
            window.on_sent(bytes, at(0)..at(0) + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64));
        }
    }

    #[test]
    fn the_window_settles_at_what_the_client_reads_in_a_second() {
        for (bytes_per_second, expected_bytes, speed) in [
            (15_000, BYTES_MIN, ReaderSpeed::Slow),
            (2 * MIB, 2 * MIB, ReaderSpeed::Slow),
            (20 * MIB, 20 * MIB, ReaderSpeed::Fast),
            (1000 * MIB, 100 * MIB, ReaderSpeed::Fast),
        ] {
            let window = ResponseWindow::default();
            send(&window, 10, bytes_per_second);
            assert!(window.bytes().abs_diff(expected_bytes) < 1024, "{bytes_per_second} B/s: {window:?}");
            assert_eq!(window.speed(), speed, "{bytes_per_second} B/s");
        }
    }

    #[test]
    fn one_slow_response_shrinks_a_large_window_and_quick_ones_restore_it() {
        let window = ResponseWindow::default();
        send(&window, 6, 1000 * MIB);
        send(&window, 1, 100_000);
        assert_eq!((window.bytes(), window.speed()), (BYTES_MIN, ReaderSpeed::Slow));

        send(&window, 8, 1000 * MIB);
        assert_eq!((window.bytes(), window.speed()), (64 * MIB, ReaderSpeed::Fast));
    }

    #[test]
    fn messages_that_fit_into_the_socket_buffers_make_a_client_fast_only_if_it_takes_many() {
        for (bytes, pause_ms, speed) in [(400_000, 2000, ReaderSpeed::Unknown), (60_000, 20, ReaderSpeed::Fast)] {
            let window = ResponseWindow::default();
            for sent_at in (0..100).map(|index| at(index * pause_ms)) {
                window.on_sent(bytes, sent_at..sent_at);
            }
            assert_eq!((window.bytes(), window.speed()), (INITIAL_BYTES, speed));
        }
    }
}
