//! The state of the journal's witness. `write/witness.rs` writes its file. Lives on the owner shard.

use std::cell::{Cell, OnceCell, RefCell};

use ouzel_protocol::MetadataVersion;
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{File, Instant};

use crate::format::witness::Witness;

/// The state of the witness, a small file that names the last durable commit. Recovery uses it to tell a commit that
/// was damaged later from one that a power cut tore.
pub(crate) struct WitnessState {
    pub(crate) file: OnceCell<File>,
    /// The content of the newer slot.
    pub(crate) written: RefCell<Witness>,
    /// One permit, because a power cut may tear only one slot.
    pub(crate) writing: Semaphore,
    /// See [`crate::Store::note_metadata_version`].
    pub(crate) metadata_version: Cell<MetadataVersion>,
    /// The changes since the last write began, if any.
    pub(crate) changes: Cell<Option<ChangeTimes>>,
    /// Signals the first of these changes, or that the store stops.
    pub(crate) work: Notify,
}

/// The times of the oldest and the newest change that the witness file is missing.
#[derive(Clone, Copy)]
pub(crate) struct ChangeTimes {
    pub(crate) first: Instant,
    pub(crate) last: Instant,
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

    /// Notes that the witness file may be out of date, so that the witness loop rewrites it soon.
    pub(crate) fn note_change(&self, now: Instant) {
        if let Some(changes) = self.changes.get() {
            self.changes.set(Some(ChangeTimes { last: now, ..changes }));
        } else {
            self.changes.set(Some(ChangeTimes { first: now, last: now }));
            self.work.notify_all();
        }
    }
}
