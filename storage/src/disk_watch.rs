//! Tells every shard how long the journal writes of the whole node have been waiting for the disk. Reads no clock.
//!
//! All shards of a node share one disk, but an idle shard has no write of its own that would reveal a stall. So each
//! task that writes a journal publishes when its current write began.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_runtime::Instant;

const IDLE: u64 = u64::MAX;

/// The journal writes that are in flight on one disk. All shards that use the disk share it.
#[derive(Debug, Default)]
pub struct DiskWatch {
    writers: Mutex<Vec<Arc<WatchedWriter>>>,
}

/// The time at which one task began its current write, in nanoseconds of the monotonic clock, or [`IDLE`]. It has a
/// cache line to itself, because every commit changes it.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct WatchedWriter(AtomicU64);

impl DiskWatch {
    /// Adds a task that has at most one write in flight.
    pub(crate) fn add_writer(&self) -> Arc<WatchedWriter> {
        let writer = Arc::new(WatchedWriter(AtomicU64::new(IDLE)));
        self.writers.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&writer));
        writer
    }

    /// Returns when the oldest unfinished write began.
    pub(crate) fn busy_since(&self) -> Option<Instant> {
        let writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        let oldest_ns = writers.iter().map(|writer| writer.0.load(Ordering::Relaxed)).min()?;
        (oldest_ns != IDLE).then(|| Instant::from_nanos(oldest_ns))
    }
}

impl WatchedWriter {
    pub(crate) fn begin(&self, now: Instant) {
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Notes that the write has succeeded. One that has failed stays unfinished, because the disk cannot be trusted.
    pub(crate) fn finish(&self) {
        self.0.store(IDLE, Ordering::Relaxed);
    }
}
