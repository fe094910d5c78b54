//! The fast path for produce requests, which dispatches a whole request in one turn or leaves it untouched.

use std::cell::{RefCell, RefMut};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_protocol::access::Operation;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::kafka::range_in;
use ouzel_protocol::records::Inspection;
use ouzel_protocol::{BatchHeader, ErrorCode};
use ouzel_storage::CodecRunner;

use super::{
    check, log_append_ms, min_insync_replicas, needs_oldest_timestamp, record_rules, stamp, transactional_producer,
};
use crate::connection::Connection;
use crate::limits::INLINE_PARTITION_COUNT_MAX;
use crate::partitions::dispatched_batch::DispatchedBatch;
use crate::partitions::inspection::InlineInspector;
use crate::partitions::leader::PartitionLeader;
use crate::partitions::produce_queues::{
    DispatchedProduce, PartitionAppend, PendingProduce, ProduceConnection, respond_when_produced,
};
use crate::requests::partition_requests::{CheckedBatch, PartitionRef};
use crate::shard::state::ShardState;

/// Distance between the batch that is appended and the one whose memory is prefetched, in batches. The batches of a
/// request may belong to as many partitions, and none of these may be in the core's cache.
const LOOK_AHEAD: usize = 8;

/// A batch of a request that is read in the receive buffer.
struct Target {
    /// The position of the batch in the request's body.
    batch: Range<usize>,
    topic: Arc<Topic>,
    partition: PartitionLeader,
    inspected: Inspection,
}

/// The memory of one shard for the list of [`Targets`].
#[derive(Default)]
pub(crate) struct TargetScratch(RefCell<Vec<Target>>);

/// The batches of a request that can be dispatched without waiting. Empties the list when it is dropped.
pub(crate) struct Targets<'s> {
    list: RefMut<'s, Vec<Target>>,
    bytes: usize,
}

impl Drop for Targets<'_> {
    fn drop(&mut self) {
        self.list.clear();
    }
}

impl<'s> Targets<'s> {
    pub(crate) fn new(scratch: &'s TargetScratch) -> Self {
        let list = scratch.0.borrow_mut();
        assert!(list.is_empty(), "the last request has left no target");
        Self { list, bytes: 0 }
    }

    /// Adds a batch of `body`. Returns false if this shard does not own or know its partition, if its replica set has
    /// no capacity, if the client may not write now, or if the request is too large for one turn.
    pub(crate) fn add(&mut self, connection: &Connection, at: PartitionRef, body: &[u8], batch: &[u8]) -> bool {
        let state = &connection.state;
        if connection.gate.check_topic(Operation::Write, at.topic_id).is_err() {
            return false;
        }
        if self.list.len() == INLINE_PARTITION_COUNT_MAX || body.len() > CodecRunner::SHARD_BATCH_BYTES_MAX {
            return false;
        }

        let Ok((owned, topic)) = state.topics.owned_with_topic(at) else { return false };
        let Ok(partition) = PartitionLeader::of(state, at, owned) else { return false };
        let Some(journal_bytes) = partition.journal_bytes(batch.len()) else { return false };
        let Some(range) = range_in(body, batch) else { return false };

        self.bytes += journal_bytes;
        self.list.push(Target { batch: range, topic, partition, inspected: Inspection::default() });
        true
    }

    /// Inspects the records of all batches. Returns false if that takes longer than a slice, if a batch is malformed,
    /// has an invalid record, needs a pass for its oldest timestamp, must be compressed again, or needs a verification.
    fn inspect(&mut self, state: &ShardState, body: &[u8], now_ms: i64) -> bool {
        let mut inspector = InlineInspector::new(state);
        self.list.iter_mut().all(|target| {
            let batch = &body[target.batch.clone()];
            let rules = target.topic.config.rules();
            let Ok(header) = parse_header(batch) else { return false };
            if rules.compression().is_some_and(|(codec, _)| header.codec() != Ok(codec))
                || needs_oldest_timestamp(&target.topic, &header)
                || transactional_producer(&header).is_some()
            {
                return false;
            }

            let Some(inspected) = inspector.inspect(&header, batch, rules.compaction.is_some()) else { return false };
            target.inspected = inspected;
            inspected.fault(&record_rules(&target.topic, now_ms)).is_none()
        })
    }
}

/// Dispatches a request if there is capacity for its batches and they are quickly checked. Otherwise returns the
/// request, and nothing has happened to it. `parse` checks the protocol's rules for the bytes of a batch, except its
/// records.
pub(crate) fn try_dispatch<C: ProduceConnection>(
    connection: &Rc<C>,
    mut pending: PendingProduce<C::Request>,
    mut targets: Targets<'_>,
    body: &[u8],
    parse: impl Fn(&[u8]) -> Result<BatchHeader, ErrorCode>,
) -> Option<PendingProduce<C::Request>> {
    let state = &connection.state;
    let Some(mut reservation) = state.store.try_reserve(targets.bytes) else { return Some(pending) };
    let now_ms = state.shard.wall_ms();
    if !targets.inspect(state, body, now_ms) {
        return Some(pending);
    }

    let mut appends = connection.producing().appends();
    // The clocks are read once for all batches, because reading them costs as much as a small append.
    let taken = state.shard.now();
    let holder = &connection.gate.holder();
    let mut coming = targets.list.iter();
    coming.by_ref().take(LOOK_AHEAD).for_each(|target| target.partition.expect_append(target.batch.len()));

    for Target { batch, topic, partition, inspected } in &*targets.list {
        if let Some(target) = coming.next() {
            target.partition.expect_append(target.batch.len());
        }

        let at = partition.at;
        let bytes = &body[batch.clone()];
        let reserved = partition.reserve_from(&mut reservation, bytes.len());
        let batch = match check(state, topic, bytes).and_then(|()| parse(bytes)) {
            Ok(header) => {
                let log_append_ms = log_append_ms(topic, now_ms);
                let header = stamp(header, bytes, inspected, log_append_ms);
                let checked = CheckedBatch {
                    header: &header,
                    bytes,
                    holder,
                    min_insync_replicas: min_insync_replicas(topic, pending.acks),
                    durability: topic.config.rules().durability,
                    log_append_ms,
                    protocol: None,
                };
                match partition.try_append(state, reserved, checked, taken) {
                    Ok(batch) => batch,
                    Err(error) => DispatchedBatch::refused_by_owner(state, at, holder, &header, error, taken),
                }
            }
            Err(error) => DispatchedBatch::refused(error, taken),
        };
        appends.push(PartitionAppend { at, bytes: bytes.len(), batch, invalid_records: Box::default() });
    }

    if !targets.list.is_empty() {
        connection.keep_payment();
    }
    drop(targets);

    let appended = state.shard.now();
    for append in &mut appends {
        append.batch.outcome = append.batch.outcome.appended_at(appended);
    }

    // The batches were copied, so the body's memory can be released.
    pending.resources.body = None;
    let dispatched = DispatchedProduce { pending, appends, remote: Vec::new(), _compressed: Vec::new() };
    respond_when_produced(connection, dispatched);
    None
}
