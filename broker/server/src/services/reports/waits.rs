//! The warnings about replicas and repairs that cannot go on. Each names the guide that has its exits. Runs
//! on every shard.

use std::collections::BTreeSet;

use ouzel_protocol::native::Finding;

use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

pub(super) fn of_shard(state: &ShardState) -> Vec<Finding> {
    let replicas = state.replicas.borrow();
    let of_replicas = replicas.iter().filter_map(|(set, replica)| {
        let what = format!("node {} cannot catch up in replica set {set}: {}", state.node, replica.obstacle()?);
        Some(Finding {
            what,
            advice: "it keeps retrying with every replica; see docs/guides/stuck-operations.md if this persists"
                .to_owned(),
        })
    });

    let damaged: BTreeSet<_> = state.store.damaged_ranges().iter().map(|damage| damage.partition).collect();
    let of_repairs = damaged.iter().filter_map(|id| state.repair_waits.borrow().get(id).cloned());

    of_replicas.take(WARNING_COUNT_MAX).chain(of_repairs.take(WARNING_COUNT_MAX)).collect()
}
