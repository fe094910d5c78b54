//! Follower fetching (KIP-392), which lets a consumer read from a replica in its own rack. This module chooses the
//! follower that a leader redirects the consumer to, and decides whether a follower is fit to serve the read. Unlike a
//! leader, a follower does not need a lease for that, because its log only contains committed records
//! (`docs/design/replication.md`).

use std::sync::Arc;

use ouzel_broker_core::replica::Role;
use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_protocol::NodeId;
use ouzel_protocol::mutation::Mutation;

use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;
use crate::shard::topic_table::Route;

/// The rack of a consumer, named by a node in it: by this node, if it is there. Without one, only leaders serve.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientRack(Option<NodeId>);

impl ClientRack {
    /// Returns the rack with this name.
    pub(crate) fn named(state: &ShardState, name: &str) -> Self {
        if name.is_empty() {
            return Self(None);
        }
        let image = state.topics.image();
        let mut nodes = std::iter::once(state.node).chain(image.members().keys().copied());
        Self(nodes.find(|node| rack_of(&image, *node) == Some(name)))
    }

    /// Returns the rack of this node, for a consumer that has chosen the node itself.
    pub(crate) fn own(state: &ShardState) -> Self {
        Self(Some(state.node))
    }

    /// Returns the shard of this node that may serve a partition without leading it.
    pub(crate) fn route(self, state: &ShardState, at: PartitionRef) -> Option<Route> {
        let image = state.topics.image();
        let topic = image.topic(at.topic_id).filter(|topic| !topic.is_restoring())?;
        let partition = topic.partition(at.partition).filter(|partition| self.may_follow(state, &image, partition))?;
        let shard = image.shard_on(partition, state.node, state.links.len() as u16)?;
        Some(Route { shard, topic: Arc::clone(topic) })
    }

    /// Returns a partition that this shard serves without leading it, and records that its replica has a reader.
    pub(crate) fn followed(self, state: &ShardState, at: PartitionRef) -> Option<Partition> {
        if self.0 != Some(state.node) && !Mutation::ReadsWhileSealed.is_active() {
            return None;
        }
        self.route(state, at).filter(|route| route.shard == state.index)?;
        let partition = *state.topics.image().partition(at.topic_id, at.partition)?;
        if let Some(set) = partition.set {
            let replica = state.replica(set).filter(|replica| replica.role() != Role::Damaged)?;
            let differs = state.partitions.differing.contains(partition.partition_id);
            if differs || replica.state().is_recovering() || replica.state().snapshot_offer().is_some() {
                return None;
            }
            replica.note_reader(state.topics.leaders().leader(set)?);
        }
        Some(state.topics.resolve(&partition))
    }

    /// Returns the follower to which the leader of a partition sends the consumer.
    pub(crate) fn preferred(self, state: &ShardState, partition: &Partition) -> Option<NodeId> {
        let neighbor = self.0.filter(|node| *node != state.node)?;
        let image = state.topics.image();
        let rack = rack_of(&image, neighbor)?;
        let leaders = state.topics.leaders();
        let replica = partition.set.and_then(|set| state.replica(set));
        let differs = |node| replica.as_ref().is_some_and(|replica| replica.state().follower_differs(node));
        // Java's consumer does not follow a redirect to a node that Metadata does not list as a replica (rule V11).
        let (topic, _, stored) = image.locate(partition.partition_id)?;
        let listed = image.declared_replicas(topic, stored, Some(state.node)).nodes;
        let serves = |node: &NodeId| listed.contains(node) && rack_of(&image, *node) == Some(rack) && !differs(*node);
        let near: Vec<_> = leaders.in_sync(&image, partition).filter(serves).collect();
        near.get(partition.partition_id.0 as usize % near.len().max(1)).copied()
    }

    fn may_follow(self, state: &ShardState, image: &MetadataImage, partition: &Partition) -> bool {
        if image.freeze(partition.partition_id).is_some() {
            return Mutation::ReadsWhileSealed.is_active();
        }
        let leaders = state.topics.leaders();
        self.0 == Some(state.node)
            && leaders.is_started
            && leaders.is_informed
            && partition.set.and_then(|set| leaders.leader(set)).is_some_and(|leader| leader != state.node)
            && leaders.in_sync(image, partition).any(|node| node == state.node)
    }
}

fn rack_of(image: &MetadataImage, node: NodeId) -> Option<&str> {
    image.members().get(&node)?.registration.rack.as_deref()
}
