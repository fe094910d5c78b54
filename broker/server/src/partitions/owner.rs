//! The owner's side of appends, offset lookups and DeleteRecords. Local connections call these functions directly, and
//! other shards reach them through the queues. This code keeps the appends from each queue in order, and never parses a
//! client's bytes.
//!
//! A request identifies its partition by topic and index, and the owner looks that up in its own metadata, so a request
//! for a partition that was just deleted is rejected. If the sender had newer metadata, the request waits until this
//! shard has caught up.

pub(crate) mod parked;

use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_broker_core::{Partition, TierChange, TierStep};
use ouzel_protocol::peer::write_deletion;
use ouzel_protocol::{ErrorCode, IsolationLevel, Offset, PartitionId, SetId};
use ouzel_runtime::{Inbox, Instant, is_turn_over, pace, timeout_at};
use ouzel_storage::StorageError;

use crate::limits;
use crate::partitions::dispatched_batch::{DispatchedBatch, produced};
use crate::partitions::leader::PartitionLeader;
use crate::partitions::log::PartitionLog;
use crate::requests::error_map;
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{
    AppendRequest, BatchList, KnownProducer, LogPoint, OffsetOutcome, PartitionRef, PartitionStatus,
};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{change_tiers, confirm};
use crate::shard::queues::ProduceMessage;
use crate::shard::state::ShardState;
use crate::shard::status;

/// Appends batches in order. When this returns, their positions in the log are fixed (dispatched). Waits only for
/// capacity in the journal and in memory, and for its turn between two batches. A transactional batch of a client has
/// only its position among the batches of its producer then, and keeps its bytes until it is produced.
pub(crate) async fn append(state: &Rc<ShardState>, requests: BatchList<AppendRequest>) -> BatchList<DispatchedBatch> {
    let mut dispatched = BatchList::with_capacity(requests.len());
    for request in requests {
        // Unlike `pace`, this cannot end the request, whose permits must outlast the batches that are dispatched.
        if !dispatched.is_empty() && is_turn_over() {
            state.shard.yield_now().await;
        }

        let taken = state.shard.now();
        let AppendRequest { at, header, .. } = request;
        if let Some((refused, stamp)) = request.refused_before.zip(header.producer()) {
            state.partitions.refusals.borrow_mut().merge(at, &request.holder, stamp, refused, state.shard.wall_ms());
        }

        let (appended, holder) = match header.transaction().zip(request.protocol) {
            Some(transaction) => {
                let holder = request.holder.clone();
                (parked::park(state, request, transaction, taken), holder)
            }
            None => (append_one(state, &request, taken).await, request.holder),
        };
        dispatched.push(match appended {
            Ok(batch) => DispatchedBatch { outcome: batch.outcome.appended_at(state.shard.now()), ..batch },
            Err(error) => DispatchedBatch::refused_by_owner(state, at, &holder, &header, error, taken),
        });
    }
    dispatched
}

async fn append_one(state: &ShardState, request: &AppendRequest, taken: Instant) -> Result<DispatchedBatch, ErrorCode> {
    let reservation = PartitionLeader::find(state, request.at)?.reserve(state, request.batch.len()).await?;
    let partition = state.topics.owned_for_producer(request.at)?;
    PartitionLeader::of(state, request.at, partition)?.try_append(state, reservation, request.checked(), taken)
}

/// Raises the log start on all replicas of a partition that this shard leads.
pub(crate) async fn propose_log_start(
    state: &ShardState,
    set: SetId,
    id: PartitionId,
    to: Offset,
) -> Result<(), ErrorCode> {
    let present = state.topics.image().locate(id).map(|(.., partition)| state.topics.resolve(partition));
    let epoch = match present {
        Some(now) if now.leader == Some(state.node) && now.set == Some(set) => now.leader_epoch,
        _ => return Err(ErrorCode::NotLeader),
    };

    let ((), proposed) = state.replica(set).ok_or(ErrorCode::NotLeader)?.propose(0, |body| {
        state.topics.write_tier_barrier(id, body);
        write_deletion(id, to, epoch, body);
        Ok(())
    })?;
    proposed.committed().await
}

/// Looks up offsets. With a bucket, several lookups wait for it at the same time.
pub(crate) async fn offsets(
    state: &ShardState,
    (leader_wait, isolation): (LeaderWait, IsolationLevel),
    requests: &[(PartitionRef, LogPoint)],
) -> Vec<OffsetOutcome> {
    // A search may read a megabyte, so a repeated row gets the same outcome.
    let lookups = requests.chunk_by(|a, b| a == b).map(async |equal| {
        pace().await;
        let (at, point) = equal[0];
        let outcome = offset_one(state, leader_wait, isolation, at, point).await;
        std::iter::repeat_n(outcome.unwrap_or_else(OffsetOutcome::refused), equal.len())
    });

    let mut outcomes = Vec::with_capacity(requests.len());
    if state.bucket.is_some() {
        let mut lookups = stream::iter(lookups).buffered(limits::REMOTE_TURN_COUNT_MAX / 2);
        while let Some(equal) = lookups.next().await {
            outcomes.extend(equal);
        }
    } else {
        for lookup in lookups {
            outcomes.extend(lookup.await);
        }
    }
    outcomes
}

async fn offset_one(
    state: &ShardState,
    leader_wait: LeaderWait,
    isolation: IsolationLevel,
    at: PartitionRef,
    point: LogPoint,
) -> Result<OffsetOutcome, ErrorCode> {
    let partition = leader_wait.current(state, at).await?;
    let found = PartitionLog::new(state, partition.partition_id).find_point(point, isolation).await;
    state.topics.check_still_owned(at, partition)?;
    let current_epoch = partition.leader_epoch;
    let Some((offset, timestamp)) = found? else {
        return Ok(OffsetOutcome { current_epoch, ..OffsetOutcome::refused(ErrorCode::None) });
    };

    // The offset is right even if its batch is damaged or was just deleted. A fetch reports that. An offset in the
    // bucket has no epoch either, so that the earliest one takes no request.
    let written = state.store.epoch_at(partition.partition_id, offset).await.ok();
    state.topics.check_still_owned(at, partition)?;
    let offset_epoch = written.map(|written| written.unwrap_or(current_epoch));
    Ok(OffsetOutcome { error: ErrorCode::None, offset: Some(offset), timestamp, offset_epoch, current_epoch })
}

/// Raises the log start of partitions durably, to an offset or to the high watermark. Returns the new log starts.
pub(crate) async fn delete_records(
    state: &ShardState,
    requests: &[(PartitionRef, Option<Offset>)],
) -> Vec<Result<Offset, ErrorCode>> {
    raise_log_starts(state, requests, DeletionCause::Client).await
}

/// The reason for raising a log start, which decides whether the topic allows it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletionCause {
    /// A DeleteRecords request.
    Client,
    /// An import, which only sets the start that the partition has in a backup or at its source.
    Import,
}

/// Does the work of [`delete_records`].
pub(super) async fn raise_log_starts(
    state: &ShardState,
    requests: &[(PartitionRef, Option<Offset>)],
    cause: DeletionCause,
) -> Vec<Result<Offset, ErrorCode>> {
    let mut outcomes = Vec::with_capacity(requests.len());
    // A backup may still need these records (rule K6).
    let deadline = state.shard.now() + limits::PIN_WAIT_MAX;
    for (index, (at, _)) in requests.iter().enumerate() {
        if let Ok(partition) = state.topics.owned(*at) {
            let released = state.partitions.pins.until_released(partition.partition_id);
            let _ = timeout_at(&state.shard, deadline, released).await;
        }
        pace_at(index).await;
    }

    let leader_wait = LeaderWait::begin(state);
    // The partitions are changed at the same time, so that many share one sync.
    for chunk in requests.chunks(limits::DELETING_COUNT_MAX) {
        let checked = join_all(chunk.iter().map(|(at, to)| check_deletion(state, leader_wait, *at, *to, cause))).await;
        let changes = Vec::from_iter(checked.iter().flatten().filter_map(|deletion| deletion.of_tier));
        if let Err((_, reason)) = Box::pin(change_tiers(state, &changes)).await {
            tracing::debug!(shard = state.index.0, reason, "tiered records were not deleted");
        }
        outcomes.extend(join_all(checked.into_iter().map(async |deletion| delete(state, deletion?).await)).await);
        pace().await;
    }
    outcomes
}

/// A permitted deletion of the records before an offset.
struct Deletion {
    at: PartitionRef,
    partition: Partition,
    to: Offset,
    /// The change that must precede the new log start (rule B8).
    of_tier: Option<TierChange>,
}

async fn check_deletion(
    state: &ShardState,
    leader_wait: LeaderWait,
    at: PartitionRef,
    to: Option<Offset>,
    cause: DeletionCause,
) -> Result<Deletion, ErrorCode> {
    // This node may not have heard of a promotion yet (rule C1).
    let is_mirror = state.topics.image().topic(at.topic_id).is_some_and(|topic| topic.is_mirror());
    if cause == DeletionCause::Client && is_mirror && !Box::pin(confirm(state)).await {
        return Err(ErrorCode::LeaderNotAvailable);
    }

    // Without a confirmation, the high watermark may be an old one.
    leader_wait.current(state, at).await?;
    let (partition, topic) = state.topics.owned_with_topic(at)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopic);
    }

    let rules = topic.config.rules();
    match cause {
        DeletionCause::Client if topic.is_mirror() => return Err(ErrorCode::TopicIsMirror),
        // Such a topic promises to keep the latest record of each key.
        DeletionCause::Client if rules.compaction.is_some() && !rules.is_deleting => {
            return Err(ErrorCode::PolicyViolation);
        }
        DeletionCause::Import if !topic.accepts_imports() => return Err(ErrorCode::PolicyViolation),
        DeletionCause::Client | DeletionCause::Import => {}
    }

    let id = partition.partition_id;
    let code = |error: StorageError| error_map::of_storage(&error);
    let high_watermark = state.store.offsets(id).map_err(code)?.high_watermark;
    let to = to.unwrap_or(high_watermark);
    if to > high_watermark {
        return Err(ErrorCode::OffsetOutOfRange);
    }

    let image = state.topics.image();
    let first_epoch = image.locate(id).ok_or(ErrorCode::UnknownTopicId)?.2.leader_epoch;
    let change = TierChange { partition: id, first_epoch, step: TierStep::Delete { start: to } };
    let of_tier = (image.deletes_in_tier(&topic, id) && to > image.tier_or_default(id).start).then_some(change);
    Ok(Deletion { at, partition, to, of_tier })
}

/// Raises the log start of the replicas. Returns the start that clients see.
async fn delete(state: &ShardState, Deletion { at, partition, to, of_tier }: Deletion) -> Result<Offset, ErrorCode> {
    let id = partition.partition_id;
    let tier = || state.topics.tier(id).unwrap_or_default();
    state.topics.check_still_owned(at, partition)?;
    if of_tier.is_some() && tier().start < to {
        return Err(ErrorCode::RequestTimedOut);
    }

    if let Some(set) = partition.set {
        propose_log_start(state, set, id, to).await?;
    }
    let log_start = state.store.advance_log_start(id, to).await.map_err(|error| error_map::of_storage(&error))?;

    // If the log start is raised here after a move has frozen the partition, the move's target may not get it.
    let is_included = partition.set.is_some() || state.topics.owned(at) == Ok(partition);
    if is_included { Ok(tier().visible_start(log_start)) } else { Err(ErrorCode::NotLeader) }
}

/// Returns the status of partitions, for descriptions.
pub(crate) fn status(state: &ShardState, partitions: &[PartitionRef]) -> Vec<PartitionStatus> {
    let (state_word, _) = status::log_state(&state.store.stats());
    let image = state.topics.image();
    let of_partition =
        |at: &PartitionRef| status_of(state, image.partition(at.topic_id, at.partition)?.partition_id, state_word);
    partitions.iter().map(|at| of_partition(at).unwrap_or(PartitionStatus::OFFLINE)).collect()
}

/// Returns the status of one partition; `None` if this shard has no replica of it.
pub(crate) fn status_of(state: &ShardState, id: PartitionId, state_word: &'static str) -> Option<PartitionStatus> {
    let offsets = PartitionLog::new(state, id).offsets().ok()?;
    Some(PartitionStatus {
        log_start: offsets.log_start,
        end_offset: offsets.high_watermark,
        last_stable: offsets.last_stable,
        open_since_ms: state.store.oldest_ongoing_transaction(id).map(|range| range.opened_ms),
        bytes: state.store.stored_bytes(id).ok()?,
        segments: state.store.segments(id).ok()?,
        state: state_word,
    })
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
        let coordinators = image.topic_named(TRANSACTIONS_TOPIC);
        let known = known.iter().map(|(id, producer)| KnownProducer {
            id: *id,
            epoch: producer.epoch,
            last_sequence: producer.last().map(|last| last.last_sequence()),
            last_timestamp: producer.last().map_or(producer.last_used_ms, |last| last.max_timestamp),
            coordinator_epoch: id.coordinator().and_then(|index| Some(coordinators?.partition(index)?.leader_epoch)),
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
                pace().await;
            }
        }
    }
}
