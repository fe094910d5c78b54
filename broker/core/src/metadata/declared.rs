//! The replicas of a partition as Kafka's clients see them (rule V11).
//!
//! Tools such as Terraform compare what they have declared with the replica list in Metadata, and monitoring tools
//! alert when that list is longer than the ISR. So the list leaves out what the cluster does on its own account: the
//! extra replica of an even replication factor, and the moves that nobody has asked for.

use ouzel_protocol::NodeId;
use smallvec::SmallVec;

use super::{Cause, MetadataImage, Move, Partition, Pin, Topic};
use crate::limits::REPLICATION_FACTOR_MAX;
use crate::topic_config::{ConfigEntry, ConfigOrigin};

/// A list of nodes, with room for both the old and the new replicas of a reassignment.
type Nodes = SmallVec<NodeId, { 2 * REPLICATION_FACTOR_MAX as usize }>;

/// The replica list of one partition for Kafka's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredReplicas<'a> {
    /// The listed nodes, with the preferred leader first. The current leader is always among them.
    pub nodes: Nodes,
    /// The listed nodes that a reassignment in progress is adding.
    pub adding: Nodes,
    /// The listed nodes that a reassignment in progress is removing.
    pub removing: Nodes,
    actual: &'a [NodeId],
    leader: Option<NodeId>,
}

impl MetadataImage {
    /// Returns the replica list of a partition of `topic` that is currently led by `leader`.
    pub fn declared_replicas<'a>(
        &'a self,
        topic: &Topic,
        partition: &'a Partition,
        leader: Option<NodeId>,
    ) -> DeclaredReplicas<'a> {
        let actual = self.replicas(partition);
        let current = with_leader(self.without_extra(topic, partition), leader);
        let mut replicas =
            DeclaredReplicas { nodes: current, adding: Nodes::new(), removing: Nodes::new(), actual, leader };
        let Some(moving) = self.move_of(partition.partition_id).filter(|moving| moving.cause.is_requested()) else {
            return replicas;
        };

        // If the named nodes already have the records and one of them leads, the reassignment is finished as far as its
        // client can tell. In Kafka it would be too, so it must not wait for a node that is down.
        let target = moving.named_nodes();
        let has_records = moving.nodes.len() == actual.len() && target.iter().all(|node| actual.contains(node));
        if has_records && leader.is_none_or(|leader| target.contains(&leader)) {
            replicas.nodes = Nodes::from(target);
            return replicas;
        }

        replicas.adding = target.iter().copied().filter(|node| !replicas.nodes.contains(node)).collect();
        replicas.removing = replicas.nodes.iter().copied().filter(|node| !target.contains(node)).collect();
        replicas.nodes = target.iter().chain(&replicas.removing).copied().collect();
        replicas
    }

    /// Returns a partition's current replicas without the extra one. If the cluster has chosen them, it leaves out one
    /// that shares its rack with another, so that the list spans as many racks as the partition does.
    fn without_extra(&self, topic: &Topic, partition: &Partition) -> Nodes {
        let actual = self.replicas(partition);
        let count = self.declared_count(topic, partition);
        let mut nodes = Nodes::from(actual);
        if count < actual.len() {
            let is_redundant = |index: &usize| !partition.is_pinned() && self.rack_mates(actual[*index], actual) > 1;
            nodes.remove((1..actual.len()).rfind(is_redundant).unwrap_or(count));
        }
        nodes
    }

    /// Returns the number of a partition's current replicas, without the extra one of an even replication factor.
    pub(super) fn declared_count(&self, topic: &Topic, partition: &Partition) -> usize {
        let count = self.replicas(partition).len();
        let has_extra = match partition.pin {
            Pin::Unpinned => count == usize::from(topic.replication_factor) + 1,
            Pin::Exact => false,
            Pin::RoundedUp => count > 1,
        };
        count - usize::from(has_extra)
    }

    /// Returns the replication factor that a partition of `topic` has, or will have after its reassignment.
    pub fn declared_factor(&self, topic: &Topic, partition: &Partition) -> usize {
        match self.move_of(partition.partition_id) {
            Some(moving) if moving.cause.is_requested() => moving.named_nodes().len(),
            _ => self.declared_count(topic, partition),
        }
    }

    /// Returns the settings of a topic for our own tools. They list the real replicas, from which nobody could tell an
    /// even replication factor, so such a factor is included under the key that changes it.
    pub fn described_settings(&self, topic: &Topic) -> Vec<ConfigEntry> {
        let mut entries = topic.config.describe();
        let factor = self.declared_factor(topic, &topic.partitions[0]);
        if matches!(factor, 2 | 4) {
            let origin = if topic.has_default_factor { ConfigOrigin::Cluster } else { ConfigOrigin::Topic };
            entries.push(ConfigEntry { key: "replication.factor", value: factor.to_string(), origin });
            entries.sort_by_key(|entry| entry.key);
        }
        entries
    }
}

impl DeclaredReplicas<'_> {
    /// Returns whether Kafka's clients should see a reassignment in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the ISR, given the replicas that really are in sync. If the unlisted replica is not among them, a listed
    /// follower is left out in its place, so that the partition shows up as under-replicated.
    pub fn isr(&self, in_sync: impl Iterator<Item = NodeId>) -> Nodes {
        let in_sync: Nodes = in_sync.collect();
        let mut isr: Nodes = self.nodes.iter().copied().filter(|node| in_sync.contains(node)).collect();
        for _ in self.actual.iter().filter(|node| !self.nodes.contains(node) && !in_sync.contains(node)) {
            if isr.len() > 1
                && let Some(last_follower) = isr.iter().rposition(|node| Some(*node) != self.leader)
            {
                isr.remove(last_follower);
            }
        }
        isr
    }
}

impl Move {
    /// Returns the nodes of the target that a client has named.
    fn named_nodes(&self) -> &[NodeId] {
        &self.nodes[..self.nodes.len() - usize::from(self.cause == Cause::RoundedReassignment)]
    }
}

/// Puts the leader into a list if it is missing. It replaces the last node, so that the preferred one stays first.
fn with_leader(mut listed: Nodes, leader: Option<NodeId>) -> Nodes {
    if let Some(leader) = leader
        && !listed.contains(&leader)
        && let Some(last) = listed.last_mut()
    {
        *last = leader;
    }
    listed
}
