//! Holds a connection's produce requests between dispatch and acknowledgement, and sends each response once its batches
//! have reached their durability level. It serves both protocols and runs on the connection's shard.
//!
//! A shard's batches reach a durability level in journal order, so each level needs only a FIFO queue and one task that
//! waits for the request at its front. Requests with batches for other shards have a separate queue. The lists of
//! appends are reused from one request to the next.

use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::rc::Rc;

use ouzel_broker_core::LargestBatch;
use ouzel_protocol::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX};
use ouzel_protocol::records::InvalidRecord;
use ouzel_protocol::{Durability, ErrorCode};
use ouzel_runtime::Instant;
use ouzel_runtime::remote_oneshot::Receiver;
use smallvec::SmallVec;

use crate::connection::Connection;
use crate::connection::request::RequestResources;
use crate::connection::work_queue::WorkQueue;
use crate::limits::WORK_FREE_BYTES;
use crate::net::connection_error::ConnectionError;
use crate::partitions::dispatched_batch::{DispatchedBatch, PendingAck, produced};
use crate::requests::paced::pace_partitions;
use crate::requests::partition_requests::{AppendOutcome, BatchList, PartitionRef, TransactionProtocol};
use crate::shard::connection_memory::BodyGrant;
use crate::shard::state::ShardState;

/// Returns whether a connection that keeps `count` lists for its next requests may keep one more, with `bytes` of
/// memory. A deep pipeline needs many small lists.
pub(crate) fn may_keep_spare(count: usize, bytes: usize) -> bool {
    (count < 8 && bytes <= WORK_FREE_BYTES) || (count < 64 && bytes <= 4 * size_of::<PartitionAppend>())
}

/// A connection as its produce requests see it.
pub(crate) trait ProduceConnection: Deref<Target = Connection> + 'static {
    /// The fields of a request that only its protocol's response needs.
    type Request;

    fn producing(&self) -> &ProduceQueues<Self::Request>;

    /// Returns the protocol of the transactional batches in a request.
    fn transaction_protocol(request: &Self::Request) -> TransactionProtocol;

    /// Sends the response to a request whose outcomes are all final. There is no response if `acks` is 0.
    async fn respond(&self, request: PendingProduce<Self::Request>, appends: &[PartitionAppend]);
}

/// A produce request without its batches.
pub(crate) struct PendingProduce<R> {
    /// 0 if the client wants no response, -1 if `min.insync.replicas` applies.
    pub(crate) acks: i8,
    /// Time at which the last byte was read.
    pub(crate) received: Instant,
    pub(crate) resources: RequestResources,
    pub(crate) request: R,
}

/// One batch of a request with its outcome.
#[derive(Debug)]
pub(crate) struct PartitionAppend {
    pub(crate) at: PartitionRef,
    /// Size of the batch as the client sent it.
    pub(crate) bytes: usize,
    pub(crate) batch: DispatchedBatch,
    /// The records for which the batch was refused, as far as they are known.
    pub(crate) invalid_records: Box<[InvalidRecord]>,
}

impl PartitionAppend {
    pub(crate) fn outcome(&self) -> &AppendOutcome {
        &self.batch.outcome
    }

    /// Returns the reason why the batch was refused, with the topic's limit if that is the reason.
    pub(crate) fn refusal(&self, state: &ShardState) -> String {
        let image = state.topics.image();
        let sizes = state.memory.size_limits;
        let error = self.outcome().error;
        let bytes = self.bytes;
        let topic = image.topic(self.at.topic_id).filter(|_| error != ErrorCode::TopicAuthorizationFailed);
        let Some(topic) = topic else { return error.to_string() };
        let name = &topic.name;
        let limit = topic.config.rules().message_bytes_max as usize;
        match error {
            ErrorCode::MessageTooLarge if bytes > limit && bytes <= state.batch_bytes_max() => format!(
                "the batch is {bytes} bytes, but max.message.bytes of topic {name} is {limit}; send smaller batches, \
                 or raise that setting"
            ),
            // The batches of a request above the limit are discarded as they arrive.
            ErrorCode::MessageTooLarge if bytes == 0 => format!(
                "the request exceeds {} bytes, a limit derived from the broker's memory.bytes.max; send smaller \
                 requests, or raise that setting",
                sizes.request_bytes_max
            ),
            ErrorCode::MessageTooLarge if bytes > state.batch_bytes_max() => match image.largest_batch() {
                Some(LargestBatch { bytes: largest, node, setting }) if largest < BATCH_BYTES_MAX => format!(
                    "the batch is {bytes} bytes, but this cluster accepts at most {largest}; send smaller batches, or \
                     raise {setting} on node {node}"
                ),
                _ => format!("the batch is {bytes} bytes, but on this broker {sizes}; send smaller batches"),
            },
            ErrorCode::MessageTooLarge => format!(
                "the batch of {bytes} bytes is too large for topic {name} after decompression or recompression: this \
                 broker allows up to {} bytes decompressed (derived from memory.bytes.max) and up to {} stored; send \
                 smaller batches",
                state.memory.work.unpacked_bytes_max().min(DECOMPRESSED_BYTES_MAX),
                limit.min(state.batch_bytes_max())
            ),
            ErrorCode::InvalidTopic => format!("topic {name} is internal, and only the broker writes to it"),
            _ => error.to_string(),
        }
    }
}

impl AsMut<DispatchedBatch> for PartitionAppend {
    fn as_mut(&mut self) -> &mut DispatchedBatch {
        &mut self.batch
    }
}

/// The batches of a request that one other shard appends.
pub(crate) struct RemoteAppend {
    /// Their indices in the request.
    pub(crate) indices: BatchList<usize>,
    pub(crate) outcomes: Receiver<BatchList<AppendOutcome>>,
}

/// A dispatched request.
pub(crate) struct DispatchedProduce<R> {
    pub(crate) pending: PendingProduce<R>,
    pub(crate) appends: Vec<PartitionAppend>,
    pub(crate) remote: SmallVec<RemoteAppend, 1>,
    /// Memory of batches that were compressed again, until the other shards have them.
    pub(crate) _compressed: Vec<BodyGrant>,
}

/// Indices of a connection's queues: one for each durability level, and one for requests with batches of other shards.
/// A request goes into the last queue that any of its batches needs.
const WRITTEN: usize = 0;
const REPLICATED: usize = 1;
const DISK: usize = 2;
const REMOTE: usize = 3;

/// The queues of one connection.
pub(crate) struct ProduceQueues<R> {
    queues: [WorkQueue<DispatchedProduce<R>>; 4],
    /// Requests that are in a queue, or have been taken from it and are waiting for their batches.
    in_flight_count: Cell<u32>,
    spare: RefCell<Vec<Vec<PartitionAppend>>>,
}

impl<R> Default for ProduceQueues<R> {
    fn default() -> Self {
        Self { queues: Default::default(), in_flight_count: Cell::new(0), spare: RefCell::default() }
    }
}

impl<R> ProduceQueues<R> {
    /// Returns an empty list of appends, a used one if possible.
    pub(crate) fn appends(&self) -> Vec<PartitionAppend> {
        self.spare.borrow_mut().pop().unwrap_or_default()
    }

    /// Queues a request after the connection's earlier ones. Returns the index of its queue if no task is serving that
    /// queue yet.
    fn push(&self, request: DispatchedProduce<R>) -> Option<usize> {
        let queue_of = |append: &PartitionAppend| match &append.batch.ack {
            None => WRITTEN,
            Some(PendingAck::Journal(ack)) if ack.durability() == Durability::Written => WRITTEN,
            Some(PendingAck::Receipts(..)) => REPLICATED,
            Some(_) => DISK,
        };
        let index = if request.remote.is_empty() {
            request.appends.iter().map(queue_of).max().unwrap_or(WRITTEN)
        } else {
            REMOTE
        };
        self.in_flight_count.update(|count| count + 1);
        self.queues[index].push(request).then_some(index)
    }

    /// Keeps a list of appends for a later request.
    fn give_back(&self, mut appends: Vec<PartitionAppend>) {
        let mut spare = self.spare.borrow_mut();
        if may_keep_spare(spare.len(), appends.capacity() * size_of::<PartitionAppend>()) {
            appends.clear();
            spare.push(appends);
        }
    }

    /// Drops the queued requests without a response. Their batches are in the log all the same.
    pub(crate) fn close(&self) {
        self.queues.iter().for_each(WorkQueue::close);
    }
}

/// Queues a dispatched request. Its response is sent when its batches have reached their durability level.
pub(crate) fn respond_when_produced<C: ProduceConnection>(
    connection: &Rc<C>,
    mut request: DispatchedProduce<C::Request>,
) {
    // The outcomes of other shards are not known yet.
    let remote =
        request.remote.iter().flat_map(|remote| &remote.indices).filter_map(|index| request.appends.get(*index));
    let accepted = request.appends.iter().filter(|append| append.outcome().error.is_none()).chain(remote);
    let bytes = accepted.map(|append| append.bytes).sum();
    connection.move_to_bulk(&mut request.pending.resources, bytes);
    connection.coalesce_reads(request.pending.received, bytes, connection.producing().in_flight_count.get());

    if let Some(queue) = connection.producing().push(request) {
        let connection = Rc::clone(connection);
        connection.state.shard.clone().spawn(async move { serve(&*connection, queue).await });
    }
}

/// Finishes the requests of one queue, one after the other, until the connection ends.
async fn serve<C: ProduceConnection>(connection: &C, queue: usize) {
    let queues = connection.producing();
    connection.state.shard.name_turn("Produce");
    while let Some(request) = queues.queues[queue].next().await {
        let DispatchedProduce { mut pending, mut appends, remote, _compressed } = request;
        connection.rank_task();
        let state = &connection.state;
        produced(state, &mut appends).await;
        pace_partitions(appends.len()).await;
        let has_hopped = !remote.is_empty();
        for RemoteAppend { indices, outcomes } in remote {
            let gone = || {
                std::iter::repeat_n(
                    AppendOutcome::refused(ErrorCode::ShardUnavailable, state.shard.now()),
                    indices.len(),
                )
                .collect()
            };
            let outcomes = outcomes.await.unwrap_or_else(|_| gone());
            for (index, outcome) in indices.iter().zip(outcomes) {
                if let Some(append) = appends.get_mut(*index) {
                    append.batch.outcome = outcome;
                }
            }
        }
        pace_partitions(appends.len()).await;
        queues.in_flight_count.update(|count| count - 1);
        let times = (pending.resources.started, pending.received);
        pending.resources.committed =
            state.metrics.produced(times, has_hopped, appends.iter().map(PartitionAppend::outcome));
        let refused = appends.iter().map(|append| append.outcome().error).find(|error| !error.is_none());
        match refused {
            Some(error) if pending.acks == 0 => connection.fail(&ConnectionError::Unacknowledged(error)),
            _ => connection.respond(pending, &appends).await,
        }
        pace_partitions(appends.len()).await;
        queues.give_back(appends);
    }
}
