//! Gathers the reports of all nodes on their security. Runs on shard 0, which has a link to every node.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::peer::{Call, SecurityReport};
use ouzel_protocol::{NodeId, SetId};
use ouzel_runtime::timeout_at;

use crate::peers::link::PeerResponse;
use crate::shard::state::ShardState;

/// Time in which another node must report.
const NODE_WAIT: Duration = Duration::from_secs(2);

/// Handles the request of another node.
pub(crate) fn handle(state: &ShardState) -> PeerResponse {
    let mut encoded = Vec::new();
    state.security.report().encode(&mut encoded);
    Ok(encoded.into())
}

/// Returns the report of each node; `None` for a node that does not respond.
pub(crate) async fn reports(state: &ShardState) -> BTreeMap<NodeId, Option<SecurityReport>> {
    let image = state.topics.image();
    let links = state.replica(SetId::METADATA).map(|replica| replica.links.borrow().clone()).unwrap_or_default();
    let ask = async |node: &NodeId| {
        let link = links.get(node)?;
        let response =
            timeout_at(&state.shard, state.shard.now() + NODE_WAIT, link.call(Call::Security, Vec::new())).await;
        SecurityReport::decode(&response.ok()?.ok()?).ok()
    };
    let others = join_all(image.members().keys().map(async |node| (*node, ask(node).await))).await;
    others.into_iter().chain([(state.node, Some(state.security.report()))]).collect()
}
