//! Makes a scan share the admin thread with other requests, even in the middle of a huge record.

use std::time::{Duration, Instant};

/// The time after which a scan lets the other requests of the admin thread run.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);
/// The bytes that a scan processes between two readings of the clock.
const STRIDE_BYTES: usize = 16 * 1024;

/// The current turn of a scan.
pub(super) struct Pacer {
    turn_began: Instant,
    stride_bytes: usize,
}

impl Pacer {
    pub(super) fn new() -> Self {
        Self { turn_began: Instant::now(), stride_bytes: 0 }
    }

    /// Counts a step that is too small to read the clock for, and paces once enough of them have added up.
    pub(super) async fn count(&mut self, bytes: usize) {
        self.stride_bytes += bytes + 1;
        if self.stride_bytes >= STRIDE_BYTES {
            self.pace().await;
        }
    }

    /// Lets other requests run if the turn is over.
    pub(super) async fn pace(&mut self) {
        self.stride_bytes = 0;
        if self.turn_began.elapsed() > TURN_TIME_MAX {
            tokio::task::yield_now().await;
            self.turn_began = Instant::now();
        }
    }
}
