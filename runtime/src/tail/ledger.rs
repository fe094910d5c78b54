//! The ledger of one owner's chunk memory on one core: the chunks in use, even if only a slice keeps them alive, and
//! the memory that is kept for reuse. It owns the counts, and never allocates or refuses memory. A chunk may be
//! dropped on another core than the one that made it, so the counts are atomic. They are read and raised on their own
//! core.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use super::reuse;

/// Counts of one owner's chunk memory on one core, in bytes.
#[derive(Debug)]
pub struct ChunkLedger {
    /// The thread that makes the chunks.
    home: ThreadId,
    /// The limit that live and kept memory together should respect.
    budget: AtomicUsize,
    /// Chunks that are in use: their owner or at least one slice still exists.
    live: AtomicUsize,
    /// Those live chunks that are not full.
    open: AtomicUsize,
    /// Memory that is kept for reuse.
    kept: AtomicUsize,
}

/// Returns the ledger of the calling thread. It counts each chunk without a ledger of its own until the last slice is
/// dropped.
#[must_use]
pub fn chunk_ledger() -> Arc<ChunkLedger> {
    reuse::ledger()
}

impl ChunkLedger {
    /// Creates an empty ledger with a budget in bytes, for chunks that the calling thread makes.
    #[must_use]
    pub fn new(budget: usize) -> Self {
        Self {
            home: thread::current().id(),
            budget: AtomicUsize::new(budget),
            live: AtomicUsize::new(0),
            open: AtomicUsize::new(0),
            kept: AtomicUsize::new(0),
        }
    }

    /// Sets the budget in bytes for chunks and for the memory that is kept for them.
    pub fn set_budget(&self, bytes: usize) {
        self.budget.store(bytes, Ordering::Relaxed);
    }

    /// Returns the memory that is kept beyond the budget to the kernel. Call it on the thread that makes the chunks.
    pub fn trim(&self) {
        reuse::release_excess(self);
    }

    /// Returns the budget in bytes.
    #[must_use]
    pub fn budget(&self) -> usize {
        self.budget.load(Ordering::Relaxed)
    }

    /// Returns the bytes of all chunks that are in use.
    #[must_use]
    pub fn live_bytes(&self) -> usize {
        self.live.load(Ordering::Relaxed)
    }

    /// Returns the bytes of live chunks that are not full. This memory cannot be freed, because it will take more
    /// appends.
    #[must_use]
    pub fn open_bytes(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns the bytes that are kept for reuse.
    #[must_use]
    pub fn kept_bytes(&self) -> usize {
        self.kept.load(Ordering::Relaxed)
    }

    /// Returns whether the calling thread is the one that makes the chunks.
    pub(super) fn is_assigned_here(&self) -> bool {
        self.home == thread::current().id()
    }

    /// Counts a new chunk of `capacity` bytes as open.
    pub(super) fn opened(&self, capacity: usize) {
        self.open.fetch_add(capacity, Ordering::Relaxed);
    }

    /// Counts a chunk of `capacity` bytes as no longer open: it is full, or was dropped before.
    pub(super) fn closed(&self, capacity: usize) {
        self.open.fetch_sub(capacity, Ordering::Relaxed);
    }

    pub(super) fn made(&self, bytes: usize) {
        self.live.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn gone(&self, bytes: usize) {
        self.live.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn kept(&self, bytes: usize) {
        self.kept.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn kept_no_more(&self, bytes: usize) {
        self.kept.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes by which the budget would be exceeded if `more` bytes were added.
    pub(super) fn excess(&self, more: usize) -> usize {
        (self.live_bytes() + self.kept_bytes() + more).saturating_sub(self.budget())
    }
}
