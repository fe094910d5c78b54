//! The memory of the tail cache: its limits, and the order in which partitions are evicted. The task that frees memory
//! is in `write/memory.rs`. Lives on the owner shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

use ouzel_protocol::PartitionId;
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{AlignedBuf, ChunkLedger, SharedSlice};

use crate::config::CHUNK_BYTES_MAX;
use crate::memory_scale::MemoryScale;
use crate::state::partition::Partition;
use crate::state::partitions::Sizes;

/// Eviction begins at this many quarters of the budget. Producers fill the last quarter while a sync is in progress.
const TIGHT_QUARTERS: usize = 3;
/// Largest read cache. The page cache has the same bytes, and fresh memory costs more CPU than a copy from there.
const READ_CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;

pub(crate) struct Cache {
    unscaled_bytes_max: usize,
    pub(crate) scale: Cell<MemoryScale>,
    /// The part of `bytes_max` that the shard's other users of memory leave.
    granted_bytes: Cell<usize>,
    /// The sums of [`Sizes::list_bytes`] and of [`Sizes::remainder_bytes`].
    list_bytes: Cell<usize>,
    remainder_bytes: Cell<usize>,
    /// Counts the memory of all chunks, including those that only responses in flight still hold.
    ledger: Arc<ChunkLedger>,
    /// Partitions with clean chunks, each once, in the order of their syncs.
    clean: RefCell<VecDeque<PartitionId>>,
    /// Signals that chunks take too much memory and that nothing can be evicted.
    pub(crate) work: Notify,
}

impl Cache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let ledger = Arc::new(ChunkLedger::new(bytes_max));
        Self {
            unscaled_bytes_max: bytes_max,
            scale: Cell::new(MemoryScale::FULL),
            granted_bytes: Cell::new(bytes_max),
            list_bytes: Cell::new(0),
            remainder_bytes: Cell::new(0),
            ledger,
            clean: RefCell::default(),
            work: Notify::new(),
        }
    }

    fn bytes_max(&self) -> usize {
        self.scale.get().of(self.unscaled_bytes_max)
    }

    /// Returns the ledger that the chunks of a new partition are counted in.
    pub(crate) fn ledger(&self) -> Arc<ChunkLedger> {
        self.ledger.clone()
    }

    /// Counts a buffer of the read cache like a chunk.
    pub(crate) fn adopt(&self, buf: AlignedBuf) -> SharedSlice {
        SharedSlice::counted_in(buf, &self.ledger)
    }

    /// Returns the bytes that chunks and extents may take together.
    pub(crate) fn budget(&self) -> usize {
        self.ledger.budget()
    }

    /// Returns the bytes that the read cache may take, however much the tails want.
    pub(crate) fn read_share(&self) -> usize {
        (self.ledger.budget() / 4).min(READ_CACHE_BYTES_MAX)
    }

    /// Returns the memory of all chunks, in bytes.
    pub(crate) fn live_bytes(&self) -> usize {
        self.ledger.live_bytes()
    }

    /// Returns the memory of the tails' lists and of the buffers that are kept for reuse, in bytes.
    pub(crate) fn overhead_bytes(&self) -> usize {
        self.list_bytes.get() + self.ledger.kept_bytes()
    }

    /// Returns the memory of the chunks that still take appends, in bytes.
    pub(crate) fn open_bytes(&self) -> usize {
        self.ledger.open_bytes()
    }

    /// Sets the memory budget in bytes, between a quarter of the largest cache and all of it.
    pub(crate) fn set_budget(&self, bytes: usize) {
        self.granted_bytes.set(bytes.min(self.bytes_max()));
        let for_chunks = self.granted_bytes.get().saturating_sub(self.list_bytes.get());
        self.ledger.set_budget(for_chunks.max(self.bytes_max() / 4));
    }

    /// Returns whether chunks and the memory that is kept for them exceed the budget by more than an eighth.
    pub(crate) fn is_far_over_budget(&self) -> bool {
        self.ledger.live_bytes() + self.ledger.kept_bytes() > self.budget() + self.budget() / 8
    }

    /// Notes the sums of all partitions. The lists of their tails take memory from the budget.
    pub(crate) fn note_sizes(&self, sizes: Sizes) {
        self.remainder_bytes.set(sizes.remainder_bytes);
        if self.list_bytes.replace(sizes.list_bytes) != sizes.list_bytes {
            self.set_budget(self.granted_bytes.get());
        }
    }

    /// Returns whether remainders take more than their part of the cache. A budget that shrinks for a moment has no
    /// effect on that.
    pub(crate) fn has_remainder_excess(&self, percent_max: usize) -> bool {
        let bytes = self.bytes_max().saturating_sub(self.list_bytes.get()).max(self.bytes_max() / 4);
        self.remainder_bytes.get() > bytes / 100 * percent_max
    }

    /// Returns whether chunks and extents take more memory than they should in the long run. No write-back frees a
    /// remainder, so an eighth of the budget is left beside the remainders.
    pub(crate) fn is_tight(&self) -> bool {
        let quarter = self.ledger.budget() / 4;
        self.ledger.live_bytes() > (quarter * TIGHT_QUARTERS).max(self.remainder_bytes.get() + quarter / 2)
    }

    /// Returns whether a permit for `bytes` more fits beside the chunks and the `reserved` bytes of other permits.
    /// Chunks that still take appends cannot be freed. They must not block producers for ever, so three eighths of
    /// the budget are always left beside them. That is the part that remainders leave.
    pub(crate) fn has_capacity(&self, reserved: usize, bytes: usize) -> bool {
        let live = self.ledger.live_bytes();
        let open = self.ledger.open_bytes();
        let budget = self.ledger.budget();
        let is_alone = live <= open && reserved == 0;
        is_alone || live + reserved + bytes <= budget.max(open + budget / 8 * 3)
    }

    /// Returns the largest chunk that a partition should grow to. With many partitions in memory, larger chunks would
    /// fill the cache with unused space.
    pub(crate) fn chunk_bytes_max(&self, partitions: usize) -> usize {
        let share = self.bytes_max() / 8 / partitions.max(1);
        1 << share.clamp(1, CHUNK_BYTES_MAX).ilog2()
    }

    /// Queues a partition that was just synced for eviction, unless it is queued already.
    pub(crate) fn note_clean(&self, partition: &mut Partition) {
        if !std::mem::replace(&mut partition.is_queued_clean, true) {
            self.clean.borrow_mut().push_back(partition.id);
        }
    }

    /// Takes the partition whose chunks are evicted next.
    pub(crate) fn next_clean(&self) -> Option<PartitionId> {
        self.clean.borrow_mut().pop_front()
    }

    /// Puts a partition back that still has clean chunks. It stays the next one.
    pub(crate) fn put_back(&self, partition: &mut Partition) {
        partition.is_queued_clean = true;
        self.clean.borrow_mut().push_front(partition.id);
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::TailChunk;

    use super::*;

    const KIB: usize = 1024;

    #[test]
    fn chunks_that_cannot_be_freed_do_not_block_producers() {
        std::thread::spawn(|| {
            let cache = Cache::new(64 * KIB);
            let open: Vec<_> = (0..4).map(|_| TailChunk::counted_in(32 * KIB, &cache.ledger)).collect();
            assert!(cache.has_capacity(0, 1000 * KIB), "the first one always fits");
            assert!(cache.has_capacity(1, 23 * KIB));
            assert!(!cache.has_capacity(1, 24 * KIB));
            drop(open);
            let mut full = TailChunk::counted_in(32 * KIB, &cache.ledger);
            full.append(&[0; 32 * KIB]);
            assert!(cache.has_capacity(0, 32 * KIB));
            assert!(!cache.has_capacity(0, 33 * KIB), "a full chunk can be freed: that is waited for");
        })
        .join()
        .expect("the thread ends well");
    }
}
