//! Counters for three things that a steady path should avoid: to allocate memory, to copy payload, and to enter the
//! kernel. They exist only with the cargo feature `counting`, for tests. Without the feature, [`copied`] and
//! `entered` are empty and cost nothing. The counters are process-wide; any core may use them.

#[cfg(feature = "counting")]
pub use on::{CountingAllocator, Counts, counts, exempt_this_thread};

/// Counts `bytes` of payload as copied in user space. Every function that copies payload must call this.
#[cfg(not(feature = "counting"))]
#[inline]
pub fn copied(_bytes: usize) {}

/// Counts `bytes` of payload as copied in user space. Every function that copies payload must call this.
#[cfg(feature = "counting")]
pub fn copied(bytes: usize) {
    on::note_copy(bytes);
}

/// Counts one system call of a ring.
#[cfg(not(feature = "counting"))]
#[inline]
pub(crate) fn entered() {}

/// Counts one system call of a ring.
#[cfg(feature = "counting")]
pub(crate) fn entered() {
    on::note_entry();
}

#[cfg(feature = "counting")]
mod on {
    use std::alloc::{GlobalAlloc, Layout};
    use std::cell::Cell;
    use std::sync::atomic::{AtomicU64, Ordering};

    static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
    static COPIED_BYTES: AtomicU64 = AtomicU64::new(0);
    static SYSTEM_CALLS: AtomicU64 = AtomicU64::new(0);

    thread_local! {
        static IS_EXEMPT: Cell<bool> = const { Cell::new(false) };
    }

    /// Counts of all threads that are not exempt, since the process started.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Counts {
        /// Calls that asked the allocator for memory, including those that grow a block.
        pub allocations: u64,
        /// Bytes of payload that were copied.
        pub copied_bytes: u64,
        /// Calls of `io_uring_enter`.
        pub system_calls: u64,
    }

    /// Returns the counts so far.
    #[must_use]
    pub fn counts() -> Counts {
        Counts {
            allocations: ALLOCATIONS.load(Ordering::Relaxed),
            copied_bytes: COPIED_BYTES.load(Ordering::Relaxed),
            system_calls: SYSTEM_CALLS.load(Ordering::Relaxed),
        }
    }

    /// Stops counting for the calling thread, for example the client in a test.
    pub fn exempt_this_thread() {
        IS_EXEMPT.set(true);
    }

    fn is_counted() -> bool {
        // While a thread ends, its flag may be gone already. Its last steps are not part of the steady path.
        IS_EXEMPT.try_with(|exempt| !exempt.get()).unwrap_or(false)
    }

    pub(super) fn note_copy(bytes: usize) {
        if is_counted() {
            COPIED_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    pub(super) fn note_entry() {
        if is_counted() {
            SYSTEM_CALLS.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn note_allocation() {
        if is_counted() {
            ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// An allocator that counts the calls to the allocator inside it.
    #[derive(Debug, Default)]
    pub struct CountingAllocator<A>(pub A);

    // SAFETY: every call is passed on unchanged to the allocator inside, which upholds the contract. The counting uses
    // atomics and a thread-local without a destructor, so it neither allocates nor unwinds.
    unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            note_allocation();
            // SAFETY: the caller upholds the same contract for us.
            unsafe { self.0.alloc(layout) }
        }

        unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
            note_allocation();
            // SAFETY: as the caller promised us.
            unsafe { self.0.alloc_zeroed(layout) }
        }

        unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
            note_allocation();
            // SAFETY: the caller upholds the same contract for us.
            unsafe { self.0.realloc(block, layout, bytes) }
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            // SAFETY: the caller upholds the same contract for us.
            unsafe { self.0.dealloc(block, layout) }
        }
    }
}
