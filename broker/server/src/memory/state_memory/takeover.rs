//! Computes how much of its memory a node's coordinators may fill, leaving enough room to take over coordinators when
//! any other node fails (`docs/design/memory.md`). Every partition of an internal topic gets an equal part.

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;

/// The numbers of an internal topic's partitions from which the limit of a node follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Takeover {
    /// The partitions that this node leads while all nodes run.
    pub(crate) own_count: usize,
    /// The most partitions that any node can lead while one node is down.
    pub(crate) count_max: usize,
}

impl Takeover {
    /// Counts the partitions. Each is given by its nodes, the preferred leader first. Any follower may win an election.
    pub(crate) fn of<'a>(node: NodeId, partitions: impl Iterator<Item = &'a [NodeId]>) -> Self {
        let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut followed: BTreeMap<(NodeId, NodeId), usize> = BTreeMap::new();
        for (leader, followers) in partitions.filter_map(<[NodeId]>::split_first) {
            *led.entry(*leader).or_default() += 1;
            followers.iter().for_each(|follower| *followed.entry((*follower, *leader)).or_default() += 1);
        }

        let led_by = |node| led.get(&node).copied().unwrap_or(0);
        let after_failures = followed.iter().map(|((follower, _), count)| led_by(*follower) + count);
        Self { own_count: led_by(node), count_max: after_failures.chain(led.values().copied()).max().unwrap_or(0) }
    }

    /// Returns the part of `bytes` for a node that leads `led_count` partitions now.
    pub(crate) fn part_of(self, bytes: usize, led_count: usize) -> usize {
        let count = led_count.max(self.own_count).max(1);
        if count < self.count_max { bytes / self.count_max * count } else { bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_room_for_the_partitions_of_any_other_one() {
        let ring: &[&[u32]] = &[&[0, 1, 2], &[1, 2, 0], &[2, 0, 1]];
        let cases: [(&[&[u32]], usize, usize); 7] = [
            (&[], 0, 600),
            (&[&[0], &[0]], 1, 600),
            (ring, 0, 300),
            (ring, 1, 300),
            (ring, 2, 600),
            (ring, 3, 600),
            (&[&[0, 1, 2], &[0, 3, 4], &[1, 2, 3], &[1, 4, 0]], 2, 400),
        ];
        for (partitions, led_count, expected) in cases {
            let nodes: Vec<Vec<_>> = partitions.iter().map(|one| one.iter().copied().map(NodeId).collect()).collect();
            let takeover = Takeover::of(NodeId(0), nodes.iter().map(Vec::as_slice));
            assert_eq!(takeover.part_of(600, led_count), expected, "{led_count} of {partitions:?}");
        }
    }
}
