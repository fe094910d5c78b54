//! The *replicated direct writes* of a shard: batches in entries of replica sets whose inner blocks are in a segment,
//! and not in the journal (rule J15). Does no I/O. Lives on the owner shard.
//!
//! The blocks lie where the batch will be once it is applied. Until the entry is durably applied or replaced, recovery
//! reads it from there. So before anything else overwrites or removes these blocks, the direct write is *settled*: a
//! checkpoint takes the whole entry along (`write/settle.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ouzel_protocol::{BatchHeader, Offset, PartitionId, SetId};

use crate::format::replicated_direct_write::BatchLocation;
use crate::format::sets::BatchOrigin;
use crate::state::partition::Partition;

/// A batch in a Raft entry whose whole blocks are written to its future place in a segment, instead of the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicatedDirectWrite {
    pub(crate) origin: BatchOrigin,
    pub(crate) term: u64,
    /// The running number that the journal gave the entry when it was queued. The Raft index is `origin.index`.
    pub(crate) journal_index: u64,
    /// The size of the whole entry.
    pub(crate) entry_bytes: usize,
    pub(crate) batch: BatchHeader,
    pub(crate) location: BatchLocation,
    /// The checksum of the block before the inner ones, once the write has covered that block.
    pub(crate) shared_checksum: Option<u32>,
    /// The byte position in the partition's log after the batch, once it has been applied at `location`.
    pub(crate) applied_end: Option<u64>,
    pub(crate) stage: Stage,
}

/// The progress of settling a direct write, which ends recovery's dependence on its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Recovery needs the blocks.
    Needed,
    /// Every checkpoint from now on holds the entry.
    Settling,
    /// The last checkpoint holds the entry too.
    Settled,
}

/// The direct writes from their planning until their entry is durably gone. Rule G12 limits their number.
#[derive(Default)]
pub(crate) struct ReplicatedDirectWrites {
    direct_writes: RefCell<BTreeMap<BatchOrigin, ReplicatedDirectWrite>>,
    /// The keys of `direct_writes` by the end of their locations. No two locations overlap.
    by_end: RefCell<BTreeMap<(PartitionId, Offset, u64), BatchOrigin>>,
    /// The bytes of entries that the disk reserve must be able to hold, which is the peak of recent demand.
    reserved_bytes: Cell<u64>,
}

impl ReplicatedDirectWrites {
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.get()
    }

    /// Raises the disk reserve's target, so that a checkpoint could hold the current entries plus `more_bytes`.
    pub(crate) fn reserve(&self, more_bytes: u64) {
        let bytes = entry_bytes(self.direct_writes.borrow().values().copied());
        self.reserved_bytes.set(self.reserved_bytes.get().max(bytes + more_bytes));
    }

    /// Lowers the disk reserve's target to what the current entries need.
    pub(crate) fn release_surplus(&self) {
        self.reserved_bytes.set(0);
        self.reserve(0);
    }

    /// Adds the direct writes of adjacent batches, either all or none, and returns whether it did. They conflict with
    /// an existing direct write if the locations overlap, or if it belongs to an older entry with the same Raft index.
    pub(crate) fn add(&self, adjacent: impl Iterator<Item = ReplicatedDirectWrite> + Clone) -> bool {
        for (added, direct) in adjacent.clone().enumerate() {
            let BatchOrigin { set, index, .. } = direct.origin;
            let is_index_taken = self
                .find_in_entry(set, index, |_| true)
                .is_some_and(|other| other.journal_index != direct.journal_index);
            if is_index_taken || self.find_at(direct.location, |_| true).is_some() {
                adjacent.take(added).for_each(|direct| self.remove(direct.origin));
                return false;
            }

            self.by_end.borrow_mut().insert(end_of(direct.location), direct.origin);
            let replaced = self.direct_writes.borrow_mut().insert(direct.origin, direct);
            assert!(replaced.is_none(), "a batch is planned once");
        }
        true
    }

    pub(crate) fn get(&self, origin: BatchOrigin) -> Option<ReplicatedDirectWrite> {
        self.direct_writes.borrow().get(&origin).copied()
    }

    /// Returns the first direct write that matches `is_wanted`, by a linear search.
    pub(crate) fn find(&self, is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool) -> Option<ReplicatedDirectWrite> {
        self.direct_writes.borrow().values().copied().find(is_wanted)
    }

    /// Returns the first direct write in the set's Raft entry `index` that matches `is_wanted`.
    pub(crate) fn find_in_entry(
        &self,
        set: SetId,
        index: u64,
        is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool,
    ) -> Option<ReplicatedDirectWrite> {
        self.direct_writes.borrow().range(origins(set, index..=index)).map(|(_, direct)| *direct).find(is_wanted)
    }

    /// Returns a direct write that overlaps `location` and matches `is_wanted`.
    pub(crate) fn find_at(
        &self,
        location: BatchLocation,
        is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool,
    ) -> Option<ReplicatedDirectWrite> {
        let direct_writes = self.direct_writes.borrow();
        let by_end = self.by_end.borrow();
        by_end
            .range((location.partition, location.segment_base, location.position + 1)..)
            .map(|(_, origin)| direct_writes[origin])
            .take_while(|direct| direct.location.overlaps(&location))
            .find(is_wanted)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.direct_writes.borrow().is_empty()
    }

    pub(crate) fn remove(&self, origin: BatchOrigin) {
        let removed = self.direct_writes.borrow_mut().remove(&origin).expect("the direct write was added");
        self.by_end.borrow_mut().remove(&end_of(removed.location));
    }

    /// Removes the set's direct writes whose Raft index is in `indexes` and that match `is_gone`.
    pub(crate) fn remove_gone(
        &self,
        set: SetId,
        indexes: RangeInclusive<u64>,
        is_gone: impl Fn(&ReplicatedDirectWrite) -> bool,
    ) {
        let mut direct_writes = self.direct_writes.borrow_mut();
        for (_, removed) in direct_writes.extract_if(origins(set, indexes), |_, direct| is_gone(direct)) {
            self.by_end.borrow_mut().remove(&end_of(removed.location));
        }
    }

    /// Records a direct write's `shared_checksum`, once its blocks are durable.
    pub(crate) fn note_written(&self, origin: BatchOrigin, shared_checksum: Option<u32>) {
        let mut direct_writes = self.direct_writes.borrow_mut();
        direct_writes.get_mut(&origin).expect("a direct write stays while its entry is queued").shared_checksum =
            shared_checksum;
    }

    /// Notes that the partition has taken the batch of a direct write at its location, up to log position `end`.
    pub(crate) fn note_applied(&self, origin: BatchOrigin, end: u64) {
        self.direct_writes.borrow_mut().get_mut(&origin).expect("the caller has found it").applied_end = Some(end);
    }

    /// Returns the direct write whose applied batch ends exactly at log position `end`.
    pub(crate) fn applied_up_to(&self, partition: &Partition, end: u64) -> Option<ReplicatedDirectWrite> {
        if self.is_empty() {
            return None;
        }

        let segment = partition.segments.iter().rfind(|segment| segment.start < end)?;
        let origin = *self.by_end.borrow().get(&(partition.id, segment.base, end - segment.start))?;
        self.get(origin).filter(|direct| direct.applied_end == Some(end))
    }

    /// Advances the direct writes that match `is_wanted` to at least `stage`.
    pub(crate) fn raise(&self, stage: Stage, is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool) {
        let mut direct_writes = self.direct_writes.borrow_mut();
        direct_writes
            .values_mut()
            .filter(|direct| is_wanted(direct))
            .for_each(|direct| direct.stage = direct.stage.max(stage));
    }
}

/// Returns the size of the entries that have these direct writes. A checkpoint can only hold whole entries.
pub(crate) fn entry_bytes(direct_writes: impl Iterator<Item = ReplicatedDirectWrite>) -> u64 {
    let entries = BTreeMap::from_iter(direct_writes.map(|direct| (direct.journal_index, direct.entry_bytes as u64)));
    entries.values().sum()
}

/// Returns a location's key in `by_end`.
fn end_of(location: BatchLocation) -> (PartitionId, Offset, u64) {
    (location.partition, location.segment_base, location.end())
}

/// Returns the range of all origins in some entries of a set.
fn origins(set: SetId, indexes: RangeInclusive<u64>) -> RangeInclusive<BatchOrigin> {
    let at = |index, position| BatchOrigin { set, index, position, bytes: 0 };
    at(*indexes.start(), 0)..=at(*indexes.end(), usize::MAX)
}
