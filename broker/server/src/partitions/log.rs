//! This shard's copy of one partition, for the coordinators that read their own logs. Lives on the owner shard.

use bytes::Bytes;
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId, ProducerId};
use ouzel_storage::{LogOffsets, OngoingTransaction, ReadPlan, StorageError, Store};

use crate::shard::state::ShardState;

/// A view that stays valid across an `await`. Each function fails if the partition has left the shard.
#[derive(Clone, Copy)]
pub(crate) struct PartitionLog<'a> {
    store: &'a Store,
    id: PartitionId,
}

impl<'a> PartitionLog<'a> {
    pub(crate) fn of(state: &'a ShardState, id: PartitionId) -> Self {
        Self { store: &state.store, id }
    }

    pub(crate) fn offsets(self) -> Result<LogOffsets, StorageError> {
        self.store.offsets(self.id)
    }

    /// Returns the leader epoch of the last batch.
    pub(crate) fn last_epoch(self) -> Result<LeaderEpoch, StorageError> {
        self.store.last_epoch(self.id)
    }

    /// Returns whether a producer has batches without a marker.
    pub(crate) fn has_ongoing_transaction(self, producer: ProducerId) -> bool {
        self.store.producer(self.id, producer).ok().flatten().is_some_and(|known| known.open.is_some())
    }

    /// Plans a read of at least one batch.
    pub(crate) fn plan_read(self, from: Offset, bytes_max: usize) -> Result<ReadPlan, StorageError> {
        self.store.plan_read(self.id, from, bytes_max, true)
    }

    /// Returns the batches of a plan, in pieces. Cancel-safe.
    pub(crate) async fn read(self, plan: ReadPlan) -> Result<Vec<Bytes>, StorageError> {
        self.store.read(plan).await
    }
}

/// Returns the ongoing transactions of all partitions that this shard stores.
pub(crate) fn ongoing_transactions(state: &ShardState) -> Vec<OngoingTransaction> {
    state.store.ongoing_transactions()
}
