//! Memory for direct I/O: [`AlignedBuf`] (one buffer with one owner) and [`ReadBuf`] (memory that a read fills). Shared
//! append-only memory is in `tail.rs`. An `AlignedBuf` may move between cores.

use std::alloc::{Layout, alloc, alloc_zeroed, dealloc, handle_alloc_error};
use std::fmt;
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;

use bytes::Bytes;

use crate::tail::SharedSlice;

/// Alignment, in bytes, of every direct transfer: memory, file offset and length.
pub const ALIGN: usize = 4096;

/// Owned memory that may be uninitialised. Its address and length are multiples of [`ALIGN`], unless it is shorter than
/// that. A shared reference gives nothing but the address.
pub(crate) struct Block {
    ptr: NonNull<u8>,
    bytes: usize,
}

// SAFETY: a `Block` is the only owner of its memory. Nothing in it is tied to a thread.
unsafe impl Send for Block {}

impl Block {
    /// Allocates `bytes` bytes, rounded up to a multiple of [`ALIGN`], and at least [`ALIGN`]. They are uninitialised
    /// unless `is_zeroed` is set.
    pub(crate) fn new(bytes: usize, is_zeroed: bool) -> Self {
        Self::allocate(bytes.max(1).next_multiple_of(ALIGN), is_zeroed)
    }

    /// Allocates exactly `bytes` uninitialised bytes, which must be fewer than [`ALIGN`].
    pub(crate) fn small(bytes: usize) -> Self {
        assert!(bytes < ALIGN);
        Self::allocate(bytes, false)
    }

    fn allocate(bytes: usize, is_zeroed: bool) -> Self {
        assert!(bytes > 0);
        let layout = Self::layout(bytes);
        // SAFETY: the layout's size is not zero.
        let ptr = unsafe { if is_zeroed { alloc_zeroed(layout) } else { alloc(layout) } };
        let Some(ptr) = NonNull::new(ptr) else { handle_alloc_error(layout) };
        Self { ptr, bytes }
    }

    /// Returns the number of allocated bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) fn as_ptr(&self) -> *mut u8 {
        self.ptr.as_ptr()
    }

    /// Frees the block, and returns its pages to the kernel. The allocator alone would keep them for as long as one
    /// neighbour of the block is alive.
    pub(crate) fn discard(self) {
        // SAFETY: `self` owns the block, and nobody reads it again.
        unsafe { discard_pages(self.ptr.as_ptr(), self.bytes) };
    }

    fn as_uninit(&mut self) -> &mut [MaybeUninit<u8>] {
        // SAFETY: `ptr` covers `bytes` bytes, which live as long as `self`. `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.ptr.as_ptr().cast(), self.bytes) }
    }

    fn layout(bytes: usize) -> Layout {
        let align = if bytes < ALIGN { 1 } else { ALIGN };
        Layout::from_size_align(bytes, align).expect("a buffer is smaller than half the address space")
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        // SAFETY: `ptr` came from the allocator with this very layout, and only this owner frees it.
        unsafe { dealloc(self.ptr.as_ptr(), Self::layout(self.bytes)) }
    }
}

/// Initialised memory whose address and length are multiples of [`ALIGN`], fit for direct I/O.
pub struct AlignedBuf {
    /// Every byte is initialised, including those after the visible length.
    block: Block,
    bytes: usize,
}

impl AlignedBuf {
    /// Allocates `bytes` zeroed bytes, rounded up to a multiple of [`ALIGN`], and at least one block.
    #[must_use]
    pub fn zeroed(bytes: usize) -> Self {
        let block = Block::new(bytes, true);
        Self { bytes: block.len(), block }
    }

    /// Returns the length in bytes, a multiple of [`ALIGN`].
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Sets the visible length to `bytes`, so that one buffer serves writes of many sizes. `bytes` must be a multiple
    /// of [`ALIGN`], from one block up to [`AlignedBuf::capacity`]. Bytes after the visible length keep their content.
    ///
    /// # Panics
    /// If `bytes` is not such a length.
    pub fn set_len(&mut self, bytes: usize) {
        assert!(bytes >= ALIGN && bytes <= self.capacity() && bytes.is_multiple_of(ALIGN), "{bytes} of {self:?}");
        self.bytes = bytes;
    }

    /// Returns the number of allocated bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.block.len()
    }

    /// Always returns `false`: a buffer holds at least one block.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn into_block(self) -> Block {
        self.block
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: the block covers `bytes` initialised bytes, which live as long as `self`. Safe code writes to them
        // only through `&mut self`.
        unsafe { std::slice::from_raw_parts(self.block.as_ptr(), self.bytes) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.block.as_ptr(), self.bytes) }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedBuf")
            .field("bytes", &self.bytes)
            .field("capacity", &self.capacity())
            .finish_non_exhaustive()
    }
}

/// Memory that a file is read into. Each read appends to the bytes of the reads before it. Bytes that no read has
/// filled may be uninitialised.
pub(crate) struct ReadBuf {
    block: Block,
    /// The number of bytes that were read.
    filled: usize,
    /// The number of initialised bytes, from the start of the block. At least `filled`.
    initialised: usize,
}

impl ReadBuf {
    /// Allocates `bytes` bytes, rounded up to a multiple of [`ALIGN`], and does not write to them.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { block: Block::new(bytes, false), filled: 0, initialised: 0 }
    }

    /// Returns the number of bytes that were read.
    pub(crate) fn filled(&self) -> usize {
        self.filled
    }

    /// Returns the memory for the next read.
    pub(crate) fn spare(&mut self) -> &mut [MaybeUninit<u8>] {
        &mut self.block.as_uninit()[self.filled..]
    }

    /// Counts `bytes` bytes as read.
    ///
    /// # Safety
    /// The first `bytes` bytes of [`spare`](Self::spare) must have been written.
    pub(crate) unsafe fn advance(&mut self, bytes: usize) {
        self.filled += bytes;
        self.initialised = self.initialised.max(self.filled);
    }

    /// Copies `bytes` into the memory for the next read.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.spare()[..bytes.len()].write_copy_of_slice(bytes);
        // SAFETY: the line above has written these bytes.
        unsafe { self.advance(bytes.len()) }
    }

    /// Returns the whole memory. Zeroes the bytes that are still uninitialised.
    pub(crate) fn into_aligned(mut self) -> AlignedBuf {
        self.block.as_uninit()[self.initialised..].fill(MaybeUninit::new(0));
        AlignedBuf { bytes: self.block.len(), block: self.block }
    }
}

impl From<AlignedBuf> for ReadBuf {
    fn from(buf: AlignedBuf) -> Self {
        Self { initialised: buf.capacity(), block: buf.block, filled: 0 }
    }
}

impl fmt::Debug for ReadBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadBuf").field("filled", &self.filled).finish_non_exhaustive()
    }
}

/// The memory that a write operation holds.
#[derive(Debug)]
pub(crate) enum WriteBuf {
    Aligned(AlignedBuf),
    Shared(SharedSlice),
}

impl Deref for WriteBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Self::Aligned(buf) => buf,
            Self::Shared(buf) => buf,
        }
    }
}

impl From<AlignedBuf> for Bytes {
    fn from(buf: AlignedBuf) -> Self {
        Bytes::from(SharedSlice::from(buf))
    }
}

/// Returns the whole pages of a block to the kernel.
///
/// # Safety
/// The caller owns the block, and nobody reads its content again.
pub(crate) unsafe fn discard_pages(block: *mut u8, bytes: usize) {
    // SAFETY: `sysconf` reads no memory of the caller.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let before = block.align_offset(page_bytes);
    let bytes = bytes.saturating_sub(before) / page_bytes * page_bytes;
    if bytes > 0 && !cfg!(miri) {
        // SAFETY: the range has only whole pages inside the block. If the call fails, the pages only stay.
        unsafe { libc::madvise(block.add(before).cast(), bytes, libc::MADV_DONTNEED) };
    }
}
