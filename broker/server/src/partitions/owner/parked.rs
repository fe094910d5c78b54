//! Appends transactional batches on the partition's owner. Each batch is *parked* in its own task until its transaction
//! has been verified (rule X1), so it stays in order with its producer's other batches without holding up anyone
//! else's.

use std::rc::Rc;

use ouzel_protocol::{ErrorCode, LeaderEpoch, Marker, ProducerIdentity};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::oneshot;

use crate::partitions::dispatched_batch::{DispatchedBatch, PendingAck, produced};
use crate::partitions::leader::PartitionLeader;
use crate::partitions::participation::{BatchTerms, Leader, MarkerLog, VERIFICATION_WAIT};
use crate::requests::partition_requests::{AppendOutcome, AppendRequest, TransactionProtocol};
use crate::shard::participants::{Participant, Turn};
use crate::shard::state::ShardState;

/// The log of a participant that has records of clients.
pub(crate) struct RecordLog<'a> {
    pub(crate) state: &'a ShardState,
    pub(crate) participant: &'a Participant,
}

impl RecordLog<'_> {
    pub(crate) fn leader(&self) -> Leader<'_, Self> {
        Leader { state: self.state, participant: self.participant, log: self }
    }

    async fn append(&self, request: &AppendRequest, taken: Instant) -> Result<DispatchedBatch, ErrorCode> {
        let state = self.state;
        let reservation = PartitionLeader::find(state, request.at)?.reserve(state, request.batch.len()).await?;
        let partition = self.leader().check_leader()?;
        // A transaction that was open when its topic became a mirror still needs its marker.
        if !request.header.is_control() {
            state.topics.owned_for_producer(request.at)?;
        }
        PartitionLeader::of(state, request.at, partition)?.try_append(state, reservation, request.checked(), taken)
    }
}

impl MarkerLog for RecordLog<'_> {
    async fn append_marker(&self, marker: Marker, coordinator_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        let (header, batch) = marker.to_batch(coordinator_epoch, self.state.shard.wall_ms());
        let request = AppendRequest::internal(self.participant.at, header, batch);
        self.append(&request, self.state.shard.now()).await.map(drop)
    }
}

/// Parks a batch after its producer's earlier ones.
pub(super) fn park(
    state: &Rc<ShardState>,
    request: AppendRequest,
    (producer, protocol): (ProducerIdentity, TransactionProtocol),
    taken: Instant,
) -> Result<DispatchedBatch, ErrorCode> {
    let participant =
        state.partitions.participants.of(request.at, &state.topics.owned(request.at)?, producer.id, taken);
    let turn = participant.line_up();
    let terms = BatchTerms { epoch: producer.epoch, protocol, deadline: taken + VERIFICATION_WAIT };
    let (sender, outcome) = oneshot::channel();
    let task_state = Rc::clone(state);
    state.shard.spawn(async move {
        let log = RecordLog { state: &task_state, participant: &participant };
        // The connection may have ended.
        let _ = sender.send(produce(&log, turn, request, terms, taken).await);
    });
    Ok(DispatchedBatch {
        outcome: AppendOutcome::refused(ErrorCode::None, taken),
        ack: Some(PendingAck::Parked(outcome)),
    })
}

/// Appends a parked batch. Returns when the batch and its verification are both durable (rule X2).
async fn produce(
    log: &RecordLog<'_>,
    turn: Turn,
    request: AppendRequest,
    terms: BatchTerms,
    taken: Instant,
) -> AppendOutcome {
    let state = log.state;
    let leader = log.leader();
    turn.wait().await;
    let admitted = leader.admit(terms, async || log.append(&request, taken).await).await;
    // The next batch must find a refusal when it gets its turn.
    let refuse = |error| {
        DispatchedBatch::refused_by_owner(
            state,
            request.at,
            &request.holder,
            &request.header,
            for_producer(error),
            taken,
        )
    };
    let admitted = admitted.map_err(refuse);
    drop(turn);

    let mut batch = [match admitted {
        Ok((batch, verification)) => {
            let batch = DispatchedBatch { outcome: batch.outcome.appended_at(state.shard.now()), ..batch };
            match leader.confirm(terms, verification).await {
                Ok(()) => batch,
                Err(error) => DispatchedBatch::refused(for_producer(error), taken),
            }
        }
        Err(refused) => refused,
    }];
    produced(state, &mut batch).await;
    batch[0].outcome
}

/// Translates an error from the coordinator into one that makes every producer retry the batch.
fn for_producer(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::CoordinatorNotAvailable | ErrorCode::ConcurrentTransactions => ErrorCode::NotEnoughReplicas,
        error => error,
    }
}
