//! A replica's side of a comparison: it computes digests of its records, and is then told whether it differs.
//!
//! A call may arrive on any shard, which passes it on to the shard that stores the partition.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, Difference, DigestRequest, DigestResponse, Verdict};
use ouzel_protocol::{ErrorCode, Offset, PartitionId, ShardIndex};
use ouzel_storage::{DigestScope, StorageError};

use super::replicas::is_compacted;
use super::service::Comparisons;
use crate::limits;
use crate::peers::call::{CallError, CallResult, Queue, ShardCall};
use crate::peers::calls::{ApplyVerdict, GetDigests};
use crate::requests::partition_requests::PartitionRef;

/// The shortest pause after a background read.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// A [`GetDigests`] call, passed on to the shard that stores the partition.
pub(super) struct ReadDigests {
    id: PartitionId,
    request: DigestRequest,
}

impl ShardCall for ReadDigests {
    type Output = CallResult<DigestResponse>;
    const QUEUE: Queue = Queue::Requests;
}

/// An [`ApplyVerdict`] call, passed on to the shard that stores the partition.
pub(super) struct StoreVerdict {
    id: PartitionId,
    verdict: Verdict,
}

impl ShardCall for StoreVerdict {
    type Output = CallResult<()>;
    const QUEUE: Queue = Queue::Requests;
}

impl Comparisons {
    pub(super) async fn get_digests(self: Rc<Self>, call: GetDigests, _: Caller) -> CallResult<DigestResponse> {
        let request = call.request;
        let (shard, id) = self.locate(PartitionRef { topic_id: request.topic_id, partition: request.partition })?;
        self.state.rpc().call_shard(shard, ReadDigests { id, request }).await.map_err(|_| shard_stopped(shard))?
    }

    pub(super) async fn apply_verdict(self: Rc<Self>, call: ApplyVerdict, _: Caller) -> CallResult<()> {
        let verdict = call.verdict;
        let (shard, id) = self.locate(PartitionRef { topic_id: verdict.topic_id, partition: verdict.partition })?;
        self.state.rpc().call_shard(shard, StoreVerdict { id, verdict }).await.map_err(|_| shard_stopped(shard))?
    }

    /// Computes digests. Background requests are throttled, so that together they read no faster than the scrub.
    pub(super) async fn read_digests(self: Rc<Self>, call: ReadDigests, _: Caller) -> CallResult<DigestResponse> {
        let state = &self.state;
        let id = call.id;
        let DigestRequest { from, end, is_by_record, is_background, .. } = call.request;

        let mut permit = None;
        if is_background {
            permit = Some(self.background_reads.acquire(1).await);
        } else {
            // A background comparison leaves this to the scrub.
            self.check_files(id, from..end).await?;
        }

        // Each replica of a compacted partition has its own placeholders, so they say nothing about lost records.
        let image = state.topics.image();
        let is_compacted = image.locate(id).is_some_and(|(topic, ..)| is_compacted(topic));
        let scope = DigestScope { is_by_record, has_placeholders: !is_compacted || image.has_chunks(id) };
        let read = state.store.digests(id, from..end, scope).await;
        let read_bytes = read.as_ref().map_or(limits::SCRUB_BYTES as u64, |response| response.read_bytes);

        if let Some(permit) = permit {
            let pause = limits::scrub_pause(read_bytes).max(PAUSE_MIN);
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

        self.read_bytes.update(|bytes| bytes + read_bytes);
        response.is_marked = state.partitions.differing.contains(id);
        Ok(response)
    }

    /// Marks or clears this shard's replica, and starts its repair if the operator has asked for one.
    pub(super) async fn store_verdict(self: Rc<Self>, call: StoreVerdict, _: Caller) -> CallResult<()> {
        let state = &self.state;
        let id = call.id;
        let Verdict { topic_id, partition: index, difference, repairs } = call.verdict;
        let topic = state.topics.image().topic(topic_id).map(|topic| topic.name.clone()).unwrap_or_default();
        let partition = index.0;
        let differing = &state.partitions.differing;

        let Some(Difference { from, end, record_count, .. }) = difference else {
            if differing.contains(id) {
                tracing::info!(%topic, partition, "this node's replica agrees with the others again");
            }
            differing.clear(&state.shard.fs(), state.data_dir(), id).await;
            return Ok(());
        };

        if !differing.contains(id) {
            tracing::error!(
                %topic,
                partition,
                from = from.0,
                end = end.0,
                records = record_count,
                "this node's replica differs from the others, so it is giving up leadership: run `ouzel cluster verify`"
            );
        }
        differing.mark(&state.shard.fs(), state.data_dir(), id, PartitionRef { topic_id, partition: index }).await;

        if repairs {
            tracing::warn!(
                %topic, partition, from = from.0, end = end.0,
                "replacing records that differ, as requested"
            );
            // A repair replaces whole batches.
            let first_batch = state.store.header_at(id, from).await.ok().flatten();
            let from = first_batch.map_or(from, |header| header.base_offset.min(from));
            state.store.distrust(id, from..end)?;
        }
        Ok(())
    }

    /// Returns the shard that stores this node's replica of a partition, or the new copy that a move is making.
    fn locate(&self, at: PartitionRef) -> CallResult<(ShardIndex, PartitionId)> {
        let state = &self.state;
        let image = state.topics.image();
        if let Some(partition) = image.partition(at.topic_id, at.partition)
            && let Some(shard) = image.holding_shard(partition, state.node, state.links.len() as u16)
        {
            return Ok((shard, partition.partition_id));
        }
        Err(CallError::new(ErrorCode::UnknownTopicOrPartition, "it does not know the partition"))
    }

    /// Syncs the records that a request is about to read into their files, and looks for missing files.
    async fn check_files(&self, id: PartitionId, offsets: Range<Offset>) -> Result<(), StorageError> {
        let store = &self.state.store;
        // A comparison begins at offset 0, and its first request covers all files that exist by then.
        let is_first = offsets.start == Offset::ZERO;
        let mut has_synced = false;
        if (is_first || !offsets.is_empty()) && !Mutation::VerificationSkipsUnsynced.is_active() {
            has_synced = store.sync_before_check(id, if is_first { Offset::MAX } else { offsets.start }).await?;
        }

        if is_first || has_synced {
            store.check_files(id).await?;
        }
        Ok(())
    }
}

fn shard_stopped(shard: ShardIndex) -> CallError {
    CallError::new(ErrorCode::ShuttingDown, format!("its shard {shard} has stopped"))
}
