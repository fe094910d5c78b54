//! The warnings about replicas and queues that cannot go on. Each names the guide that has its exits. Runs
//! on every shard.

use ouzel_protocol::native::Finding;

pub(crate) use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

pub(super) fn of_replicas(state: &ShardState) -> Vec<Finding> {
    let replicas = state.replicas.borrow();
    let of_replicas = replicas.iter().filter_map(|(set, replica)| {
        let what = format!("node {} cannot catch up in replica set {set}: {}", state.node, replica.obstacle()?);
        Some(Finding {
            what,
            advice: "it keeps retrying with every replica; see docs/guides/stuck-operations.md if this persists"
                .to_owned(),
        })
    });
    of_replicas.take(WARNING_COUNT_MAX).collect()
}

pub(super) fn of_queues(state: &ShardState) -> Vec<Finding> {
    let of_queues = state.share_partitions.stalled(WARNING_COUNT_MAX).into_iter().map(|(group, obstacle)| Finding {
        what: format!("group {} is stalled on node {}: {obstacle}", group.as_str().escape_debug(), state.node),
        advice: "its jobs are on hold while the node retries; see docs/guides/queues.md".to_owned(),
    });
    of_queues.collect()
}
