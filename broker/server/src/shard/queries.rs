//! Carries queries for the admin server to any shard of the cluster (decision 78). Runs on any shard.
//!
//! A query for another node takes the link between the first shards of the two nodes. These only pass bytes on:
//! `api/admin/queries.rs` knows their meaning. A query may wait for other nodes, so it takes the queue of long polls.

use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::native::{DecodeError, Field};
use ouzel_protocol::{ErrorCode, FeatureLevel, MetadataVersion, NodeId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use crate::peers::calls::{PeerCall, PeerResponse, QueryShard, field};
use crate::shard::state::ShardState;

/// A shard of any node.
pub(crate) type NodeShard = (NodeId, ShardIndex);

/// Returns the response of a shard; `None` if the shard is late, has no link, or has an older binary.
pub(crate) async fn ask(state: &ShardState, (node, shard): NodeShard, query: Bytes, wait: Duration) -> Option<Bytes> {
    let response = async {
        if node == state.node {
            return deliver(state, shard, query).await;
        }
        let send = move |first| send(first, node, QueryShard(shard, query));
        state.metadata_link().parked.call(MetadataVersion(0), send).await.ok()?
    };
    timeout_at(&state.shard, state.shard.now() + wait, response).await.ok()?
}

/// Handles the query of another node.
pub(crate) async fn handle(state: &ShardState, body: &[u8]) -> Result<PeerResponse, DecodeError> {
    let shard = field(body)?;
    let query = Bytes::copy_from_slice(body.get(ShardIndex::BYTES_MIN..).unwrap_or_default());

    let response = ask(state, (state.node, shard), query, QueryShard::TIME_LIMIT).await;
    Ok(response.ok_or_else(|| (ErrorCode::ShardUnavailable, "the shard did not respond".to_owned())))
}

async fn send(first: Rc<ShardState>, node: NodeId, call: QueryShard) -> Option<Bytes> {
    let link = first.replica(SetId::METADATA)?.links.borrow().get(&node).cloned()?;
    // An older binary would end the link.
    if link.level.get()? < FeatureLevel::OLDEST {
        return None;
    }
    link.call(&first.shard, &call).await.ok()
}

async fn deliver(state: &ShardState, shard: ShardIndex, query: Bytes) -> Option<Bytes> {
    let serve =
        async move |there: Rc<ShardState>| there.query_service.get().and_then(Weak::upgrade)?.handle(query).await.ok();
    state.links.get(usize::from(shard.0))?.parked.call(MetadataVersion(0), serve).await.ok()?
}
