//! Finds the offset below which a replica may remove tombstones and transaction markers, which is the offset up to
//! which every replica has compacted (rule G21). Below it, no disk still holds an older value of a deleted key or a
//! batch that needs its marker, so a later copy cannot bring one back, whatever its source.
//!
//! The replicas are asked twice, because a node that gets a new disk after its first response may copy an old value
//! from a replica that has not responded yet. Its second response then describes the new disk.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, CompactedPartition, CompactedRequest, CompactedResponse};
use ouzel_protocol::{NodeId, Offset, PartitionId, SetId};
use ouzel_runtime::Instant;

use crate::peers::call::CallResult;
use crate::peers::calls::GetCompactedOffsets;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Partitions in one request. Such a request is small enough for the control lane.
const PARTITION_COUNT_MAX: usize = 2048;
/// Longest pause between two questions about tombstones that wait for another replica.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The partitions of a shard whose expired tombstones wait for other replicas.
#[derive(Default)]
pub(crate) struct TombstoneWaits(BTreeMap<PartitionId, Wait>);

#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    asked_at: Instant,
    /// The result of the last question.
    end: Offset,
}

impl Wait {
    /// Returns whether to ask again. The pauses grow, so that a cluster with a replica that lags stays quiet.
    fn is_due(self, now: Instant) -> bool {
        now - self.asked_at >= ((self.asked_at - self.since) / 4).min(PAUSE_MAX)
    }
}

impl TombstoneWaits {
    /// Returns the offset from which tombstones must stay, for each of the partitions that are due for compaction.
    pub(crate) async fn ends(
        &mut self,
        state: &ShardState,
        due: impl Iterator<Item = (SetId, PartitionId)>,
    ) -> BTreeMap<PartitionId, Offset> {
        let now = state.shard.now();
        let waits = std::mem::take(&mut self.0);
        let mut ends = BTreeMap::new();
        let mut questions: BTreeMap<SetId, Vec<CompactedPartition>> = BTreeMap::new();
        let image = state.topics.image();
        for (set, partition) in due.filter(|_| !Mutation::TombstoneLeavesEarly.is_active()) {
            let is_settled = image.locate(partition).is_some_and(|(.., now)| now.set == Some(set));
            if !is_settled || image.begun_move(partition).is_some() {
                ends.insert(partition, Offset::ZERO);
                continue;
            }
            let own = state.store.compaction_progress(partition);
            let wait = waits.get(&partition).copied();
            ends.insert(partition, wait.map_or(Offset::ZERO, |wait| wait.end));
            if let Some(wait) = wait.filter(|wait| !wait.is_due(now)) {
                self.0.insert(partition, wait);
            } else if own.has_tombstones || own.has_markers {
                let awaited = if own.is_expired { own.compacted_to } else { Offset::ZERO };
                questions.entry(set).or_default().push(CompactedPartition { partition, awaited });
            }
        }
        let requests = questions.iter().flat_map(|(set, all)| all.chunks(PARTITION_COUNT_MAX).map(|some| (*set, some)));
        let lowest = join_all(requests.map(|(set, some)| lowest_compacted_to(state, &image, set, some))).await;
        for (asked, end) in questions.values().flatten().zip(lowest.into_iter().flatten()) {
            ends.insert(asked.partition, end);
            if end < asked.awaited {
                let unchanged = waits.get(&asked.partition).filter(|wait| wait.end >= end);
                let since = unchanged.map_or(now, |wait| wait.since);
                self.0.insert(asked.partition, Wait { since, asked_at: now, end });
            }
        }
        ends
    }
}

/// Returns the lowest offset up to which the other replicas have compacted, for each partition of one set.
async fn lowest_compacted_to(
    state: &ShardState,
    image: &MetadataImage,
    set: SetId,
    partitions: &[CompactedPartition],
) -> Vec<Offset> {
    let request = GetCompactedOffsets { request: CompactedRequest { partitions: partitions.to_vec() } };
    let nodes = &image.set(set).expect("the set of a partition exists").nodes;
    let mut lowest = vec![Offset::MAX; partitions.len()];
    for _ in 0..2 {
        let others = nodes.iter().filter(|node| **node != state.node);
        for response in join_all(others.map(|node| ask(state, set, *node, &request))).await {
            // Newer metadata may name a replica that was not asked.
            let is_usable = |response: &CompactedResponse| {
                response.version <= image.version() && response.compacted_to.len() == partitions.len()
            };
            let Some(response) = response.filter(is_usable) else { return vec![Offset::ZERO; partitions.len()] };
            lowest.iter_mut().zip(response.compacted_to).for_each(|(lowest, theirs)| *lowest = theirs.min(*lowest));
        }
    }
    lowest
}

async fn ask(state: &ShardState, set: SetId, node: NodeId, request: &GetCompactedOffsets) -> Option<CompactedResponse> {
    let peer = state.rpc().replica(set, node)?;
    state.rpc().call(Target::Shard(peer), request.clone()).await.ok()
}

/// Handles a request for the progress of compaction.
pub(super) async fn handle(
    state: Rc<ShardState>,
    call: GetCompactedOffsets,
    _: Caller,
) -> CallResult<CompactedResponse> {
    let mut compacted_to = Vec::new();
    for CompactedPartition { partition, awaited } in call.request.partitions {
        state.store.hasten_compaction(partition, awaited);
        compacted_to.push(state.store.compaction_progress(partition).compacted_to);
    }
    Ok(CompactedResponse { version: state.topics.version(), compacted_to })
}
