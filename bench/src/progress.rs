//! The live counters of a run. The load loops raise atomics that a watcher reads. This module never prints and never
//! slows a loop down. The generator's thread and the thread that draws the progress line share it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Time between two checks whether the run was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(100);

/// The progress of a run. Cheap to update; a watcher reads it a few times a second.
#[derive(Debug, Default)]
pub struct Progress {
    records: AtomicU64,
    bytes: AtomicU64,
    errors: AtomicU64,
    cancelled: AtomicBool,
    phase: AtomicU64,
}

/// The current phase of a run, for the progress line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The broker is started and the topic is created.
    Starting,
    /// The records are written that a consume run will read.
    Filling,
    /// The load runs but is not measured yet.
    WarmingUp,
    /// The load runs and is measured.
    Measuring,
}

impl Phase {
    /// Returns the word for the progress line.
    pub fn word(self) -> &'static str {
        match self {
            Phase::Starting => "starting",
            Phase::Filling => "filling",
            Phase::WarmingUp => "warming up",
            Phase::Measuring => "measuring",
        }
    }
}

/// One reading of a [`Progress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Records acknowledged or received.
    pub records: u64,
    /// Payload bytes of those records.
    pub bytes: u64,
    /// Refused requests, and records that were lost, repeated or out of order.
    pub errors: u64,
    /// The current phase.
    pub phase: Phase,
}

impl Progress {
    /// Counts records that were acknowledged or received.
    pub fn add(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts failures.
    pub fn add_errors(&self, errors: u64) {
        self.errors.fetch_add(errors, Ordering::Relaxed);
    }

    /// Enters a phase and resets the counters of records and bytes.
    pub fn enter(&self, phase: Phase) {
        self.records.store(0, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
        self.phase.store(phase as u64, Ordering::Relaxed);
    }

    /// Asks the run to stop early. It then sends nothing more, waits for the remaining responses, and reports.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Returns whether the run was asked to stop early.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }

    /// Completes soon after the run was asked to stop early. Cancel-safe.
    pub(crate) async fn cancelled(&self) {
        while !self.is_cancelled() {
            tokio::time::sleep(CANCEL_POLL).await;
        }
    }

    /// Reads all counters, one after another. The result is good for a display, but not for arithmetic.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            records: self.records.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            phase: match self.phase.load(Ordering::Relaxed) {
                0 => Phase::Starting,
                1 => Phase::Filling,
                2 => Phase::WarmingUp,
                _ => Phase::Measuring,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_phase_resets_the_counters() {
        let progress = Progress::default();
        assert_eq!(progress.snapshot().phase, Phase::Starting);
        progress.add(3, 300);
        progress.add_errors(1);
        progress.enter(Phase::Measuring);
        let snapshot = progress.snapshot();
        assert_eq!((snapshot.records, snapshot.bytes, snapshot.errors), (0, 0, 1));
        assert_eq!(snapshot.phase, Phase::Measuring);
    }
}
