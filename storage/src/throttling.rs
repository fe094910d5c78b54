//! Paces the commits of all shards while their device throttles them (`docs/design/journal.md`). Reads no clock.
//!
//! A cloud volume or a cgroup grants a number of writes a second. Small commits can use them all, and then every
//! operation waits. Fewer commits hold the same records. `throttling/detector.rs` finds that limit.

mod detector;

use std::cell::Cell;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ouzel_runtime::Instant;

use detector::{CommitTimes, Detector};

/// The share of the device's limit that commits may use. The rest is for write-back and reads.
const COMMIT_SHARE: f64 = 0.75;
/// Unused turns are kept for this long, so that a light load does not wait.
const BURST_TIME: Duration = Duration::from_millis(5);
/// The longest wait for a turn.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Time for which a shard collects its measurements before it takes the lock.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);

/// The knowledge about one device. All shards that use the device share it.
#[derive(Debug, Default)]
pub struct DeviceThrottle {
    detector: Mutex<Detector>,
    /// A copy of [`Detector::limit`], or 0.
    limit: AtomicU32,
    /// The time of the next turn, in nanoseconds of the monotonic clock.
    next_turn_ns: AtomicU64,
}

/// One shard's access to the [`DeviceThrottle`].
pub(crate) struct CommitPacer {
    device: Arc<DeviceThrottle>,
    unreported: Cell<CommitTimes>,
    reports_at: Cell<Instant>,
}

impl CommitPacer {
    pub(crate) fn new(device: &Arc<DeviceThrottle>) -> Self {
        Self { device: Arc::clone(device), unreported: Cell::default(), reports_at: Cell::new(Instant::from_nanos(0)) }
    }

    /// Returns whether commits take turns.
    pub(crate) fn is_pacing(&self) -> bool {
        self.device.limit.load(Ordering::Relaxed) > 0
    }

    /// Returns the commits a second at which the device throttles, while a trial has shown that.
    pub(crate) fn confirmed_limit(&self, now: Instant) -> Option<u32> {
        self.device.detector.lock().unwrap_or_else(PoisonError::into_inner).confirmed_limit(now)
    }

    /// Takes a turn for one commit. Returns its time, if the commit must wait.
    pub(crate) fn take_turn(&self, now: Instant) -> Option<Instant> {
        let limit = NonZeroU32::new(self.device.limit.load(Ordering::Relaxed))?;
        let interval = Duration::from_secs(1).div_f64(COMMIT_SHARE * f64::from(limit.get()));
        let turn = |next_ns| Instant::from_nanos(next_ns).clamp(now - BURST_TIME, now + WAIT_MAX);

        let advance = |next_ns| Some((turn(next_ns) + interval).as_nanos());
        let next_ns = self.device.next_turn_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, advance).ok()?;
        Some(turn(next_ns)).filter(|at| *at > now)
    }

    /// Notes the write of a commit.
    pub(crate) fn note_write(&self, issued: Instant, ended: Instant, bytes: usize) {
        self.note(ended, CommitTimes::of_write(ended - issued, bytes));
    }

    /// Notes an fdatasync of the journal.
    pub(crate) fn note_sync(&self, issued: Instant, ended: Instant) {
        self.note(ended, CommitTimes::of_sync(ended - issued));
    }

    fn note(&self, now: Instant, times: CommitTimes) {
        self.unreported.update(|earlier| earlier.plus(times));
        if now < self.reports_at.get() {
            return;
        }

        // A shard does not wait for another one. Its next commit tries again.
        let Ok(mut detector) = self.device.detector.try_lock() else { return };
        self.reports_at.set(now + REPORT_INTERVAL);
        detector.note(now, self.unreported.take());
        self.device.limit.store(detector.limit().unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
