//! The state of the journal's witness. `write/witness.rs` writes its file. Lives on the owner shard.

use std::cell::{Cell, OnceCell, RefCell};

use ouzel_protocol::MetadataVersion;
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{File, Instant};

use crate::format::witness::Witness;

pub(crate) struct WitnessState {
    pub(crate) file: OnceCell<File>,
    /// The content of the newer slot.
    pub(crate) written: RefCell<Witness>,
    /// One permit, because a power cut may tear only one slot.
    pub(crate) writing: Semaphore,
    /// See [`crate::Store::note_metadata_version`].
    pub(crate) metadata_version: Cell<MetadataVersion>,
    /// The times of the first and of the last change since a write has begun.
    pub(crate) changes: Cell<Option<(Instant, Instant)>>,
    /// Signals the first of these changes, or that the store stops.
    pub(crate) work: Notify,
}

impl WitnessState {
    pub(crate) fn new() -> Self {
        Self {
            file: OnceCell::new(),
            written: RefCell::default(),
            writing: Semaphore::new(1),
            metadata_version: Cell::default(),
            changes: Cell::new(None),
            work: Notify::new(),
        }
    }

    /// Notes that a fact of the witness may have changed.
    pub(crate) fn note_change(&self, now: Instant) {
        let first = self.changes.get().map(|(first, _)| first);
        self.changes.set(Some((first.unwrap_or(now), now)));
        if first.is_none() {
            self.work.notify_all();
        }
    }
}
