//! Chooses the groups of nodes that take partitions, and their replica sets, as pure functions.
//!
//! A failure of all nodes in a group loses data, so there are few groups. The nodes form a ring in which racks
//! alternate, and each node begins one group with its successors. So a node has four partners in groups of three, and
//! all nodes are in equally many groups. Nodes that are up count more than the ring, and racks count still more.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, SetId};

use super::{MetadataImage, Record};

/// The nodes of a group, ordered by id.
type Group = Vec<NodeId>;

/// The groups of one size that take partitions.
pub(crate) struct Groups<'a> {
    image: &'a MetadataImage,
    pub(crate) groups: BTreeSet<Group>,
}

impl<'a> Groups<'a> {
    /// Finds the groups of `size` nodes with the fewest nodes down. There are none if too few nodes stay.
    pub(crate) fn of(image: &'a MetadataImage, size: usize, down: &BTreeSet<NodeId>) -> Self {
        let ring = ring(image);
        let walks = |down| -> BTreeSet<Group> {
            (0..ring.len()).filter(|_| size <= ring.len()).map(|first| walk(image, &ring, first, size, down)).collect()
        };
        let none = BTreeSet::new();
        let mut groups = walks(&none);
        if !down.is_empty() {
            let relay_routes = walks(down);
            let fewest = relay_routes.iter().map(|group| down_in(group, down)).min();
            let is_best = |group: &Group| Some(down_in(group, down)) <= fewest;
            groups = if groups.iter().any(is_best) { groups } else { relay_routes };
            groups.retain(is_best);
        }
        Self { image, groups }
    }

    /// Returns the sets that take new partitions.
    pub(crate) fn usable(&self) -> Vec<SetId> {
        let known = self.image.sets_by_place();
        self.places().iter().filter_map(|(nodes, slot)| known.get(&(&nodes[..], *slot)).copied()).collect()
    }

    /// Returns the record that creates the sets that are missing for new partitions.
    pub(super) fn missing(&self) -> Option<Record> {
        self.image.found(self.places().iter().map(|(nodes, slot)| (&nodes[..], *slot)))
    }

    /// Returns nodes and slot of each set. Every node of a group leads in every slot. It needs sets with different
    /// successors, so that two nodes share its load when it fails. On a ring, its groups provide those.
    fn places(&self) -> Vec<(Vec<NodeId>, u16)> {
        let mut places = Vec::new();
        for group in &self.groups {
            for is_reversed in [false, true].into_iter().take(if self.groups.len() == 1 { 2 } else { 1 }) {
                for slot in 0..self.image.slot_count(group) {
                    places.extend(group.iter().map(|leader| (rotation(group, *leader, is_reversed), slot)));
                }
            }
        }
        places
    }
}

/// Returns the nodes of a group in the order of one of its sets.
pub(crate) fn rotation(group: &[NodeId], leader: NodeId, is_reversed: bool) -> Vec<NodeId> {
    let mut nodes = group.to_vec();
    nodes.sort_unstable_by_key(|node| (*node < leader, *node));
    if is_reversed {
        nodes[1..].reverse();
    }
    nodes
}

/// Returns the nodes that stay: the first of each rack, then the second of each, and so on.
fn ring(image: &MetadataImage) -> Vec<NodeId> {
    let mut counts = BTreeMap::new();
    let mut ranked = Vec::new();
    for node in image.staying() {
        let rack = image.members[&node].registration.rack.as_deref();
        let count = counts.entry(rack).or_insert(0);
        *count += 1;
        ranked.push((*count, rack, node));
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., node)| node).collect()
}

/// Returns the best group that begins at a position of the ring. A group without a majority is the worst, because it
/// cannot elect a leader.
fn walk(image: &MetadataImage, ring: &[NodeId], first: usize, size: usize, down: &BTreeSet<NodeId>) -> Group {
    let mut group = Vec::with_capacity(size);
    while group.len() < size {
        let rank = |node: &NodeId| {
            let is_down = down.contains(node);
            (is_down && down_in(&group, down) >= size / 2, image.rack_mates(*node, &group), is_down)
        };
        let free = || ring[first..].iter().chain(&ring[..first]).copied().filter(|node| !group.contains(node));
        let best = free().find(|node| rank(node) == (false, 0, false)).or_else(|| free().min_by_key(rank));
        group.push(best.expect("there are enough members"));
    }
    group.sort_unstable();
    group
}

fn down_in(nodes: &[NodeId], down: &BTreeSet<NodeId>) -> usize {
    nodes.iter().filter(|node| down.contains(node)).count()
}
