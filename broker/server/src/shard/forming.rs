//! Holds back the creation of topics while a new cluster is still waiting for its nodes to join. A topic keeps the
//! replicas that it is created with, so one that came too early would have too few of them, or have them all on the
//! first nodes. Clients get a retriable error in the meantime.

use std::time::Duration;

use ouzel_broker_core::limits::REPLICATION_FACTOR_DEFAULT;
use ouzel_broker_core::{Command, NodesDue};
use ouzel_protocol::ErrorCode;

use crate::shard::state::ShardState;

/// Time after a start in which a topic waits for all nodes of `--join`, even if its replicas need fewer.
const ALL_NODES_WAIT: Duration = Duration::from_secs(10);

/// Refuses a command that must wait for more nodes. Clients retry at the error, and know that nothing was changed.
pub(crate) fn check(state: &ShardState, command: &Command) -> Result<(), (ErrorCode, String)> {
    let Some((name, replication_factor)) = command.new_topic() else { return Ok(()) };
    let image = state.topics.image();
    let awaited =
        image.nodes_awaited(name, replication_factor, due(state)).filter(|_| image.topic_named(name).is_none());
    let Some(awaited) = awaited else { return Ok(()) };
    let message = format!(
        "the cluster is still forming: the topic needs {awaited} nodes and has {} so far; start the others, or specify \
         a replication factor of 1",
        image.nodes().count()
    );
    Err((ErrorCode::NotController, message))
}

/// Returns the number of nodes of `--join` while the cluster still waits for them. A cluster with three nodes works, so
/// a list may name a further one long before it joins.
pub(crate) fn nodes_due(state: &ShardState) -> Option<u32> {
    let joined = state.topics.image().members().len();
    let due = due(state);
    let is_awaited = joined < due.count && (due.waits_for_all || joined < REPLICATION_FACTOR_DEFAULT.into());
    (joined > 0 && is_awaited).then_some(due.count as u32)
}

fn due(state: &ShardState) -> NodesDue {
    // The list may still name nodes that were removed.
    let count = state.nodes_due.saturating_sub(state.topics.image().removed_count());
    NodesDue { count, waits_for_all: state.shard.now() < state.serving_since + ALL_NODES_WAIT }
}
