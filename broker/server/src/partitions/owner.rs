//! The work of a partition's owner: appends, looks up offsets, deletes records. Only here and in `owner_reads.rs` do
//! requests reach the store. Local connections call these functions, and other shards reach them through the queues.
//!
//! Owns only the order of the appends of each queue. Never parses a client's bytes. Lives on every shard, for the
//! partitions it owns. A partition request names the topic and the partition index, and the owner looks them up in its
//! own metadata. So a request for a partition that was just deleted is refused. A request from newer metadata waits
//! until this shard has applied that metadata.

pub(crate) mod parked;

use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_broker_core::Partition;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{write_batch, write_deletion};
use ouzel_protocol::{
    BatchHeader, Durability, ErrorCode, IsolationLevel, LeaderEpoch, Offset, OffsetSpec, PartitionId, ProducerId, SetId,
};
use ouzel_runtime::sync::oneshot;
use ouzel_runtime::{Inbox, Instant};
use ouzel_storage::{Ack, PartitionHandle, Reservation, StorageError};

use crate::error_map;
use crate::limits;
use crate::partition_requests::{
    AppendOutcome, AppendRequest, AppendTimes, KnownProducer, NO_STAMP, OffsetOutcome, PartitionRef, PartitionStatus,
};
use crate::replication::local::PendingProposal;
use crate::shard::hold::Hold;
use crate::shard::queues::ProduceMessage;
use crate::shard::state::ShardState;
use crate::shard::status;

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
    /// The batch was refused in this epoch. The refusal holds once a majority confirms the leader.
    Confirmation(PartitionRef, LeaderEpoch),
    /// The batch is part of a transaction, and a task of its own sends the outcome.
    Parked(oneshot::Receiver<AppendOutcome>),
}

/// The capacity that is reserved for a batch, in the journal or in a replica set.
pub(crate) enum AppendReservation {
    Journal(Reservation),
    Set(SetId),
}

/// The partition of a batch, and the rules that apply to the batch.
pub(crate) struct Destination<'a> {
    pub(crate) partition: Partition,
    pub(crate) handle: &'a PartitionHandle,
    /// As [`AppendRequest::copies_min`].
    pub(crate) copies_min: usize,
}

impl DispatchedBatch {
    pub(crate) fn refused(error: ErrorCode, now: Instant) -> Self {
        Self { outcome: AppendOutcome::refused(error, now), ack: None }
    }

    /// Returns a batch that the owner of its partition has refused. The error for a wrong sequence makes a producer
    /// reset its sequences, and a successor may have the missing batches. So that error waits (rule G22).
    pub(crate) fn refused_by_owner(state: &ShardState, at: PartitionRef, error: ErrorCode, now: Instant) -> Self {
        let judged = state.topics.owned(at).ok().filter(|partition| partition.set.is_some());
        let judged = judged.filter(|_| error == ErrorCode::OutOfOrderSequence);
        let ack = judged.map(|partition| PendingAck::Confirmation(at, partition.leader_epoch));
        Self { ack, ..Self::refused(error, now) }
    }
}

impl AsMut<DispatchedBatch> for DispatchedBatch {
    fn as_mut(&mut self) -> &mut DispatchedBatch {
        self
    }
}

/// Appends batches in order. When this returns, their positions in the log are fixed (dispatched). Waits only for
/// capacity in the journal and in memory. A transactional batch of a client has only its position among the batches of
/// its producer then, and keeps its bytes until it is produced.
pub(crate) async fn append(state: &Rc<ShardState>, requests: Vec<AppendRequest>) -> Vec<DispatchedBatch> {
    let mut dispatched = Vec::with_capacity(requests.len());
    let mut refused = Vec::new();
    for request in requests {
        let taken = state.shard.now();
        let AppendRequest { at, header, .. } = request;
        let appended = if let Some(transaction) = header.transaction().zip(request.protocol) {
            append_in_order(&mut refused, at, &header, || parked::park(state, request, transaction, taken))
        } else {
            let reservation = reserve(state, &request).await;
            append_in_order(&mut refused, at, &header, || append_reserved(state, reservation?, &request, taken))
        };
        dispatched.push(match appended {
            Ok(batch) => DispatchedBatch { outcome: batch.outcome.appended_at(state.shard.now()), ..batch },
            Err(error) => DispatchedBatch::refused_by_owner(state, at, error, taken),
        });
    }
    dispatched
}

/// Appends a batch unless an earlier batch of the same producer and request was refused. Later batches must not
/// overtake the refused one.
pub(crate) fn append_in_order<T>(
    refused: &mut Vec<(PartitionRef, ProducerId)>,
    at: PartitionRef,
    header: &BatchHeader,
    append: impl FnOnce() -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let Some(producer) = header.producer().map(|stamp| (at, stamp.id)) else { return append() };
    if refused.contains(&producer) {
        return Err(ErrorCode::OutOfOrderSequence);
    }
    append().inspect_err(|_| refused.push(producer))
}

async fn reserve(state: &ShardState, request: &AppendRequest) -> Result<AppendReservation, ErrorCode> {
    if let Some(set) = state.topics.owned(request.at)?.set {
        state.replica(set).ok_or(ErrorCode::NotLeader)?.wait_for_capacity().await?;
        return Ok(AppendReservation::Set(set));
    }
    state
        .store
        .reserve(request.batch.len())
        .await
        .map(AppendReservation::Journal)
        .map_err(|error| refused(state, &error))
}

/// Appends a batch for which there is capacity. The wait for capacity may have taken long, so the owner of the
/// partition is checked here again.
fn append_reserved(
    state: &ShardState,
    reservation: AppendReservation,
    request: &AppendRequest,
    taken: Instant,
) -> Result<DispatchedBatch, ErrorCode> {
    let partition = state.topics.owned(request.at)?;
    // The partition may have moved during the wait (rule V8).
    let reserved = if let AppendReservation::Set(set) = reservation { Some(set) } else { None };
    if reserved != partition.set && !Mutation::RoomNotChecked.is_active() {
        return Err(ErrorCode::NotLeader);
    }
    let handle = state.store.find(partition.partition_id).map_err(|error| refused(state, &error))?;
    let to = Destination { partition, handle: &handle, copies_min: request.copies_min };
    append_to(state, reservation, to, (&request.header, &request.batch), request.log_append_ms, taken)
}

/// Appends a batch for which there is capacity to a partition of this shard, in its current leader epoch. When this
/// returns, the batch has its position in the log. The caller notes the time of that.
pub(crate) fn append_to(
    state: &ShardState,
    reservation: AppendReservation,
    to: Destination<'_>,
    (header, batch): (&BatchHeader, &[u8]),
    log_append_ms: i64,
    taken: Instant,
) -> Result<DispatchedBatch, ErrorCode> {
    let epoch = to.partition.leader_epoch;
    // A partition takes any sequence from a producer that it does not know, so it would not notice the gap.
    let has_just_refused = || {
        state.topics.was_just_sealed(to.partition.partition_id, taken)
            || to.partition.set.and_then(|set| state.replica(set)).is_some_and(|replica| replica.has_just_refused())
    };
    if header.base_sequence > 0
        && header.producer().is_some_and(|stamp| !to.handle.knows(stamp.id))
        && has_just_refused()
    {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    let (base_offset, max_timestamp, log_start, ack) = match reservation {
        AppendReservation::Set(set) => propose(state, set, &to, header, batch)?,
        AppendReservation::Journal(reservation) => {
            let appended = state
                .store
                .append_to(reservation, to.handle, epoch, header, batch)
                .map_err(|error| refused(state, &error))?;
            (appended.base_offset, appended.max_timestamp, appended.log_start, PendingAck::Journal(appended.ack))
        }
    };
    let outcome = AppendOutcome {
        error: ErrorCode::None,
        base_offset,
        leader_epoch: epoch,
        durability: Durability::Disk,
        log_start,
        times: AppendTimes { taken, appended: taken, committed: taken },
        // A batch that was sent again has the append time of its first copy.
        log_append_ms: if log_append_ms == NO_STAMP { NO_STAMP } else { max_timestamp },
    };
    Ok(DispatchedBatch { outcome, ack: Some(ack) })
}

/// Adds a batch to the open entry of its replica set. Returns its offset, its newest timestamp and the log start.
fn propose(
    state: &ShardState,
    set: SetId,
    to: &Destination<'_>,
    header: &BatchHeader,
    batch: &[u8],
) -> Result<(Offset, i64, Offset, PendingAck), ErrorCode> {
    let replica = state.replica(set).ok_or(ErrorCode::NotLeader)?;
    replica.check_space()?;
    // As in Kafka, no more replicas are needed than the partition has.
    let copies_min = to.copies_min.min(replica.state().planned_count());
    if copies_min > 1 && replica.state().keeping_up_count() < copies_min {
        return Err(replica.refuse());
    }
    let expects_retry = |id, producer| {
        let since_seal = state.topics.since_seal(id, state.shard.now());
        state.store.producer_idle_ms(id, producer).is_some_and(|ms| replica.expects_retry(ms, since_seal))
    };
    let (staged, mut proposed) = replica.propose(batch.len(), |body| {
        let staged = state.store.stage(set, to.handle, to.partition.leader_epoch, header);
        let staged = staged.map_err(|error| match error {
            StorageError::OutOfOrderSequence { partition, producer, .. } if expects_retry(partition, producer) => {
                // At the proper error, librdkafka would begin a new epoch, and repeat batches in it.
                ErrorCode::NotEnoughReplicas
            }
            error => refused(state, &error),
        })?;
        if !staged.is_duplicate {
            write_batch(to.partition.partition_id, &staged.header, batch, body);
        }
        Ok(staged)
    })?;
    proposed.copies_min = copies_min;
    Ok((staged.header.base_offset, staged.header.max_timestamp, staged.log_start, PendingAck::Majority(proposed)))
}

/// Raises the log start on all replicas of a partition that this shard leads.
pub(crate) async fn propose_log_start(
    state: &ShardState,
    set: SetId,
    id: PartitionId,
    to: Offset,
) -> Result<(), ErrorCode> {
    let present = state.topics.image().locate(id).map(|(.., partition)| state.topics.resolve(partition));
    let present = present.filter(|now| (now.leader, now.set) == (Some(state.node), Some(set)));
    let epoch = present.ok_or(ErrorCode::NotLeader)?.leader_epoch;
    let ((), proposed) = state.replica(set).ok_or(ErrorCode::NotLeader)?.propose(0, |body| {
        write_deletion(id, to, epoch, body);
        Ok(())
    })?;
    proposed.committed().await
}

fn refused(state: &ShardState, error: &StorageError) -> ErrorCode {
    if !matches!(
        error,
        StorageError::UnknownPartition { .. } | StorageError::BatchTooLarge { .. } | StorageError::Closing
    ) {
        tracing::debug!(shard = state.index.0, %error, "a batch was refused");
    }
    error_map::of_storage(error)
}

/// Waits until each batch has reached its durability level (produced) or failed. Then every outcome is final.
pub(crate) async fn produced(state: &ShardState, batches: &mut [impl AsMut<DispatchedBatch>]) {
    let mut has_waited = false;
    let mut hold = None;
    for batch in batches.iter_mut().map(AsMut::as_mut) {
        let Some(ack) = batch.ack.take() else { continue };
        has_waited = true;
        let outcome = match ack {
            PendingAck::Journal(ack) => ack.await.map_err(|error| error_map::of_storage(&error)),
            PendingAck::Majority(proposed) => proposed.committed().await.map(|()| Durability::Disk),
            PendingAck::Confirmation(at, epoch) => {
                let confirmed = hold.get_or_insert_with(|| Hold::begin(state)).confirmed(state, at).await;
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

/// Looks up offsets: the earliest, the latest, that of the newest timestamp, or the first at or after a time.
pub(crate) async fn offsets(
    state: &ShardState,
    (hold, isolation): (Hold, IsolationLevel),
    requests: &[(PartitionRef, OffsetSpec)],
) -> Vec<OffsetOutcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    for (at, spec) in requests {
        outcomes.push(match offset_one(state, (hold, isolation), *at, *spec).await {
            Ok(outcome) => outcome,
            Err(error) => OffsetOutcome::refused(error),
        });
    }
    outcomes
}

async fn offset_one(
    state: &ShardState,
    (hold, isolation): (Hold, IsolationLevel),
    at: PartitionRef,
    spec: OffsetSpec,
) -> Result<OffsetOutcome, ErrorCode> {
    let partition = hold.confirmed(state, at).await?;
    let (offset, timestamp) = offset_in(state, partition, spec, isolation).await?;
    let current_epoch = partition.leader_epoch;
    // The offset is right even if its batch is damaged or was just deleted. A fetch reports that.
    let written = state.store.epoch_at(partition.partition_id, offset).await.ok();
    let offset_epoch = written.map(|written| written.unwrap_or(current_epoch));
    Ok(OffsetOutcome { error: ErrorCode::None, offset, timestamp, offset_epoch, current_epoch })
}

/// Looks up an offset in this shard's copy of a partition, whether the shard leads it or not. Also returns the
/// timestamp of its record, or -1.
pub(crate) async fn offset_in(
    state: &ShardState,
    partition: Partition,
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<(Offset, i64), ErrorCode> {
    let id = partition.partition_id;
    let store = &state.store;
    let code = |error: StorageError| error_map::of_storage(&error);
    let offsets = store.offsets(id).map_err(code)?;
    let found = match spec {
        OffsetSpec::Earliest => Ok(Some((offsets.log_start, -1))),
        OffsetSpec::Latest => Ok(None),
        OffsetSpec::MaxTimestamp => store.newest_record(id).await,
        OffsetSpec::Timestamp(timestamp) => store.offset_for_timestamp(id, timestamp).await,
    };
    let found = found.map_err(|error| {
        if !matches!(error, StorageError::AwaitsRepair { .. }) {
            tracing::error!(shard = state.index.0, partition = id.0, %error, "a lookup by time failed");
        }
        code(error)
    })?;
    // A lookup may have waited for its record.
    let end = store.offsets(id).map_err(code)?.end(isolation);
    let is_visible = |(offset, _): &(Offset, i64)| *offset < end || spec == OffsetSpec::Earliest;
    Ok(found.filter(is_visible).unwrap_or((offsets.end(isolation), -1)))
}

/// Raises the log start of partitions durably, to an offset or to the high watermark. Returns the new log starts.
pub(crate) async fn delete_records(
    state: &ShardState,
    requests: &[(PartitionRef, Option<Offset>)],
) -> Vec<Result<Offset, ErrorCode>> {
    let mut outcomes = Vec::with_capacity(requests.len());
    let hold = Hold::begin(state);
    // The partitions are changed at the same time, so that many share one sync.
    for chunk in requests.chunks(limits::DELETING_COUNT_MAX) {
        outcomes.extend(join_all(chunk.iter().map(|(at, to)| delete_records_of(state, hold, *at, *to))).await);
    }
    outcomes
}

async fn delete_records_of(
    state: &ShardState,
    hold: Hold,
    at: PartitionRef,
    to: Option<Offset>,
) -> Result<Offset, ErrorCode> {
    let (_, topic) = state.topics.owned_with_topic(at)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopic);
    }
    let rules = topic.config.rules();
    // Such a topic promises to keep the latest record of each key.
    if rules.compaction.is_some() && !rules.is_deleting {
        return Err(ErrorCode::PolicyViolation);
    }
    // Without a confirmation, the high watermark may be an old one.
    let partition = hold.confirmed(state, at).await?;
    let id = partition.partition_id;
    let code = |error: StorageError| error_map::of_storage(&error);
    let high_watermark = state.store.offsets(id).map_err(code)?.high_watermark;
    let to = to.unwrap_or(high_watermark);
    if to > high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if let Some(set) = partition.set {
        propose_log_start(state, set, id, to).await?;
    }
    let log_start = state.store.advance_log_start(id, to).await.map_err(code)?;
    // The end of a move may lack a log start that is raised here after the seal.
    let is_included = partition.set.is_some() || state.topics.owned(at) == Ok(partition);
    if is_included { Ok(log_start) } else { Err(ErrorCode::NotLeader) }
}

/// Returns the status of partitions, for descriptions.
pub(crate) fn status(state: &ShardState, partitions: &[PartitionRef]) -> Vec<PartitionStatus> {
    let (state_word, _) = status::log_state(&state.store.stats());
    let of_partition = |at: &PartitionRef| {
        let id = state.topics.image().partition(at.topic_id, at.partition)?.partition_id;
        let offsets = state.store.offsets(id).ok()?;
        Some(PartitionStatus {
            log_start: offsets.log_start,
            end_offset: offsets.high_watermark,
            last_stable: offsets.last_stable,
            open_since_ms: state.store.oldest_open_range(id).map(|range| range.opened_ms),
            bytes: state.store.stored_bytes(id).ok()?,
            segments: state.store.segments(id).ok()?,
            state: state_word,
        })
    };
    partitions.iter().map(|at| of_partition(at).unwrap_or(PartitionStatus::OFFLINE)).collect()
}

/// Returns the idempotent producers that this shard's replicas remember. Only durable records count.
pub(crate) fn producers(
    state: &ShardState,
    partitions: &[(PartitionRef, ())],
) -> Vec<Result<Vec<KnownProducer>, ErrorCode>> {
    let of_partition = |(at, ()): &(PartitionRef, ())| {
        let image = state.topics.image();
        let partition = image.partition(at.topic_id, at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let known = state.store.producers(partition.partition_id).map_err(|error| error_map::of_storage(&error))?;
        let known = known.iter().map(|(id, producer)| KnownProducer {
            id: *id,
            epoch: producer.epoch,
            last_sequence: producer.last().map(|last| last.last_sequence()),
            last_timestamp: producer.last().map_or(producer.last_used_ms, |last| last.max_timestamp),
            open_from: producer.open.map(|open| open.first_offset),
        });
        Ok(known.collect())
    };
    partitions.iter().map(of_partition).collect()
}

/// Serves the produce queue: appends parts of other shards in the order in which they were dispatched. One task does
/// this, so that the order is kept.
pub(crate) async fn serve_produce_queue(state: Rc<ShardState>, mut inbox: Inbox<ProduceMessage>) {
    // The batches of this queue have arrived completely, and other shards wait for them.
    state.shard.prefer(true);
    let mut messages = Vec::new();
    while inbox.recv_batch(&mut messages).await {
        for message in messages.drain(..) {
            state.topics.reached(message.version).await;
            for part in message.parts {
                let mut batches = append(&state, part.appends).await;
                let task_state = Rc::clone(&state);
                let response = part.response;
                state.shard.spawn(async move {
                    produced(&task_state, &mut batches).await;
                    let outcomes = batches.iter().map(|batch| batch.outcome).collect();
                    // The connection may have ended. The batches are in the log all the same.
                    drop(response.send(outcomes));
                });
            }
        }
    }
}
