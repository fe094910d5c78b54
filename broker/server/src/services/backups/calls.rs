//! The ways of a round to the bucket, to other nodes and to other shards. Runs on shard 0.

use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_protocol::{MetadataVersion, NodeId, SetId};
use ouzel_remote::Bucket;
use ouzel_runtime::timeout_at;

use super::error::RoundError;
use crate::peers::calls::{PeerCall, PeerResponse, timed_out};
use crate::shard::state::ShardState;

/// Returns the node that makes the backups.
pub(super) fn metadata_leader(state: &ShardState) -> Option<NodeId> {
    let is_single = state.topics.image().members().is_empty();
    if is_single { Some(state.node) } else { state.topics.leaders().leader(SetId::METADATA) }
}

pub(super) fn writable_bucket(state: &ShardState) -> Result<&dyn Bucket, RoundError> {
    match &state.bucket {
        None => Err(RoundError::NoBucket),
        Some(bucket) if bucket.may_write() => Ok(&**bucket),
        Some(_) => Err(RoundError::ReadOnly),
    }
}

/// Calls any node, within the time limit of the call. `here` handles the call if it is for this node. Cancel-safe.
pub(super) async fn ask<C: PeerCall, F: Future<Output = Result<C::Response, RoundError>>>(
    state: &ShardState,
    node: NodeId,
    call: C,
    here: impl FnOnce(C) -> F,
) -> Result<C::Response, RoundError> {
    let of_node = |(code, text)| RoundError::Node { node, code, text };
    if node != state.node {
        return send(state, node, &call).await.map_err(of_node);
    }
    let handled = timeout_at(&state.shard, state.shard.now() + C::TIME_LIMIT, Box::pin(here(call))).await;
    handled.map_err(|_| of_node(timed_out()))?
}

/// Calls shard 0 of a peer. Cancel-safe.
pub(super) async fn send<C: PeerCall>(state: &ShardState, node: NodeId, call: &C) -> PeerResponse<C::Response> {
    let link = state.replica(SetId::METADATA).and_then(|replica| replica.links.borrow().get(&node).cloned());
    let link = link.ok_or_else(timed_out)?;
    let response = timeout_at(&state.shard, state.shard.now() + C::TIME_LIMIT, link.call_by_any_way(call)).await;
    response.map_err(|_| timed_out())?
}

/// Runs short work on all shards of this node.
pub(super) async fn on_all_shards(
    state: &ShardState,
    work: impl FnOnce(&ShardState) + Copy + Send + 'static,
) -> Result<(), RoundError> {
    let work = move |there: Rc<ShardState>| async move { work(&there) };
    let results = join_all(state.links.iter().map(|link| link.requests.call(MetadataVersion(0), work))).await;
    Ok(results.into_iter().collect::<Result<(), _>>()?)
}
