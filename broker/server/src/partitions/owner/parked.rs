//! Transactional batches at the owner of their partition. Each is *parked* in a task of its own until it has an
//! enrolment (rule X1). It keeps its order among the batches of its producer, and holds no other batch up.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::{ErrorCode, LeaderEpoch, Marker, ProducerIdentity};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::oneshot;

use super::{DispatchedBatch, PendingAck, append_reserved, produced, reserve};
use crate::partition_requests::{AppendOutcome, AppendRequest, NO_STAMP, TransactionProtocol};
use crate::partitions::participation::{BatchTerms, ENROLMENT_WAIT, Leader, MarkerLog};
use crate::shard::participants::{Participant, Turn};
use crate::shard::state::ShardState;

/// Time after a refusal in which batches may arrive that the producer sent before it learned of the refusal.
const PIPELINE: Duration = Duration::from_secs(1);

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
        let reservation = reserve(self.state, request).await?;
        self.leader().check_leader()?;
        append_reserved(self.state, reservation, request, taken)
    }

    /// Appends a batch that has an enrolment, unless it leaves a gap in its producer's sequences.
    async fn append_enrolled(
        &self,
        request: &AppendRequest,
        protocol: TransactionProtocol,
        taken: Instant,
    ) -> Result<DispatchedBatch, ErrorCode> {
        let Self { state, participant } = *self;
        let known = state.store.producer(participant.id, participant.producer).ok().flatten();
        let may_leave_gap =
            request.header.base_sequence > 0 && known.is_none_or(|known| known.next_sequence().is_none());
        let has_just_refused = participant.refused_at.get().is_some_and(|at| state.shard.now() < at + PIPELINE);
        // In this protocol, the first batch of a transaction has sequence 0.
        let appended = if may_leave_gap && (has_just_refused || protocol == TransactionProtocol::Implicit) {
            Err(ErrorCode::OutOfOrderSequence)
        } else {
            self.append(request, taken).await
        };
        // The producer will send the missing batch again, and must not reset its sequences.
        let is_early = |error| error == ErrorCode::OutOfOrderSequence && has_just_refused;
        appended.map_err(|error| if is_early(error) { ErrorCode::ConcurrentTransactions } else { error })
    }
}

impl MarkerLog for RecordLog<'_> {
    async fn append_marker(&self, marker: Marker, coordinator_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        let (header, batch) = marker.to_batch(coordinator_epoch, self.state.shard.wall_ms());
        let at = self.participant.at;
        let request = AppendRequest {
            at,
            header,
            batch: Bytes::from(batch),
            copies_min: 1,
            log_append_ms: NO_STAMP,
            protocol: None,
        };
        self.append(&request, self.state.shard.now()).await.map(drop)
    }
}

/// Parks a batch behind the earlier ones of its producer.
pub(super) fn park(
    state: &Rc<ShardState>,
    request: AppendRequest,
    (producer, protocol): (ProducerIdentity, TransactionProtocol),
    taken: Instant,
) -> Result<DispatchedBatch, ErrorCode> {
    let participant = state.participants.of(request.at, &state.topics.owned(request.at)?, producer.id, taken);
    let turn = participant.line_up();
    let terms = BatchTerms { epoch: producer.epoch, protocol, deadline: taken + ENROLMENT_WAIT };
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

/// Appends a parked batch. Returns when the batch and its enrolment are both durable (rule X2).
async fn produce(
    log: &RecordLog<'_>,
    turn: Turn,
    request: AppendRequest,
    terms: BatchTerms,
    taken: Instant,
) -> AppendOutcome {
    let RecordLog { state, participant } = *log;
    let leader = log.leader();
    turn.wait().await;
    let admitted = leader.admit(terms, async || log.append_enrolled(&request, terms.protocol, taken).await).await;
    if admitted.as_ref().is_err_and(|error| error.is_retriable() && *error != ErrorCode::ConcurrentTransactions) {
        participant.refused_at.set(Some(state.shard.now()));
    }
    drop(turn);
    let confirmed = async {
        let (batch, enrolment) = admitted?;
        let batch = DispatchedBatch { outcome: batch.outcome.appended_at(state.shard.now()), ..batch };
        leader.confirm(terms, enrolment).await.map(|()| batch)
    };
    let refuse = |error| DispatchedBatch::refused_by_owner(state, request.at, for_producer(error), taken);
    let mut batch = [confirmed.await.unwrap_or_else(refuse)];
    produced(state, &mut batch).await;
    batch[0].outcome
}

/// Returns the error at which every producer sends a batch again, if the obstacle is the coordinator.
fn for_producer(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::CoordinatorNotAvailable | ErrorCode::ConcurrentTransactions => ErrorCode::NotEnoughReplicas,
        error => error,
    }
}
