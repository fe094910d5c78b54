//! Acknowledges batches before they are committed, at the durability level `replicated` (rule G33). This file also
//! deals with the two consequences: reads have to wait for such batches (rule G22), and so does a node that stops
//! (rule G34).

use std::cell::RefCell;
use std::collections::BTreeMap;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Durability, ErrorCode, PartitionId};
use ouzel_runtime::Instant;

use crate::replication::local::{LocalReplica, PendingProposal};

/// For each partition, the last entry in which one of its batches was acknowledged early. Keeping this by partition
/// means that other topics in the same replica set never wait for it.
#[derive(Default)]
pub(super) struct EarlyAcks(RefCell<BTreeMap<PartitionId, u64>>);

impl EarlyAcks {
    /// Returns whether a batch of partition `id` was acknowledged early in an entry after `applied`.
    pub(super) fn has_unapplied(&self, id: PartitionId, applied: u64) -> bool {
        self.0.borrow().get(&id).is_some_and(|index| *index > applied)
    }

    /// Forgets the entries that are applied.
    pub(super) fn trim(&self, applied: u64) {
        self.0.borrow_mut().retain(|_, index| *index > applied);
    }
}

impl LocalReplica {
    /// Returns the index that must be applied before a partition shows every batch that was acknowledged early by
    /// `since`, or 0 if there is nothing to wait for. Later batches do not count, so that producers cannot keep a
    /// reader waiting.
    pub(super) fn acknowledged_by(&self, id: PartitionId, since: Instant) -> u64 {
        match self.early_acks.0.borrow().get(&id) {
            Some(_) if Mutation::ReadBeforeEarlyCommit.is_active() => 0,
            Some(last) => self.proposals.borrow().received_by(since).min(*last),
            None => 0,
        }
    }

    /// Waits until this replica has synced every entry that an early acknowledgement may rely on, or has failed. The
    /// caller must have retired it, so that it makes no new promises. Cancel-safe.
    pub(crate) async fn until_synced(&self) {
        while self.state().owes_sync() {
            self.changed.notified().await;
        }
    }
}

impl PendingProposal {
    /// Waits until every voter has the operations in memory, or until they are [committed](Self::committed), whichever
    /// comes first, and returns the level that they have reached. They must be a batch of partition `id`. Cancel-safe.
    ///
    /// An early acknowledgement is recorded, so that reads of the partition wait for its entry. Once every voter has
    /// the entry, this succeeds even if the term has ended since. Otherwise it fails as [`Self::committed`] does.
    pub(crate) async fn replicated(self, id: PartitionId) -> Result<Durability, ErrorCode> {
        self.outcome.received_or_decided.wait().await;
        // The receipts still count if the term has ended since, because a later batch may already be acknowledged.
        if let Some(index) = self.outcome.received_but_unapplied() {
            let mut by_partition = self.replica.early_acks.0.borrow_mut();
            let last = by_partition.entry(id).or_default();
            *last = index.max(*last);
            return Ok(Durability::Replicated);
        }
        self.committed().await.map(|()| Durability::Disk)
    }
}
