//! Sizes a connection's fetch responses to the speed at which its client reads them.
//!
//! A response stays in our memory until the socket has accepted its last byte, so its cost is its size multiplied by
//! the time that it takes to send. Like TCP's congestion window, the limit starts small and doubles while responses
//! drain quickly. A distant consumer soon gets all that it asks for, while a slow one gets about a second's worth.

use std::cell::Cell;
use std::time::Duration;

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
/// A client is slow if a message takes at least [`SLOW_TIME_MIN`], and drains at less than this rate.
const FAST_BYTES_PER_SECOND_MIN: f64 = 4.0 * 1024.0 * 1024.0;
/// A shorter send may just have been delayed by a busy shard.
const SLOW_TIME_MIN: Duration = Duration::from_millis(250);

/// What we have learned from the messages that were sent on one connection.
#[derive(Debug)]
pub(crate) struct ResponseWindow {
    bytes: Cell<usize>,
    speed: Cell<ReaderSpeed>,
}

impl Default for ResponseWindow {
    fn default() -> Self {
        Self { bytes: Cell::new(INITIAL_BYTES), speed: Cell::new(ReaderSpeed::Unknown) }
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

    /// Adjusts the window after the socket has accepted a message of `bytes`, which took `elapsed`.
    pub(super) fn on_sent(&self, bytes: usize, elapsed: Duration) {
        if elapsed < SLOW_TIME_MIN && bytes < BYTES_MIN / 2 {
            return;
        }

        let bytes_per_second = bytes as f64 / elapsed.as_secs_f64();
        let drainable_bytes = (bytes_per_second * DRAIN_TIME.as_secs_f64()) as usize;
        if elapsed > DRAIN_TIME {
            self.bytes.set(drainable_bytes.max(BYTES_MIN));
        } else {
            self.bytes.set(self.bytes().max(drainable_bytes.min(2 * bytes)));
        }

        if elapsed >= SLOW_TIME_MIN && bytes_per_second < FAST_BYTES_PER_SECOND_MIN {
            self.speed.set(ReaderSpeed::Slow);
        } else if bytes >= TELLING_BYTES_MIN {
            self.speed.set(ReaderSpeed::Fast);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Sends full windows to a client that reads at a steady rate and asks for up to 50 MiB.
    fn send(window: &ResponseWindow, count: usize, bytes_per_second: usize) {
        for _ in 0..count {
            let bytes = window.bytes().min(50 * MIB);
            window.on_sent(bytes, Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64));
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
    fn messages_that_fit_into_the_socket_buffers_do_not_make_a_client_fast() {
        let window = ResponseWindow::default();
        for bytes in [100, 100_000, 400_000] {
            window.on_sent(bytes, Duration::ZERO);
        }
        assert_eq!((window.bytes(), window.speed()), (INITIAL_BYTES, ReaderSpeed::Unknown));
    }
}
