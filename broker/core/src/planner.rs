//! Chooses the partitions that move, and their targets, as a pure function of the metadata and of measurements.
//!
//! Missing replicas, drains and racks come first. Then the replicas are spread, and then the leaders. Each step of that
//! lowers the measure of `balance.rs`, so no plan undoes an earlier one. Once the nodes are even, `slots.rs` spreads
//! the partitions over their shards, and `disks.rs` evens out their bytes. Neither changes a count of the steps before.
//! `traffic.rs` comes last. `space.rs` changes the target of a move that does not fit on a disk.

mod disks;
mod layout;
mod reasons;
mod slots;
pub mod space;
#[cfg(test)]
mod tests;
pub mod traffic;
mod usage;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, PartitionId, TopicId};

use crate::balance::{Aspect, Load, Scope, Weights};
use crate::limits::MOVE_COUNT_MAX;
use crate::metadata::{Groups, rotation};
use crate::{Cause, ClusterKey, Command, MetadataImage, Topic};
use layout::Layout;

pub use crate::balance::{DRIFT, EVEN};
pub use reasons::ExplainedMove;
pub use usage::Usage;

/// A move that the planner wants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct PlannedMove {
    pub partition: PartitionId,
    /// The preferred leader comes first.
    pub nodes: Vec<NodeId>,
    pub cause: Cause,
}

/// The planner of the moves that begin by themselves. It remembers the last balanced image, because a creation must
/// never move a partition (`docs/design/moves.md`).
#[derive(Debug, Default)]
pub struct Balancer {
    balanced: Option<MetadataImage>,
}

impl Balancer {
    /// Returns the moves that are due. Balancing waits until the cluster `is_calm`, and has no other moves.
    pub fn plan(&mut self, image: &MetadataImage, down: &BTreeSet<NodeId>, is_calm: bool) -> Vec<PlannedMove> {
        let balanced = self.balanced.take();
        let is_any_down = image.staying().any(|node| down.contains(&node));
        if is_any_down || image.move_count() > 0 || image.setting(ClusterKey::Balance) == 0 {
            return plan(image, down, None);
        }

        let stays_balanced = balanced.is_some_and(|before| has_only_grown(&before, image));
        let moves = plan(image, down, (!stays_balanced).then_some(DRIFT));
        self.balanced = moves.is_empty().then(|| image.clone());
        if is_calm || moves.is_empty() { moves } else { plan(image, down, None) }
    }
}

/// Returns the moves that are due. They avoid the nodes in `down`. If no node is down, they also spread each load that
/// deviates by more than `drift`. Partitions that move already count at their targets.
pub fn plan(image: &MetadataImage, down: &BTreeSet<NodeId>, drift: Option<f64>) -> Vec<PlannedMove> {
    let layout = Layout::of(image);
    let drift = drift.filter(|_| image.staying().all(|node| !down.contains(&node)));
    let moves = plan_nodes(&layout, down, drift);
    let is_settled = moves.is_empty() && image.move_count() == 0;
    if is_settled && drift.is_some() { slots::plan(&layout) } else { moves }
}

/// Returns the moves that even out the disks, or else the traffic. Returns none while partitions move.
pub fn plan_by_usage(image: &MetadataImage, usage: &Usage) -> Vec<ExplainedMove> {
    if image.move_count() > 0 {
        return Vec::new();
    }

    let swaps = disks::plan(image, &usage.disks, DRIFT);
    if swaps.is_empty() { traffic::plan(image, usage) } else { reasons::explain(image, usage, swaps) }
}

/// Returns the next moves of `ouzel cluster balance`.
pub fn plan_on_request(image: &MetadataImage, down: &BTreeSet<NodeId>, usage: &Usage) -> Vec<ExplainedMove> {
    let by_count = plan(image, down, Some(EVEN));
    if by_count.is_empty() { plan_by_usage(image, usage) } else { reasons::explain(image, usage, by_count) }
}

/// Returns the commands that queue planned moves.
pub fn commands(mut moves: Vec<PlannedMove>) -> Vec<Command> {
    moves.sort_by_key(|planned| planned.cause);
    let chunks = moves.chunk_by(|one, other| one.cause == other.cause).flat_map(|alike| alike.chunks(MOVE_COUNT_MAX));
    let command = |some: &[PlannedMove]| Command::QueueMoves {
        cause: some[0].cause,
        targets: some.iter().map(|planned| (planned.partition, planned.nodes.clone())).collect(),
    };
    chunks.map(command).collect()
}

/// Returns the moves of [`plan`] that change nodes or leaders.
fn plan_nodes(layout: &Layout<'_>, down: &BTreeSet<NodeId>, drift: Option<f64>) -> Vec<PlannedMove> {
    let mut planner = Planner::new(layout, down);
    let mut topics: Vec<TopicPlan<'_>> = layout.image.topics().map(|topic| planner.enter(topic)).collect();
    topics.iter_mut().for_each(|topic| planner.mend(topic));
    if let Some(drift) = drift {
        for aspect in Aspect::ALL {
            for topic in &mut topics {
                planner.spread(std::slice::from_mut(topic), aspect, Scope::Topic, drift);
            }
            planner.spread(&mut topics, aspect, Scope::Cluster, drift);
        }
    }
    let changed = topics.into_iter().flat_map(|topic| topic.entries).filter(|entry| entry.nodes != entry.present);
    changed.map(|Entry { id, nodes, cause, .. }| PlannedMove { partition: id, nodes, cause }).collect()
}

/// Returns the class of a topic's partitions. A swap within a class changes no count. Topics with one partition form
/// one class, because they have no shares of their own.
fn swap_class(topic: &Topic) -> Option<TopicId> {
    (topic.partitions.len() > 1).then_some(topic.topic_id)
}

/// Returns whether new partitions are the only change of the nodes and their loads.
fn has_only_grown(before: &MetadataImage, image: &MetadataImage) -> bool {
    let deleted_count = |image: &MetadataImage| image.next_partition_id().0 - image.partition_count() as u64;
    let none = BTreeSet::new();
    let layout = Layout::of(image);
    let mut planner = Planner::new(&layout, &none);
    before.members() == image.members()
        && before.nodes().eq(image.nodes())
        && before.staying().eq(image.staying())
        && before.weights() == image.weights()
        && deleted_count(before) == deleted_count(image)
        && image.topics().all(|topic| match before.topic(topic.topic_id) {
            Some(old) => topic.partitions.starts_with(&old.partitions),
            // A client may have placed the topic, and then removed its pins.
            None => planner.is_even(topic, DRIFT),
        })
}

/// One partition in the plan.
struct Entry<'a> {
    id: PartitionId,
    /// Its nodes without this plan.
    present: &'a [NodeId],
    nodes: Vec<NodeId>,
    replicas_wanted: usize,
    is_moving: bool,
    is_pinned: bool,
    is_internal: bool,
    cause: Cause,
}

struct TopicPlan<'a> {
    entries: Vec<Entry<'a>>,
    /// By aspect.
    loads: [Load; 2],
}

struct Planner<'a> {
    image: &'a MetadataImage,
    layout: &'a Layout<'a>,
    down: &'a BTreeSet<NodeId>,
    weights: Weights,
    /// The groups of each size whose nodes are all up.
    groups: BTreeMap<usize, Vec<Vec<NodeId>>>,
    /// The loads of the cluster, by aspect.
    loads: [Load; 2],
}

impl<'a> Planner<'a> {
    fn new(layout: &'a Layout<'a>, down: &'a BTreeSet<NodeId>) -> Self {
        let image = layout.image;
        let is_up = |group: &Vec<NodeId>| group.iter().all(|node| !down.contains(node));
        let groups =
            [1, 3, 5].map(|size| (size, Groups::of(image, size, down).groups.into_iter().filter(is_up).collect()));
        Self { image, layout, down, weights: image.staying_weights(), groups: groups.into(), loads: Default::default() }
    }

    /// Returns whether a topic needs no move for its own sake.
    fn is_even(&mut self, topic: &'a Topic, drift: f64) -> bool {
        let mut plan = self.enter(topic);
        for aspect in Aspect::ALL {
            self.spread(std::slice::from_mut(&mut plan), aspect, Scope::Topic, drift);
        }
        plan.entries.iter().all(|entry| entry.nodes == entry.present)
    }

    fn enter(&mut self, topic: &'a Topic) -> TopicPlan<'a> {
        let mut plan = TopicPlan { entries: Vec::new(), loads: Default::default() };
        for partition in &topic.partitions {
            let target = self.image.move_of(partition.partition_id).map(|moving| &moving.nodes[..]);
            let present = target.unwrap_or_else(|| self.layout.nodes(partition));
            let mut entry = Entry {
                id: partition.partition_id,
                present,
                nodes: Vec::new(),
                replicas_wanted: self.image.replicas_wanted(topic, partition),
                is_moving: target.is_some(),
                is_pinned: partition.is_pinned(),
                is_internal: topic.is_internal(),
                cause: Cause::Balance,
            };
            self.assign(&mut plan.loads, &mut entry, present.to_vec());
            plan.entries.push(entry);
        }
        plan
    }

    fn assign(&mut self, of_topic: &mut [Load; 2], entry: &mut Entry<'_>, nodes: Vec<NodeId>) {
        for aspect in Aspect::ALL {
            for loads in std::iter::once(&mut *of_topic).chain((!entry.is_internal).then_some(&mut self.loads)) {
                loads[aspect as usize].shift(aspect.of(&entry.nodes), aspect.of(&nodes));
            }
        }
        entry.nodes = nodes;
    }

    /// Plans the moves that a topic needs at any load.
    fn mend(&mut self, topic: &mut TopicPlan<'_>) {
        for entry in topic.entries.iter_mut().filter(|entry| !entry.is_moving) {
            let Some(cause) = self.flaw(entry) else { continue };
            let ring = self.groups.get(&entry.replicas_wanted).filter(|_| !entry.is_pinned).into_iter().flatten();
            let candidates = ring.map(|group| (group.clone(), false)).chain(self.replacements(entry));
            let rank = |(group, is_off_ring): &(Vec<NodeId>, bool)| {
                let at = Aspect::Replicas as usize;
                let gains = self.weights.gains(&topic.loads[at], &self.loads[at], &entry.nodes, group);
                (self.rack_repeats(group), new_count(entry, group), *is_off_ring, Reverse(gains))
            };
            let Some((group, _)) = candidates.min_by_key(rank) else { continue };
            let stays = Some(entry.present[0]).filter(|leader| cause != Cause::Factor && group.contains(leader));
            let nodes = if entry.is_pinned { group } else { self.ordered(&topic.loads, entry, &group, stays) };
            entry.cause = cause;
            self.assign(&mut topic.loads, entry, nodes);
        }
    }

    fn flaw(&self, entry: &Entry<'_>) -> Option<Cause> {
        let fewest_repeats = || self.groups.get(&entry.nodes.len())?.iter().map(|one| self.rack_repeats(one)).min();
        let repeats = self.rack_repeats(&entry.nodes);
        if entry.nodes.iter().any(|node| self.image.traits(*node).departure.is_some()) {
            Some(Cause::Drain)
        } else if entry.nodes.len() != entry.replicas_wanted {
            Some(Cause::Factor)
        } else {
            let is_crowded = repeats > 0 && fewest_repeats().is_some_and(|fewest| fewest < repeats);
            (is_crowded && !entry.is_pinned).then_some(Cause::Racks)
        }
    }

    /// Returns the assignments in which other nodes take the places of those that leave or are down.
    fn replacements(&self, entry: &Entry<'_>) -> Vec<(Vec<NodeId>, bool)> {
        let usable: Vec<_> = self.image.staying().filter(|node| !self.down.contains(node)).collect();
        let spare: Vec<_> = usable.iter().copied().filter(|node| !entry.nodes.contains(node)).collect();
        let beginning_at = |first: usize| {
            let mut next = spare[first..].iter().chain(&spare[..first]);
            let replaced =
                entry.nodes.iter().map(|node| if usable.contains(node) { Some(*node) } else { next.next().copied() });
            Some((replaced.collect::<Option<Vec<_>>>().filter(|nodes| nodes.len() == entry.replicas_wanted)?, true))
        };
        (0..spare.len()).filter_map(beginning_at).collect()
    }

    fn rack_repeats(&self, nodes: &[NodeId]) -> usize {
        (1..nodes.len()).map(|at| self.image.rack_mates(nodes[at], &nodes[..at])).sum()
    }

    /// Returns a group in the order of one of its sets. Without a `leader`, the node with the fewest leads.
    fn ordered(
        &self,
        of_topic: &[Load; 2],
        entry: &Entry<'_>,
        group: &[NodeId],
        leader: Option<NodeId>,
    ) -> Vec<NodeId> {
        let at = Aspect::Leaders as usize;
        let gains = |node: &NodeId| self.weights.gains(&of_topic[at], &self.loads[at], &entry.nodes[..1], &[*node]);
        let best = || group.iter().copied().max_by_key(gains);
        let is_only_group = self.groups.get(&group.len()).is_some_and(|groups| groups.len() == 1);
        rotation(group, leader.or_else(best).expect("a group has nodes"), is_only_group && entry.id.0 % 2 == 1)
    }

    /// Spreads one load. Tries the cheap moves first: those with few new replicas, straight to nodes below their share.
    fn spread(&mut self, topics: &mut [TopicPlan<'_>], aspect: Aspect, scope: Scope, drift: f64) {
        let is_within = |planner: &Self, topics: &[TopicPlan<'_>], deviation| {
            let loads = if scope == Scope::Topic { &topics[0].loads } else { &planner.loads };
            loads[aspect as usize].is_within(&planner.weights, deviation)
        };
        if is_within(self, topics, drift) {
            return;
        }
        let counts = if aspect == Aspect::Replicas { 1..=5 } else { 0..=0 };
        for step in [true, false]
            .into_iter()
            .flat_map(|is_straight| counts.clone().map(move |new_max| Step { aspect, scope, is_straight, new_max }))
        {
            let mut has_moved = true;
            while std::mem::take(&mut has_moved) {
                for (topic, entry) in places(topics) {
                    if self.improve(&mut topics[topic], entry, step) {
                        has_moved = true;
                        if is_within(self, topics, EVEN) {
                            return;
                        }
                    }
                }
            }
        }
    }

    /// Gives a partition the best assignment that a step allows. Returns whether there is a better one.
    fn improve(&mut self, topic: &mut TopicPlan<'_>, at: usize, step: Step) -> bool {
        let TopicPlan { entries, loads } = topic;
        let entry = &mut entries[at];
        if entry.is_internal && step.scope == Scope::Cluster {
            return false;
        }

        let from = step.aspect.of(&entry.nodes);
        let of_topic = &loads[step.aspect as usize];
        let of_cluster = &self.loads[step.aspect as usize];
        let gains = |to: &[NodeId]| {
            let gains = self.weights.gains(of_topic, of_cluster, from, to);
            let load = if step.scope == Scope::Topic { of_topic } else { of_cluster };
            let is_better = step.scope.is_improved_by(gains);
            (is_better && (!step.is_straight || load.is_downhill(&self.weights, from, to))).then_some(gains)
        };
        let candidates: Vec<&[NodeId]> = match step.aspect {
            Aspect::Leaders => entry.nodes.chunks(1).collect(),
            Aspect::Replicas => {
                let groups = self.groups.get(&entry.nodes.len()).into_iter().flatten().map(Vec::as_slice);
                groups.filter(|group| new_count(entry, group) <= step.new_max).collect()
            }
        };
        let Some((_, best)) = candidates.into_iter().filter_map(|to| Some((gains(to)?, to))).max() else {
            return false;
        };
        let nodes = match step.aspect {
            Aspect::Leaders => self.ordered(loads, entry, &entry.nodes, Some(best[0])),
            Aspect::Replicas => {
                self.ordered(loads, entry, best, Some(entry.nodes[0]).filter(|node| best.contains(node)))
            }
        };
        self.assign(loads, entry, nodes);
        true
    }
}

/// The moves that one pass over the partitions may plan.
#[derive(Clone, Copy)]
struct Step {
    aspect: Aspect,
    scope: Scope,
    /// Set if load may go only from nodes above their share to nodes below it.
    is_straight: bool,
    /// Most new replicas of one partition.
    new_max: usize,
}

/// Returns the positions of the partitions that balancing may move. Those that move anyway come first.
fn places(topics: &[TopicPlan<'_>]) -> Vec<(usize, usize)> {
    let mut places = Vec::new();
    for (topic, plan) in topics.iter().enumerate() {
        let free = plan.entries.iter().enumerate().filter(|(_, entry)| !entry.is_moving && !entry.is_pinned);
        places.extend(free.map(|(at, entry)| (entry.nodes == entry.present, topic, at)));
    }
    places.sort_unstable();
    places.into_iter().map(|(_, topic, at)| (topic, at)).collect()
}

fn new_count(entry: &Entry<'_>, group: &[NodeId]) -> usize {
    group.iter().filter(|node| !entry.present.contains(node)).count()
}
