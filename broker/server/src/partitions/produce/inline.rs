//! The fast path for produce requests, which dispatches a whole request in one turn or leaves it untouched. It reads
//! the batches in the receive buffer, appends those of this shard without allocating, and copies each of the others
//! once for its owner. Kafka clients don't know about shards, so on a large host nearly all of their batches hop.

use std::cell::{RefCell, RefMut};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ouzel_broker_core::Topic;
use ouzel_protocol::access::Operation;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::range_in;
use ouzel_protocol::records::Inspection;
use ouzel_protocol::{BatchHeader, ErrorCode, ShardIndex};
use ouzel_runtime::counting;
use ouzel_storage::CodecRunner;
use smallvec::SmallVec;

use super::{
    OwnerBatches, check, log_append_ms, min_insync_replicas, needs_oldest_timestamp, record_rules, refuse, stamp,
    transactional_producer,
};
use crate::connection::Connection;
use crate::limits::INLINE_PARTITION_COUNT_MAX;
use crate::partitions::dispatched_batch::DispatchedBatch;
use crate::partitions::inspection::InlineInspector;
use crate::partitions::leader::PartitionLeader;
use crate::partitions::produce_queues::{
    DispatchedProduce, PartitionAppend, PendingProduce, ProduceConnection, respond_when_produced,
};
use crate::requests::partition_requests::{AppendRequest, CheckedBatch, PartitionRef};
use crate::shard::state::ShardState;

/// Distance between the batch that is appended and the one whose memory is prefetched, in batches. The batches of a
/// request may belong to as many partitions, and none of these may be in the core's cache.
const LOOK_AHEAD: usize = 8;

/// A batch of a request that is read in the receive buffer.
struct Target {
    /// The position of the batch in the request's body.
    batch: Range<usize>,
    at: PartitionRef,
    topic: Arc<Topic>,
    owner: Owner,
    inspected: Inspection,
}

/// The shard that appends a batch.
enum Owner {
    Local(PartitionLeader),
    Remote(ShardIndex),
}

impl Target {
    /// Prefetches the memory that a local append will touch.
    fn expect_append(&self) {
        if let Owner::Local(partition) = &self.owner {
            partition.expect_append(self.batch.len());
        }
    }
}

/// The memory of one shard for the list of [`Targets`].
#[derive(Default)]
pub(crate) struct TargetScratch(RefCell<Vec<Target>>);

/// The batches of a request that can be dispatched without waiting. Empties the list when it is dropped.
pub(crate) struct Targets<'s> {
    list: RefMut<'s, Vec<Target>>,
    /// The capacity that the batches need in this shard's journal.
    journal_bytes: usize,
    /// The size of the batches for other shards.
    remote_bytes: usize,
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
        Self { list, journal_bytes: 0, remote_bytes: 0 }
    }

    /// Adds a batch of `body`. Returns false if this node does not lead or know its partition, if its replica set on
    /// this shard has no capacity, if the client may not write now, or if the request is too large for one turn.
    pub(crate) fn add(&mut self, connection: &Connection, at: PartitionRef, body: &[u8], batch: &[u8]) -> bool {
        let state = &connection.state;
        if connection.gate.check_topic(Operation::Write, at.topic_id).is_err() {
            return false;
        }
        if self.list.len() == INLINE_PARTITION_COUNT_MAX || body.len() > CodecRunner::SHARD_BATCH_BYTES_MAX {
            return false;
        }

        let Ok((partition, topic)) = state.topics.led_by_node(at) else { return false };
        // The general path first makes sure that the mirror hasn't been promoted.
        if topic.is_mirror() {
            return false;
        }
        let Some(range) = range_in(body, batch) else { return false };
        let owner = if partition.shard == state.index {
            let Ok(leader) = PartitionLeader::of(state, at, partition) else { return false };
            let Some(journal_bytes) = leader.journal_bytes(batch.len()) else { return false };
            self.journal_bytes += journal_bytes;
            Owner::Local(leader)
        } else {
            self.remote_bytes += batch.len();
            Owner::Remote(partition.shard)
        };

        self.list.push(Target { batch: range, at, topic, owner, inspected: Inspection::default() });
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
    // The general path shares a body that has memory of its own with the owners, which is cheaper than copying it.
    if targets.remote_bytes > 0 && pending.resources.body.is_some() {
        return Some(pending);
    }

    let Some(mut reservation) = state.store.try_reserve(targets.journal_bytes) else { return Some(pending) };
    let now_ms = state.shard.wall_ms();
    if !targets.inspect(state, body, now_ms) {
        return Some(pending);
    }

    // The batches are about to be copied, so only those for other shards need memory from now on.
    if targets.remote_bytes == 0 {
        pending.resources.body = None;
    } else {
        let Some(permits) = connection.try_reserve_body(targets.remote_bytes) else { return Some(pending) };
        pending.resources.body = Some(permits);
    }

    let mut appends = connection.producing().appends();
    let mut owners = SmallVec::new();
    // The clocks are read once for all batches, because reading them costs as much as a small append.
    let taken = state.shard.now();
    let holder = &connection.gate.holder();
    let mut coming = targets.list.iter();
    coming.by_ref().take(LOOK_AHEAD).for_each(Target::expect_append);

    for Target { batch, at, topic, owner, inspected } in &*targets.list {
        if let Some(target) = coming.next() {
            target.expect_append();
        }

        let at = *at;
        let bytes = &body[batch.clone()];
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
                match owner {
                    Owner::Local(partition) => {
                        let reserved = partition.reserve_from(&mut reservation, bytes.len());
                        partition.try_append(state, reserved, checked, taken).unwrap_or_else(|error| {
                            DispatchedBatch::refused_by_owner(state, at, holder, &header, error, taken)
                        })
                    }
                    Owner::Remote(shard) => {
                        batches_for(&mut owners, *shard).push(appends.len(), copy_for_owner(at, checked));
                        DispatchedBatch::unanswered(taken)
                    }
                }
            }
            Err(error) => refuse(connection, at, parse_header(bytes).ok(), error),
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

    let remote = owners.into_iter().map(|batches| batches.send(state)).collect();
    respond_when_produced(connection, DispatchedProduce { pending, appends, remote, _compressed: Vec::new() });
    None
}

/// Returns the list for an owner, which is added if this is its first batch.
fn batches_for(owners: &mut SmallVec<OwnerBatches, 1>, shard: ShardIndex) -> &mut OwnerBatches {
    let index = owners.iter().position(|owner| owner.shard == shard).unwrap_or_else(|| {
        owners.push(OwnerBatches::with_capacity(shard, 0));
        owners.len() - 1
    });
    &mut owners[index]
}

/// Copies a batch out of the receive buffer, so that it can be sent to another shard.
fn copy_for_owner(at: PartitionRef, batch: CheckedBatch<'_>) -> AppendRequest {
    counting::copied(batch.bytes.len());
    AppendRequest {
        at,
        header: *batch.header,
        batch: Bytes::copy_from_slice(batch.bytes),
        min_insync_replicas: batch.min_insync_replicas,
        durability: batch.durability,
        log_append_ms: batch.log_append_ms,
        protocol: batch.protocol,
        refused_before: None,
        holder: if batch.header.producer().is_some() { batch.holder.clone() } else { Holder::UNKNOWN },
    }
}
