//! The end of a partition's log in memory: chunks of stored bytes, and the batches that start in them. Knows log
//! positions, but not which of them are durable or synced. Lives on the owner shard.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ouzel_protocol::Offset;
use ouzel_protocol::batch::BatchHeader;
use ouzel_runtime::{ChunkLedger, SharedSlice, TailChunk, prefetch};
use smallvec::SmallVec;

use crate::config::{BLOCK, CHUNK_BYTES_MAX};

/// A range of the log as slices of its chunks. Most ranges need one slice or two.
pub(crate) type Slices = SmallVec<[SharedSlice; 2]>;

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
}

pub(crate) struct Tail {
    chunks: VecDeque<Chunk>,
    /// Counts the memory of the chunks.
    ledger: Arc<ChunkLedger>,
    /// Capacity of all chunks together, in bytes.
    bytes: usize,
    /// Limit for the size of new chunks, in bytes; a power of two.
    pub(crate) chunk_bytes_max: usize,
    pub(super) batches: VecDeque<BatchRef>,
}

impl Tail {
    pub(super) fn new(ledger: Arc<ChunkLedger>) -> Self {
        let chunks = VecDeque::new();
        let batches = VecDeque::new();
        Self { chunks, ledger, bytes: 0, chunk_bytes_max: CHUNK_BYTES_MAX, batches }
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
        if self.chunks.back().is_none_or(|last| last.bytes.remaining() == 0) {
            assert!(position.is_multiple_of(BLOCK as u64), "chunks begin on block boundaries");
            let last = self.chunks.back().map_or(0, |chunk| chunk.bytes.capacity());
            // The allocator reuses memory whose size is a power of two.
            let capacity = bytes.len().max(last * 2).clamp(BLOCK, self.chunk_bytes_max).next_power_of_two();
            self.bytes += capacity;
            self.chunks.push_back(Chunk { start: position, bytes: TailChunk::counted_in(capacity, &self.ledger) });
        }
        let chunk = &mut self.chunks.back_mut().expect("a chunk with room exists").bytes;
        let count = chunk.remaining().min(bytes.len());
        chunk.append(&bytes[..count]);
        count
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

    /// Drops the oldest chunk if it ends at or below log position `synced`. Returns whether it was dropped.
    pub(crate) fn evict_one(&mut self, synced: u64) -> bool {
        let Some(end) = self.chunks.front().map(Chunk::end).filter(|end| *end <= synced) else { return false };
        self.forget(end);
        true
    }

    /// Drops the chunks that end at or below a log position, and the batches that start before it.
    pub(super) fn forget(&mut self, position: u64) {
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.end() <= position) {
            self.bytes -= chunk.bytes.capacity();
        }
        while self.batches.pop_front_if(|batch| batch.position < position).is_some() {}
    }

    /// Returns whether the oldest chunk ends at or below log position `synced`.
    pub(crate) fn has_clean(&self, synced: u64) -> bool {
        self.chunks.front().is_some_and(|chunk| chunk.end() <= synced)
    }

    /// Returns the memory of the chunks, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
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

    #[test]
    fn a_search_from_the_back_finds_every_partition_point() {
        for length in 0..70 {
            let items: VecDeque<usize> = (0..length).collect();
            assert!((0..=length).all(|point| partition_point_from_back(&items, |item| *item < point) == point));
        }
    }
}
