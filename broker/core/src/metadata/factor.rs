//! The replication factor of a new topic, and the nodes for which the topic must wait. A cluster that still forms must
//! not choose a low factor, because the first records would have one replica.

use std::sync::Arc;

use ouzel_protocol::TopicId;

use super::{MetadataImage, Partition, Pin, Topic, internal};
use crate::cluster_settings::ClusterKey;
use crate::error::MetadataError;
use crate::limits::{REPLICATION_FACTOR_DEFAULT, REPLICATION_FACTOR_MAX};

/// The knowledge of one node about the size of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct NodesDue {
    /// The nodes that its configuration names, itself included.
    pub count: usize,
    /// Set for a short time after the start. A topic with a default factor then waits for all of them, so that all get
    /// partitions.
    pub waits_for_all: bool,
}

/// Returns the number of replicas that ouzel keeps for a replication factor. An even factor gets one extra replica,
/// because a majority of two or four survives no more failures than a majority of one or three.
pub const fn replica_count(factor: u16) -> u16 {
    factor | 1
}

impl MetadataImage {
    /// Returns the replication factor that a new topic requests if it does not name one.
    pub fn replication_factor_default(&self) -> u16 {
        match self.setting(ClusterKey::ReplicationFactor) {
            0 => automatic(self.staying().count()),
            factor => factor as u16,
        }
    }

    /// Returns the replication factor of a new topic, where 0 requests the default. Fails if the cluster has too few
    /// nodes for its [`replica_count`].
    pub fn replication_factor(&self, topic: &str, requested: u16) -> Result<u16, MetadataError> {
        let factor = match requested {
            0 if internal::is_internal(topic) => automatic(self.staying().count()),
            0 => self.replication_factor_default(),
            named => named,
        };
        let nodes = self.staying().count().max(1);
        if factor > REPLICATION_FACTOR_MAX || usize::from(replica_count(factor)) > nodes {
            return Err(MetadataError::InvalidReplicationFactor { got: factor, nodes });
        }
        Ok(factor)
    }

    /// Returns whether a new topic with this requested factor gains replicas when the cluster grows.
    pub(super) fn is_default_factor(&self, topic: &str, requested: u16) -> bool {
        let is_automatic = internal::is_internal(topic) || self.setting(ClusterKey::ReplicationFactor) == 0;
        requested == 0 && is_automatic
    }

    /// Returns the number of replicas that a partition should have.
    pub fn replicas_wanted(&self, topic: &Topic, partition: &Partition) -> usize {
        if partition.is_pinned() {
            let target = self.move_of(partition.partition_id).map(|moving| &moving.nodes[..]);
            return target.unwrap_or_else(|| self.replicas(partition)).len();
        }
        let is_growing = topic.has_default_factor && topic.replication_factor == 1;
        let factor = if is_growing { automatic(self.staying().take(3).count()) } else { topic.replication_factor };
        replica_count(factor).into()
    }

    /// Names the factor of a topic. That ends the moves and the pins of its partitions, which have an older wish.
    pub(super) fn apply_factor(&mut self, topic_id: TopicId, factor: u16) -> Result<(), MetadataError> {
        if self.topic(topic_id).is_none() || !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
            return Err(self.does_not_fit(format!("topic {topic_id} cannot have replication factor {factor}")));
        }
        let topic = Arc::make_mut(self.topics.get_mut(&topic_id).expect("it was found"));
        (topic.replication_factor, topic.has_default_factor) = (factor, false);
        topic.partitions.iter_mut().for_each(|partition| partition.pin = Pin::Unpinned);
        for id in topic.partitions.iter().map(|partition| partition.partition_id).collect::<Vec<_>>() {
            if self.move_of(id).is_some_and(|moving| moving.nodes.len() != usize::from(replica_count(factor))) {
                self.moves.remove(id);
            }
        }
        Ok(())
    }

    /// Returns the number of nodes that must have joined before this topic is created; `None` if it need not wait.
    pub fn nodes_awaited(&self, topic: &str, requested: u16, due: NodesDue) -> Option<usize> {
        if self.members.is_empty() {
            return None;
        }
        if requested == 0 && due.waits_for_all && self.nodes.len() < due.count {
            return Some(due.count);
        }
        let factor = match (requested, self.setting(ClusterKey::ReplicationFactor) as u16) {
            _ if self.is_default_factor(topic, requested) => automatic(due.count),
            // No third node is expected, so explain why this default cannot work instead of waiting forever.
            (0, 2..) if self.members.len() == 2 && due.count <= 2 => return None,
            (0, configured) => configured,
            // A factor that the nodes due cannot give is refused at once.
            (named, _) if named > REPLICATION_FACTOR_MAX || usize::from(replica_count(named)) > due.count => {
                return None;
            }
            (named, _) => named,
        };
        Some(usize::from(replica_count(factor))).filter(|needed| self.members.len() < *needed)
    }
}

fn automatic(nodes: usize) -> u16 {
    if nodes >= usize::from(REPLICATION_FACTOR_DEFAULT) { REPLICATION_FACTOR_DEFAULT } else { 1 }
}
