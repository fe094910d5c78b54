//! Counters and measurements of one shard's storage: how long the journal takes, how much a commit holds, and whether
//! reads are served from memory. Owns plain cells of the owner shard. Other threads get copies. Reads no clock.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::{Histogram, HistogramCounts, Instant};

use crate::error::StorageError;

/// Largest number of damaged positions that are remembered as logged.
const DAMAGE_LOGGED_MAX: usize = 1024;

/// The cells of one shard. [`StoreMeasures`] describes them.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) commit_batches: Histogram,
    pub(crate) journal_write: Histogram,
    pub(crate) journal_sync: Histogram,
    reads_memory: Cell<u64>,
    reads_disk: Cell<u64>,
    stats: RefCell<StoreStats>,
    /// Damaged records that were logged: partition and first offset.
    damage_logged: RefCell<BTreeSet<(PartitionId, Offset)>>,
}

impl Metrics {
    /// Changes counters.
    pub(crate) fn count(&self, change: impl FnOnce(&mut StoreStats)) {
        change(&mut self.stats.borrow_mut());
    }

    /// Returns the counters. The caller adds the present sizes.
    pub(crate) fn stats(&self) -> StoreStats {
        self.stats.borrow().clone()
    }

    /// Logs damaged records, but only once for each position.
    pub(crate) fn log_damage(&self, shard: u16, error: &StorageError, is_repairable: bool) {
        let StorageError::DamagedRecords { partition, from, end, path, position, detail } = error else { return };
        let mut logged = self.damage_logged.borrow_mut();
        if logged.len() >= DAMAGE_LOGGED_MAX {
            logged.clear();
        }
        if logged.insert((*partition, *from)) {
            self.count(|stats| stats.damages_found += 1);
            let partition = partition.0;
            let from = from.0;
            let end = end.0;
            let effect = if is_repairable {
                "their segment will be repaired"
            } else {
                "consumers get an error and can continue from `end`"
            };
            tracing::error!(shard, partition, from, end, path = %path.display(), position, %detail, "damaged records: {effect}");
        }
    }

    /// Counts a repaired segment. New damage in its offsets will be logged again.
    pub(crate) fn note_repair(&self, id: PartitionId, offsets: Range<Offset>) {
        self.damage_logged.borrow_mut().retain(|(partition, from)| *partition != id || !offsets.contains(from));
        self.count(|stats| stats.segments_repaired += 1);
    }

    /// Counts a read that was served from memory.
    pub(crate) fn read_memory(&self) {
        self.reads_memory.set(self.reads_memory.get() + 1);
    }

    /// Counts a read that needed the disk.
    pub(crate) fn read_disk(&self) {
        self.reads_disk.set(self.reads_disk.get() + 1);
    }

    pub(crate) fn measures(&self, commit_limit: Option<u32>) -> StoreMeasures {
        StoreMeasures {
            commit_batches: self.commit_batches.counts(),
            journal_write: self.journal_write.counts(),
            journal_sync: self.journal_sync.counts(),
            reads_memory: self.reads_memory.get(),
            reads_disk: self.reads_disk.get(),
            commit_limit,
        }
    }
}

/// Counters of one shard's storage since its start. Sizes in bytes.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the other names say it")]
pub struct StoreStats {
    /// Commits written.
    pub journal_commits: u64,
    /// Bytes written into the journal, padding included.
    pub journal_bytes: u64,
    /// fdatasyncs of the journal.
    pub fdatasyncs: u64,
    /// The end of the last one.
    pub synced_at: Option<Instant>,
    /// fdatasyncs of segments and their side files.
    pub segment_fdatasyncs: u64,
    /// Journal files taken into use.
    pub wraps_files: u64,
    /// How often each journal file was taken into use, on average and rounded down.
    pub wraps: u64,
    /// Bytes written into segment files.
    pub segment_bytes: u64,
    /// Batch bytes made durable.
    pub payload_bytes: u64,
    /// Batch bytes that went straight into segments, and not through the journal.
    pub direct_write_bytes: u64,
    /// Bytes read from segments for consumers and for the scrub.
    pub read_bytes: u64,
    pub checkpoints: u64,
    pub carries: u64,
    pub carry_bytes: u64,
    pub compactions: u64,
    /// Bytes of segments that compaction has rewritten.
    pub compacted_bytes: u64,
    pub compaction_removed_bytes: u64,
    /// Stored bytes that the scrub has checked.
    pub scrubbed_bytes: u64,
    /// Damaged positions that were found in stored records.
    pub damages_found: u64,
    /// Segments with known damage that is neither repaired nor deleted.
    pub damaged_segments: u64,
    pub segments_repaired: u64,
    /// Segments that were ended early because the journal had no capacity to carry their remainder.
    pub segments_ended: u64,
    /// Blocks that were completed with padding, to free the memory or the journal space of a remainder.
    pub padded_blocks: u64,
    pub journal_files: u64,
    /// Bytes of the journal that replay may need.
    pub journal_used_bytes: u64,
    pub journal_bytes_max: u64,
    pub partitions: u64,
    /// Appended bytes that no segment holds yet.
    pub dirty_bytes: u64,
    pub cache_bytes: u64,
    /// Memory that the cache takes beyond `cache_bytes`: its lists of batches, and free buffers that it keeps for reuse.
    pub cache_overhead_bytes: u64,
    /// Share of the journal in use, 0..=1.
    pub journal_occupancy: f64,
    /// The reason why the log is poisoned, if it is.
    pub poisoned: Option<String>,
    pub producers: u64,
    /// The part of the idempotent producers that is in the pool of the shard (rule J18).
    pub producers_pooled: u64,
    /// Live producers in that pool from which new ones may be refused. One partition can reach its own limit first.
    pub producers_max: u64,
    /// Batches of new producers that were refused for want of memory.
    pub producers_refused: u64,
    /// Idempotent producers that were forgotten for want of memory, although they may retry.
    pub producers_forgotten_early: u64,
    /// Bytes that were read to find aborted transactions that the lists in memory had forgotten.
    pub aborted_scan_bytes: u64,
    /// Whether appends are refused because the disk is full.
    pub disk_full: bool,
    /// Disk space held in reserve for a full disk.
    pub reserve_bytes: u64,
}

/// A copy of the measurements of one shard's storage.
#[derive(Clone, Debug, Default)]
pub struct StoreMeasures {
    /// Batches in each commit that has any.
    pub commit_batches: HistogramCounts,
    /// Time from the start of building a commit until it is written.
    pub journal_write: HistogramCounts,
    /// Duration of each fdatasync of the journal.
    pub journal_sync: HistogramCounts,
    /// Reads of records that were served from memory.
    pub reads_memory: u64,
    /// Reads of records that needed the disk.
    pub reads_disk: u64,
    /// Commits a second at which the device throttles, for all its shards together.
    pub commit_limit: Option<u32>,
}

/// The segments of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionSegments {
    /// Number of segments.
    pub count: u64,
    /// Time of the newest record in the oldest segment, in milliseconds since 1970. Retention judges the segment by it.
    pub oldest_ms: Option<i64>,
    /// Time of the newest record, in milliseconds since 1970.
    pub newest_ms: Option<i64>,
    /// Bytes written since the last compaction; all bytes if there was none.
    pub uncompacted_bytes: u64,
}

/// The size and the age of some offsets of a partition, as far as its list of segments tells them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSize {
    /// The stored bytes, if all records of a segment have the same size.
    pub bytes: u64,
    /// The bytes of the segments that have no other offsets.
    pub bytes_min: u64,
    /// The number of the offsets.
    pub offset_count: u64,
    /// Time of the first append to the first of their segments, in milliseconds since 1970.
    pub since_ms: i64,
}
