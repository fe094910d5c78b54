//! The *replicated direct writes* of a shard: entries of replica sets whose batch has its inner blocks in a segment,
//! and not in the journal (rule J15). Does no I/O. Lives on the owner shard.
//!
//! The blocks lie where the batch will be once it is applied. Until the entry is durably applied or replaced, recovery
//! reads it from there. So before anything else overwrites or removes these blocks, the direct write is *settled*: a
//! checkpoint takes the whole entry along (`write/settle.rs`).

use std::cell::{Cell, RefCell};

use ouzel_protocol::{BatchHeader, PartitionId, SetId};

use crate::format::replicated_direct_write::BatchLocation;
use crate::format::sets::BatchOrigin;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicatedDirectWrite {
    pub(crate) set: SetId,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) journal_index: u64,
    pub(crate) batch: BatchHeader,
    pub(crate) location: BatchLocation,
    /// The log position after the batch, once the partition has it in `location`.
    pub(crate) applied_end: Option<u64>,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Recovery needs the blocks.
    Needed,
    /// Every checkpoint from now on holds the entry.
    Settling,
    /// The last checkpoint holds the entry too.
    Settled,
}

impl ReplicatedDirectWrite {
    /// Returns whether this is the direct write of a committed batch.
    pub(crate) fn is_of(&self, origin: BatchOrigin, batch: &BatchHeader) -> bool {
        (self.set, self.index, &self.batch) == (origin.set, origin.index, batch)
    }
}

/// The direct writes from their planning until their entry is durably gone. Rule G12 limits their number.
#[derive(Default)]
pub(crate) struct ReplicatedDirectWrites {
    direct_writes: RefCell<Vec<ReplicatedDirectWrite>>,
    /// Bytes of direct writes that the shard's reserve must cover: the most that were wanted at once.
    reserved_bytes: Cell<u64>,
}

impl ReplicatedDirectWrites {
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.get()
    }

    /// Makes the reserve responsible for the present direct writes and `more_bytes`.
    pub(crate) fn reserve(&self, more_bytes: u64) {
        let bytes: u64 = self.direct_writes.borrow().iter().map(|direct| direct.location.bytes as u64).sum();
        self.reserved_bytes.set(self.reserved_bytes.get().max(bytes + more_bytes));
    }

    /// Makes the reserve responsible for the present direct writes only.
    pub(crate) fn release_surplus(&self) {
        self.reserved_bytes.set(0);
        self.reserve(0);
    }

    /// Adds a direct write, unless another one has its index or a part of its location. Returns whether it was added.
    pub(crate) fn add(&self, direct: ReplicatedDirectWrite) -> bool {
        let is_rival = |other: &ReplicatedDirectWrite| {
            (other.set, other.index) == (direct.set, direct.index) || other.location.overlaps(&direct.location)
        };
        let is_free = self.find(is_rival).is_none();
        self.direct_writes.borrow_mut().extend(is_free.then_some(direct));
        is_free
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool) -> Option<ReplicatedDirectWrite> {
        self.direct_writes.borrow().iter().copied().find(is_wanted)
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&ReplicatedDirectWrite) -> bool) {
        self.direct_writes.borrow_mut().retain(is_kept);
    }

    /// Notes that the partition has taken the batch of a direct write at its location, up to log position `end`.
    pub(crate) fn note_applied(&self, journal_index: u64, end: u64) {
        let mut direct_writes = self.direct_writes.borrow_mut();
        direct_writes
            .iter_mut()
            .filter(|direct| direct.journal_index == journal_index)
            .for_each(|direct| direct.applied_end = Some(end));
    }

    /// Returns the location of the direct write whose applied batch ends at a log position.
    pub(crate) fn applied_up_to(&self, partition: PartitionId, end: u64) -> Option<BatchLocation> {
        self.find(|direct| direct.location.partition == partition && direct.applied_end == Some(end))
            .map(|direct| direct.location)
    }

    /// Moves the wanted direct writes on to a stage.
    pub(crate) fn raise(&self, stage: Stage, is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool) {
        let mut direct_writes = self.direct_writes.borrow_mut();
        direct_writes
            .iter_mut()
            .filter(|direct| is_wanted(direct))
            .for_each(|direct| direct.stage = direct.stage.max(stage));
    }
}
