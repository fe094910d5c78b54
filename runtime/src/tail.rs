//! Append-only memory that readers share while it grows. A [`TailChunk`] has one writer. A [`SharedSlice`] covers bytes
//! that never change again. This is the only shared mutable memory of the workspace. A slice may be used on any core.

mod ledger;
mod reuse;

use std::fmt;
use std::mem::ManuallyDrop;
use std::ops::{Deref, Range};
use std::sync::Arc;

use bytes::Bytes;

use crate::buf::{AlignedBuf, Block};
use crate::{counting, prefetch};

pub use ledger::{ChunkLedger, chunk_ledger};

/// Memory with one writer, aligned unless it is [small](Self::small). Appended bytes never change and may be shared.
pub struct TailChunk {
    memory: Arc<ChunkMemory>,
    filled: usize,
}

/// The memory of a chunk. No reference to all of it ever exists. Every access uses its address and is bounded by
/// `filled`, which only grows.
struct ChunkMemory {
    block: ManuallyDrop<Block>,
    /// The ledger that counts the chunk. `None` for an [`AlignedBuf`] that nobody counts.
    ledger: Option<Arc<ChunkLedger>>,
}

// SAFETY: threads that share a `ChunkMemory` never access the same byte while one of them writes. Only the one
// `TailChunk` writes, through `&mut self`, and only bytes at or after its `filled`. Slices read only bytes before it.
// The ledger is `Sync` itself.
unsafe impl Sync for ChunkMemory {}

impl Drop for ChunkMemory {
    fn drop(&mut self) {
        // SAFETY: only this line takes the block, and the memory is not used afterwards, because the last `Arc` to it
        // is dropped.
        let block = unsafe { ManuallyDrop::take(&mut self.block) };
        if let Some(ledger) = self.ledger.take() {
            reuse::give_back(block, &ledger);
        }
    }
}

impl TailChunk {
    /// Allocates `bytes` bytes, rounded up to a multiple of [`ALIGN`](crate::ALIGN). The thread's own ledger counts
    /// them.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self::counted_in(bytes, &chunk_ledger())
    }

    /// Allocates `bytes` bytes, rounded up to a multiple of [`ALIGN`](crate::ALIGN). `ledger` counts them until the
    /// last slice is dropped.
    #[must_use]
    pub fn counted_in(bytes: usize, ledger: &Arc<ChunkLedger>) -> Self {
        Self::of(reuse::take(bytes, ledger), ledger)
    }

    /// Allocates exactly `bytes` bytes, which `ledger` counts. They are not aligned, so direct I/O cannot use them.
    ///
    /// # Panics
    /// If `bytes` is 0, or not below [`ALIGN`](crate::ALIGN).
    #[must_use]
    pub fn small(bytes: usize, ledger: &Arc<ChunkLedger>) -> Self {
        reuse::adopt(bytes, ledger);
        Self::of(Block::small(bytes), ledger)
    }

    fn of(block: Block, ledger: &Arc<ChunkLedger>) -> Self {
        let memory = ChunkMemory { block: ManuallyDrop::new(block), ledger: Some(Arc::clone(ledger)) };
        let chunk = Self { memory: Arc::new(memory), filled: 0 };
        chunk.ledger().opened(chunk.capacity());
        chunk
    }

    fn appended(&mut self, bytes: usize) {
        self.filled += bytes;
        if self.remaining() == 0 && bytes > 0 {
            self.ledger().closed(self.capacity());
        }
    }

    /// Returns the ledger that counts this chunk.
    fn ledger(&self) -> &ChunkLedger {
        self.memory.ledger.as_deref().expect("a chunk is counted from its making on")
    }

    /// Returns the number of appended bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.filled
    }

    /// Returns whether nothing was appended yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.filled == 0
    }

    /// Returns the total number of bytes that fit into the chunk.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.block.len()
    }

    /// Returns the number of bytes that can still be appended.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.capacity() - self.filled
    }

    /// Copies `bytes` to the end.
    ///
    /// # Panics
    /// If `bytes` is longer than [`remaining`](Self::remaining), which is a bug of the caller.
    pub fn append(&mut self, bytes: &[u8]) {
        assert!(
            bytes.len() <= self.remaining(),
            "append of {} bytes to a chunk with {} left",
            bytes.len(),
            self.remaining()
        );
        // SAFETY: the range [filled, filled + len) is inside the memory (asserted above). No slice covers it: slices
        // cover only bytes below the `filled` of their creation, and `filled` never falls. `&mut self` excludes a
        // second writer. The source cannot overlap the range, because a `&[u8]` into this chunk could only be made from
        // such a slice.
        unsafe {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.memory.block.as_ptr().add(self.filled), bytes.len());
        }
        counting::copied(bytes.len());
        self.appended(bytes.len());
    }

    /// Prefetches the memory that an append of `bytes` bytes will write.
    #[inline]
    pub fn prefetch_append(&self, bytes: usize) {
        let end = self.memory.block.as_ptr().wrapping_add(self.filled);
        // Within a longer copy, the core prefetches by itself.
        prefetch::lines(end, bytes.min(self.remaining()).min(2048));
    }

    /// Shares the bytes of `range` without a copy. They never change, even if the chunk grows.
    ///
    /// # Panics
    /// If `range` is reversed or ends beyond [`len`](Self::len).
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> SharedSlice {
        assert!(
            range.start <= range.end && range.end <= self.filled,
            "slice {range:?} of a chunk of {} bytes",
            self.filled
        );
        SharedSlice { memory: Arc::clone(&self.memory), start: range.start, bytes: range.end - range.start }
    }
}

impl Drop for TailChunk {
    fn drop(&mut self) {
        if self.remaining() > 0 {
            self.ledger().closed(self.capacity());
        }
    }
}

impl fmt::Debug for TailChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TailChunk").field("filled", &self.filled).field("capacity", &self.capacity()).finish()
    }
}

/// Immutable bytes in shared memory. Clones and sub-slices copy nothing.
#[derive(Clone)]
pub struct SharedSlice {
    memory: Arc<ChunkMemory>,
    start: usize,
    bytes: usize,
}

impl SharedSlice {
    /// Shares a whole buffer. `ledger` counts its memory until the last slice is dropped.
    #[must_use]
    pub fn counted_in(buf: AlignedBuf, ledger: &Arc<ChunkLedger>) -> Self {
        let bytes = buf.len();
        reuse::adopt(buf.capacity(), ledger);
        let memory = ChunkMemory { block: ManuallyDrop::new(buf.into_block()), ledger: Some(Arc::clone(ledger)) };
        Self { memory: Arc::new(memory), start: 0, bytes }
    }

    /// Returns a part of this slice.
    ///
    /// # Panics
    /// If `range` is reversed or ends beyond the slice.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.bytes, "slice {range:?} of {} bytes", self.bytes);
        Self { memory: Arc::clone(&self.memory), start: self.start + range.start, bytes: range.end - range.start }
    }
}

impl Deref for SharedSlice {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: `start .. start + bytes` was below the chunk's `filled` when the slice was made (asserted in
        // `slice`), so the range is inside the memory, initialised, and never written again. The `Arc` keeps the memory
        // alive as long as `self`. A slice reaches another thread only through a synchronising channel, which orders
        // the writes before this read.
        unsafe { std::slice::from_raw_parts(self.memory.block.as_ptr().add(self.start), self.bytes) }
    }
}

impl AsRef<[u8]> for SharedSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<SharedSlice> for Bytes {
    fn from(slice: SharedSlice) -> Self {
        Bytes::from_owner(slice)
    }
}

impl From<AlignedBuf> for SharedSlice {
    fn from(buf: AlignedBuf) -> Self {
        let bytes = buf.len();
        let memory = ChunkMemory { block: ManuallyDrop::new(buf.into_block()), ledger: None };
        Self { memory: Arc::new(memory), start: 0, bytes }
    }
}

impl fmt::Debug for SharedSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedSlice").field("start", &self.start).field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_memory_contains_only_the_bytes_of_the_new_chunk() {
        let mut first = TailChunk::with_capacity(8192);
        first.append(&[7; 8192]);
        let kept = first.slice(0..8192);
        drop(first);
        let mut second = TailChunk::with_capacity(8192);
        second.append(&[0; 100]);
        second.append(b"new");
        assert!(kept.iter().all(|byte| *byte == 7), "a slice keeps its memory from being reused");
        drop(kept);
        let mut third = TailChunk::with_capacity(8192);
        third.append(&[0; 8192]);
        assert!(third.slice(0..8192).iter().all(|byte| *byte == 0), "no byte of the earlier chunks is left");
        assert_eq!(&second.slice(0..103)[100..], b"new");
    }
}
