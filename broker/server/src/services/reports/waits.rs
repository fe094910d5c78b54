//! Warns about waits that do not end by themselves: replicas that cannot catch up, and fetches that find no memory.

use ouzel_protocol::native::Finding;

use crate::shard::report::WARNING_COUNT_MAX;
use crate::shard::state::ShardState;

pub(super) fn of_replicas(state: &ShardState) -> Vec<Finding> {
    let replicas = state.replicas.borrow();
    let of_replicas = replicas.iter().filter_map(|(set, replica)| {
        let what = format!("node {} cannot catch up in replica set {set}: {}", state.node, replica.catch_up_error()?);
        Some(Finding {
            what,
            advice: "it keeps retrying with every replica; see docs/guides/stuck-operations.md if this persists"
                .to_owned(),
        })
    });
    of_replicas.take(WARNING_COUNT_MAX).collect()
}

pub(super) fn of_fetches(state: &ShardState) -> Option<Finding> {
    state.memory.records.waits.is_sustained().then(|| Finding {
        what: format!(
            "fetches on shard {} of node {} are waiting for memory, because slow consumers have not read their \
             responses yet",
            state.index, state.node
        ),
        advice: "raise memory.bytes.max, or see docs/guides/monitoring.md#slow-consumers".to_owned(),
    })
}
