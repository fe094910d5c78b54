//! Handles the native Fetch. Records that are already in this shard's memory are served by `partitions/local_fetch.rs`,
//! and all other reads and long polls by `partitions/fetch.rs`.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::IsolationLevel;
use ouzel_protocol::native::{
    FetchPartition, FetchResultHeader, FetchView, FrameHeader, append_fetch_response, append_fetch_trailer,
};
use ouzel_runtime::{Instant, Outgoing};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::{ReceivedRequest, Request, RequestResources};
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::fetch::{Collected, FetchLimits, collect};
use crate::partitions::local_fetch::{LocalResult, gather};
use crate::partitions::log::Viewer;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{PartitionRef, ReadOutcome, ReadRequest};
use crate::shard::work_memory::Growth;

/// Handles a fetch if all of its records are in this shard's memory and they are enough for a response. Otherwise
/// returns the request.
pub(crate) fn try_handle(
    connection: &Rc<NativeConnection>,
    request: ReceivedRequest<FrameHeader>,
    body: &[u8],
) -> Result<Option<ReceivedRequest<FrameHeader>>, ConnectionError> {
    let fetch = FetchView::parse(body)?;
    let Some(work) = connection.state.memory.work.try_grant(work_bytes(&fetch)) else { return Ok(Some(request)) };

    let reads = fetch.partitions().map(|partition_request| read_request(&partition_request));
    let fetch_limits = fetch_limits(
        connection,
        (fetch.min_bytes, fetch.max_bytes),
        (fetch.max_wait_ms, request.received),
        fetch.isolation,
    );
    let Some((mut gathered, permit)) =
        gather(connection, &connection.scratch.fetch_results, reads, &fetch_limits, |_| true)
    else {
        return Ok(Some(request));
    };

    let ReceivedRequest { header, mut resources, .. } = request;
    resources.body = None;
    resources.records = Some(permit);
    resources.work = work;

    let gathered = &mut *gathered;
    let to_header = |&LocalResult { at, error, offsets, records_bytes }: &LocalResult| FetchResultHeader {
        topic_id: at.topic_id,
        partition: at.partition,
        error,
        high_watermark: offsets.high_watermark,
        log_start: offsets.log_start,
        records_bytes,
    };
    respond(connection, header, resources, (gathered.results.iter().map(to_header), &[]), |out| {
        gathered.pieces.drain(..).for_each(|piece| out.share(piece));
    });
    Ok(None)
}

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let Request { header, body, received, mut resources, .. } = request;
    let fetch = FetchView::parse(&body)?;
    match connection.state.memory.work.grant(work_bytes(&fetch), Growth::Fixed).await {
        Ok(work) => resources.work = work,
        Err(error) => {
            connection.refuse_over_budget(&header, error, resources);
            return Ok(());
        }
    }

    let mut reads = Vec::with_capacity(fetch.partition_count);
    fetch.partitions().for_each_paced(|partition| reads.push(read_request(&partition))).await;
    let isolation = fetch.isolation;
    let fetch_limits =
        fetch_limits(connection, (fetch.min_bytes, fetch.max_bytes), (fetch.max_wait_ms, received), isolation);

    drop(body);
    // A long poll must not keep the memory of its request.
    resources.body = None;

    let Collected { outcomes, permit, .. } = collect(connection, &reads, fetch_limits).await?;
    resources.records = Some(permit);

    if reads.len() <= limits::INLINE_PARTITION_COUNT_MAX {
        let trailer = trailer(&outcomes, isolation);
        respond(connection, header, resources, (result_headers(&reads, &outcomes), &trailer), |out| {
            outcomes.iter().flat_map(|outcome| &outcome.records).for_each(|piece| out.push(piece.clone()));
        });
        return Ok(());
    }

    let encode = async move {
        let trailer = trailer(&outcomes, isolation);
        let mut table = Vec::new();
        append_fetch_response(&mut table, header.correlation, result_headers(&reads, &outcomes), trailer.len());
        let records: Vec<_> = outcomes.into_iter().flat_map(|outcome| outcome.records).collect();
        (table.into_boxed_slice(), records, trailer.into_boxed_slice())
    };
    let (table, records, trailer) = connection.state.shard.offload(encode).await;

    let resources = resources.with_response(&connection.state, table.len() + trailer.len());
    connection.responses.push(|out| {
        out.push(table.into());
        records.into_iter().for_each(|piece| out.push(piece));
        out.push(trailer.into());
        resources
    });
    Ok(())
}

fn result_headers(
    reads: &[ReadRequest],
    outcomes: &[ReadOutcome],
) -> impl ExactSizeIterator<Item = FetchResultHeader> + Clone {
    reads.iter().zip(outcomes).map(|(read, outcome)| FetchResultHeader {
        topic_id: read.at.topic_id,
        partition: read.at.partition,
        error: outcome.error,
        high_watermark: outcome.high_watermark,
        log_start: outcome.log_start,
        records_bytes: outcome.bytes(),
    })
}

fn trailer(outcomes: &[ReadOutcome], isolation: IsolationLevel) -> Vec<u8> {
    let mut trailer = Vec::new();
    for (index, outcome) in outcomes.iter().enumerate() {
        append_fetch_trailer(&mut trailer, index, (outcome.end(isolation), outcome.high_watermark), &outcome.aborted);
    }
    trailer
}

/// Returns the read of one partition. A native client names no leader epoch, because it never looks for a truncation.
fn read_request(partition_request: &FetchPartition) -> ReadRequest {
    ReadRequest {
        at: PartitionRef { topic_id: partition_request.topic_id, partition: partition_request.partition },
        offset: partition_request.offset,
        bytes_max: partition_request.max_bytes as usize,
        leader_epoch: None,
    }
}

fn work_bytes(fetch: &FetchView<'_>) -> usize {
    fetch.partition_count * limits::FETCH_PARTITION_BYTES
}

fn fetch_limits(
    connection: &NativeConnection,
    (bytes_min, bytes_max): (u32, u32),
    (wait_ms, received): (u32, Instant),
    isolation: IsolationLevel,
) -> FetchLimits {
    let deadline = received + Duration::from_millis(wait_ms.min(limits::FETCH_WAIT_MS_MAX).into());
    FetchLimits {
        bytes_min: bytes_min as usize,
        bytes_max,
        deadline,
        viewer: Viewer { client: connection.peer, rack: connection.rack.get(), isolation },
    }
}

/// Sends a response. `records` appends the records of all partitions.
fn respond(
    connection: &NativeConnection,
    header: FrameHeader,
    resources: RequestResources,
    (results, trailer): (impl ExactSizeIterator<Item = FetchResultHeader> + Clone, &[u8]),
    records: impl FnOnce(&mut Outgoing),
) {
    connection.responses.push(|out| {
        let before = out.len();
        out.write(|out| append_fetch_response(out, header.correlation, results, trailer.len()));
        let own_bytes = out.len() - before + trailer.len();

        records(out);
        if !trailer.is_empty() {
            out.write(|out| out.extend_from_slice(trailer));
        }
        resources.with_response(&connection.state, own_bytes)
    });
}
