//! Recognises *scans*: consumers that have more to read than the cache holds, and that nobody follows. Their extents
//! would be evicted before any second use. So each is dropped right behind its reader, and the next read reuses its
//! memory. PostgreSQL treats sequential scans of large tables the same way. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use ouzel_protocol::PartitionId;
use ouzel_runtime::Instant;

use super::Key;

/// Time without a fetch after which the readers of a partition are forgotten. It may take up to twice as long.
const IDLE: Duration = Duration::from_secs(10);

/// The readers of one partition.
struct ReaderGroup {
    /// The bytes behind the first fetch. The value stays, because the end of a scan is not worth keeping either.
    behind_bytes: u64,
    /// The last extent that was served to its end.
    passed: Option<Key>,
    /// The last extent that a fetch has waited for.
    awaited: Option<Key>,
    is_followed: bool,
    fetched_at: Instant,
}

#[derive(Default)]
pub(super) struct Scans {
    fronts: BTreeMap<PartitionId, ReaderGroup>,
    /// The sum of all fronts, because one consumer usually reads many partitions.
    behind_bytes: u64,
    swept_at: Option<Instant>,
}

impl Scans {
    /// Notes a fetch that begins at a position, `behind_bytes` before the end of its log.
    pub(super) fn note_fetch(&mut self, from: Key, behind_bytes: u64, now: Instant) {
        if self.swept_at.is_none_or(|at| now > at + IDLE) {
            self.fronts.retain(|_, front| now <= front.fetched_at + IDLE);
            self.behind_bytes = self.fronts.values().map(|front| front.behind_bytes).sum();
            self.swept_at = Some(now);
        }
        let front = self.fronts.entry(from.0.partition).or_insert_with(|| {
            self.behind_bytes += behind_bytes;
            ReaderGroup { behind_bytes, passed: None, awaited: None, is_followed: false, fetched_at: now }
        });
        front.fetched_at = now;
        front.is_followed |= front.passed.is_some_and(|passed| from < passed);
    }

    /// Notes that one more fetch waits for the read of an extent.
    pub(super) fn note_awaited(&mut self, extent: Key) {
        if let Some(front) = self.fronts.get_mut(&extent.0.partition) {
            front.is_followed |= front.awaited.replace(extent) == Some(extent);
        }
    }

    /// Notes that an extent was served to its end. Returns the extent before it if that belongs to a scan. The last
    /// one stays, because it marks the reader as sequential.
    pub(super) fn pass(&mut self, extent: Key, cache_bytes: u64) -> Option<Key> {
        let front = self.fronts.get_mut(&extent.0.partition)?;
        let is_scan = self.behind_bytes > cache_bytes && !front.is_followed;
        front.passed.replace(extent).filter(|before| is_scan && *before < extent)
    }

    /// Forgets the readers of a partition.
    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.behind_bytes -= self.fronts.remove(&partition).map_or(0, |front| front.behind_bytes);
    }
}
