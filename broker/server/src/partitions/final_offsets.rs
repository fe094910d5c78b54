//! Reports to the metadata where the partitions of a deleted topic have ended, so that a restore of the topic can
//! continue exactly there (rule K18). If a report fails, that restore only has to leave a larger gap.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::limits::FINAL_OFFSET_COUNT_MAX;
use ouzel_broker_core::{Command, FinalOffset, MetadataImage, Topic};
use ouzel_runtime::timeout_at;

use crate::partitions::leader::PartitionLeader;
use crate::replication::local::PendingProposal;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::metadata_changes::propose;
use crate::shard::state::ShardState;

/// How long the replica sets have to commit their barriers.
const BARRIER_WAIT: Duration = Duration::from_secs(10);

/// Reads the ends of the partitions that this shard leads, and reports them in the background. The shard must switch to
/// `next`, in which these topics no longer exist, before any other task runs.
pub(crate) fn report(state: &Rc<ShardState>, deleted: &[&Arc<Topic>], next: &MetadataImage) {
    let mut ends = Vec::new();
    for topic in deleted.iter().filter(|topic| next.remembers_deleted(topic.topic_id)) {
        let topic_id = topic.topic_id;
        for (partition, _) in topic.indexed() {
            if let Ok(leader) = PartitionLeader::find(state, PartitionRef { topic_id, partition })
                && let Ok(barrier) = leader.propose_barrier(next.version())
            {
                ends.push((FinalOffset { topic_id, partition, end: leader.next_offset(state) }, barrier));
            }
        }
    }
    if !ends.is_empty() {
        state.shard.spawn(report_once_final(Rc::clone(state), ends));
    }
}

/// Waits for the barriers. Until then, another replica that has not heard of the deletion could still be elected and
/// append more records.
async fn report_once_final(state: Rc<ShardState>, ends: Vec<(FinalOffset, Option<PendingProposal>)>) {
    let deadline = state.shard.now() + BARRIER_WAIT;
    let mut offsets = Vec::new();
    for (offset, barrier) in ends {
        let is_final = match barrier {
            Some(barrier) => matches!(timeout_at(&state.shard, deadline, barrier.committed()).await, Ok(Ok(()))),
            None => true,
        };
        if is_final {
            offsets.push(offset);
        }
    }

    for some in offsets.chunks(FINAL_OFFSET_COUNT_MAX) {
        if let Err((_, reason)) = propose(&state, Command::ReportFinalOffsets { offsets: some.to_vec() }).await {
            tracing::info!(shard = state.index.0, reason, "failed to record the end offsets of a deleted topic");
        }
    }
}
