//! An allocator that gives each very large block a mapping of its own. Any thread.
//!
//! A general allocator keeps freed memory for later, and copies a block that grows. A mapping returns to the kernel
//! when it is freed, and grows without a copy.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::buf::{ALIGN, discard_pages};

/// Largest block of the inner allocator. The buffers of ordinary requests are smaller, so they need no fresh pages.
const INNER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest block whose pages the inner allocator keeps while memory is tight.
const KEPT_BYTES_MAX: usize = 32 * 1024;

static IS_TIGHT: AtomicBool = AtomicBool::new(false);

/// A global allocator that maps blocks above 16 MiB, and leaves all others to the inner allocator.
#[derive(Debug)]
pub struct MappingAllocator<A>(pub A);

/// Makes the C library map its blocks from 4 MiB on, such as the windows of zstd. By default, glibc raises that size up
/// to 32 MiB, and then keeps such a block for each thread. Call it before other threads start.
pub fn map_large_c_blocks() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes no pointers, and only changes where later blocks come from.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 4 * 1024 * 1024);
    }
}

/// Trades speed for resident memory, in the whole process. While memory is tight, the kernel makes no huge pages, and
/// [`MappingAllocator`] returns the pages of each freed block above 32 KiB at once.
pub fn set_memory_tight(is_tight: bool) {
    const UNUSED: libc::c_ulong = 0;

    if IS_TIGHT.swap(is_tight, Ordering::Relaxed) != is_tight {
        // SAFETY: the call takes no pointers. If it fails, the kernel only goes on making huge pages.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, libc::c_ulong::from(is_tight), UNUSED, UNUSED, UNUSED) };
    }
}

// SAFETY: the layout alone decides whether a block is a mapping, and callers pass the layout of the allocation. So each
// block returns to its source. A mapping begins at a page, and so has an alignment of at least `ALIGN`.
unsafe impl<A: GlobalAlloc> GlobalAlloc for MappingAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        if is_mapped(layout) { map(layout.size()) } else { unsafe { self.0.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract. The kernel zeroes a new mapping.
        if is_mapped(layout) { map(layout.size()) } else { unsafe { self.0.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_mapped(layout) {
            // SAFETY: the block is a mapping of this size, and the caller no longer uses it.
            unsafe { libc::munmap(block.cast(), layout.size()) };
        } else {
            if is_discarded(layout) {
                // SAFETY: the caller no longer uses the block, and the inner allocator does not have it yet.
                unsafe { discard_pages(block, layout.size()) };
            }
            // SAFETY: the block came from the inner allocator, with this layout.
            unsafe { self.0.dealloc(block, layout) };
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, old: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `bytes` is a valid size for this alignment.
        let new = unsafe { Layout::from_size_align_unchecked(bytes, old.align()) };
        match (is_mapped(old), is_mapped(new)) {
            // SAFETY: the block came from the inner allocator, and the caller upholds the same contract.
            (false, false) if !is_discarded(old) => unsafe { self.0.realloc(block, old, bytes) },
            // SAFETY: the block is a mapping of the old size. After a failure it is unchanged.
            (true, true) => or_null(unsafe { libc::mremap(block.cast(), old.size(), bytes, libc::MREMAP_MAYMOVE) }),
            // SAFETY: the two blocks are distinct, and both have the bytes that are copied. The caller gives up the old
            // block unless the result is null.
            _ => unsafe {
                let moved = self.alloc(new);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, old.size().min(bytes));
                    self.dealloc(block, old);
                }
                moved
            },
        }
    }
}

#[inline]
fn is_mapped(layout: Layout) -> bool {
    layout.size() > INNER_BYTES_MAX && layout.align() <= ALIGN
}

#[inline]
fn is_discarded(layout: Layout) -> bool {
    layout.size() > KEPT_BYTES_MAX && IS_TIGHT.load(Ordering::Relaxed)
}

/// Returns a new mapping with huge pages, if the kernel has them; null if there is no memory.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping at an address that the kernel chooses overlaps nothing.
    let block = or_null(unsafe { libc::mmap(ptr::null_mut(), bytes, protection, flags, -1, 0) });
    if !block.is_null() {
        // SAFETY: the range is the new mapping, and the advice does not change its content.
        unsafe { libc::madvise(block.cast(), bytes, libc::MADV_HUGEPAGE) };
    }
    block
}

fn or_null(mapping: *mut c_void) -> *mut u8 {
    if mapping == libc::MAP_FAILED { ptr::null_mut() } else { mapping.cast() }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_while_it_grows_into_a_mapping_and_shrinks_again() {
        let allocator = MappingAllocator(System);
        let layout = |bytes| Layout::from_size_align(bytes, 8).expect("a valid layout");
        let sizes = [100, INNER_BYTES_MAX, INNER_BYTES_MAX + 1, 3 * INNER_BYTES_MAX + 5, 2 * INNER_BYTES_MAX, 100];
        // SAFETY: each call passes the current block with its layout, and all accesses are within the block.
        unsafe {
            let mut block = allocator.alloc(layout(100));
            block.write_bytes(7, 100);
            for pair in sizes.windows(2) {
                block = allocator.realloc(block, layout(pair[0]), pair[1]);
                block.add(pair[1] - 1).write(7);
                assert_eq!(std::slice::from_raw_parts(block, 100), [7; 100]);
            }
            allocator.dealloc(block, layout(100));
        }
    }
}
