//! Handles produce requests of both protocols on the connection's shard, in two stages. A request is *dispatched* once
//! all its batches have been validated and have their place in their owner's order, and the connection waits only for
//! that before it parses the next frame. The request is *produced* once every batch has reached its topic's durability
//! level, and `produce_queues.rs` then sends the response.
//!
//! Most requests need no waiting and take the fast path in `produce/inline.rs`, whichever shards own their partitions.
//! This file has the general path, which can wait for capacity and spread its checks over many turns, and the checks
//! that both paths share.

mod inline;

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::{Either, select};
use ouzel_broker_core::Topic;
use ouzel_protocol::access::Operation;
use ouzel_protocol::batch::{Magic, check_produced, parse_header, with_append_time, with_max_timestamp};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::records::{Inspection, InvalidRecord, RecordFault, RecordRules};
use ouzel_protocol::{BatchError, BatchHeader, Codec, Durability, ErrorCode, ProducerId, ShardIndex};
use ouzel_runtime::{pace, remote_oneshot};
use smallvec::SmallVec;

pub(crate) use self::inline::{TargetScratch, Targets, try_dispatch};
use crate::connection::Connection;
use crate::net::connection_error::ConnectionError;
use crate::partitions::dispatched_batch::{DispatchedBatch, produced};
use crate::partitions::inspection::{InspectedBatch, inspect, read_whole};
use crate::partitions::leader::PartitionLeader;
use crate::partitions::owner;
use crate::partitions::owners::{by_shard, routes};
use crate::partitions::produce_queues::{
    DispatchedProduce, PartitionAppend, PendingProduce, ProduceConnection, RemoteAppend, respond_when_produced,
};
use crate::requests::error_map;
use crate::requests::partition_requests::{AppendOutcome, AppendRequest, BatchList, NO_STAMP, PartitionRef};
use crate::shard::connection_memory::BodyGrant;
use crate::shard::metadata_changes::confirm;
use crate::shard::queues::ProducePart;
use crate::shard::state::ShardState;
use crate::shard::topic_table::Route;

/// Invalid records that the response to one request names. This bounds the memory for them, about 100 bytes each.
const INVALID_RECORD_COUNT_MAX: usize = 16_384;

/// A batch in a body of its own, before it is checked.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) at: PartitionRef,
    pub(crate) bytes: Bytes,
    /// Set if the whole request is refused.
    pub(crate) refused: Option<ErrorCode>,
}

/// Dispatches any request: checks every batch and fixes its position, on this shard in the log itself, otherwise in the
/// queue to its owner. `parse` checks the protocol's rules for the bytes of a batch, except its records.
pub(crate) async fn dispatch<C: ProduceConnection>(
    connection: &Rc<C>,
    mut pending: PendingProduce<C::Request>,
    batches: Vec<Batch>,
    parse: impl Fn(&[u8]) -> Result<BatchHeader, ErrorCode> + Copy + Send + 'static,
) {
    let state = &connection.state;
    let mut routes = routes(state, batches.iter().map(|batch| batch.at)).await;
    if routes.iter().flatten().any(|route| route.topic.is_mirror()) {
        Box::pin(confirm_mirrors(connection, &batches, &mut routes)).await;
    }
    assert_eq!(routes.len(), batches.len());

    let mut appends = connection.producing().appends();
    appends.reserve(batches.len());
    // A long list that had to grow would be copied in one turn.
    let with_room = |(shard, indices): (ShardIndex, Vec<usize>)| OwnerBatches::with_capacity(shard, indices.len());
    let mut owners: Vec<_> = by_shard(&routes).into_iter().map(with_room).collect();
    let mut checks = RequestChecks::default();
    let protocol = Some(C::transaction_protocol(&pending.request));
    let mut is_any_parked = false;

    for (Batch { at, bytes, refused }, route) in batches.into_iter().zip(&routes) {
        pace().await;
        let allowed = connection.gate.check_topic(Operation::Write, at.topic_id);
        let length = bytes.len();
        let header = parse_header(&bytes).ok();
        let mut request = match (refused, allowed, route) {
            (Some(error), _, _) | (None, Err(error), _) | (None, Ok(()), &Err(error)) => Err(error),
            (None, Ok(()), Ok(route)) => {
                connection.keep_payment();
                check_whole(state, (&route.topic, pending.acks), at, bytes, &mut checks, parse).await
            }
        };

        if let Ok(checked) = &request
            && let Some(producer) = transactional_producer(&checked.header)
        {
            is_any_parked = true;
            let allowed = Box::pin(connection.transactional_ids.check(state, &connection.gate, producer)).await;
            request = allowed.and(request).map(|request| AppendRequest { protocol, ..request });
        }

        let batch = match &request {
            Ok(_) => DispatchedBatch::unanswered(state.shard.now()),
            Err(error) => refuse(connection, at, header, *error),
        };
        appends.push(PartitionAppend { at, bytes: length, batch, invalid_records: checks.take_invalid() });

        if let (Ok(mut request), Ok(route)) = (request, route) {
            if request.header.producer().is_some() {
                request.holder = connection.gate.holder();
            }
            let owner = owners.iter_mut().find(|owner| owner.shard == route.shard).expect("each route has an owner");
            owner.push(appends.len() - 1, request);
        }
    }

    if let Err(error) = refuse_denied(connection, &mut appends, &mut owners) {
        return connection.fail(&error);
    }

    let mut local = None;
    let mut remote = SmallVec::new();
    for owner in owners.into_iter().filter(|owner| !owner.batches.is_empty()) {
        if owner.shard == state.index {
            local = Some(owner);
        } else {
            remote.push(owner.send(state));
        }
    }

    // This is the last step, because waiting for capacity on this shard must not hold up batches for other shards.
    if let Some(OwnerBatches { indices, batches, .. }) = local {
        for (index, batch) in indices.into_iter().zip(owner::append(state, batches).await) {
            appends[index].batch = batch;
        }
    }

    if remote.is_empty() && !is_any_parked {
        // The batches were copied, so the memory can be released.
        pending.resources.body = None;
        checks.compressed.clear();
    }
    respond_when_produced(connection, DispatchedProduce { pending, appends, remote, _compressed: checks.compressed });
}

/// Looks up mirrors again in up-to-date metadata, because a client does not retry the rejection, and this node may not
/// have heard of a promotion yet (rule C1). If the metadata cannot be confirmed, they get a retriable error instead.
async fn confirm_mirrors(connection: &Connection, batches: &[Batch], routes: &mut [Result<Route, ErrorCode>]) {
    let state = &connection.state;
    let mut is_confirmed = None;
    for (batch, route) in batches.iter().zip(routes) {
        pace().await;
        let is_mirror = route.as_ref().is_ok_and(|route| route.topic.is_mirror());
        if !is_mirror || connection.gate.check_topic(Operation::Write, batch.at.topic_id).is_err() {
            continue;
        }

        if is_confirmed.is_none() {
            is_confirmed = Some(confirm(state).await);
        }
        *route = match is_confirmed {
            Some(true) => state.topics.route_for_client(batch.at),
            _ => Err(ErrorCode::LeaderNotAvailable),
        };
    }
}

/// Appends a batch that a node has made to a partition of this shard, as for a producer with `acks=all`. Waits until
/// the batch is on disk, whatever the topic's durability level.
pub(crate) async fn append_durably(
    state: &Rc<ShardState>,
    topic: &Topic,
    at: PartitionRef,
    batch: Bytes,
) -> Result<(), ErrorCode> {
    let parse = |batch: &[u8]| check_produced(batch).map_err(|error| refused(&error));
    let mut checks = RequestChecks::default();
    let request = check_whole(state, (topic, -1), at, batch, &mut checks, parse).await?;
    let mut dispatched = owner::append(state, [request].into()).await;
    produced(state, &mut dispatched).await;

    match dispatched[0].outcome {
        AppendOutcome { error: ErrorCode::None, durability: Durability::Disk, .. } => Ok(()),
        AppendOutcome { error: ErrorCode::None, .. } => PartitionLeader::find(state, at)?.flush(state).await,
        AppendOutcome { error, .. } => Err(error),
    }
}

/// The checked batches of a request that one shard appends.
struct OwnerBatches {
    shard: ShardIndex,
    /// Their indices in the request.
    indices: BatchList<usize>,
    batches: BatchList<AppendRequest>,
}

impl OwnerBatches {
    fn with_capacity(shard: ShardIndex, count: usize) -> Self {
        Self { shard, indices: BatchList::with_capacity(count), batches: BatchList::with_capacity(count) }
    }

    fn push(&mut self, index: usize, batch: AppendRequest) {
        self.indices.push(index);
        self.batches.push(batch);
    }

    /// Queues the batches for their owner, with the refusals that their producers have had on this shard.
    fn send(mut self, state: &ShardState) -> RemoteAppend {
        for request in &mut self.batches {
            if let Some(stamp) = request.header.producer() {
                request.refused_before = state.partitions.refusals.borrow_mut().take(request.at, stamp);
            }
        }

        let (response, outcomes) = remote_oneshot::channel();
        state.metrics.hopped();
        state.link(self.shard).dispatch(ProducePart { appends: self.batches, response });
        RemoteAppend { indices: self.indices, outcomes }
    }
}

/// Refuses a batch before it reaches its owner, and remembers that for the producer's next batches (rule J17).
fn refuse(connection: &Connection, at: PartitionRef, header: Option<BatchHeader>, error: ErrorCode) -> DispatchedBatch {
    let state = &connection.state;
    if let Some(header) = header {
        let holder = connection.gate.holder();
        state.partitions.refusals.borrow_mut().note_refused(at, &holder, &header, error, state.shard.wall_ms());
    }
    DispatchedBatch::refused(error, state.shard.now())
}

/// Refuses the batches whose client has lost its rights while it waited for the checks (rule Q3).
fn refuse_denied(
    connection: &Connection,
    appends: &mut [PartitionAppend],
    owners: &mut [OwnerBatches],
) -> Result<(), ConnectionError> {
    connection.gate.check_login()?;
    for OwnerBatches { indices, batches, .. } in owners {
        let mut checked = std::mem::replace(indices, BatchList::with_capacity(batches.len())).into_iter();
        batches.retain(|request| {
            let index = checked.next().expect("each batch has an index");
            let allowed = connection.gate.check_topic(Operation::Write, request.at.topic_id);
            match allowed {
                Ok(()) => indices.push(index),
                Err(denial) => appends[index].batch = DispatchedBatch::refused(denial, connection.state.shard.now()),
            }
            allowed.is_ok()
        });
    }
    Ok(())
}

/// The state that the checks of one request's batches share.
#[derive(Default)]
struct RequestChecks {
    /// Memory of the batches that were compressed again.
    compressed: Vec<BodyGrant>,
    /// The invalid records of the batch that was checked last.
    invalid: Vec<InvalidRecord>,
    /// Number of invalid records of the batches before that one.
    invalid_count: usize,
}

impl RequestChecks {
    /// Inspects the records of a batch. If some of them cause the batch to be rejected, remembers which ones (KIP-467).
    /// Also returns the uncompressed size of the records.
    async fn inspect(
        &mut self,
        state: &ShardState,
        topic: &Topic,
        header: BatchHeader,
        batch: &Bytes,
    ) -> Result<(Inspection, usize), ErrorCode> {
        let rules = record_rules(topic, state.shard.wall_ms());
        // The response may be ten times as long as the records, and has no grant for them.
        let room = if state.memory.shortage().responses { 1 } else { INVALID_RECORD_COUNT_MAX };
        let room = room.saturating_sub(self.invalid_count);

        match inspect(state, (header, batch), rules, room).await {
            Ok(InspectedBatch { findings: mut inspected, invalid, unpacked_bytes }) => {
                if needs_oldest_timestamp(topic, &header) {
                    let find = move |batch: &[u8]| inspected.find_oldest_timestamp(&header, batch).map(|()| inspected);
                    inspected = read_whole(state, batch, find).await.map_err(|error| refused(&error))?;
                }

                let Some(fault) = inspected.fault(&rules) else { return Ok((inspected, unpacked_bytes)) };
                self.invalid = invalid;
                // As in Kafka, an invalid timestamp decides the error even if another record has no key.
                let mut faults = self.invalid.iter().map(|record| record.fault);
                Err(error_map::of_fault(faults.find(|fault| *fault != RecordFault::MissingKey).unwrap_or(fault)))
            }
            Err(error) => {
                // Bytes after the last record have the index of a record that does not exist.
                if let BatchError::Record { index, what } = error
                    && index < header.record_count
                {
                    self.invalid = vec![InvalidRecord { index, fault: RecordFault::Malformed(what) }];
                }
                Err(refused(&error))
            }
        }
    }

    fn take_invalid(&mut self) -> Box<[InvalidRecord]> {
        self.invalid_count += self.invalid.len();
        std::mem::take(&mut self.invalid).into()
    }
}

/// Checks a batch and its records. Returns the batch in the form in which it is appended. The check of a long batch
/// takes a while, and the topic may change meanwhile, so the owner checks the partition again.
async fn check_whole(
    state: &ShardState,
    (topic, acks): (&Topic, i8),
    at: PartitionRef,
    mut batch: Bytes,
    checks: &mut RequestChecks,
    parse: impl Fn(&[u8]) -> Result<BatchHeader, ErrorCode> + Copy + Send + 'static,
) -> Result<AppendRequest, ErrorCode> {
    check(state, topic, &batch)?;
    let mut header = read_whole(state, &batch, parse).await?;
    let (inspected, unpacked_bytes) = checks.inspect(state, topic, header, &batch).await?;

    let rules = topic.config.rules();
    let recompression = rules.compression().filter(|(codec, _)| header.codec() != Ok(*codec));
    // Recompression, compaction and the conversion for a Kafka client each hold all records of a batch in memory at the
    // same time.
    let is_unpacked_whole = recompression.is_some()
        || rules.compaction.is_some()
        || (header.magic == Magic::Native && header.codec() != Ok(Codec::None));
    if is_unpacked_whole && unpacked_bytes > state.memory.work.unpacked_bytes_max() {
        return Err(ErrorCode::MessageTooLarge);
    }

    // Only now are the records known to be valid, and their decompressed size to be within the limits.
    if let Some((codec, level)) = recompression {
        if codec == Codec::None && unpacked_bytes > batch_bytes_max(state, topic) {
            return Err(ErrorCode::MessageTooLarge);
        }
        let made = Box::pin(recompress(state, topic, (header, &batch), unpacked_bytes, (codec, level))).await?;

        // The new batch may be much larger than the old one, which already has its memory. Clients should only retry if
        // there can ever be room for both.
        let can_fit = state.memory.budget.can_hold_both(batch.len(), made.len());
        let error = if can_fit { ErrorCode::Overloaded } else { ErrorCode::MessageTooLarge };
        checks.compressed.push(state.memory.connections.try_reserve_batch(made.len()).ok_or(error)?);

        batch = made;
        header = read_whole(state, &batch, parse).await?;
    }

    let log_append_ms = log_append_ms(topic, state.shard.wall_ms());
    let header = read_whole(state, &batch, move |batch| stamp(header, batch, &inspected, log_append_ms)).await;
    let min_insync_replicas = min_insync_replicas(topic, acks);
    Ok(AppendRequest {
        at,
        header,
        batch,
        min_insync_replicas,
        durability: rules.durability,
        log_append_ms,
        protocol: None,
        refused_before: None,
        holder: Holder::UNKNOWN,
    })
}

/// Returns a batch in another codec. Gives up once the result exceeds the topic's limit, or the broker stops.
async fn recompress(
    state: &ShardState,
    topic: &Topic,
    (header, batch): (BatchHeader, &Bytes),
    unpacked_bytes: usize,
    compression: (Codec, Option<i32>),
) -> Result<Bytes, ErrorCode> {
    let bytes_max = batch_bytes_max(state, topic);
    let made = state.codecs().run(&header, |mut workspace| {
        let batch = batch.clone();
        async move {
            workspace.need_bytes(unpacked_bytes)?;
            let unpacked = workspace.unpack(&header, &batch).await?;
            workspace.compress(unpacked, compression, bytes_max).await
        }
    });

    match select(pin!(made), pin!(state.stopping.wait())).await {
        Either::Left((made, _)) => made.map_err(|error| refused(&error)),
        Either::Right(_) => Err(ErrorCode::ShuttingDown),
    }
}

/// Returns the producer of a batch if a transactional id governs it. That includes a plain batch in the name of a
/// transactional producer, which could take that producer's sequences or fence it.
fn transactional_producer(header: &BatchHeader) -> Option<ProducerId> {
    let id = header.identity()?.id;
    (header.is_transactional() || id.coordinator().is_some()).then_some(id)
}

/// Returns the replicas that must have a batch. Its owner asks for no more than the partition has.
fn min_insync_replicas(topic: &Topic, acks: i8) -> usize {
    if acks < 0 { topic.config.rules().in_sync_min } else { 1 }
}

/// Checks that the broker and the topic take a batch of this size now.
fn check(state: &ShardState, topic: &Topic, batch: &[u8]) -> Result<(), ErrorCode> {
    if state.stopping.is_set() {
        return Err(ErrorCode::ShuttingDown);
    }
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopic);
    }
    if topic.is_restoring() {
        return Err(ErrorCode::TopicRestoring);
    }
    if topic.is_mirror() {
        return Err(ErrorCode::TopicIsMirror);
    }
    if batch.len() > batch_bytes_max(state, topic) {
        return Err(ErrorCode::MessageTooLarge);
    }
    Ok(())
}

/// Returns the size of the largest batch that both the cluster and the topic accept.
pub(crate) fn batch_bytes_max(state: &ShardState, topic: &Topic) -> usize {
    state.batch_bytes_max().min(topic.config.rules().message_bytes_max as usize)
}

/// Returns a topic's rules for keys and timestamps. `now_ms` is the wall clock in milliseconds since 1970.
fn record_rules(topic: &Topic, now_ms: i64) -> RecordRules {
    let rules = topic.config.rules();
    let needs_key = rules.compaction.is_some();
    if rules.is_log_append_time {
        return RecordRules { needs_key, ..RecordRules::NONE };
    }
    RecordRules {
        needs_key,
        timestamp_min: now_ms.saturating_sub(rules.timestamp_before_ms_max),
        timestamp_max: now_ms.saturating_add(rules.timestamp_after_ms_max),
    }
}

/// Returns whether the topic bounds the age of records, and the inspection of this batch does not find its oldest one.
fn needs_oldest_timestamp(topic: &Topic, header: &BatchHeader) -> bool {
    header.magic == Magic::Native && topic.config.rules().timestamp_before_ms_max < i64::MAX
}

/// Returns the append time if the topic wants one, else [`NO_STAMP`].
fn log_append_ms(topic: &Topic, now_ms: i64) -> i64 {
    if topic.config.rules().is_log_append_time { now_ms } else { NO_STAMP }
}

/// Returns the header that the stored batch gets.
fn stamp(header: BatchHeader, batch: &[u8], inspected: &Inspection, log_append_ms: i64) -> BatchHeader {
    if log_append_ms != NO_STAMP {
        return with_append_time(&header, batch, log_append_ms);
    }

    // Some producers do not set this field, but the index and every lookup by time use it.
    let newest = inspected.newest_timestamp;
    if newest == header.max_timestamp { header } else { with_max_timestamp(&header, batch, newest) }
}

/// Logs the reason why a batch is malformed, and returns the error for its client.
pub(crate) fn refused(error: &BatchError) -> ErrorCode {
    tracing::debug!(%error, "a batch was refused");
    error_map::of_batch(error)
}
