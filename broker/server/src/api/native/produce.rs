//! Handles the native Produce. `partitions/produce.rs` does the work and explains the two moments of a request,
//! *dispatched* and *produced*.
//!
//! In a replicated partition, both `acks=1` and `acks=all` wait for a majority of the replicas, and `acks=all` also
//! requires `min.insync.replicas` copies. With `acks=0` there is no response, so the only way to report an error is to
//! close the connection.
//!
//! `timeout_ms` does not limit the append. A replicated batch gets its deadline from `replication/proposals.rs`, and an
//! unreplicated one either reaches this node's disk or fails immediately because the log is poisoned.

use std::pin::pin;
use std::rc::Rc;

use ouzel_protocol::native::{
    Api, FrameHeader, ProduceResponse, ProduceResult, ProduceView, StageTimings, append_response, response_frame,
};
use ouzel_protocol::{BatchHeader, ErrorCode, check_produced};
use ouzel_runtime::Instant;

use crate::api::native::connection::NativeConnection;
use crate::connection::Connection;
use crate::connection::request::{ReceivedRequest, Request};
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::produce::{self, Batch, Targets, refused};
use crate::partitions::produce_queues::{PartitionAppend, PendingProduce, ProduceConnection, ProduceQueues};
use crate::requests::paced::{Paced, pace_partitions};
use crate::requests::partition_requests::{AppendOutcome, PartitionRef, TransactionProtocol};
use crate::shard::work_memory::Growth;

/// The part of a request that its response needs.
pub(crate) struct ProduceContext {
    header: FrameHeader,
    wants_timings: bool,
}

impl ProduceConnection for NativeConnection {
    type Request = ProduceContext;

    fn producing(&self) -> &ProduceQueues<ProduceContext> {
        &self.producing
    }

    fn transaction_protocol(_: &ProduceContext) -> TransactionProtocol {
        TransactionProtocol::Implicit
    }

    async fn respond(&self, pending: PendingProduce<ProduceContext>, appends: &[PartitionAppend]) {
        let PendingProduce { acks, received, resources, request: ProduceContext { header, wants_timings } } = pending;
        if acks == 0 {
            return;
        }

        let started = resources.started;
        let timings =
            wants_timings.then(|| stage_timings(started, received, appends.iter().map(PartitionAppend::outcome)));
        let results = appends.iter().map(|append| result(append.at, append.outcome()));

        if appends.len() > limits::INLINE_PARTITION_COUNT_MAX {
            let results = results.collect_paced().await.into_iter();
            let encode = move |out: &mut Vec<u8>| ProduceResponse::encode_results(out, timings, results);
            let frame =
                self.state.shard.offload(async move { response_frame(Api::Produce, header.correlation, encode) });
            return Connection::respond(self, frame.await, resources);
        }

        self.respond_with(resources, |out| {
            append_response(out, Api::Produce, header.correlation, |out| {
                ProduceResponse::encode_results(out, timings, results);
                0
            });
        });
    }
}

/// Dispatches a request if `partitions/produce/inline.rs` can do that without waiting. Otherwise returns the request.
pub(crate) fn try_dispatch(
    connection: &Rc<NativeConnection>,
    mut incoming: ReceivedRequest<FrameHeader>,
    body: &[u8],
) -> Result<Option<ReceivedRequest<FrameHeader>>, ConnectionError> {
    let view = ProduceView::parse(body)?;
    connection.check_awaited(view.acks != 0, view.timeout_ms)?;
    let Some(work) = connection.state.memory.work.try_grant(work_bytes(&view)) else { return Ok(Some(incoming)) };
    incoming.resources.work = work;

    let mut targets = Targets::new(&connection.scratch.targets);
    for partition_request in view.partitions() {
        let at = PartitionRef { topic_id: partition_request.topic_id, partition: partition_request.partition };
        if !targets.add(connection, at, body, partition_request.batch) {
            return Ok(Some(incoming));
        }
    }

    let pending = pending_produce(incoming, view.acks, view.timings);
    let left = produce::try_dispatch(connection, pending, targets, body, parse);
    Ok(left.map(|PendingProduce { received, resources, request, .. }| ReceivedRequest {
        header: request.header,
        received,
        resources,
    }))
}

/// Dispatches any produce request.
pub(crate) async fn dispatch(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let Request { header, body, received, mut resources } = request;
    let view = ProduceView::parse(&body)?;
    connection.check_awaited(view.acks != 0, view.timeout_ms)?;
    pace_partitions(view.partition_count).await;

    let headers = view.partitions().filter_map(|row| ouzel_protocol::batch::parse_header(row.batch).ok());
    let parked_bytes = headers.filter(BatchHeader::is_transactional).count() * limits::PARKED_BATCH_BYTES;
    match connection.state.memory.work.grant(work_bytes(&view) + parked_bytes, Growth::Fixed).await {
        Ok(work) => resources.work = work,
        Err(error) if view.acks == 0 => return Err(ConnectionError::OverBudget(error.to_string())),
        Err(error) => {
            connection.refuse_over_budget(&header, error, resources);
            return Ok(());
        }
    }

    let pending = pending_produce(ReceivedRequest { header, received, resources }, view.acks, view.timings);
    let rows = view.partitions().map(|partition_request| Batch {
        at: PartitionRef { topic_id: partition_request.topic_id, partition: partition_request.partition },
        bytes: body.slice_ref(partition_request.batch),
        refused: None,
    });
    let mut batches = Vec::with_capacity(view.partition_count);
    rows.for_each_paced(|batch| batches.push(batch)).await;
    drop(body);

    connection.while_producing(pending.acks, pin!(produce::dispatch(connection, pending, batches, parse))).await
}

fn work_bytes(produce: &ProduceView<'_>) -> usize {
    produce.partition_count * limits::PRODUCE_PARTITION_BYTES
}

fn pending_produce(
    incoming: ReceivedRequest<FrameHeader>,
    acks: i8,
    wants_timings: bool,
) -> PendingProduce<ProduceContext> {
    let ReceivedRequest { header, received, resources } = incoming;
    PendingProduce { acks, received, resources, request: ProduceContext { header, wants_timings } }
}

/// Checks a batch by the rules of the native protocol.
fn parse(batch: &[u8]) -> Result<BatchHeader, ErrorCode> {
    check_produced(batch).map_err(|error| refused(&error))
}

fn result(at: PartitionRef, outcome: &AppendOutcome) -> ProduceResult {
    ProduceResult {
        topic_id: at.topic_id,
        partition: at.partition,
        error: outcome.error,
        base_offset: outcome.base_offset,
        leader_epoch: outcome.leader_epoch,
        durability: outcome.durability,
        log_start: outcome.log_start,
    }
}

/// Returns the stages of the slowest partition. They follow one another, so their sum is the time that the request took
/// on this node.
fn stage_timings<'a>(
    started: Instant,
    received: Instant,
    outcomes: impl Iterator<Item = &'a AppendOutcome>,
) -> StageTimings {
    let micros =
        |from: Instant, to: Instant| u32::try_from(to.saturating_duration_since(from).as_micros()).unwrap_or(u32::MAX);
    let slowest = outcomes.map(|outcome| outcome.times).max_by_key(|times| times.committed);
    let (taken, appended, committed) =
        slowest.map_or((received, received, received), |times| (times.taken, times.appended, times.committed));

    StageTimings {
        received_us: micros(started, received),
        queued_us: micros(received, taken),
        appended_us: micros(taken, appended),
        committed_us: micros(appended, committed),
    }
}
