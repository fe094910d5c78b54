//! The nodes that leave or have left, the share that each node should have, and the voters of each replica set.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::peer::Members;
use ouzel_protocol::{NodeId, ReplicaId, SetId};

use super::{Decommission, MetadataImage, NodeTraits, Record};
use crate::balance::{ShardCounts, Weights};
use crate::error::MetadataError;

/// Most voters of the metadata.
const VOTER_COUNT_MAX: usize = 5;
/// The weight of the largest node.
const WEIGHT_MAX: u64 = 100;

impl MetadataImage {
    /// Returns the traits of a member.
    pub fn traits(&self, node: NodeId) -> NodeTraits {
        self.node_registry.traits.get(&node).copied().unwrap_or_default()
    }

    /// Returns whether a node leads only where no other one can.
    pub fn is_in_maintenance(&self, node: NodeId) -> bool {
        self.traits(node).is_in_maintenance
    }

    /// Returns the id that a node had when it was last removed.
    pub fn removed(&self, node: NodeId) -> Option<ReplicaId> {
        self.node_registry.removed.get(&node).copied()
    }

    /// Returns the number of nodes that were removed, and have not joined again.
    pub fn removed_count(&self) -> usize {
        self.node_registry.removed.keys().filter(|node| !self.members.contains_key(node)).count()
    }

    /// Returns the members that take partitions, ordered by id.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied().filter(|node| self.traits(*node).departure.is_none())
    }

    /// Returns the share of partitions that each member should have, from 1 to 100. The scarcer of its cores and its
    /// disk decides.
    pub fn weights(&self) -> BTreeMap<NodeId, u64> {
        let shards = |node: NodeId| u64::from(self.members[&node].registration.shards());
        let disk_mib = |node: NodeId| self.traits(node).disk_bytes.map(|bytes| (bytes >> 20).max(1));
        let shards_max = self.staying().map(shards).max().unwrap_or(1);
        let disk_mib_max = self.staying().filter_map(disk_mib).max().unwrap_or(1);
        let weight = |node: NodeId| {
            let of_disk = disk_mib(node).map_or(WEIGHT_MAX, |mib| (mib * WEIGHT_MAX).div_ceil(disk_mib_max));
            (shards(node) * WEIGHT_MAX).div_ceil(shards_max).min(of_disk).min(WEIGHT_MAX)
        };
        self.members.keys().map(|node| (*node, weight(*node))).collect()
    }

    /// Returns the weights of the members that stay.
    pub(crate) fn staying_weights(&self) -> Weights {
        let mut of_nodes = self.weights();
        of_nodes.retain(|node, _| self.traits(*node).departure.is_none());
        Weights::new(of_nodes)
    }

    /// Returns the shards of each node. A member registers them before it starts.
    pub(crate) fn shard_counts(&self) -> ShardCounts {
        let mut counts: ShardCounts = self.nodes().map(|(node, state)| (node, state.shards)).collect();
        counts.extend(self.members.iter().map(|(node, member)| (*node, member.registration.shards())));
        counts
    }

    /// Returns the members that a replica set of this image should have. The first voter is the preferred leader.
    ///
    /// All nodes of a set of partitions vote. Of the metadata, 1, 3 or 5 do: those that stay, in as many racks as
    /// possible, and then the oldest.
    pub fn plan(&self, id: SetId) -> Members {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| self.members[node].id).collect();
        let mut others = self.sets[id.0 as usize].nodes.clone();
        if id != SetId::METADATA {
            return Members { voters: ids(&others), learners: Vec::new() };
        }
        let departure = |node: NodeId| self.traits(node).departure;
        let remaining = others.iter().filter(|node| departure(**node) != Some(Decommission::Removal)).count();
        let mut voters = Vec::new();
        while voters.len() < (remaining.saturating_sub(1) | 1).min(VOTER_COUNT_MAX) {
            let rank = |node: NodeId| (departure(node).map(|way| way as u8), self.rack_mates(node, &voters));
            let best = (0..others.len()).min_by_key(|at| rank(others[*at])).expect("there are enough nodes");
            voters.push(others.remove(best));
        }
        Members { voters: ids(&voters), learners: ids(&others) }
    }

    /// Returns how many of `others` are in the rack of a member.
    pub(crate) fn rack_mates(&self, node: NodeId, others: &[NodeId]) -> usize {
        let rack = |node: NodeId| self.members.get(&node)?.registration.rack.as_deref();
        others.iter().filter(|other| rack(node).is_some() && rack(**other) == rack(node)).count()
    }

    /// Returns the number of partitions with a replica on a node, without those that move there.
    pub fn copy_count(&self, node: NodeId) -> usize {
        let shards = (0..self.node(node).map_or(0, |state| state.shards)).map(Into::into);
        let alone: usize = shards.map(|shard| self.partition_count_on(node, shard)).sum();
        alone + self.sets().filter(|(_, set)| set.nodes.contains(&node)).map(|(id, _)| self.set_size(id)).sum::<usize>()
    }

    /// Returns whether a node has no partition, gets none, and is in no set but that of the metadata.
    pub fn is_vacated(&self, node: NodeId) -> bool {
        self.copy_count(node) == 0
            && !self.sets().skip(1).any(|(_, set)| set.nodes.contains(&node))
            && !self.moves().any(|(_, moving)| moving.nodes.contains(&node))
    }

    pub(super) fn propose_traits(
        &self,
        node: NodeId,
        change: impl FnOnce(&mut NodeTraits),
    ) -> Result<Record, MetadataError> {
        if !self.members.contains_key(&node) {
            return Err(MetadataError::UnknownNode { node });
        }
        let mut traits = self.traits(node);
        change(&mut traits);
        if traits.departure.is_some() && self.traits(node).departure.is_none() {
            self.check_spare(node)?;
        }
        Ok(Record::NodeAltered { node, traits })
    }

    /// Fails if the other nodes are too few for the replicas of a topic.
    fn check_spare(&self, node: NodeId) -> Result<(), MetadataError> {
        let others = self.staying().count() - 1;
        let wanted = self.partitions().map(|(topic, _, partition)| (self.replicas_wanted(topic, partition), topic));
        let detail = match wanted.max_by_key(|(copies, _)| *copies) {
            _ if others == 0 => "no other node would remain".to_owned(),
            Some((copies, topic)) if copies > others => format!(
                "topic {} has {copies} replicas, but only {others} other nodes would remain; add a node first, or \
                 lower the replication factor with `ouzel topic alter`",
                topic.name
            ),
            _ => return Ok(()),
        };
        Err(MetadataError::NodeNeeded { node, detail })
    }

    pub(super) fn propose_removal(&self, node: NodeId) -> Result<Record, MetadataError> {
        if !self.is_removable(node) {
            return Err(MetadataError::NodeNeeded { node, detail: "it has not been drained for removal".to_owned() });
        }
        Ok(Record::NodeRemoved { node })
    }

    fn is_removable(&self, node: NodeId) -> bool {
        self.traits(node).departure == Some(Decommission::Removal) && self.members.len() > 1 && self.is_vacated(node)
    }

    pub(super) fn apply_traits(&mut self, node: NodeId, traits: NodeTraits) -> Result<(), MetadataError> {
        if !self.members.contains_key(&node) {
            return Err(self.does_not_fit(format!("node {node} is not a member")));
        }
        Arc::make_mut(&mut self.node_registry).traits.insert(node, traits);
        Ok(())
    }

    pub(super) fn apply_removal(&mut self, node: NodeId) -> Result<(), MetadataError> {
        if !self.is_removable(node) {
            return Err(self.does_not_fit(format!("node {node} cannot be removed")));
        }
        let member = Arc::make_mut(&mut self.members).remove(&node).expect("only members have traits");
        let node_registry = Arc::make_mut(&mut self.node_registry);
        node_registry.traits.remove(&node);
        node_registry.removed.insert(node, member.id);
        self.nodes.remove(&node);
        Arc::make_mut(&mut self.settings).overrides.remove(node);
        Arc::make_mut(&mut self.batch_limits).remove(node);
        Arc::make_mut(&mut self.sets)[0].nodes.retain(|other| *other != node);
        Ok(())
    }
}
