//! This shard's copy of one partition, as readers see it. Older records may be on disk, in the bucket or in both, and
//! [`PartitionLog`] hides the difference, so fetches, queues and the console do not need to know about tiers. It is the
//! counterpart of [`PartitionLeader`](super::leader::PartitionLeader), which does the same for appends.
//!
//! It works on followers too. Whether this shard may serve a partition is for the caller to check, again after each
//! wait.

mod epoch_end;
mod lookups;
mod peek;
mod read;
mod waiting_read;

use bytes::Bytes;
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId, ProducerId};
use ouzel_remote::ChunkError;
use ouzel_storage::{LogOffsets, OngoingTransaction, ReadPlan, StorageError};

pub(crate) use self::read::Viewer;
pub(crate) use self::waiting_read::Records;
use crate::partitions::tiered::reader::TierReader;
use crate::partitions::tiered::upkeep;
use crate::shard::state::ShardState;

/// A view of a partition that stays valid across an `await`. Its methods fail if the partition has left the shard.
#[derive(Clone, Copy)]
pub(crate) struct PartitionLog<'a> {
    state: &'a ShardState,
    id: PartitionId,
}

impl<'a> PartitionLog<'a> {
    pub(crate) fn new(state: &'a ShardState, id: PartitionId) -> Self {
        Self { state, id }
    }

    /// Returns the bounds of the partition as clients see them, including its tiered records.
    pub(crate) fn offsets(self) -> Result<LogOffsets, StorageError> {
        let local = self.local_offsets()?;
        // A follower may learn of a deletion before it has the deleted records.
        let log_start = self.visible_start(local.log_start).min(local.high_watermark);
        Ok(LogOffsets { log_start, last_stable: local.last_stable.max(log_start), ..local })
    }

    /// Returns the log start that clients see, given that the local log begins at `local_start`.
    pub(crate) fn visible_start(self, local_start: Offset) -> Offset {
        self.state.topics.tier(self.id).map_or(local_start, |tier| tier.visible_start(local_start))
    }

    /// Returns the leader epoch of the last batch.
    pub(crate) fn last_epoch(self) -> Result<LeaderEpoch, StorageError> {
        self.state.store.last_epoch(self.id)
    }

    /// Returns whether a producer has batches without a marker.
    pub(crate) fn has_ongoing_transaction(self, producer: ProducerId) -> bool {
        self.state.store.producer(self.id, producer).ok().flatten().is_some_and(|known| known.open.is_some())
    }
}

/// The local log alone, for the coordinators, which replay their own partitions and handle damage themselves.
impl PartitionLog<'_> {
    pub(crate) fn local_offsets(self) -> Result<LogOffsets, StorageError> {
        self.state.store.offsets(self.id)
    }

    /// Plans a read of at least one batch.
    pub(crate) fn plan_local_read(self, from: Offset, bytes_max: usize) -> Result<ReadPlan, StorageError> {
        self.state.store.plan_read(self.id, from, bytes_max, true)
    }

    /// Returns the batches of a plan, in pieces. Cancel-safe.
    pub(crate) async fn read_planned(self, plan: ReadPlan) -> Result<Vec<Bytes>, StorageError> {
        self.state.store.read(plan).await
    }
}

/// Checks of the records in the bucket.
impl PartitionLog<'_> {
    /// Returns whether any records of the partition have been uploaded as chunks.
    pub(crate) fn has_chunks(self) -> bool {
        self.state.topics.tier(self.id).is_some_and(|tier| !tier.is_empty())
    }

    /// Reads and checks every chunk, and reports its size or its error. Stops at the first failure of the bucket
    /// itself, and does nothing on a node without a bucket.
    pub(crate) async fn verify_chunks(self, report: impl FnMut(Result<u32, ChunkError>)) {
        if let Some(reader) = TierReader::new(self.state, self.id) {
            reader.verify(report).await;
        }
    }

    /// Returns whether the bucket serves an offset. If its chunk is missing or damaged, the status reports that.
    pub(crate) async fn probe_chunk(self, offset: Offset) -> bool {
        upkeep::probe(self.state, self.id, offset).await
    }
}

/// Returns the ongoing transactions of all partitions that this shard stores.
pub(crate) fn ongoing_transactions(state: &ShardState) -> Vec<OngoingTransaction> {
    state.store.ongoing_transactions()
}

/// Returns the partitions in which a read on this shard has found a missing or damaged chunk.
pub(crate) fn unreadable_chunks(state: &ShardState) -> Vec<(PartitionId, ChunkError)> {
    let Some(bucket) = &state.bucket else { return Vec::new() };
    bucket.reads.unreadable.borrow().iter().map(|(id, chunk)| (*id, chunk.error.clone())).collect()
}
