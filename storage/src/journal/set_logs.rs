//! The logs of a shard's replica sets, as far as recycling needs them. Lives on the owner shard.
//!
//! An unapplied entry never pins a journal file, because the checkpoint that releases the file includes a copy of the
//! entry. So a set that has lost its majority cannot fill up the journal, and recycling needs no journal space for it
//! (rule J8).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use ouzel_protocol::peer::{Operation, Write, operations};
use ouzel_protocol::{Offset, PartitionId, SetId};

use crate::config::DIRECT_BATCH_BYTES;
use crate::format::sets::{BatchOrigin, StoredSets};
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrites, Stage};

/// The Raft state and unapplied entries of each replica set, kept so that checkpoints can include them.
#[derive(Default)]
pub(crate) struct SetLogs {
    /// The state after all durable writes, which is what replay would rebuild.
    durable: RefCell<StoredSets>,
    /// The state after all writes since this start, durable or not. Each entry records the oldest file that may hold
    /// it.
    queued: RefCell<StoredSets>,
    /// The writes that are not durable yet, in the order of the journal.
    in_flight: RefCell<VecDeque<(SetId, Write)>>,
    /// Index in the journal of the newest entry.
    newest_entry: Cell<u64>,
    /// The newest journal file that is released or about to be. Partitions must not refer to it or to older ones.
    releasing: Cell<u64>,
    pub(crate) direct_writes: ReplicatedDirectWrites,
}

impl SetLogs {
    /// Takes over recovered sets, before the first checkpoint.
    pub(crate) fn restore(&self, sets: StoredSets) {
        *self.durable.borrow_mut() = sets;
    }

    /// Returns a copy of all sets as of their last durable writes.
    pub(crate) fn durable(&self) -> StoredSets {
        self.durable.borrow().clone()
    }

    /// Drops a set whose last write is durable.
    pub(crate) fn forget(&self, set: SetId) {
        self.durable.borrow_mut().remove(&set);
        self.queued.borrow_mut().remove(&set);
    }

    /// Applies a write that was just queued as `journal_index` to the queued state, and keeps it until it is durable.
    /// `file` is the current journal file, and so the oldest one that can hold the write.
    pub(crate) fn note_queued(&self, set: SetId, write: Write, journal_index: u64, file: u64) {
        if matches!(write, Write::Entry { .. }) {
            self.newest_entry.set(journal_index);
        }
        self.queued.borrow_mut().entry(set).or_default().apply(write.clone(), file);
        self.in_flight.borrow_mut().push_back((set, write));
    }

    /// Applies the oldest write in flight to the durable state, and forgets the direct writes of the entries that it
    /// removes. The write begins in `file`, and has this index in the journal.
    pub(crate) fn note_durable(&self, file: u64, journal_index: u64) {
        let (set, write) = self.in_flight.borrow_mut().pop_front().expect("the write was queued");
        let mut durable = self.durable.borrow_mut();
        let log = durable.entry(set).or_default();

        // A new entry replaces the log from its index on, a snapshot replaces all of it, and a new state drops the
        // applied entries. Their direct writes then no longer need protection.
        let removable = match &write {
            Write::Entry { index, .. } => *index..=log.last_entry().index.max(*index),
            Write::State { is_snapshot: true, .. } => 0..=u64::MAX,
            Write::State { state, .. } => 0..=state.applied,
        };

        log.apply(write, file);
        self.direct_writes.remove_gone(set, removable, |direct| {
            direct.journal_index <= journal_index && log.entry(direct.origin.index, direct.term).is_none()
        });
    }

    /// Predicts where unapplied batches will land in a partition that now ends at offset `end`. For each batch that is
    /// large enough for a direct write, maps its term and origin to the bytes that will be appended before it.
    pub(crate) fn growth_before(
        &self,
        set: SetId,
        partition: PartitionId,
        mut end: Offset,
    ) -> BTreeMap<(u64, BatchOrigin), u64> {
        let queued = self.queued.borrow();
        let entries = queued.get(&set).into_iter().flat_map(|log| &log.entries);
        let mut growth_before = BTreeMap::new();
        let mut grown = 0;
        for (&index, (_, entry)) in entries.filter(|(_, (_, entry))| !entry.is_membership) {
            for (id, operation) in operations(entry.body.bytes()).map_while(Result::ok) {
                let Operation::Batch { header, bytes, position } = operation else { continue };
                if id != partition || header.base_offset != end {
                    continue;
                }

                if DIRECT_BATCH_BYTES.contains(&bytes.len()) {
                    growth_before.insert((entry.term, BatchOrigin { set, index, position, bytes: bytes.len() }), grown);
                }
                grown += bytes.len() as u64;
                end = header.end_offset();
            }
        }
        growth_before
    }

    /// Returns the journal file that a partition must pin to refer to a batch. Returns `None` if the batch's Raft entry
    /// is gone or predates this start, or if that file is released or about to be.
    pub(crate) fn file_of(&self, origin: BatchOrigin) -> Option<u64> {
        let file = self.queued.borrow().get(&origin.set)?.entries.get(&origin.index)?.0;
        if file > self.releasing.get() { Some(file) } else { None }
    }

    /// Stops partitions from making new references to the files up to `number`. Returns the journal index that must be
    /// durable before those files are released, because a queued entry may begin in one of them.
    pub(crate) fn begin_release(&self, number: u64) -> u64 {
        self.releasing.set(self.releasing.get().max(number));
        self.newest_entry.get()
    }

    /// Returns the sets for a checkpoint that releases the files up to `number`. It only keeps the entries that replay
    /// couldn't find otherwise: those in the released files, and those whose direct writes are being settled.
    pub(crate) fn for_checkpoint(&self, number: u64) -> StoredSets {
        let mut sets = self.durable();
        for (id, set) in &mut sets {
            set.entries.retain(|index, (file, _)| {
                *file <= number
                    || self.direct_writes.find_in_entry(*id, *index, |direct| direct.stage > Stage::Needed).is_some()
            });
        }
        sets
    }
}
