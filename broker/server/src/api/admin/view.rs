//! The cluster as this node sees it: the metadata, with the leaders and running nodes that it has heard of.

use std::sync::Arc;

use ouzel_broker_core::{ListenerProtocol, MetadataImage, Partition};
use ouzel_protocol::{NodeId, ShardIndex};

use crate::shard::leaders::Leaders;
use crate::shard::state::ShardState;

/// The knowledge of one shard at one moment.
#[derive(Debug)]
pub struct View {
    /// The metadata.
    pub image: Arc<MetadataImage>,
    /// The leaders of the replica sets, and the nodes that run.
    pub leaders: Arc<Leaders>,
    /// This node.
    pub node: NodeId,
    /// The shard that has this knowledge.
    pub shard: ShardIndex,
    shards: u16,
}

/// A replica set as its leader last reported it, without the nodes that are down.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct SetSummary {
    pub id: u32,
    pub leader: Option<u32>,
    pub term: u64,
    /// The voters. Further nodes follow the metadata without a vote.
    pub replicas: Vec<u32>,
    pub in_sync: Vec<u32>,
    pub lag_entries: u64,
    pub partitions: usize,
}

impl View {
    pub(crate) fn of(state: &ShardState) -> Self {
        let shards = state.links.len() as u16;
        Self {
            image: state.topics.image(),
            leaders: state.topics.leaders(),
            node: state.node,
            shard: state.index,
            shards,
        }
    }

    /// Returns a partition with its present leader, the leader's shard, and the leader epoch.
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

    /// Returns all replica sets, that of the metadata first.
    pub fn sets(&self) -> impl Iterator<Item = SetSummary> {
        self.image.sets().map(|(id, _)| {
            let status = self.leaders.statuses.get(&id);
            let voters = self.image.plan(id).voters.into_iter().map(|voter| voter.node());
            let keeps_up =
                |node: &NodeId| self.leaders.is_live(*node) && status.is_some_and(|known| known.in_sync.contains(node));
            SetSummary {
                id: id.0,
                leader: self.leaders.leader(id).map(|node| node.0),
                term: status.map_or(0, |status| status.term),
                replicas: voters.clone().map(|node| node.0).collect(),
                in_sync: voters.filter(keeps_up).map(|node| node.0).collect(),
                lag_entries: status.map_or(0, |status| status.lag_entries),
                partitions: self.image.set_size(id),
            }
        })
    }
}
