//! The work of a partition's owner: appends, reads, looks up offsets, parks long polls. Only here do requests reach the
//! store. Local connections call these functions, and other shards reach them through the queues.
//!
//! Owns only the order of the appends of each queue. Never parses a client's bytes. Lives on every shard, for the
//! partitions it owns. A partition request names the topic and the partition index, and the owner looks them up in its
//! own metadata. So a request for a partition that was just deleted is refused. A request from newer metadata waits
//! until this shard has applied that metadata.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use ouzel_broker_core::Partition;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::peer::{write_batch, write_log_start};
use ouzel_protocol::{
    BatchHeader, Durability, ErrorCode, LeaderEpoch, Offset, OffsetSpec, PartitionId, ProducerId, SetId,
};
use ouzel_runtime::{Inbox, Instant, SharedSlice};
use ouzel_storage::{Ack, PartitionHandle, Reservation, StorageError};

use crate::cluster::repair::others::{FailedRead, read_instead};
use crate::error_map;
use crate::limits;
use crate::partition_requests::{
    AppendOutcome, AppendRequest, AppendTimes, KnownProducer, NO_STAMP, OffsetOutcome, PartitionRef, PartitionStatus,
    ReadOutcome, ReadRequest,
};
use crate::replication::local::PendingProposal;
use crate::shard::hold::Hold;
use crate::shard::large_reads::ReadLoan;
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
/// capacity in the journal and in memory.
pub(crate) async fn append(state: &ShardState, requests: Vec<AppendRequest>) -> Vec<DispatchedBatch> {
    let mut dispatched = Vec::with_capacity(requests.len());
    let mut refused = Vec::new();
    for request in requests {
        let taken = state.shard.now();
        let reservation = reserve(state, &request).await;
        let appended = append_in_order(&mut refused, request.at, &request.header, || {
            append_reserved(state, reservation?, &request, taken)
        });
        dispatched.push(match appended {
            Ok(batch) => DispatchedBatch { outcome: batch.outcome.appended_at(state.shard.now()), ..batch },
            Err(error) => DispatchedBatch::refused_by_owner(state, request.at, error, taken),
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
    if to.copies_min > 1 && replica.state().keeping_up_count() < to.copies_min {
        return Err(replica.refuse());
    }
    // A partition takes any sequence from a producer that it does not know, so it would not notice the gap.
    if header.base_sequence > 0
        && replica.has_just_refused()
        && header.producer().is_some_and(|stamp| !to.handle.knows(stamp.id))
    {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    let (staged, mut proposed) = replica.propose(batch.len(), |body| {
        let staged = state.store.stage(set, to.handle, to.partition.leader_epoch, header);
        let staged = staged.map_err(|error| refused(state, &error))?;
        if !staged.is_duplicate {
            write_batch(to.partition.partition_id, &staged.header, batch, body);
        }
        Ok(staged)
    })?;
    proposed.copies_min = to.copies_min;
    Ok((staged.header.base_offset, staged.header.max_timestamp, staged.log_start, PendingAck::Majority(proposed)))
}

/// Raises the log start on all replicas of a partition that this shard leads.
pub(crate) async fn propose_log_start(
    state: &ShardState,
    set: SetId,
    id: PartitionId,
    to: Offset,
) -> Result<(), ErrorCode> {
    let ((), proposed) = state.replica(set).ok_or(ErrorCode::NotLeader)?.propose(0, |body| {
        write_log_start(id, to, body);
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

/// Reads partitions in order until `bytes_max` is used up. With `at_least_one`, the first batch of all may be larger,
/// so that a batch above every limit can still be read.
pub(crate) async fn read(
    state: &ShardState,
    hold: Hold,
    requests: &[ReadRequest],
    mut bytes_max: usize,
    mut at_least_one: bool,
) -> Vec<ReadOutcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    let mut used = 0;
    let mut deadline = None;
    let mut prefetched = 0;
    let large_read_deadline = state.shard.now() + limits::LARGE_READ_WAIT_MAX;
    for request in requests {
        let left = bytes_max.saturating_sub(used).min(request.bytes_max);
        let outcome = match read_one(state, hold, request, left, at_least_one && used == 0).await {
            Ok(outcome) => outcome,
            Err(error) => ReadOutcome::refused(error),
        };
        used += outcome.bytes();
        // After a long wait for the memory of one large batch, the fetch does not wait for that of the next one.
        at_least_one &= !outcome.is_from_disk || state.shard.now() < large_read_deadline;
        if outcome.is_from_disk
            && state.shard.now() > *deadline.get_or_insert(state.shard.now() + limits::READ_TIME_MAX)
        {
            bytes_max = 0;
        }
        if outcome.is_from_disk && outcomes.len() >= prefetched {
            let later = outcomes.len() + 1;
            prefetched = later + prefetch(state, &requests[later..], bytes_max.saturating_sub(used));
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Begins the disk reads of the first partitions at once, as far as `bytes_max` is sure to reach. Returns their number.
fn prefetch(state: &ShardState, requests: &[ReadRequest], mut bytes_max: usize) -> usize {
    let mut count = 0;
    for request in requests.iter().take(limits::PREFETCH_COUNT_MAX) {
        let Some(left) = bytes_max.checked_sub(request.bytes_max) else { break };
        if let Ok(partition) = state.readable(request.at) {
            state.store.prefetch(partition.partition_id, request.offset, request.bytes_max);
        }
        (bytes_max, count) = (left, count + 1);
    }
    count
}

/// Appends the records of a partition to `pieces` if they are in memory. The returned outcome has no records. If the
/// disk or a majority is needed, returns `None` and appends nothing.
pub(crate) fn try_read(
    state: &ShardState,
    request: &ReadRequest,
    at_least_one: bool,
    pieces: &mut Vec<SharedSlice>,
) -> Option<ReadOutcome> {
    let id = state.readable(request.at).ok()?.partition_id;
    let (id, outcome) = match outcome_without_records(state, id, request, request.bytes_max, at_least_one) {
        Ok((_, outcome)) if request.offset > outcome.high_watermark => return None,
        Ok((Some(id), outcome)) => (id, outcome),
        Ok((None, outcome)) => return Some(outcome),
        Err(error) => return Some(ReadOutcome::refused(error)),
    };
    match state.store.read_cached(id, request.offset, request.bytes_max, at_least_one, pieces) {
        Ok(true) => Some(outcome),
        Ok(false) => None,
        Err(error) => Some(ReadOutcome { error: error_map::of_storage(&error), ..outcome }),
    }
}

/// Returns the outcome without the records. The partition id is `None` if there is nothing to read.
fn outcome_without_records(
    state: &ShardState,
    id: PartitionId,
    request: &ReadRequest,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<(Option<PartitionId>, ReadOutcome), ErrorCode> {
    let store = &state.store;
    let code = |error: StorageError| error_map::of_storage(&error);
    let high_watermark = store.durable_end(id).map_err(code)?;
    let log_start = store.log_start(id).map_err(code)?;
    let mut outcome =
        ReadOutcome { error: ErrorCode::None, high_watermark, log_start, records: Vec::new(), is_from_disk: false };
    if request.offset == high_watermark || (bytes_max == 0 && !at_least_one) {
        let is_out_of_range = request.offset < log_start || request.offset > high_watermark;
        outcome.error = if is_out_of_range { ErrorCode::OffsetOutOfRange } else { ErrorCode::None };
        return Ok((None, outcome));
    }
    Ok((Some(id), outcome))
}

async fn read_one(
    state: &ShardState,
    hold: Hold,
    request: &ReadRequest,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<ReadOutcome, ErrorCode> {
    let id = hold.leased(state, request.at).await?.partition_id;
    // A successor may have this offset, and the refusal would make the consumer reset its position (rule G22).
    if state.store.durable_end(id).is_ok_and(|end| request.offset > end) {
        hold.confirmed(state, request.at).await?;
    }
    let (id, mut outcome) = match outcome_without_records(state, id, request, bytes_max, at_least_one)? {
        (Some(id), outcome) => (id, outcome),
        (None, outcome) => return Ok(outcome),
    };
    let store = &state.store;
    let code = |error: StorageError| error_map::of_storage(&error);
    let mut from = request.offset;
    let mut skipped_count = 0;
    let read = loop {
        // The plan keeps alive the memory and the files that it names. Appends and drops meanwhile do not change it.
        let plan = match store.plan_read(id, from, bytes_max, at_least_one) {
            Ok(plan) => plan,
            Err(error) => return Ok(ReadOutcome { error: code(error), ..outcome }),
        };
        outcome.is_from_disk |= plan.needs_disk();
        let read = if plan.needs_disk() && at_least_one {
            drop(plan);
            let Some(loan) = ReadLoan::take(state, id, from).await else { return Ok(outcome) };
            store.fetch(id, from, bytes_max, true).await.map(|records| loan.attach(records))
        } else if plan.needs_disk() {
            store.fetch(id, from, bytes_max, false).await
        } else {
            store.read(plan).await
        };
        let read = match read {
            Ok(records) => Ok(records),
            Err(error) => {
                let set = state.topics.owned(request.at)?.set;
                read_instead(state, FailedRead { id, set, from, bytes_max, at_least_one }, error).await
            }
        };
        // Some clients do not advance after a response that has batches but no records.
        match read.as_deref().ok().and_then(end_of_placeholders) {
            Some(end) if end < outcome.high_watermark && skipped_count < limits::SKIPPED_READ_COUNT_MAX => from = end,
            _ => break read,
        }
        skipped_count += 1;
    };
    match read {
        Ok(records) => outcome.records = records,
        Err(error) => {
            // The store logs damaged records itself, once for each place. A deletion may overtake a read.
            if !matches!(
                error,
                StorageError::DamagedRecords { .. }
                    | StorageError::AwaitsRepair { .. }
                    | StorageError::OffsetOutOfRange { .. }
                    | StorageError::UnknownPartition { .. }
            ) {
                let offset = request.offset.0;
                tracing::error!(shard = state.index.0, partition = id.0, offset, %error, "a read failed");
            }
            outcome.error = code(error);
        }
    }
    Ok(outcome)
}

/// Returns the offset after the last batch, if all batches are placeholders. A placeholder is a header alone.
fn end_of_placeholders(pieces: &[Bytes]) -> Option<Offset> {
    let mut bytes = pieces.iter().flatten().copied().peekable();
    let mut end = None;
    while bytes.peek().is_some() {
        let header: [u8; BATCH_HEADER_BYTES] = std::array::from_fn(|_| bytes.next().unwrap_or(0));
        end = Some(parse_header(&header).ok().filter(BatchHeader::is_placeholder)?.end_offset());
    }
    end
}

/// Looks up offsets: the earliest, the latest, that of the newest timestamp, or the first at or after a time.
pub(crate) async fn offsets(
    state: &ShardState,
    hold: Hold,
    requests: &[(PartitionRef, OffsetSpec)],
) -> Vec<OffsetOutcome> {
    let mut outcomes = Vec::with_capacity(requests.len());
    for (at, spec) in requests {
        outcomes.push(match offset_one(state, hold, *at, *spec).await {
            Ok(outcome) => outcome,
            Err(error) => OffsetOutcome::refused(error),
        });
    }
    outcomes
}

async fn offset_one(
    state: &ShardState,
    hold: Hold,
    at: PartitionRef,
    spec: OffsetSpec,
) -> Result<OffsetOutcome, ErrorCode> {
    let partition = hold.confirmed(state, at).await?;
    let (offset, timestamp) = offset_in(state, partition, spec).await?;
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
) -> Result<(Offset, i64), ErrorCode> {
    let id = partition.partition_id;
    let store = &state.store;
    let code = |error: StorageError| error_map::of_storage(&error);
    let high_watermark = store.durable_end(id).map_err(code)?;
    let found = match spec {
        OffsetSpec::Earliest => Ok(Some((store.log_start(id).map_err(code)?, -1))),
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
    Ok(found.unwrap_or((high_watermark, -1)))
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
    let (partition, topic) = state.topics.owned_with_topic(at)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopic);
    }
    let rules = topic.config.rules();
    // Such a topic promises to keep the latest record of each key.
    if rules.compaction.is_some() && !rules.is_deleting {
        return Err(ErrorCode::PolicyViolation);
    }
    // Without a confirmation, the high watermark may be an old one.
    let id = hold.confirmed(state, at).await?.partition_id;
    let code = |error: StorageError| error_map::of_storage(&error);
    let high_watermark = state.store.durable_end(id).map_err(code)?;
    let to = to.unwrap_or(high_watermark);
    if to > high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if let Some(set) = partition.set {
        propose_log_start(state, set, id, to).await?;
    }
    state.store.advance_log_start(id, to).await.map_err(code)
}

/// Returns the status of partitions, for descriptions.
pub(crate) fn status(state: &ShardState, partitions: &[PartitionRef]) -> Vec<PartitionStatus> {
    let (state_word, _) = status::log_state(&state.store.stats());
    let of_partition = |at: &PartitionRef| {
        let id = state.topics.image().partition(at.topic_id, at.partition)?.partition_id;
        Some(PartitionStatus {
            log_start: state.store.log_start(id).ok()?,
            end_offset: state.store.durable_end(id).ok()?,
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
        let known = known.producers.iter().map(|(id, producer)| KnownProducer {
            id: *id,
            epoch: producer.epoch,
            last_sequence: producer.last().last_sequence(),
            last_timestamp: producer.last().max_timestamp,
        });
        Ok(known.collect())
    };
    partitions.iter().map(of_partition).collect()
}

/// Waits until one of the partitions has visible records beyond its offset, is dropped or changes its owner, until the
/// deadline, or until the broker stops.
pub(crate) async fn park(state: &ShardState, partitions: &[(PartitionRef, Offset)], deadline: Instant) {
    type WaitFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
    let mut waiting: Vec<WaitFuture<'_>> = Vec::with_capacity(partitions.len() + 3);
    if !state.replicas.borrow().is_empty() {
        waiting.push(Box::pin(state.topics.resigned.notified()));
    }
    waiting.push(Box::pin(state.stopping.wait()));
    waiting.push(Box::pin(state.shard.sleep_until(deadline)));
    for (at, beyond) in partitions {
        match state.topics.owned(*at) {
            Ok(partition) => waiting.push(Box::pin(state.store.wait_durable(partition.partition_id, *beyond))),
            Err(_) => return,
        }
    }
    select_all(waiting).await;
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
