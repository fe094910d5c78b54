//! Warns about replicas that cannot catch up, and points the operator to the guide for stuck operations.

use ouzel_protocol::native::Finding;

use crate::shard::report::WARNING_COUNT_MAX;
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
