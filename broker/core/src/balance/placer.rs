//! Chooses the nodes and slots of new partitions. Each takes the best place in turn. Then they make every move that the
//! planner would want, which is free because they do not exist yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::NodeId;

use super::load::{Aspect, EVEN, Gains, Load, Scope, Weights};
use super::shards::{ShardCounts, ShardLoads};

/// The loads that decide on the places of a topic's new partitions.
pub(crate) struct Placer<'a> {
    pub(crate) weights: Weights,
    pub(crate) of_topic: Loads<'a>,
    pub(crate) of_cluster: Loads<'a>,
}

/// All loads of some partitions.
pub(crate) struct Loads<'a> {
    /// By aspect.
    nodes: [Load; 2],
    shards: ShardLoads<'a>,
    /// Decides only between equal gains.
    leaders_by_group: BTreeMap<Vec<NodeId>, Load>,
}

/// A possible assignment of a partition, with the gains of a move there.
struct Candidate<'a> {
    group: &'a [NodeId],
    leader: NodeId,
    copies: Gains,
    leaders: Gains,
}

impl<'a> Loads<'a> {
    pub(crate) fn new(counts: &'a ShardCounts) -> Self {
        Self { nodes: Default::default(), shards: ShardLoads::new(counts), leaders_by_group: BTreeMap::new() }
    }

    /// Adds `count` partitions with these nodes and this slot. The preferred leader comes first.
    pub(crate) fn add(&mut self, nodes: &[NodeId], slot: u16, count: usize) {
        self.add_to_nodes(nodes, count as i64);
        self.shards.add(nodes, slot, count as i64);
    }

    /// Takes one partition away.
    pub(crate) fn remove(&mut self, nodes: &[NodeId], slot: u16) {
        self.add_to_nodes(nodes, -1);
        self.shards.add(nodes, slot, -1);
    }

    fn add_to_nodes(&mut self, nodes: &[NodeId], count: i64) {
        for aspect in Aspect::ALL {
            self.nodes[aspect as usize].add(aspect.of(nodes), count);
        }
        let mut group = nodes.to_vec();
        group.sort_unstable();
        self.leaders_by_group.entry(group).or_default().add(Aspect::Leaders.of(nodes), count);
    }
}

impl Placer<'_> {
    /// Returns the nodes of `count` new partitions, each in one of `groups`. The preferred leader comes first.
    pub(crate) fn choose_nodes(&mut self, groups: &[Vec<NodeId>], count: usize) -> Vec<Vec<NodeId>> {
        let nodes: BTreeSet<_> = groups.iter().flatten().copied().collect();
        let mut assignments = vec![Vec::new(); count];
        for assignment in &mut assignments {
            let rank = |to: &Candidate<'_>| {
                let gains = (to.leaders.0, to.copies.0, to.leaders.1, to.copies.1);
                // A node leads in all of its groups, so that several nodes share its load when it fails.
                let led_count = self.of_cluster.leaders_by_group.get(to.group).map_or(0, |led| led.of(to.leader));
                // Each group of a ring begins with another node, so topics with one partition get different leaders.
                let predecessor = nodes.range(..to.leader).next_back().or(nodes.last());
                (Reverse(gains), led_count, predecessor.is_some_and(|node| to.group.contains(node)), to.leader)
            };
            let best = self.candidates(groups, assignment).into_iter().min_by_key(rank).expect("there is a group");
            self.assign(assignment, best.group.to_vec(), best.leader);
        }

        self.settle(groups, &mut assignments, Aspect::Replicas);
        while self.relay_leadership(&mut assignments) {}
        self.settle(groups, &mut assignments, Aspect::Leaders);
        assignments
    }

    /// Returns the slots of new partitions with these nodes.
    pub(crate) fn choose_slots(self, assignments: &[Vec<NodeId>]) -> Vec<u16> {
        let mut of_topic = self.of_topic.shards;
        let mut of_cluster = self.of_cluster.shards;
        let mut slots = vec![0; assignments.len()];
        for (nodes, slot) in assignments.iter().zip(&mut slots) {
            of_topic.add(nodes, *slot, 1);
            of_cluster.add(nodes, *slot, 1);
            of_topic.improve(&mut of_cluster, nodes, slot);
        }

        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for (nodes, slot) in assignments.iter().zip(&mut slots) {
                has_moved |= of_topic.improve(&mut of_cluster, nodes, slot);
            }
        }
        slots
    }

    fn settle(&mut self, groups: &[Vec<NodeId>], assignments: &mut [Vec<NodeId>], aspect: Aspect) {
        while self.spread(groups, assignments, aspect, Scope::Topic)
            || self.spread(groups, assignments, aspect, Scope::Cluster)
        {}
    }

    /// Offers each partition a better assignment, until one load is even. Returns whether a partition has taken one.
    fn spread(
        &mut self,
        groups: &[Vec<NodeId>],
        assignments: &mut [Vec<NodeId>],
        aspect: Aspect,
        scope: Scope,
    ) -> bool {
        let mut has_moved = false;
        for assignment in assignments {
            let loads = if scope == Scope::Topic { &self.of_topic } else { &self.of_cluster };
            if loads.nodes[aspect as usize].is_within(&self.weights, EVEN) {
                break;
            }
            let is_better = |to: &Candidate<'_>| match aspect {
                Aspect::Replicas => scope.is_improved_by(to.copies),
                Aspect::Leaders => {
                    scope.is_improved_by(to.leaders) && to.group.iter().all(|node| assignment.contains(node))
                }
            };
            let better = self.candidates(groups, assignment).into_iter().filter(is_better);
            if let Some(best) = better.max_by_key(|to| (to.leaders.0, to.copies, to.leaders.1)) {
                self.assign(assignment, best.group.to_vec(), best.leader);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Makes the topic's leaders more even, also between nodes that share no partition. Returns false if it cannot.
    fn relay_leadership(&mut self, assignments: &mut [Vec<NodeId>]) -> bool {
        let nodes: BTreeSet<_> = assignments.iter().flatten().copied().collect();
        nodes.iter().any(|&from| {
            let is_short = |to: &NodeId| Scope::Topic.is_improved_by(self.gains(Aspect::Leaders, &[from], &[*to]));
            let short: Vec<_> = nodes.iter().copied().filter(is_short).collect();
            !short.is_empty() && self.hand_over(assignments, from, &short, &mut BTreeSet::from([from]))
        })
    }

    /// Hands one partition of a leader to a follower that is `short` of them, or that hands another one over in turn.
    fn hand_over(
        &mut self,
        assignments: &mut [Vec<NodeId>],
        from: NodeId,
        short: &[NodeId],
        seen: &mut BTreeSet<NodeId>,
    ) -> bool {
        for at in 0..assignments.len() {
            if assignments[at][0] != from {
                continue;
            }
            let group = assignments[at].clone();
            let takes =
                |to: &NodeId| seen.insert(*to) && (short.contains(to) || self.hand_over(assignments, *to, short, seen));
            if let Some(to) = group.iter().copied().find(takes) {
                self.assign(&mut assignments[at], group, to);
                return true;
            }
        }
        false
    }

    /// Returns each group with each of its nodes as the leader.
    fn candidates<'g>(&self, groups: &'g [Vec<NodeId>], assignment: &[NodeId]) -> Vec<Candidate<'g>> {
        let mut candidates = Vec::new();
        for group in groups {
            let copies = self.gains(Aspect::Replicas, assignment, group);
            for &leader in group {
                let leaders = self.gains(Aspect::Leaders, assignment, &[leader]);
                candidates.push(Candidate { group, leader, copies, leaders });
            }
        }
        candidates
    }

    fn gains(&self, aspect: Aspect, assignment: &[NodeId], to: &[NodeId]) -> Gains {
        let at = aspect as usize;
        self.weights.gains(&self.of_topic.nodes[at], &self.of_cluster.nodes[at], aspect.of(assignment), to)
    }

    fn assign(&mut self, assignment: &mut Vec<NodeId>, mut group: Vec<NodeId>, leader: NodeId) {
        group.sort_unstable_by_key(|node| (*node != leader, *node));
        for loads in [&mut self.of_topic, &mut self.of_cluster] {
            loads.add_to_nodes(assignment, -1);
            loads.add_to_nodes(&group, 1);
        }
        *assignment = group;
    }
}
