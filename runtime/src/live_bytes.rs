//! Counts the bytes that the process has allocated and not yet freed. Any thread.
//!
//! Resident memory can't reveal a slow leak, because it includes the free memory that the allocator keeps. One shared
//! counter would make all cores fight over a cache line on every allocation, so each thread counts in a slot of its own
//! with a plain load and store, and a reader adds up the slots.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

/// Number of threads that get a slot of their own. Shards start early, so they are among them.
const SLOT_COUNT: usize = 1024;
/// The slot index of a thread that hasn't allocated yet.
const UNASSIGNED: usize = usize::MAX;

/// One thread's allocated bytes minus its freed bytes, which is negative if it frees the blocks of other threads. A
/// slot keeps its value when its thread ends. CPUs fetch cache lines in pairs, hence the alignment.
#[repr(align(128))]
struct Slot(AtomicIsize);

static SLOTS: [Slot; SLOT_COUNT] = [const { Slot(AtomicIsize::new(0)) }; SLOT_COUNT];
/// The slot that all later threads share.
static SHARED_SLOT: Slot = Slot(AtomicIsize::new(0));
static THREAD_COUNT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT_INDEX: Cell<usize> = const { Cell::new(UNASSIGNED) };
}

/// A global allocator that keeps [`live_bytes`] up to date, and leaves the work to the inner allocator.
#[derive(Debug)]
pub struct MeteredAllocator<A>(pub A);

/// Returns the bytes that were allocated through [`MeteredAllocator`] and not yet freed. Other threads keep running
/// while we add up their slots, so the result can be off by what they allocate or free in that time.
#[must_use]
pub fn live_bytes() -> u64 {
    let slots = SLOTS.iter().chain([&SHARED_SLOT]);
    let total = slots.map(|slot| slot.0.load(Ordering::Relaxed)).fold(0, isize::wrapping_add);
    u64::try_from(total).unwrap_or(0)
}

// SAFETY: every call is passed on unchanged to the inner allocator, which upholds the contract. Counting only uses
// atomics and a thread-local without a destructor, so it neither allocates nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for MeteredAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        let block = unsafe { self.0.alloc(layout) };
        if !block.is_null() {
            count(layout.size().cast_signed());
        }
        block
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        let block = unsafe { self.0.alloc_zeroed(layout) };
        if !block.is_null() {
            count(layout.size().cast_signed());
        }
        block
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(layout.size().cast_signed().wrapping_neg());
        // SAFETY: the caller upholds the same contract.
        unsafe { self.0.dealloc(block, layout) };
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, old: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        let resized = unsafe { self.0.realloc(block, old, bytes) };
        if !resized.is_null() {
            count(bytes.wrapping_sub(old.size()).cast_signed());
        }
        resized
    }
}

/// Adds `bytes` to this thread's slot. No other thread writes to it, so this needs no locked instruction.
#[inline]
fn count(bytes: isize) {
    match SLOTS.get(SLOT_INDEX.get()) {
        Some(Slot(own)) => own.store(own.load(Ordering::Relaxed).wrapping_add(bytes), Ordering::Relaxed),
        None => count_shared(bytes),
    }
}

/// Adds `bytes` to the shared slot, and assigns this thread a slot of its own for next time if one is left.
#[cold]
fn count_shared(bytes: isize) {
    if SLOT_INDEX.get() == UNASSIGNED {
        SLOT_INDEX.set(THREAD_COUNT.fetch_add(1, Ordering::Relaxed));
    }
    SHARED_SLOT.0.fetch_add(bytes, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    /// The counters belong to the process, so this has to remain the only test that uses them.
    #[test]
    fn a_block_counts_until_any_thread_frees_it_even_after_the_slots_run_out() {
        let allocator = MeteredAllocator(System);
        let layout = |bytes| Layout::from_size_align(bytes, 8).expect("a valid layout");

        for _ in 0..SLOT_COUNT + 2 {
            let thread = std::thread::spawn(move || {
                let allocator = MeteredAllocator(System);
                // SAFETY: the sizes are not zero, and the block is resized with the layout of its allocation.
                unsafe { allocator.realloc(allocator.alloc(layout(100)), layout(100), 300) }.expose_provenance()
            });
            let block = std::ptr::with_exposed_provenance_mut(thread.join().expect("no panic"));
            assert_eq!(live_bytes(), 300);

            // SAFETY: the block came from `System` with this layout, and nobody uses it any more.
            unsafe { allocator.dealloc(block, layout(300)) };
            assert_eq!(live_bytes(), 0);
        }
    }
}
