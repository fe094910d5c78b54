//! The open partitions of a shard, and the sums of their sizes. Every budget is a limit for one of these sums, so they
//! change in one place: [`Partitions::resize`]. Lives on the owner shard.
//!
//! Frequent work must not visit every partition, so those in each [`Condition`] are listed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ouzel_protocol::PartitionId;

use crate::config::{BLOCK, ProducerLimits};
use crate::error::StorageError;
use crate::state::eviction_order::EvictionOrder;
use crate::state::partition::{Partition, SharedPartition};

/// See [`Partitions::forget_expired_producers`].
const PRODUCERS_EXPIRE_INTERVAL_MS: i64 = 60_000;
/// Memory that a partition with records needs beyond an empty one, apart from its tail: its segment, its places in the
/// lists here and in the journal, and its part of a checkpoint that is being written.
const BOOKKEEPING_BYTES: usize = 512;

/// Sizes of one partition, or of all partitions of a shard together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sizes {
    /// Appended bytes that no segment holds yet.
    pub(crate) dirty_bytes: u64,
    /// Memory of the chunks, in bytes.
    pub(crate) cached_bytes: usize,
    /// The part of it in tails that have only a *remainder*: less than a block, which no write-back can take.
    pub(crate) remainder_bytes: usize,
    /// Memory of the lists of chunks and batches, and of the other bookkeeping for them, in bytes.
    pub(crate) list_bytes: usize,
    /// Number of partitions that hold a chunk.
    pub(crate) cached: usize,
    /// Number of idempotent producers that are remembered.
    pub(crate) producers: usize,
    /// The part of them in the pool of the shard.
    pub(crate) pooled_producers: usize,
    /// Number of entries in aborted indexes.
    pub(crate) aborted: usize,
}

impl Sizes {
    pub(crate) fn of(partition: &Partition) -> Self {
        let cached_bytes = partition.tail.bytes();
        Self {
            dirty_bytes: partition.dirty_bytes(),
            cached_bytes,
            remainder_bytes: if Condition::OnlyRemainder.holds(partition) { cached_bytes } else { 0 },
            list_bytes: partition.tail.list_bytes() + if cached_bytes > 0 { BOOKKEEPING_BYTES } else { 0 },
            cached: usize::from(cached_bytes > 0),
            producers: partition.producers.len(),
            pooled_producers: partition.producers.pooled_count(),
            aborted: partition.producers.transactions().map_or(0, |listed| listed.aborted_count()),
        }
    }
}

/// A state of a partition for which a task has work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    /// Whole blocks are durable, and not written into a segment.
    Writable,
    /// Blocks are written into a segment, and not synced.
    Unsynced,
    /// The tail holds a remainder, and nothing else.
    OnlyRemainder,
    /// A transaction is ongoing.
    Transacting,
}

impl Condition {
    const ALL: [Self; 4] = [Self::Writable, Self::Unsynced, Self::OnlyRemainder, Self::Transacting];

    pub(crate) fn holds(self, partition: &Partition) -> bool {
        match self {
            Self::Writable => partition.writable_bytes() > 0,
            Self::Unsynced => partition.written > partition.synced,
            Self::OnlyRemainder => partition.tail.bytes() <= BLOCK && !partition.appended.is_multiple_of(BLOCK as u64),
            Self::Transacting => partition.producers.transactions().is_some_and(|listed| listed.open().len() > 0),
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

#[derive(Default)]
pub(crate) struct Partitions {
    open: RefCell<BTreeMap<PartitionId, SharedPartition>>,
    /// For each condition, the partitions that are in it, and some that have been.
    lists: [RefCell<BTreeSet<PartitionId>>; Condition::ALL.len()],
    sizes: Cell<Sizes>,
    pub(crate) eviction_order: RefCell<EvictionOrder>,
    /// Time of the next search for expired producers, in milliseconds since 1970.
    producers_expire_at_ms: Cell<i64>,
}

impl Partitions {
    /// Returns the partition if it is open on this shard.
    pub(crate) fn find(&self, id: PartitionId) -> Result<SharedPartition, StorageError> {
        self.open.borrow().get(&id).cloned().ok_or(StorageError::UnknownPartition { partition: id })
    }

    /// Returns every partition, in order of id. Only for rare work.
    pub(crate) fn all(&self) -> Vec<SharedPartition> {
        self.open.borrow().values().cloned().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.open.borrow().len()
    }

    /// Adds a partition. There must be none of the same id.
    pub(crate) fn add(&self, mut partition: Partition) {
        self.resize(Sizes::default(), Sizes::of(&partition));
        Condition::ALL.into_iter().for_each(|condition| self.note(condition, &mut partition));
        let earlier = self.open.borrow_mut().insert(partition.id, Rc::new(RefCell::new(partition)));
        assert!(earlier.is_none(), "a partition is opened once");
    }

    /// Lists a partition under `condition` if that holds now, so that `that_are` and `visit` find it. Call it after
    /// each change that can make the condition true.
    #[inline]
    pub(crate) fn note(&self, condition: Condition, partition: &mut Partition) {
        if partition.listed & condition.bit() == 0 && condition.holds(partition) {
            partition.listed |= condition.bit();
            self.lists[condition as usize].borrow_mut().insert(partition.id);
        }
    }

    /// Returns the partitions that are in a condition, in order of id.
    pub(crate) fn that_are(&self, condition: Condition) -> Vec<SharedPartition> {
        let mut found = Vec::new();
        self.visit(condition, |handle| found.push(handle.clone()));
        found
    }

    /// Calls `visitor` with each partition that is in a condition, in order of id. The visitor must not change any.
    pub(crate) fn visit(&self, condition: Condition, mut visitor: impl FnMut(&SharedPartition)) {
        let open = self.open.borrow();
        self.lists[condition as usize].borrow_mut().retain(|id| {
            let Some(handle) = open.get(id) else { return false };
            let holds = condition.holds(&handle.borrow());
            if holds {
                visitor(handle);
            } else {
                handle.borrow_mut().listed &= !condition.bit();
            }
            holds
        });
    }

    /// Removes a partition from the table and all lists, but doesn't subtract its sizes from the sums.
    pub(crate) fn remove(&self, id: PartitionId) {
        self.open.borrow_mut().remove(&id);
        self.eviction_order.borrow_mut().remove(id);
        self.lists.iter().for_each(|list| _ = list.borrow_mut().remove(&id));
    }

    /// Returns the sums over all partitions.
    pub(crate) fn sizes(&self) -> Sizes {
        self.sizes.get()
    }

    /// Updates the sums after the sizes of one partition have changed.
    pub(crate) fn resize(&self, before: Sizes, after: Sizes) {
        let sum = self.sizes.get();
        self.sizes.set(Sizes {
            dirty_bytes: sum.dirty_bytes + after.dirty_bytes - before.dirty_bytes,
            cached_bytes: sum.cached_bytes + after.cached_bytes - before.cached_bytes,
            remainder_bytes: sum.remainder_bytes + after.remainder_bytes - before.remainder_bytes,
            list_bytes: sum.list_bytes + after.list_bytes - before.list_bytes,
            cached: sum.cached + after.cached - before.cached,
            producers: sum.producers + after.producers - before.producers,
            pooled_producers: sum.pooled_producers + after.pooled_producers - before.pooled_producers,
            aborted: sum.aborted + after.aborted - before.aborted,
        });
    }

    /// Forgets expired producers of all partitions, also those that are not in the pool and so are never evicted.
    /// Looks at every partition, so it runs at most once a minute.
    pub(crate) fn forget_expired_producers(&self, now_ms: i64, limits: ProducerLimits) {
        let due = self.producers_expire_at_ms.get();
        // A clock that was set back must not delay the search.
        if (due - PRODUCERS_EXPIRE_INTERVAL_MS..due).contains(&now_ms) {
            return;
        }
        self.producers_expire_at_ms.set(now_ms.saturating_add(PRODUCERS_EXPIRE_INTERVAL_MS));
        for handle in self.open.borrow().values() {
            // The partition of the present append is borrowed. It forgets its oldest producer first anyway.
            let Ok(mut partition) = handle.try_borrow_mut() else { continue };
            let before = Sizes::of(&partition);
            partition.producers.forget_expired(now_ms, limits);
            self.resize(before, Sizes::of(&partition));
        }
    }
}
