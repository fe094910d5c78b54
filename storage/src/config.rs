//! Settings and limits of one shard's storage, and the relations between them.
//!
//! Owns no state and reads no file: the broker fills these structs from its own configuration. Every limit of the
//! engine is defined here, so that the relation between two of them can be asserted in one place.

use std::num::NonZeroU64;
use std::sync::Arc;

use ouzel_protocol::Durability;

use crate::codecs::memory::CodecMemory;
use crate::disk_watch::DiskWatch;
use crate::format::SEGMENT_BYTES_LIMIT;
use crate::format::checkpoint::CHECKPOINT_BYTES_MAX;
use crate::format::producers::{ABORTED_BYTES, PRODUCER_BYTES_MAX};
use crate::throttling::DeviceThrottle;

/// Block size of every file, in bytes: the alignment of O_DIRECT offsets, lengths and buffers.
pub const BLOCK: usize = ouzel_runtime::ALIGN;

/// When a journal file is recycled, a partition with less than this pending is carried forward in the journal. Its
/// bytes are not written back to its own file (rule J9).
pub const CARRY_BYTES_MAX: usize = 64 * 1024;

/// A partition with this much pending gets a segment write of its own, even without memory pressure.
pub const WRITE_BACK_BYTES_TARGET: usize = 512 * 1024;

/// Largest single write into a segment file.
pub const SEGMENT_WRITE_BYTES_MAX: usize = 1024 * 1024;

/// Largest tail chunk. The chunks of a busy partition grow from one block to this size.
pub const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// Sizes of a batch in a replicated direct write. The smallest has a whole block at any position.
pub(crate) const DIRECT_BATCH_BYTES: std::ops::RangeInclusive<usize> = 2 * BLOCK..=8 * 1024 * 1024;

/// Step in which a chunk below a block grows. Such chunks are used when very many partitions have records in memory.
pub(crate) const SMALL_CHUNK_STEP_BYTES: usize = 512;

/// Largest step in which the reserve is released: the largest segment write.
const RESERVE_STEP_BYTES_MAX: u64 = SEGMENT_WRITE_BYTES_MAX as u64;

/// See [`StoreConfig::dirty_covered_min`].
const DIRTY_COVERED_MIN: u64 = 8 * 1024 * 1024;

/// See [`StoreConfig::free_bytes_min`].
const FREE_BYTES_MIN: u64 = 32 * 1024 * 1024;

/// Blocks that each partition with records in memory may need beyond its dirty bytes: the last block of its segment,
/// and one each of its side file, its index and its directory.
pub(crate) const PARTITION_BLOCKS: u64 = 4;

/// Memory for the keys of a compaction: enough for more than a million.
const COMPACTION_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Segments that a shard keeps open if there are enough descriptors. With thousands of busy partitions, a lower limit
/// causes many more small syncs.
pub const SEGMENTS_OPEN_DEFAULT: usize = 4096;

/// Descriptors that an open segment takes: data, side file, index, and the data for the page cache.
const SEGMENT_DESCRIPTORS: usize = 4;

/// Stored bytes for each slot of an index.
pub const INDEX_INTERVAL_BYTES: u64 = 32 * 1024;

/// Largest value of [`StoreConfig::producers_max`].
pub const PRODUCERS_LIMIT: usize = 1024 * 1024;

/// Producers that a partition remembers without the pool of its shard. The smallest hash table has room for as many.
pub(crate) const OWN_PRODUCER_COUNT: usize = 3;

/// Entries that an aborted index keeps even if those of its shard are full. Consumers at the tail need these.
pub(crate) const ABORTED_COUNT_MIN: usize = 8;

/// Memory for one remembered producer, rounded up: the producer and its entry in the order by age, in tables that are
/// half empty just after they have grown.
const PRODUCER_MEMORY_BYTES: usize = 512;

// The other half of a checkpoint holds the rest of the state, and the producers that are not in the pool.
const _: () = assert!(PRODUCERS_LIMIT * (2 * PRODUCER_BYTES_MAX + ABORTED_BYTES) <= CHECKPOINT_BYTES_MAX / 2);
const _: () = assert!(CARRY_BYTES_MAX.is_multiple_of(BLOCK) && WRITE_BACK_BYTES_TARGET > CARRY_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MAX.is_multiple_of(BLOCK) && CHUNK_BYTES_MAX <= SEGMENT_WRITE_BYTES_MAX);
const _: () = assert!(SEGMENT_BYTES_LIMIT + ouzel_protocol::limits::BATCH_BYTES_MAX as u64 <= u32::MAX as u64);

/// Settings of one shard's storage. Sizes are in bytes and apply to this shard alone.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Size of all journal files of this shard together.
    pub journal_bytes_max: u64,
    /// Size of one journal file; a multiple of [`BLOCK`], at most a quarter of `journal_bytes_max`, usually an eighth.
    pub journal_file_bytes: u64,
    /// Largest commit of the journal: one aligned write.
    pub commit_bytes_max: usize,
    /// Commits that may be in flight at once, up to 4. With `None`, each start measures the disk and chooses.
    pub commits_in_flight: Option<usize>,
    /// Smallest direct write into a segment (rule J12). Those of one commit must have twice as
    /// much together.
    pub direct_write_bytes_min: usize,
    /// Limit of appended bytes that are not yet in a segment. Producers wait beyond it.
    pub dirty_bytes_max: usize,
    /// Limit of the tail cache, dirty bytes included. Beyond it, clean chunks are evicted.
    pub cache_bytes_max: usize,
    /// The part of the cache that remainders may take, in percent. Beyond it, padding completes their blocks.
    pub remainder_percent_max: usize,
    /// Memory for the keys of the partition that is being compacted.
    pub compaction_bytes_max: usize,
    /// The memory for unpacking and compressing batches. The shards of a node must have clones of one value.
    pub codec_memory: Arc<CodecMemory>,
    /// The limit of the device. The shards of a node must have clones of one value.
    pub throttle: Arc<DeviceThrottle>,
    /// The journal writes in flight on the device. The shards of a node must have clones of one value.
    pub disk_watch: Arc<DiskWatch>,
    /// Budget of the disk operations that can wait (`background.rs`); `None` for no limit.
    pub background_bytes_per_second_max: Option<NonZeroU64>,
    /// Largest segment of any partition; at most [`SEGMENT_BYTES_LIMIT`].
    pub segment_bytes_max: u64,
    /// Segments kept open at once, with up to four descriptors each; at least 2.
    pub segments_open_max: usize,
    /// Largest number of segments that are synced one by one. More are synced by one call for their file system.
    pub syncs_apart_max: usize,
    /// How long the journal must be quiet before its witness is written (rule J4), in milliseconds. Under load, the
    /// witness waits ten times as long.
    pub witness_after_ms: u64,
    /// Size of the pool of idempotent producers that all partitions share (rule J18). While all of its producers may
    /// retry, it can grow to about twice this size. The aborted indexes have as many entries.
    pub producers_max: usize,
    /// Limits for the producers that one partition remembers.
    pub producers: ProducerLimits,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self::for_shard(256 * 1024 * 1024, 256 * 1024 * 1024)
    }
}

/// Limits for the number of remembered producers and for their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerLimits {
    /// Producers of one partition. The last ninth is a reserve for smaller holders.
    pub partition_producers_max: usize,
    /// Time after its last batch in which a producer may retry, in milliseconds. No new producer displaces it then.
    pub retry_ms: u64,
    /// A producer that appended nothing for this long is treated as unknown, in milliseconds.
    pub expiration_ms: u64,
}

impl ProducerLimits {
    /// Returns the number of producers that any holder may have in one partition.
    pub fn partition_limit(self) -> usize {
        self.partition_producers_max - self.partition_producers_max / 9
    }
}

impl Default for ProducerLimits {
    /// Returns Kafka's day, and more producers than any partition is likely to have. The time for retries exceeds the
    /// request timeouts of Kafka's clients, and a refused producer gets its turn within its delivery timeout.
    fn default() -> Self {
        Self { partition_producers_max: 32 * 1024, retry_ms: 90_000, expiration_ms: 24 * 60 * 60 * 1000 }
    }
}

impl StoreConfig {
    /// Derives every size from the journal and memory budgets of one shard, both in bytes.
    pub fn for_shard(journal_bytes_max: u64, memory_bytes_max: usize) -> Self {
        let eighth = journal_bytes_max / 8 / BLOCK as u64 * BLOCK as u64;
        let journal_file_bytes = eighth.min(64 * 1024 * 1024);
        let producers_max = (memory_bytes_max / 16 / PRODUCER_MEMORY_BYTES).min(PRODUCERS_LIMIT);
        // A quarter is left for other partitions. Those of one partition also fit into an eighth of the journal.
        let partition_limit = (producers_max / 4 * 3).min(eighth as usize / PRODUCER_BYTES_MAX).max(1);
        let partition_producers_max = partition_limit + partition_limit / 8;
        Self {
            journal_bytes_max,
            journal_file_bytes,
            commit_bytes_max: (journal_file_bytes as usize / 2 / BLOCK * BLOCK).min(1024 * 1024),
            commits_in_flight: None,
            direct_write_bytes_min: 256 * 1024,
            dirty_bytes_max: memory_bytes_max / 2,
            cache_bytes_max: memory_bytes_max / 8 * 5,
            remainder_percent_max: 62,
            compaction_bytes_max: (memory_bytes_max / 4).min(COMPACTION_BYTES_MAX),
            codec_memory: CodecMemory::new(memory_bytes_max),
            throttle: Arc::default(),
            disk_watch: Arc::default(),
            background_bytes_per_second_max: None,
            segment_bytes_max: SEGMENT_BYTES_LIMIT,
            segments_open_max: SEGMENTS_OPEN_DEFAULT,
            syncs_apart_max: 32,
            witness_after_ms: 100,
            producers_max,
            producers: ProducerLimits { partition_producers_max, ..ProducerLimits::default() },
        }
    }

    /// Returns whether adjacent batches of this total size may become replicated direct writes (rule J15).
    pub(crate) fn may_write_directly(&self, bytes: usize) -> bool {
        bytes >= self.direct_write_bytes_min.max(*DIRECT_BATCH_BYTES.start())
    }

    /// Returns the size of the steps in which the reserve is released. The reserve holds as much again for the node's
    /// metadata, which also grow while the disk is full.
    pub(crate) fn reserve_step_bytes(&self) -> u64 {
        let block = BLOCK as u64;
        (self.dirty_bytes_max as u64 / 16 / block * block).clamp(4 * block, RESERVE_STEP_BYTES_MAX)
    }

    /// Returns the dirty bytes that the reserve always covers. If producers need more, the reserve doubles.
    pub(crate) fn dirty_covered_min(&self) -> u64 {
        (self.dirty_bytes_max as u64 / 4).min(self.journal_bytes_max / 4).min(DIRTY_COVERED_MIN)
    }

    /// Returns the free space beside the reserve that ends the state of a full disk. Less would soon be used up.
    pub(crate) fn free_bytes_min(&self) -> u64 {
        (self.journal_bytes_max / 4).min(FREE_BYTES_MIN)
    }

    /// Returns the number of journal files that this shard may have, unless a large entry needs more.
    pub fn journal_files_max(&self) -> usize {
        (self.journal_bytes_max / self.journal_file_bytes) as usize
    }

    /// Returns the number of descriptors that a store needs besides those of segments: the files of the journal, a
    /// checkpoint, the witness, the reserve and the data directory.
    pub fn descriptors_fixed(&self) -> usize {
        self.journal_files_max() + 4
    }

    /// Returns how many segments may stay open if all segments have this many descriptors. An eighth of them is left
    /// for segments that are being opened or freed.
    pub fn segments_open_with(&self, descriptors: usize) -> usize {
        (descriptors / 8 * 7 / SEGMENT_DESCRIPTORS).clamp(2, self.segments_open_max)
    }

    /// Returns the number of descriptors that segments can use, at most.
    pub fn segment_descriptors_max(&self) -> usize {
        (self.segments_open_max * SEGMENT_DESCRIPTORS).div_ceil(7) * 8
    }

    /// Returns the size of the largest batch that stays within the sizes above. A larger one waits until it is alone in
    /// memory, and the journal gets more files for it (rule J14).
    pub fn batch_bytes_max(&self) -> usize {
        (self.journal_bytes_max as usize / 4).min(self.dirty_bytes_max)
    }

    /// Asserts the relations that the engine relies on. A violation is a programming error of the caller.
    pub fn assert_sane(&self) {
        let block = BLOCK as u64;
        assert!(self.journal_file_bytes.is_multiple_of(block) && self.journal_files_max() >= 4, "{self:?}");
        assert!(self.commit_bytes_max.is_multiple_of(BLOCK) && self.commit_bytes_max >= 2 * BLOCK, "{self:?}");
        assert!(self.commit_bytes_max as u64 * 2 <= self.journal_file_bytes, "{self:?}");
        assert!(self.dirty_bytes_max >= self.commit_bytes_max && self.segments_open_max >= 2, "{self:?}");
        assert!(self.segment_bytes_max <= SEGMENT_BYTES_LIMIT, "{self:?}");
        // Otherwise a batch could wait for capacity that recycling never frees (`space/capacity.rs`).
        assert!(
            self.carry_bytes_max() >= BLOCK as u64,
            "the journal has too few or too small files for its batches: {self:?}"
        );
        assert!(self.producers_max <= PRODUCERS_LIMIT && self.producers.partition_producers_max > 0, "{self:?}");
    }
}

/// Settings of one partition. They can be changed at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// Moment at which producers get their response.
    pub durability: Durability,
    /// Longest time between the response and the fdatasync at `written`, in milliseconds.
    pub flush_interval_ms: u32,
    /// Largest segment, in bytes. A new segment begins before a batch would exceed it.
    pub segment_bytes: u64,
    /// Largest batch that is accepted, in bytes.
    pub batch_bytes_max: u32,
    /// Whether damaged segments can be repaired: other nodes have copies, or the operator gives damaged records up.
    pub is_repairable: bool,
}

impl Default for PartitionConfig {
    fn default() -> Self {
        Self {
            durability: Durability::Disk,
            flush_interval_ms: 10,
            segment_bytes: 1024 * 1024 * 1024,
            batch_bytes_max: 1_048_588,
            is_repairable: false,
        }
    }
}
