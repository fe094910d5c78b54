//! A replica's part in a comparison: makes digests, and takes the verdict. A request may arrive on any shard.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Difference, DigestRequest, DigestResponse, Verdict};
use ouzel_protocol::{ErrorCode, Offset, PartitionId};
use ouzel_storage::{DigestScope, StorageError};

use super::replicas;
use crate::limits;
use crate::peers::call::{CallError, CallResult};
use crate::peers::calls::{ApplyVerdict, GetDigests};
use crate::requests::partition_requests::PartitionRef;
use crate::shard::differing;
use crate::shard::state::ShardState;

/// Shortest pause after a response in the background.
const PAUSE_MIN: Duration = Duration::from_millis(10);

pub(crate) fn add_routes(state: &Rc<ShardState>) {
    state.routes.add(state, async |state, GetDigests { request }, _| {
        let at = PartitionRef { topic_id: request.topic_id, partition: request.partition };
        at_owner(&state, at, move |owner, id| digests(owner, id, request)).await
    });
    state.routes.add(state, async |state, ApplyVerdict { verdict }, _| {
        let at = PartitionRef { topic_id: verdict.topic_id, partition: verdict.partition };
        at_owner(&state, at, move |owner, id| take_verdict(owner, id, verdict)).await
    });
}

/// Runs `work` on the shard that has a replica of a partition, or the new copy of a move.
async fn at_owner<T: Send + 'static, F: Future<Output = CallResult<T>> + 'static>(
    state: &Rc<ShardState>,
    at: PartitionRef,
    work: impl FnOnce(Rc<ShardState>, PartitionId) -> F + Send + 'static,
) -> CallResult<T> {
    let image = state.topics.image();
    let partition = image.partition(at.topic_id, at.partition);
    let owner = partition.and_then(|partition| image.holding_shard(partition, state.node, state.links.len() as u16));
    let (Some(partition), Some(owner)) = (partition, owner) else {
        return Err(CallError::new(ErrorCode::UnknownTopicOrPartition, "it does not know the partition"));
    };
    let id = partition.partition_id;
    if owner == state.index {
        return work(Rc::clone(state), id).await;
    }
    let responded = state.link(owner).requests.call(image.version(), move |there| work(there, id)).await;
    responded.map_err(|_| CallError::new(ErrorCode::ShuttingDown, format!("its shard {owner} has stopped")))?
}

/// Makes digests. In the background, all requests together read as slowly as the scrub does.
async fn digests(state: Rc<ShardState>, id: PartitionId, request: DigestRequest) -> CallResult<DigestResponse> {
    let DigestRequest { from, end, is_by_record, is_background, .. } = request;
    let comparisons = &state.comparisons;
    let permit = if is_background { Some(comparisons.background.acquire(1).await) } else { None };
    // In the background, the scrub checks the files.
    if !is_background {
        check_files(&state, id, from..end).await?;
    }

    // Each replica of a compacted partition has its own placeholders, which say nothing about lost records.
    let image = state.topics.image();
    let is_compacted = image.locate(id).is_some_and(|(topic, ..)| replicas::is_compacted(topic));
    let has_placeholders = !is_compacted || image.has_chunks(id);
    let scope = DigestScope { is_by_record, has_placeholders };
    let read = state.store.digests(id, from..end, scope).await;
    let read_bytes = read.as_ref().map_or(limits::SCRUB_BYTES as u64, |response| response.read_bytes);
    if let Some(permit) = permit {
        let pause = limits::SCRUB_STEP.mul_f64(read_bytes as f64 / limits::SCRUB_BYTES as f64).max(PAUSE_MIN);
        let shard = state.shard.clone();
        state.shard.spawn(async move {
            shard.sleep(pause).await;
            drop(permit);
        });
    }
    let mut response = read?;
    // Not all damage makes a read fail. A removed file, for example, stays readable for as long as it is open.
    let is_last = from < end && response.reached >= end;
    if is_last && !is_background && state.store.damaged_ranges().iter().any(|damage| damage.partition == id) {
        return Err(CallError::new(ErrorCode::StorageError, "a segment is damaged or missing"));
    }
    comparisons.read_bytes.update(|bytes| bytes + read_bytes);
    response.is_marked = comparisons.marked.borrow().contains_key(&id);
    Ok(response)
}

/// Makes sure that the files have the records that a request is about to read, and looks for missing files.
async fn check_files(state: &ShardState, id: PartitionId, offsets: Range<Offset>) -> Result<(), StorageError> {
    // A comparison begins at offset 0, and its first request covers all files that exist by then.
    let is_first = offsets.start == Offset::ZERO;
    let mut has_synced = false;
    if (is_first || !offsets.is_empty()) && !Mutation::VerificationSkipsUnsynced.is_active() {
        has_synced = state.store.sync_before_check(id, if is_first { Offset::MAX } else { offsets.start }).await?;
    }

    if is_first || has_synced {
        state.store.check_files(id).await?;
    }
    Ok(())
}

async fn take_verdict(state: Rc<ShardState>, id: PartitionId, verdict: Verdict) -> CallResult<()> {
    let Verdict { topic_id, partition: index, difference, repairs } = verdict;
    let topic = state.topics.image().topic(topic_id).map(|topic| topic.name.clone()).unwrap_or_default();
    let partition = index.0;
    let marked = &state.comparisons.marked;
    let Some(Difference { from, end, record_count, .. }) = difference else {
        if marked.borrow_mut().remove(&id).is_some() {
            tracing::info!(%topic, partition, "this node's replica agrees with the others again");
        }
        differing::remove(&state, id).await;
        return Ok(());
    };
    if marked.borrow_mut().insert(id, PartitionRef { topic_id, partition: index }).is_none() {
        tracing::error!(
            %topic,
            partition,
            from = from.0,
            end = end.0,
            records = record_count,
            "this node's replica differs from the others, so it is giving up leadership: run `ouzel cluster verify`"
        );
    }
    differing::store(&state, id).await;
    if repairs {
        tracing::warn!(%topic, partition, from = from.0, end = end.0, "replacing records that differ, as requested");
        // A repair replaces whole batches.
        let first = state.store.header_at(id, from).await.ok().flatten();
        let from = first.map_or(from, |header| header.base_offset.min(from));
        state.store.distrust(id, from..end)?;
    }
    Ok(())
}
