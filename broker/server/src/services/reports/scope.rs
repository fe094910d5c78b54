//! Collects a report from every shard of this node, or of the whole cluster (`docs/design/cluster.md`).
//!
//! A shard reports only the partitions that it leads, the groups that it coordinates and its own clients, so the
//! reports can be added up without counting anything twice.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use ouzel_protocol::native::Field;
use ouzel_protocol::{NodeId, ShardIndex};

use crate::peers::call::PeerCall;
use crate::peers::encoded::Encoded;
use crate::peers::links::Peer;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The nodes that a report covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum Scope {
    ThisNode,
    Cluster,
}

/// The response of each shard, or `None` if it gave none. They are still encoded, because their size grows with the
/// cluster and decoding them would stall a shard.
#[derive(Debug)]
pub struct Responses<R>(Vec<(NodeId, Option<Encoded<R>>)>);

impl<R: Field> Responses<R> {
    /// Decodes the reports and passes them to `each`. Returns the nodes on which a shard has not reported.
    pub fn read(self, mut each: impl FnMut(NodeId, R)) -> BTreeSet<NodeId> {
        let mut silent = BTreeSet::new();
        for (node, response) in self.0 {
            match response.map(Encoded::read) {
                Some(Ok(report)) => each(node, report),
                _ => _ = silent.insert(node),
            }
        }
        silent
    }
}

/// Calls all shards in a scope concurrently.
pub(crate) async fn gather<C, R>(state: &ShardState, scope: Scope, call: C) -> Responses<R>
where
    C: PeerCall<Response = Encoded<R>>,
{
    let responses = shards(state, scope).into_iter().map(async |peer| {
        let response = state.rpc().call(Target::Shard(peer), call.clone()).await;
        (peer.node, response.ok())
    });
    Responses(join_all(responses).await)
}

fn shards(state: &ShardState, scope: Scope) -> Vec<Peer> {
    let mut shards = Vec::new();
    if scope == Scope::Cluster {
        for (node, member) in state.topics.image().members() {
            if *node != state.node {
                shards.extend(node_shards(*node, member.registration.shards()));
            }
        }
    }

    // A single node is not a member, so this node's shards do not come from the metadata.
    shards.extend(node_shards(state.node, state.links.len() as u16));
    shards
}

fn node_shards(node: NodeId, shard_count: u16) -> impl Iterator<Item = Peer> {
    (0..shard_count).map(move |shard| Peer { node, shard: ShardIndex(shard) })
}
