//! The end of a partition's log in memory: chunks of stored bytes, and the batches that start in them. Knows log
//! positions, but not which of them are durable or synced. Lives on the owner shard.
//!
//! The last chunk may be *small*: shorter than a block. It is replaced by a larger copy before it is full, so every
//! whole block is in aligned memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::{ChunkLedger, SharedSlice, TailChunk, prefetch};
use smallvec::SmallVec;

use crate::config::{BLOCK, CHUNK_BYTES_MAX, SMALL_CHUNK_STEP_BYTES};

/// A range of the log as slices of its chunks. Most ranges need one slice or two.
pub(crate) type Slices = SmallVec<SharedSlice, 2>;

/// One batch whose bytes are in the chunks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchRef {
    pub(crate) base_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) position: u64,
    pub(crate) bytes: u32,
    pub(crate) max_timestamp: i64,
}

impl BatchRef {
    /// Returns the location of a batch whose first byte is at `position`.
    pub(crate) fn of(batch: &BatchHeader, position: u64) -> Self {
        Self {
            base_offset: batch.base_offset,
            end_offset: batch.end_offset(),
            position,
            bytes: batch.total_bytes() as u32,
            max_timestamp: batch.max_timestamp,
        }
    }
}

struct Chunk {
    start: u64,
    bytes: TailChunk,
}

impl Chunk {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Returns whether the chunk takes appends, and a smaller one could hold its bytes from log position `synced` on.
    fn is_oversized(&self, synced: u64) -> bool {
        let is_open = self.bytes.remaining() > 0;
        is_open && self.bytes.capacity() > BLOCK && self.start <= synced && self.end() < synced + BLOCK as u64
    }
}

pub(crate) struct Tail {
    chunks: VecDeque<Chunk>,
    /// Counts the memory of the chunks.
    ledger: Arc<ChunkLedger>,
    /// Capacity of all chunks together, in bytes.
    bytes: usize,
    /// Limit for the size of new chunks, in bytes; a power of two. Below a block, chunks leave almost no space unused.
    pub(crate) chunk_bytes_max: usize,
    /// The sizes that the growing chunks take twice, as bits of a number of blocks. Partitions with equal traffic then
    /// open their chunks at different times. Together, they would stall the shard while the kernel provides the memory.
    repeated_sizes: u8,
    pub(super) batches: VecDeque<BatchRef>,
}

impl Tail {
    pub(super) fn new(id: PartitionId, ledger: Arc<ChunkLedger>) -> Self {
        let chunks = VecDeque::new();
        let batches = VecDeque::new();
        // An odd factor spreads consecutive ids over all combinations.
        let repeated_sizes = (id.0 as u8).wrapping_mul(39) % (CHUNK_BYTES_MAX / BLOCK) as u8;
        Self { chunks, ledger, bytes: 0, chunk_bytes_max: CHUNK_BYTES_MAX, repeated_sizes, batches }
    }

    /// Prefetches the memory that an append of `bytes` will touch.
    pub(super) fn prefetch_append(&self, bytes: usize) {
        if let Some(chunk) = self.chunks.back() {
            chunk.bytes.prefetch_append(bytes);
        }
        if let Some(batch) = self.batches.back() {
            prefetch(batch);
        }
    }

    /// Copies as many of the bytes as fit into one chunk to the end of the log, at `position`. Returns their number.
    pub(super) fn push(&mut self, position: u64, bytes: &[u8]) -> usize {
        match self.chunks.back() {
            Some(last) if last.bytes.capacity() < BLOCK && last.bytes.remaining() <= bytes.len() => {
                self.replace_last(last.start, capacity_above(last.bytes.len() + bytes.len()));
            }
            Some(last) if last.bytes.remaining() > 0 => {}
            _ => {
                let capacity = self.next_capacity(bytes.len());
                self.open(position, capacity);
            }
        }
        let chunk = &mut self.chunks.back_mut().expect("a chunk with room exists").bytes;
        let count = chunk.remaining().min(bytes.len());
        chunk.append(&bytes[..count]);
        count
    }

    /// Returns the size of a new chunk for which `bytes` wait. The allocator reuses memory whose size is a power of
    /// two.
    fn next_capacity(&mut self, bytes: usize) -> usize {
        if self.chunk_bytes_max >= BLOCK {
            let last = self.chunks.back().map_or(0, |chunk| chunk.bytes.capacity());
            let repeated = self.repeated_sizes & (last / BLOCK) as u8;
            self.repeated_sizes &= !repeated;
            let grown = if repeated == 0 { last * 2 } else { last };
            bytes.max(grown).clamp(BLOCK, self.chunk_bytes_max).next_power_of_two()
        } else if bytes >= BLOCK {
            1 << bytes.min(CHUNK_BYTES_MAX).ilog2()
        } else {
            capacity_above(bytes)
        }
    }

    fn open(&mut self, start: u64, capacity: usize) {
        assert!(start.is_multiple_of(BLOCK as u64), "chunks begin on block boundaries");
        let allocate = if capacity < BLOCK { TailChunk::small } else { TailChunk::counted_in };
        self.bytes += capacity;
        self.chunks.push_back(Chunk { start, bytes: allocate(capacity, &self.ledger) });
    }

    /// Replaces the last chunk by a new one, which has its bytes from log position `from` on.
    fn replace_last(&mut self, from: u64, capacity: usize) {
        let old = self.chunks.pop_back().expect("there is a chunk to replace");
        self.bytes -= old.bytes.capacity();
        if from < old.end() {
            self.open(from, capacity);
            self.push(from, &old.bytes.slice((from - old.start) as usize..old.bytes.len()));
        }
    }

    /// Returns the bytes of `from..to` (log positions), with one slice for each chunk.
    ///
    /// # Panics
    /// If a byte is not cached.
    pub(crate) fn slices(&self, from: u64, to: u64) -> Slices {
        let first = partition_point_from_back(&self.chunks, |chunk| chunk.end() <= from);
        let mut slices = Slices::new();
        for chunk in self.chunks.range(first..) {
            if chunk.start >= to {
                break;
            }
            let begin = from.max(chunk.start) - chunk.start;
            let end = to.min(chunk.end()) - chunk.start;
            slices.push(chunk.bytes.slice(begin as usize..end as usize));
        }
        assert_eq!(slices.iter().map(|slice| slice.len() as u64).sum::<u64>(), to - from, "cached bytes without a gap");
        slices
    }

    /// Copies the bytes from log position `from` on into `out`.
    ///
    /// # Panics
    /// If a byte is not cached.
    pub(super) fn copy_to(&self, from: u64, mut out: &mut [u8]) {
        for part in self.slices(from, from + out.len() as u64) {
            out.split_off_mut(..part.len()).expect("the parts fill the range").copy_from_slice(&part);
        }
    }

    /// Returns the batches that start in a range of log positions.
    pub(super) fn batches_in(&self, range: Range<u64>) -> impl Iterator<Item = &BatchRef> {
        let at = |position| partition_point_from_back(&self.batches, |batch| batch.position < position);
        self.batches.range(at(range.start)..at(range.end))
    }

    /// Appends to `pieces` the batches up to log position `durable`, from the one that contains `offset` on, up to
    /// `bytes_max` bytes. With `at_least_one`, the first batch may exceed `bytes_max`. Returns `None`, and appends
    /// nothing, if the cache does not reach back to `offset`.
    pub(crate) fn cached_from(
        &self,
        offset: Offset,
        durable: u64,
        bytes_max: usize,
        at_least_one: bool,
        pieces: &mut Vec<SharedSlice>,
    ) -> Option<()> {
        if self.batches.front()?.base_offset > offset {
            return None;
        }
        let first = partition_point_from_back(&self.batches, |batch| batch.end_offset <= offset);
        let from = self.batches.get(first)?.position;
        let mut to = from;
        let mut piece_from = from;
        let mut taken = 0u64;
        for batch in self.batches.range(first..) {
            let batch_end = batch.position + u64::from(batch.bytes);
            let fits = taken + u64::from(batch.bytes) <= bytes_max as u64 || (taken == 0 && at_least_one);
            if batch_end > durable || !fits {
                break;
            }
            if batch.position != to {
                // There is padding between the two batches, because a segment ended.
                pieces.extend(self.slices(piece_from, to));
                piece_from = batch.position;
            }
            to = batch_end;
            taken += u64::from(batch.bytes);
        }
        if to > piece_from {
            pieces.extend(self.slices(piece_from, to));
        }
        Some(())
    }

    /// Returns the stored bytes of the batches that have a range of offsets, including any padding between them.
    /// Returns `None` if the cache does not reach back to the range.
    pub(crate) fn bytes_of(&self, offsets: Range<Offset>) -> Option<u64> {
        if self.batches.front()?.base_offset > offsets.start {
            return None;
        }
        let first = partition_point_from_back(&self.batches, |batch| batch.end_offset <= offsets.start);
        let after = partition_point_from_back(&self.batches, |batch| batch.base_offset < offsets.end);
        let last = self.batches.get(after.checked_sub(1)?)?;
        (last.position + u64::from(last.bytes)).checked_sub(self.batches.get(first)?.position)
    }

    /// Returns the offset after the last batch that ends at or below a log position in memory.
    /// `end_offset` is the end of the log.
    pub(crate) fn end_offset_at(&self, position: u64, end_offset: Offset) -> Offset {
        let after = self.batches.partition_point(|batch| batch.position + u64::from(batch.bytes) <= position);
        match after.checked_sub(1).and_then(|last| self.batches.get(last)) {
            Some(batch) => batch.end_offset,
            // No cached batch ends there: either the first batch of the cache follows, or the cache is empty.
            None => self.batches.front().map_or(end_offset, |batch| batch.base_offset),
        }
    }

    /// Frees the oldest chunk if it ends at or below log position `synced`. Shrinks it if it is the last one, and less
    /// than a block of it is not synced. Returns whether memory was freed.
    pub(crate) fn evict_one(&mut self, synced: u64) -> bool {
        match self.chunks.front() {
            Some(first) if first.end() <= synced => self.forget(first.end()),
            Some(first) if first.is_oversized(synced) => {
                self.replace_last(synced, capacity_above((first.end() - synced) as usize));
                self.forget(synced);
            }
            _ => return false,
        }
        true
    }

    /// Drops the chunks that end at or below a log position, and the batches that start before it.
    pub(super) fn forget(&mut self, position: u64) {
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.end() <= position) {
            self.bytes -= chunk.bytes.capacity();
        }
        while self.batches.pop_front_if(|batch| batch.position < position).is_some() {}
        shrink(&mut self.chunks);
        shrink(&mut self.batches);
    }

    /// Returns whether [`Self::evict_one`] would free memory.
    pub(crate) fn has_clean(&self, synced: u64) -> bool {
        self.chunks.front().is_some_and(|chunk| chunk.end() <= synced || chunk.is_oversized(synced))
    }

    /// Returns the memory of the chunks, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory of the lists of chunks and batches, in bytes. Tiny batches need as much as for their chunks.
    pub(crate) fn list_bytes(&self) -> usize {
        self.chunks.capacity() * size_of::<Chunk>() + self.batches.capacity() * size_of::<BatchRef>()
    }
}

/// Returns the size of the smallest chunk that `bytes` do not fill, and at most a block.
fn capacity_above(bytes: usize) -> usize {
    (bytes + 1).next_multiple_of(SMALL_CHUNK_STEP_BYTES).min(BLOCK)
}

/// Frees the memory of a list that is mostly empty.
fn shrink<T>(list: &mut VecDeque<T>) {
    if list.len() < list.capacity() / 4 {
        list.shrink_to(2 * list.len());
    }
}

/// Does the same as [`VecDeque::partition_point`], with steps that double from the back. Most searches end among the
/// newest items, which are still in the core's cache.
fn partition_point_from_back<T>(items: &VecDeque<T>, is_before: impl Fn(&T) -> bool) -> usize {
    let mut low = 0;
    let mut high = items.len();
    let mut step = 1_usize;
    while low < high {
        let at = high.saturating_sub(step).max(low.midpoint(high));
        if is_before(&items[at]) {
            low = at + 1;
        } else {
            high = at;
        }
        step = step.saturating_mul(2);
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(tail: &mut Tail, log: &mut Vec<u8>, count: usize) {
        let mut position = log.len();
        log.extend((position..position + count).map(|at| (at % 251) as u8));
        while position < log.len() {
            position += tail.push(position as u64, &log[position..]);
        }
    }

    #[test]
    fn partitions_with_equal_traffic_take_their_memory_at_different_times() {
        let ledger = Arc::new(ChunkLedger::new(0));
        let mut tails = Vec::from_iter((0..64).map(|id| Tail::new(PartitionId(id), ledger.clone())));
        let mut before = 0;
        for position in (0..3 * CHUNK_BYTES_MAX as u64).step_by(BLOCK) {
            tails.iter_mut().for_each(|tail| assert_eq!(tail.push(position, &[0; BLOCK]), BLOCK));
            let bytes: usize = tails.iter().map(|tail| tail.bytes).sum();
            assert!(bytes - before <= 2 * CHUNK_BYTES_MAX, "{} new bytes at {position}", bytes - before);
            before = bytes;
        }
    }

    #[test]
    fn a_crowded_tail_leaves_little_unused_and_keeps_whole_blocks_aligned() {
        let ledger = Arc::new(ChunkLedger::new(1 << 20));
        let mut tail = Tail { chunk_bytes_max: BLOCK / 2, ..Tail::new(PartitionId(0), ledger.clone()) };
        let mut log = Vec::new();
        for count in [100, 412, 1, 3_000, 582, 1, 5_000, 70_000, 61] {
            append(&mut tail, &mut log, count);
            assert!(tail.bytes() <= log.len() + SMALL_CHUNK_STEP_BYTES && tail.bytes() == ledger.live_bytes());
            assert!(tail.slices(0, log.len() as u64).iter().flat_map(|slice| slice.iter()).eq(&log));
            let blocks = tail.slices(0, (log.len() / BLOCK * BLOCK) as u64);
            assert!(blocks.iter().all(|slice| slice.as_ptr().addr().is_multiple_of(BLOCK)));
            assert_eq!(ledger.open_bytes() > 0, !log.len().is_multiple_of(BLOCK), "a remainder counts as open");
        }
    }

    #[test]
    fn an_idle_tail_keeps_only_its_remainder() {
        let mut tail = Tail::new(PartitionId(0), Arc::new(ChunkLedger::new(1 << 20)));
        let mut log = Vec::new();
        append(&mut tail, &mut log, 9 * BLOCK + 100);
        let synced = 9 * BLOCK;
        assert!(!tail.evict_one((synced - BLOCK) as u64) && tail.evict_one(synced as u64));
        assert!(tail.bytes() == SMALL_CHUNK_STEP_BYTES && !tail.has_clean(synced as u64));
        assert_eq!(tail.slices(synced as u64, log.len() as u64)[0][..], log[synced..]);
    }

    #[test]
    fn a_search_from_the_back_finds_every_partition_point() {
        for length in 0..70 {
            let items: VecDeque<usize> = (0..length).collect();
            assert!((0..=length).all(|point| partition_point_from_back(&items, |item| *item < point) == point));
        }
    }
}
