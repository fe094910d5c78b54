//! The cluster as this node sees it: the metadata, plus what the node has heard about leaders and running nodes.

use std::sync::Arc;

use ouzel_broker_core::{ListenerProtocol, MetadataImage, Partition};
use ouzel_protocol::{NodeId, ShardIndex};

use crate::shard::leaders::Leaders;
use crate::shard::state::ShardState;

/// What one shard knows about the cluster at one moment.
#[derive(Debug)]
pub struct View {
    /// The metadata.
    pub image: Arc<MetadataImage>,
    /// The leaders of the replica sets, and the nodes that are running.
    pub leaders: Arc<Leaders>,
    /// This node.
    pub node: NodeId,
    /// The shard that the view came from.
    pub shard: ShardIndex,
    shards: u16,
}

impl View {
    pub(crate) fn new(state: &ShardState) -> Self {
        let shards = state.links.len() as u16;
        Self {
            image: state.topics.image(),
            leaders: state.topics.leaders(),
            node: state.node,
            shard: state.index,
            shards,
        }
    }

    /// Returns a partition with its current leader, the leader's shard, and the leader epoch.
    pub fn resolve(&self, partition: &Partition) -> Partition {
        self.leaders.resolve(&self.image, partition)
    }

    /// Returns the shard that has this node's copy of a partition.
    pub fn shard_here(&self, partition: &Partition) -> Option<ShardIndex> {
        self.image.shard_on(partition, self.node, self.shards)
    }

    /// Returns the address of a member's first listener of a protocol.
    pub fn address(&self, node: NodeId, protocol: ListenerProtocol) -> Option<String> {
        let registration = &self.image.members().get(&node)?.registration;
        let endpoint = registration.endpoints.iter().find(|endpoint| endpoint.protocol == protocol)?;
        let host = endpoint.host.as_deref().unwrap_or(registration.peer_address().0);
        let port = endpoint.port;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }
}
