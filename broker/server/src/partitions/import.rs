//! Appends batches at the offsets that they name, which is how a topic is restored into a running cluster (rule K16).
//! The topic accepts nothing else meanwhile, so any batch that is in the log already is one that we have imported.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::Topic;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::native::{ImportRequest, check_imported};
use ouzel_protocol::peer::Caller;
use ouzel_protocol::records::RecordRules;
use ouzel_protocol::{BatchError, BatchHeader, ErrorCode, LeaderEpoch, Offset};
use ouzel_runtime::pace;

use crate::partitions::dispatched_batch::{DispatchedBatch, produced};
use crate::partitions::inspection::{inspect, read_whole};
use crate::partitions::leader::PartitionLeader;
use crate::partitions::owner;
use crate::partitions::owners::routes;
use crate::peers::call::{CallError, CallResult, Queue, ShardCall};
use crate::requests::error_map;
use crate::requests::partition_requests::{AppendRequest, PartitionRef};
use crate::shard::state::ShardState;

/// The most offsets that one request may cover. A placeholder batch spans 2^31 of them.
const OFFSET_COUNT_MAX: u64 = 1 << 46;
/// The most batches that are appended before we wait for them, which bounds the memory for their acknowledgements.
const PENDING_COUNT_MAX: usize = 4_096;

/// Asks the owner of a partition to append batches that have been checked.
pub(super) struct AppendImported {
    at: PartitionRef,
    previous_end: Offset,
    log_start: Offset,
    batches: Bytes,
}

impl ShardCall for AppendImported {
    type Output = CallResult<()>;
    const QUEUE: Queue = Queue::Parked;
}

/// Checks the batches of a request, has the owner append them, and waits until they are durable.
pub(crate) async fn import(state: &ShardState, request: ImportRequest) -> CallResult<()> {
    let ImportRequest { topic_id, partition, previous_end, log_start, batches } = request;
    let at = PartitionRef { topic_id, partition };
    let route = routes(state, std::iter::once(at)).await.remove(0)?;

    let mut end = previous_end;
    let mut rest = batches.clone();
    while let Some(batch) = split_batch(&mut rest)? {
        if batch.len() > state.batch_bytes_max() {
            return Err(ErrorCode::MessageTooLarge.into());
        }
        let header = read_whole(state, &batch, check_imported).await.map_err(invalid)?;
        inspect(state, (header, &batch), RecordRules::NONE, 0).await.map_err(invalid)?;
        if header.base_offset < end || header.end_offset().0 - previous_end.0 > OFFSET_COUNT_MAX {
            let message = format!("a batch at offset {} cannot follow offset {end}", header.base_offset);
            return Err(CallError::new(ErrorCode::InvalidRequest, message));
        }
        end = header.end_offset();
        pace().await;
    }

    state.rpc().call_shard(route.shard, AppendImported { at, previous_end, log_start, batches }).await?
}

pub(super) async fn append(state: Rc<ShardState>, call: AppendImported, _: Caller) -> CallResult<()> {
    let state = &*state;
    let AppendImported { at, previous_end, log_start, mut batches } = call;
    let mut pending = Vec::new();
    while let Some(batch) = split_batch(&mut batches)? {
        let header = parse_header(&batch).map_err(invalid)?;
        let request = AppendRequest { batch, ..AppendRequest::internal(at, header, Vec::new()) };
        while let Some(dispatched) = append_towards(state, &request, previous_end).await? {
            pending.push(dispatched);
            if pending.len() == PENDING_COUNT_MAX {
                settle(state, &mut pending).await?;
            }
        }
        pace().await;
    }
    settle(state, &mut pending).await?;

    // This also covers the batches of an earlier attempt that we have skipped, and topics that acknowledge early.
    PartitionLeader::find(state, at)?.flush(state).await?;

    if log_start > Offset::ZERO {
        check_restoring(&state.topics.owned_with_topic(at)?.1)?;
        Box::pin(owner::delete_records(state, &[(at, Some(log_start))])).await.remove(0)?;
    }
    Ok(())
}

fn check_restoring(topic: &Topic) -> CallResult<()> {
    if topic.config.rules().is_restoring {
        return Ok(());
    }
    Err(CallError::new(ErrorCode::PolicyViolation, "the topic is not being restored"))
}

/// Appends a batch, or a placeholder for the gap before it. Returns `None` once the log has the batch.
async fn append_towards(
    state: &ShardState,
    request: &AppendRequest,
    previous_end: Offset,
) -> CallResult<Option<DispatchedBatch>> {
    let AppendRequest { at, header, .. } = *request;
    if PartitionLeader::find(state, at)?.next_offset(state) >= header.end_offset() {
        return Ok(None);
    }
    let reservation = PartitionLeader::find(state, at)?.reserve(state, request.batch.len()).await?;

    // Nothing waits from here on, so the batch gets exactly the offset that we check.
    let (partition, topic) = state.topics.owned_with_topic(at)?;
    check_restoring(&topic)?;
    let leader = PartitionLeader::of(state, at, partition)?;
    let next = leader.next_offset(state);
    if next >= header.end_offset() {
        return Ok(None);
    }
    if next < previous_end || next > header.base_offset {
        let message = format!("the log ends at offset {next}, where these batches do not continue it");
        return Err(CallError::new(ErrorCode::InvalidRequest, message));
    }

    let now = state.shard.now();
    if next == header.base_offset {
        return Ok(Some(leader.try_append(state, reservation, request.checked(), now)?));
    }
    let gap = BatchHeader::placeholder(next, header.base_offset, LeaderEpoch(0));
    let placeholder = AppendRequest::internal(at, gap, gap.to_bytes().to_vec());
    Ok(Some(leader.try_append(state, reservation, placeholder.checked(), now)?))
}

/// Waits for the acknowledgements of batches.
async fn settle(state: &ShardState, pending: &mut Vec<DispatchedBatch>) -> Result<(), ErrorCode> {
    produced(state, pending).await;
    let failure = pending.drain(..).map(|batch| batch.outcome.error).find(|error| *error != ErrorCode::None);
    failure.map_or(Ok(()), Err)
}

/// Takes the first batch off a run of batches.
fn split_batch(batches: &mut Bytes) -> CallResult<Option<Bytes>> {
    if batches.is_empty() {
        return Ok(None);
    }
    let needed = parse_header(batches).map_err(invalid)?.total_bytes();
    if needed > batches.len() {
        return Err(invalid(BatchError::Truncated { needed, got: batches.len() }));
    }
    Ok(Some(batches.split_to(needed)))
}

fn invalid(error: BatchError) -> CallError {
    CallError::new(error_map::of_batch(&error), error)
}
