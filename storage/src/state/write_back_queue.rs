//! The partitions that are to be written back, in order. Never writes: the write-back tasks do (`write/write_back.rs`).
//! Lives on the owner shard.
//!
//! A partition with enough bytes for a large write is queued at once. The others are ranked by their writable bytes,
//! and queued under memory pressure.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use ouzel_protocol::PartitionId;
use ouzel_runtime::sync::Notify;

use crate::config::WRITE_BACK_BYTES_TARGET;
use crate::state::partition::Partition;
use crate::state::partitions::Partitions;
use crate::state::ranks::WriteBackRanks;

#[derive(Default)]
pub(crate) struct WriteBackQueue {
    queue: RefCell<VecDeque<PartitionId>>,
    queued: RefCell<BTreeSet<PartitionId>>,
    ranks: WriteBackRanks,
    /// Wakes the write-back tasks, so that they look at the queue again.
    pub(crate) work: Notify,
    /// Signals that a write-back or a compaction of some partition ended, that segments were synced, or that a
    /// partition was dropped.
    pub(crate) ended: Notify,
}

impl WriteBackQueue {
    /// Adds a partition to the queue unless it is in the queue or being written back.
    pub(crate) fn queue(&self, partition: &Partition) {
        if !partition.is_writing_back && self.queued.borrow_mut().insert(partition.id) {
            self.queue.borrow_mut().push_back(partition.id);
            self.work.notify_all();
        }
    }

    pub(crate) fn next(&self) -> Option<PartitionId> {
        let id = self.queue.borrow_mut().pop_front()?;
        self.queued.borrow_mut().remove(&id);
        Some(id)
    }

    /// Queues or ranks a partition whose writable bytes have grown.
    pub(crate) fn note_grown(&self, partition: &mut Partition) {
        let writable = partition.writable_bytes();
        if writable >= WRITE_BACK_BYTES_TARGET as u64 {
            self.queue(partition);
        } else {
            self.ranks.note(partition.id, &mut partition.ranked, writable);
        }
    }

    /// Queues the partitions with the most writable bytes, `wanted` bytes in all: one large write frees as much as
    /// hundreds of small ones. Queues none while the queue has others, because the order of partitions changes.
    pub(crate) fn queue_biggest(&self, partitions: &Partitions, wanted: u64) {
        if !self.queue.borrow().is_empty() {
            return;
        }
        let mut queued = 0;
        while queued < wanted {
            let Some((id, slot)) = self.ranks.pop() else { return };
            let Ok(handle) = partitions.find(id) else { continue };
            let mut partition = handle.borrow_mut();
            let writable = partition.writable_bytes();
            if self.ranks.settle(id, &mut partition.ranked, slot, writable) {
                self.queue(&partition);
                queued += writable;
            }
        }
    }
}
