//! Keeps programs that are not members of the cluster away from replicas, gossip and calls (rule G26). This only guards
//! against accidents. It is not authentication, because a hello can claim any id.

use std::time::Duration;

use ouzel_protocol::{ReplicaId, SetId};
use ouzel_runtime::timeout_at;

use crate::shard::state::ShardState;

/// Longest wait for the metadata of a member that has just joined.
const METADATA_WAIT: Duration = Duration::from_millis(500);

/// Returns whether a connection from `replica` may become a link.
///
/// A node without a leader of the metadata also takes an unknown node, because that may be the leader: it may have
/// joined while this node was down.
pub(super) async fn may_link(state: &ShardState, replica: ReplicaId) -> bool {
    let is_member = || state.topics.image().members().get(&replica.node()).is_some_and(|member| member.id == replica);
    let is_leaderless = || state.replica(SetId::METADATA).is_some_and(|metadata| metadata.state().is_leaderless());
    let was_leaderless = is_leaderless();
    let waited = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, state.topics.until(is_member)).await;
    waited.is_ok() || (was_leaderless && is_leaderless())
}
