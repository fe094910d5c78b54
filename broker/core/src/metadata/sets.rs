//! Chooses the nodes of new replica sets, and the sets that take new partitions, as pure functions.
//!
//! Nodes form small groups. A failure of all nodes in a group loses data, so there are as few groups as possible: each
//! new one takes a node that has none, and the nodes that then have the fewest partners. Nodes that are up count more
//! than that, and racks count still more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ouzel_protocol::{NodeId, SetId};

use super::MetadataImage;
use super::cluster::ReplicaSet;

/// The nodes of a group, ordered by id.
type Group = Vec<NodeId>;

/// The groups of one size.
pub(super) struct Groups<'a> {
    image: &'a MetadataImage,
    size: usize,
    down: &'a BTreeSet<NodeId>,
    /// Each group with the number of slots for which it has sets.
    slots: BTreeMap<Group, u16>,
    /// The nodes that share a group with each node, itself included.
    partners: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl<'a> Groups<'a> {
    /// Finds the groups of `size` nodes. There must be that many members.
    pub(super) fn of(image: &'a MetadataImage, size: usize, down: &'a BTreeSet<NodeId>) -> Self {
        let partners = image.members.keys().map(|node| (*node, [*node].into())).collect();
        let mut groups = Self { image, size, down, slots: BTreeMap::new(), partners };
        for (_, set) in groups.sets() {
            groups.add(group_of(set), set.slot.saturating_add(1));
        }
        groups
    }

    /// Returns the sets that take new partitions: those with the fewest nodes down, except for the slots that their
    /// nodes no longer have.
    pub(super) fn usable(&self) -> Vec<SetId> {
        let fewest = self.fewest_down();
        let is_usable = |set: &ReplicaSet| self.down_in(&set.nodes) == fewest && set.slot < self.shards(&set.nodes);
        self.sets().filter(|(_, set)| is_usable(set)).map(|(id, _)| id).collect()
    }

    /// Returns the sets that are missing for new partitions. Each node that is up needs a group, one group must be as
    /// whole as possible, and each usable group needs a slot for each shard.
    pub(super) fn missing(mut self) -> Vec<ReplicaSet> {
        let up: Vec<NodeId> = self.partners.keys().copied().filter(|node| !self.down.contains(node)).collect();
        for first in &up {
            if self.partners[first].len() == 1 {
                self.add(self.choose(*first), 0);
            }
        }
        if self.fewest_down() > 0
            && let Some(first) = up.iter().min_by_key(|node| self.partners[*node].len())
            && let Some(better) = Some(self.choose(*first)).filter(|group| self.down_in(group) < self.fewest_down())
        {
            self.add(better, 0);
        }
        let fewest = self.fewest_down();
        let usable = self.slots.iter().filter(|(group, _)| self.down_in(group) == fewest);
        usable.flat_map(|(group, slots)| self.rotations(group, *slots..self.shards(group))).collect()
    }

    fn sets(&self) -> impl Iterator<Item = (SetId, &'a ReplicaSet)> + use<'a> {
        let size = self.size;
        self.image.sets().skip(1).filter(move |(_, set)| set.nodes.len() == size)
    }

    fn add(&mut self, group: Group, slots: u16) {
        group.iter().for_each(|node| self.partners.entry(*node).or_default().extend(&group));
        let known = self.slots.entry(group).or_default();
        *known = slots.max(*known);
    }

    /// Returns the best group for a node. A group without a majority is the worst, because it cannot elect a leader.
    fn choose(&self, first: NodeId) -> Group {
        let rack = |node: &NodeId| self.image.members[node].registration.rack.as_deref();
        let mut group = vec![first];
        while group.len() < self.size {
            let free = self.partners.iter().filter(|(node, _)| !group.contains(node));
            let best = free.min_by_key(|(node, partners)| {
                let is_down = self.down.contains(node);
                let loses_majority = is_down && self.down_in(&group) >= self.size / 2;
                let same_rack = group.iter().filter(|other| rack(node).is_some() && rack(other) == rack(node)).count();
                let strangers = group.iter().filter(|other| !partners.contains(other)).count();
                (loses_majority, same_rack, is_down, partners.len() + strangers, strangers, Reverse(**node))
            });
            group.push(*best.expect("there are enough members").0);
        }
        group.sort_unstable();
        group
    }

    /// Returns the sets of one group for some slots. Each shard leads two with different successors, so that two nodes
    /// share the load of a failed one.
    fn rotations(&self, group: &[NodeId], slots: Range<u16>) -> Vec<ReplicaSet> {
        let mut sets = Vec::new();
        for step in [1, self.size - 1] {
            for (slot, first) in slots.clone().flat_map(|slot| (0..self.size).map(move |first| (slot, first))) {
                let nodes: Vec<NodeId> = (0..self.size).map(|rank| group[(first + rank * step) % self.size]).collect();
                let founders = nodes.iter().map(|node| self.image.members[node].id).collect();
                sets.push(ReplicaSet { nodes, slot, founders });
            }
        }
        sets
    }

    /// Returns the shards of the largest node.
    fn shards(&self, nodes: &[NodeId]) -> u16 {
        nodes.iter().map(|node| self.image.members[node].registration.shards()).max().unwrap_or(1)
    }

    fn down_in(&self, nodes: &[NodeId]) -> usize {
        nodes.iter().filter(|node| self.down.contains(node)).count()
    }

    fn fewest_down(&self) -> usize {
        self.slots.keys().map(|group| self.down_in(group)).min().unwrap_or(usize::MAX)
    }
}

fn group_of(set: &ReplicaSet) -> Group {
    let mut nodes = set.nodes.clone();
    nodes.sort_unstable();
    nodes
}
