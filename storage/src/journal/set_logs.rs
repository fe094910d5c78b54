//! The logs of a shard's replica sets, as far as recycling needs them. Lives on the owner shard.
//!
//! An entry that is not applied never pins a journal file: the checkpoint that releases the file takes the entry along.
//! So a set without a majority cannot stop the journal, and recycling needs no capacity for it (rule J8).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ouzel_protocol::peer::{Operation, Write, operations};
use ouzel_protocol::{Offset, PartitionId, SetId};

use crate::format::sets::{BatchOrigin, StoredSets};
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrites, Stage};

#[derive(Default)]
pub(crate) struct SetLogs {
    /// The effect of all durable writes. Replay arrives at the same.
    durable: RefCell<StoredSets>,
    /// The effect of all writes of this start. Each entry has the oldest file in which it can be.
    queued: RefCell<StoredSets>,
    /// The writes that are not durable yet, in the order of the journal.
    in_flight: RefCell<VecDeque<(SetId, Write)>>,
    /// Index in the journal of the newest entry.
    newest_entry: Cell<u64>,
    /// Journal files up to this number are released, or will be soon.
    releasing: Cell<u64>,
    pub(crate) direct_writes: ReplicatedDirectWrites,
}

impl SetLogs {
    /// Takes over recovered sets, before the first checkpoint.
    pub(crate) fn restore(&self, sets: StoredSets) {
        *self.durable.borrow_mut() = sets;
    }

    pub(crate) fn durable(&self) -> StoredSets {
        self.durable.borrow().clone()
    }

    /// Notes a write with this index in the journal. `file` takes commits now.
    pub(crate) fn note_queued(&self, set: SetId, write: Write, journal_index: u64, file: u64) {
        if matches!(write, Write::Entry { .. }) {
            self.newest_entry.set(journal_index);
        }
        self.queued.borrow_mut().entry(set).or_default().apply(write.clone(), file);
        self.in_flight.borrow_mut().push_back((set, write));
    }

    /// Notes that the oldest write is durable. It begins in `file`, and has this index in the journal.
    pub(crate) fn note_durable(&self, file: u64, journal_index: u64) {
        let (set, write) = self.in_flight.borrow_mut().pop_front().expect("the write was queued");
        let mut durable = self.durable.borrow_mut();
        let log = durable.entry(set).or_default();
        log.apply(write, file);
        self.direct_writes.retain(|direct| {
            direct.set != set || direct.journal_index > journal_index || log.entry(direct.index, direct.term).is_some()
        });
    }

    /// Returns whether no queued write has removed an entry.
    pub(crate) fn has(&self, set: SetId, index: u64, term: u64) -> bool {
        self.queued.borrow().get(&set).is_some_and(|log| log.entry(index, term).is_some())
    }

    /// Returns the bytes that the entries before `index` add to a partition that ends at `end`, and its end after them.
    pub(crate) fn growth_before(&self, set: SetId, index: u64, partition: PartitionId, end: Offset) -> (u64, Offset) {
        let queued = self.queued.borrow();
        let entries = queued.get(&set).into_iter().flat_map(|log| log.entries.range(..index));
        let bodies = entries.filter(|(_, (_, entry))| !entry.is_membership).map(|(_, (_, entry))| entry.body.bytes());
        bodies.flat_map(|body| operations(body).map_while(Result::ok)).fold((0, end), |(grown, end), operation| {
            match operation {
                (id, Operation::Batch { header, bytes, .. }) if id == partition && header.base_offset == end => {
                    (grown + bytes.len() as u64, header.end_offset())
                }
                _ => (grown, end),
            }
        })
    }

    /// Returns the file that a partition must pin to refer to a batch; `None` if it is too late for that.
    pub(crate) fn file_of(&self, origin: BatchOrigin) -> Option<u64> {
        let file = self.queued.borrow().get(&origin.set)?.entries.get(&origin.index)?.0;
        (file > self.releasing.get()).then_some(file)
    }

    /// Ends new references to files up to `number`. Returns the index in the journal that must be durable before they
    /// are released, because an entry may begin in them.
    pub(crate) fn begin_release(&self, number: u64) -> u64 {
        self.releasing.set(self.releasing.get().max(number));
        self.newest_entry.get()
    }

    /// Returns the sets for a checkpoint after which replay does not read files up to `number`.
    pub(crate) fn for_checkpoint(&self, number: u64) -> StoredSets {
        let mut sets = self.durable();
        for (id, set) in &mut sets {
            let settled_write = |index| {
                self.direct_writes
                    .find(|direct| (direct.set, direct.index) == (*id, index) && direct.stage > Stage::Needed)
            };
            set.entries.retain(|index, (file, _)| *file <= number || settled_write(*index).is_some());
        }
        sets
    }
}
