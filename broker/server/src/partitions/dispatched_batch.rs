//! A batch that has its position in the log (it is *dispatched*) and is waiting on the owner shard to be acknowledged
//! (*produced*).

use ouzel_protocol::holders::Holder;
use ouzel_protocol::{BatchHeader, Durability, ErrorCode, LeaderEpoch, PartitionId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::oneshot;
use ouzel_storage::Ack;

use crate::replication::local::PendingProposal;
use crate::requests::error_map;
use crate::requests::partition_requests::{AppendOutcome, PartitionRef};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// A batch that is dispatched, or was refused. Without an `ack`, its outcome is final.
#[derive(Debug)]
pub(crate) struct DispatchedBatch {
    /// The result as far as it is known.
    pub(crate) outcome: AppendOutcome,
    pub(crate) ack: Option<PendingAck>,
}

/// The event that acknowledges a batch.
#[derive(Debug)]
pub(crate) enum PendingAck {
    Journal(Ack),
    Majority(PendingProposal),
    /// Every replica has the batch of this partition in memory, or a majority has it on disk.
    Receipts(PendingProposal, PartitionId),
    /// The batch was refused in this epoch. The refusal holds once a majority confirms the leader.
    Confirmation(PartitionRef, LeaderEpoch),
    /// The batch is part of a transaction, and a task of its own sends the outcome.
    Parked(oneshot::Receiver<AppendOutcome>),
}

impl DispatchedBatch {
    pub(crate) fn refused(error: ErrorCode, now: Instant) -> Self {
        Self { outcome: AppendOutcome::refused(error, now), ack: None }
    }

    /// Returns a placeholder for a batch whose owner has yet to report its outcome.
    pub(crate) fn unanswered(now: Instant) -> Self {
        Self::refused(ErrorCode::Unknown, now)
    }

    /// Returns a batch that the partition's owner has not appended, and remembers the refusal for the producer's next
    /// batches (rule J17). A sequence error makes the producer reset its sequences, although a newer leader may have
    /// the missing batches, so that error waits until our leadership is confirmed (rule G22).
    pub(crate) fn refused_by_owner(
        state: &ShardState,
        at: PartitionRef,
        holder: &Holder,
        header: &BatchHeader,
        error: ErrorCode,
        now: Instant,
    ) -> Self {
        state.partitions.refusals.borrow_mut().note_refused(at, holder, header, error, state.shard.wall_ms());

        let mut batch = Self::refused(error, now);
        if matches!(error, ErrorCode::OutOfOrderSequence | ErrorCode::UnknownProducerId)
            && let Ok(partition) = state.topics.owned(at)
            && partition.set.is_some()
        {
            batch.ack = Some(PendingAck::Confirmation(at, partition.leader_epoch));
        }
        batch
    }
}

impl AsMut<DispatchedBatch> for DispatchedBatch {
    fn as_mut(&mut self) -> &mut DispatchedBatch {
        self
    }
}

/// Waits until each batch has reached its durability level (produced) or failed. Then every outcome is final.
pub(crate) async fn produced(state: &ShardState, batches: &mut [impl AsMut<DispatchedBatch>]) {
    let mut has_waited = false;
    let mut leader_wait = None;
    for batch in batches.iter_mut().map(AsMut::as_mut) {
        let Some(ack) = batch.ack.take() else { continue };
        has_waited = true;
        let outcome = match ack {
            PendingAck::Journal(ack) => ack.await.map_err(|error| error_map::of_storage(&error)),
            PendingAck::Majority(proposed) => proposed.committed().await.map(|()| Durability::Disk),
            PendingAck::Receipts(proposed, id) => proposed.replicated(id).await,
            PendingAck::Confirmation(at, epoch) => {
                let confirmed = leader_wait.get_or_insert_with(|| LeaderWait::begin(state)).confirmed(state, at).await;
                let is_judge = confirmed.is_ok_and(|partition| partition.leader_epoch == epoch);
                Err(if is_judge { batch.outcome.error } else { ErrorCode::NotLeader })
            }
            PendingAck::Parked(outcome) => outcome.await.map_err(|_| ErrorCode::ShuttingDown).map(|outcome| {
                batch.outcome = outcome;
                outcome.durability
            }),
        };
        match outcome {
            Ok(durability) => batch.outcome.durability = durability,
            Err(error) => {
                tracing::debug!(shard = state.index.0, %error, "an appended batch was not acknowledged");
                batch.outcome = AppendOutcome::refused(error, batch.outcome.times.taken);
            }
        }
    }
    if has_waited {
        let now = state.shard.now();
        batches.iter_mut().for_each(|batch| batch.as_mut().outcome.times.committed = now);
    }
}
