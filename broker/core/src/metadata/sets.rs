//! Chooses the nodes of new replica sets, as a pure function.
//!
//! Nodes form small groups. A failure of all nodes in a group loses data, so there are as few groups as possible: each
//! new one takes a node that has none, and the nodes that then have the fewest partners. Racks count more than that.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::NodeId;

use super::cluster::{Member, ReplicaSet};

/// Returns the sets of `size` replicas that give each member at least one. There must be that many members.
pub(super) fn found(members: &BTreeMap<NodeId, Member>, existing: &[ReplicaSet], size: usize) -> Vec<ReplicaSet> {
    // The nodes that share a group with each node, itself included.
    let mut partners: BTreeMap<NodeId, BTreeSet<NodeId>> = members.keys().map(|node| (*node, [*node].into())).collect();
    let link = |partners: &mut BTreeMap<NodeId, BTreeSet<NodeId>>, group: &[NodeId]| {
        group.iter().for_each(|node| partners.entry(*node).or_default().extend(group));
    };
    existing.iter().filter(|set| set.nodes.len() == size).for_each(|set| link(&mut partners, &set.nodes));
    let rack = |node: &NodeId| members[node].registration.rack.as_deref();
    let mut sets = Vec::new();
    for first in members.keys() {
        if partners[first].len() > 1 {
            continue;
        }
        let mut group = vec![*first];
        while group.len() < size {
            let same_rack =
                |node| group.iter().filter(|other| rack(node).is_some() && rack(other) == rack(node)).count();
            let free = members.keys().filter(|node| !group.contains(node));
            let best = free.min_by_key(|node| {
                let strangers = group.iter().filter(|other| !partners[*node].contains(*other)).count();
                (same_rack(*node), partners[*node].len() + strangers, strangers, std::cmp::Reverse(**node))
            });
            group.push(*best.expect("there are enough members"));
        }
        group.sort_unstable();
        sets.extend(rotations(members, &group));
        link(&mut partners, &group);
    }
    sets
}

/// Returns the sets of one group. Each shard leads two with different successors, so that two nodes share the load of
/// a failed one.
fn rotations(members: &BTreeMap<NodeId, Member>, group: &[NodeId]) -> Vec<ReplicaSet> {
    let slots = group.iter().map(|node| members[node].registration.shards()).max().unwrap_or(1);
    let mut sets = Vec::new();
    for step in [1, group.len() - 1] {
        for (slot, first) in (0..slots).flat_map(|slot| (0..group.len()).map(move |first| (slot, first))) {
            let nodes: Vec<NodeId> = (0..group.len()).map(|rank| group[(first + rank * step) % group.len()]).collect();
            sets.push(ReplicaSet { founders: nodes.iter().map(|node| members[node].id).collect(), nodes, slot });
        }
    }
    sets
}
