//! The serving side of a copy, which reads the records that another node asks for.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::peer::{
    Caller, CopyRequest, CopyResponse, Extent, LiveProducer, Operation, operations, write_batch, write_deletion,
    write_log_start,
};
use ouzel_protocol::{ErrorCode, LeaderEpoch, MetadataVersion, NodeId, PartitionId, batches};
use ouzel_runtime::timeout_at;
use ouzel_storage::{LogOffsets, StorageError, Store};

use crate::cluster::member::ShardPeers;
use crate::peers::call::{CallError, CallResult, Raw};
use crate::peers::calls::GetRecords;
use crate::replication::local::LocalReplica;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::state::ShardState;

/// Smallest limit for a response with copied records. A larger batch is sent whole.
pub(super) const COPY_BYTES_MIN: usize = 1024 * 1024;
/// Bytes that are copied for each byte that producers append meanwhile.
const COPY_GAIN: u64 = 4;
/// The rate that responses allow for even if nobody appends, in bytes per millisecond: about 100 MB/s.
const COPY_BYTES_PER_MS: u64 = 100 * 1024;
/// Smallest limit for the responses to a node that has many shards for each shard of this one.
const SHARED_BYTES_MIN: usize = 64 * 1024;
/// Longest wait for the metadata of another node.
const METADATA_WAIT: Duration = Duration::from_secs(1);
/// Partitions that one request reads at once.
const READ_COUNT_MAX: usize = 32;

pub(super) fn copy_bytes_max(state: &ShardState) -> usize {
    state.memory.replica_pools.window_bytes_max().max(COPY_BYTES_MIN)
}

/// Handles the request of a node for records. Any replica can, because its partitions have only committed records.
pub(crate) async fn handle(member: Rc<ShardPeers>, call: GetRecords, caller: Caller) -> CallResult<Raw> {
    let state = &member.state;
    let CopyRequest { version, bytes_max, partitions } = call.request;
    await_metadata(state, version).await?;

    let bytes_max = bytes_max.min(response_bytes_max(&member, caller.node));
    let mut response = read_all(state, &partitions, bytes_max).await?;
    CopyResponse::finish(live_producers(&state.store, &response), &mut response);

    if let Some(replica) = partitions.first().and_then(|extent| replica_of(state, extent.partition)) {
        replica.event(|replica| replica.note_copy_sent(caller.node, response.len() as u64));
    }
    Ok(Raw(response.into()))
}

/// Waits briefly until this shard has the metadata version that another node relies on. Cancel-safe.
pub(crate) async fn await_metadata(state: &ShardState, version: MetadataVersion) -> CallResult<()> {
    let reached = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, state.topics.reached(version)).await;
    reached.map_err(|_| {
        let message = format!("node {} does not have metadata version {version} yet", state.node);
        CallError::new(ErrorCode::RequestTimedOut, message)
    })
}

fn replica_of(state: &ShardState, partition: PartitionId) -> Option<Rc<LocalReplica>> {
    state.replica(state.topics.image().locate(partition)?.2.set?)
}

/// Returns the size of a response. Small ones disturb the producers least, but the copy has to gain on them, and must
/// not crawl because the other node is far away. The shards of a larger node share that size.
fn response_bytes_max(member: &ShardPeers, node: NodeId) -> usize {
    let state = &member.state;
    let now = state.shard.now();
    let appended = state.store.stats().payload_bytes;
    let (last_at, last_appended) = member.last_copy.replace((now, appended));

    let elapsed_ms = now.saturating_duration_since(last_at).as_millis() as u64;
    let needed = (appended - last_appended).saturating_mul(COPY_GAIN).max(elapsed_ms * COPY_BYTES_PER_MS);
    let needed = needed.clamp(COPY_BYTES_MIN as u64, copy_bytes_max(state) as u64) as usize;
    let shards = state.topics.image().members().get(&node).map_or(1, |asker| asker.registration.shards());
    (needed / usize::from(shards).div_ceil(state.links.len())).max(SHARED_BYTES_MIN)
}

/// Returns the operations of as many extents as fit. Leaves out a partition that cannot be read, and returns its error
/// only if there is nothing else.
///
/// The size of an extent is unknown before its read. So the first one is read alone, and the largest one so far decides
/// how many are read at once. Only the first batch of the response may exceed its part of `bytes_max`.
async fn read_all(state: &ShardState, mut extents: &[Extent], bytes_max: usize) -> Result<Vec<u8>, StorageError> {
    let mut response = Vec::new();
    let mut failure = None;
    let mut largest = 0;
    while !extents.is_empty() && response.len() < bytes_max.max(1) {
        let left = bytes_max - response.len();
        let is_first = response.is_empty();
        // A read would find room for less than the extents have, and would cost as much as a whole one.
        if left < largest {
            break;
        }
        let count = if is_first { 1 } else { (left / (2 * largest)).clamp(1, READ_COUNT_MAX).min(extents.len()) };
        let (now, later) = extents.split_at(count);
        extents = later;
        for part in join_all(now.iter().map(|extent| read_one(state, *extent, left / count, is_first))).await {
            match part {
                // The next batch of that partition exceeds its part.
                Ok(part) if part.is_empty() && !is_first => largest = largest.max(left / count + 1),
                Ok(part) if is_first => (largest, response) = (part.len(), part),
                Ok(part) => {
                    largest = largest.max(part.len());
                    response.extend_from_slice(&part);
                }
                Err(error) => failure = Some(error),
            }
        }
    }
    failure.filter(|_| response.is_empty()).map_or(Ok(response), Err)
}

async fn read_one(
    state: &ShardState,
    extent: Extent,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<Vec<u8>, StorageError> {
    // A replica must not depend on slow clients, so it reads without a loan if the wait takes too long.
    let from = extent.from.max(state.store.log_start(extent.partition)?);
    let _loan = if at_least_one { LargeReadPermit::take(state, extent.partition, from).await } else { None };
    let mut out = Vec::new();
    read(state, extent, bytes_max, at_least_one, &mut out).await.map(|()| out)
}

/// Returns the producers of the batches in `body` that their partitions remember.
fn live_producers(store: &Store, body: &[u8]) -> Vec<LiveProducer> {
    let producer = |(partition, operation): (PartitionId, Operation<'_>)| match operation {
        Operation::Batch { header, .. } => Some((partition, header.identity()?.id)),
        _ => None,
    };
    let producers: BTreeSet<_> = operations(body).map_while(Result::ok).filter_map(producer).collect();
    let live = |(partition, id)| Some(LiveProducer { partition, id, idle_ms: store.producer_idle_ms(partition, id)? });
    producers.into_iter().filter_map(live).collect()
}

/// Appends the next batches of a partition, or its log start if it has no records.
async fn read(
    state: &ShardState,
    extent: Extent,
    bytes_max: usize,
    at_least_one: bool,
    out: &mut Vec<u8>,
) -> Result<(), StorageError> {
    let store = &state.store;
    let id = extent.partition;
    let mut next = extent.from;
    let LogOffsets { log_start, high_watermark: end, .. } = store.offsets(id)?;
    // The asker fills gaps, so it gets only offsets that this replica can prove (rule G19).
    let proven = store.read_proven(id, next.max(log_start)..end, bytes_max, at_least_one).await?;
    let bytes = proven.batches;
    out.reserve(bytes.len() + bytes.len() / 8);
    // The asker may have batches whose markers are deleted. It must not serve them.
    if next < log_start && (log_start == end || proven.end > log_start) {
        state.topics.write_tier_barrier(id, out);
        write_deletion(id, log_start, LeaderEpoch(0), out);
    }
    for (header, batch) in batches(&bytes).flatten() {
        write_batch(id, &header, batch, out);
        next = header.end_offset();
    }
    if log_start == end || proven.end > next.max(log_start) {
        write_log_start(id, proven.end, out);
    }
    Ok(())
}
