//! The decisions of the driver, which runs all moves on the leader of the metadata. Each is a pure function of the
//! metadata and of news that may be old. Old news can delay a move, but never harm its records.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::SetStatus;
use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, SetId};

use crate::estimate::CopyProgress;
use crate::limits::MOVE_COUNT_MAX;
use crate::metadata::Groups;
use crate::{Cause, Command, Decommission, MetadataImage, Move, Partition, Phase, ReplicaAssignment};

/// Moves that have begun and name one node.
const NODE_MOVE_COUNT_MAX: usize = 1_024;
/// Partitions of one assignment in a freeze, and assignments in a freeze. They all wait if the metadata loses its
/// majority.
const FROZEN_COUNT_MAX: usize = 256;
const FROZEN_ASSIGNMENT_COUNT_MAX: usize = 8;

const _: () = assert!(FROZEN_COUNT_MAX * FROZEN_ASSIGNMENT_COUNT_MAX <= MOVE_COUNT_MAX);

/// The knowledge of the leader of the metadata.
pub struct DriverInput<'a> {
    /// The metadata.
    pub image: &'a MetadataImage,
    /// The members that it does not reach.
    pub down: &'a BTreeSet<NodeId>,
    /// The version of the metadata on which all shards of each node have acted.
    pub published: &'a BTreeMap<NodeId, MetadataVersion>,
    /// The version after the last lifted freeze. A node that has not acted on it would hold up the next freeze too.
    pub lifted: MetadataVersion,
    /// The last news of each replica set.
    pub statuses: &'a BTreeMap<SetId, SetStatus>,
}

impl DriverInput<'_> {
    /// Returns the command that begins the next moves. Their nodes must have dropped any earlier replica (rule V7).
    pub fn begin(&self) -> Option<Command> {
        let mut counts = BTreeMap::<NodeId, usize>::new();
        for node in self.image.begun_moves().flat_map(|(_, moving)| &moving.nodes) {
            *counts.entry(*node).or_default() += 1;
        }
        let mut takes_turn = |moving: &Move| {
            let has_room = moving.nodes.iter().all(|node| counts.get(node) < Some(&NODE_MOVE_COUNT_MAX));
            moving.nodes.iter().filter(|_| has_room).for_each(|node| *counts.entry(*node).or_default() += 1);
            has_room
        };
        let begun = self.image.queued_moves().filter(|(id, moving)| {
            let has_dropped = self.is_known(moving) || Mutation::BeginBeforeDrop.is_active();
            has_dropped && self.leader(self.partition(*id)).is_some() && takes_turn(moving)
        });
        let partitions: Vec<_> = begun.map(|(id, _)| id).take(MOVE_COUNT_MAX).collect();
        (!partitions.is_empty()).then(|| Command::BeginMoves { seen: self.image.version(), partitions })
    }

    /// Returns the command that freezes the moves that can end now. `copies` tells whether each new replica is
    /// ready, and whether each node that leaves has finished verifying the replicas that remain.
    ///
    /// `failures` returns how often the freeze of a partition was lifted, or `None` if the partition must rest. Such
    /// partitions are frozen in ever smaller groups, so that one of them cannot hold up the others.
    pub fn freeze(&self, failures: impl Fn(PartitionId) -> Option<u32>, copies: &CopyProgress) -> Option<Command> {
        let mut assignments = BTreeMap::<_, Vec<_>>::new();
        for (id, moving) in self.image.begun_moves().filter(|(_, moving)| moving.phase == Phase::Copying) {
            let Some(failure_count) = failures(id) else { continue };
            let partition = self.partition(id);
            let keeps_up = |node: &NodeId| match partition.set {
                _ if self.image.is_arriving(partition, *node) => {
                    copies.get(&(id, *node)).is_some_and(|copy| copy.is_ready)
                }
                Some(set) => self.statuses.get(&set).is_some_and(|status| status.in_sync.contains(node)),
                None => true,
            };
            // Waiting lets a damaged replica be repaired while its sources exist. A node that is down or stuck need not
            // hold the move up, because it keeps its copy until it has verified the others (rule V10).
            let is_verifying = |node: NodeId| {
                self.published.get(&node) >= Some(&moving.since)
                    && copies.get(&(id, node)).is_some_and(|progress| !progress.is_ready)
            };
            let can_serve = moving.set.is_none_or(|set| self.leader_of(set).is_some());
            if self.is_known(moving)
                && self.leader(partition).is_some()
                && can_serve
                && self.laggards(partition, moving).next().is_none()
                && moving.nodes.iter().all(keeps_up)
                && !self.image.leaving(id).any(is_verifying)
            {
                assignments.entry(self.image.assignment(partition)).or_default().push((failure_count, id));
            }
        }
        let partitions: Vec<_> =
            assignments.into_values().take(FROZEN_ASSIGNMENT_COUNT_MAX).flat_map(first_group).collect();
        (!partitions.is_empty()).then(|| Command::FreezeMoves { seen: self.image.version(), partitions })
    }

    /// Returns the frozen partitions, by their freeze and their assignment.
    pub fn frozen(&self) -> BTreeMap<(MetadataVersion, Option<ReplicaAssignment>), Vec<PartitionId>> {
        let mut frozen = BTreeMap::<_, Vec<_>>::new();
        for (id, moving) in self.image.begun_moves().filter(|(_, moving)| moving.phase == Phase::Frozen) {
            frozen.entry((moving.since, self.image.assignment(self.partition(id)))).or_default().push(id);
        }
        frozen
    }

    /// Returns the node that leads the assignment of a partition, if it runs.
    pub fn leader(&self, partition: &Partition) -> Option<NodeId> {
        partition.set.map_or(partition.leader.filter(|node| !self.down.contains(node)), |set| self.leader_of(set))
    }

    /// Returns the reason why a move cannot go on, as far as the cluster or one of its new `copies` shows one.
    pub fn blocker(&self, id: PartitionId, moving: &Move, copies: &CopyProgress) -> Option<String> {
        let partition = self.partition(id);
        if let Some(node) = moving.nodes.iter().find(|node| self.down.contains(node)) {
            return Some(format!("node {node} is down"));
        }
        if self.leader(partition).is_none() {
            return Some(
                "the partition has no leader: start its nodes, or run `ouzel cluster rescue` if they are lost".into(),
            );
        }
        if let Some(node) = self.laggards(partition, moving).find(|node| self.published.contains_key(node)) {
            return Some(format!(
                "node {node} has not stored the latest step of the move: its disk may be hanging or full"
            ));
        }
        let nodes = moving.nodes.iter().copied().chain(self.image.leaving(id));
        let mut own = nodes.filter_map(|node| copies.get(&(id, node)));
        if let Some(copy) = own.find(|copy| !copy.blocker.is_empty()) {
            return Some(copy.blocker.clone());
        }
        let status = self.statuses.get(&partition.set?)?;
        let is_behind =
            |node: &&NodeId| self.image.replicas(partition).contains(node) && !status.in_sync.contains(node);
        moving.nodes.iter().find(is_behind).map(|node| format!("node {node} is not in sync"))
    }

    /// Returns the command that cancels the moves to nodes that leave, and the planner's moves to `lost` nodes.
    /// Moves for balance and for racks give way to a drain.
    pub fn cancel(&self, lost: &BTreeSet<NodeId>) -> Option<Command> {
        let image = self.image;
        let leaves = |node: &NodeId| image.traits(*node).departure.is_some();
        let is_pointless = |(id, moving): &(PartitionId, &Move)| match moving.cause {
            _ if moving.nodes.iter().any(leaves) => true,
            cause if cause.is_requested() => false,
            cause if cause.is_balancing() && image.replicas(self.partition(*id)).iter().any(leaves) => true,
            Cause::Racks if image.replicas(self.partition(*id)).iter().any(leaves) => true,
            Cause::Drain if !image.replicas(self.partition(*id)).iter().any(leaves) => true,
            _ => moving.nodes.iter().any(|node| lost.contains(node)),
        };
        let partitions: Vec<_> = image.moves().filter(is_pointless).map(|(id, _)| id).take(MOVE_COUNT_MAX).collect();
        (!partitions.is_empty()).then(|| Command::CancelMoves { seen: image.version(), partitions })
    }

    /// Returns the command that retires the empty sets that new partitions would not use.
    pub fn retire(&self) -> Option<Command> {
        let mut idle = self.image.idle_sets();
        for down in [self.down, &BTreeSet::new()] {
            for size in [3, 5] {
                Groups::of(self.image, size, down).usable().iter().for_each(|id| _ = idle.remove(id));
            }
        }
        let sets: Vec<_> = idle.into_iter().take(MOVE_COUNT_MAX).collect();
        let term_max = sets.iter().filter_map(|id| self.statuses.get(id)).map(|status| status.term).max().unwrap_or(0);
        (!sets.is_empty()).then_some(Command::RetireSets { sets, term_max })
    }

    /// Returns the command that removes a node which has nothing left. `voters` are those of the metadata.
    pub fn remove(&self, voters: &[NodeId]) -> Option<Command> {
        let is_due = |node: &NodeId| {
            self.image.traits(*node).departure == Some(Decommission::Removal)
                && !voters.contains(node)
                && self.image.is_vacated(*node)
        };
        self.image.members().keys().copied().find(is_due).map(|node| Command::RemoveNode { node })
    }

    /// Returns whether all nodes of a target run, and have acted on the last step of its move.
    fn is_known(&self, moving: &Move) -> bool {
        moving.nodes.iter().all(|node| !self.down.contains(node) && self.published.get(node) >= Some(&moving.since))
    }

    /// Returns the nodes that the next step of a move needs, and that have not acted on an earlier step. A node whose
    /// disk hangs keeps its links.
    fn laggards(&self, partition: &Partition, moving: &Move) -> impl Iterator<Item = NodeId> {
        let targets = moving.nodes.iter().map(|node| (*node, moving.since.max(self.lifted)));
        let needed = targets.chain(self.leader(partition).map(|node| (node, self.lifted)));
        needed.filter(|(node, version)| self.published.get(node) < Some(version)).map(|(node, _)| node)
    }

    fn leader_of(&self, set: SetId) -> Option<NodeId> {
        self.statuses.get(&set)?.leader.filter(|node| !self.down.contains(node))
    }

    fn partition(&self, id: PartitionId) -> &Partition {
        self.image.locate(id).expect("a move has a partition").2
    }
}

/// Returns the partitions of one assignment for the next freeze: some of those with the fewest failures.
fn first_group(mut ready: Vec<(u32, PartitionId)>) -> impl Iterator<Item = PartitionId> {
    ready.sort_unstable();
    let fewest = ready[0].0;
    let count = (FROZEN_COUNT_MAX >> (4 * fewest.min(2))).max(1);
    ready.into_iter().take(count).filter(move |(failures, _)| *failures == fewest).map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_cannot_cut_over_is_soon_frozen_alone() {
        let mut failures: BTreeMap<_, _> = (0..300).map(|id| (PartitionId(id), 0)).collect();
        let mut sizes = Vec::new();
        while failures.len() > 1 {
            let group: Vec<_> = first_group(failures.iter().map(|(id, count)| (*count, *id)).collect()).collect();
            if group.contains(&PartitionId(7)) {
                group.iter().for_each(|id| *failures.get_mut(id).unwrap() += 1);
                sizes.push(group.len());
            } else {
                failures.retain(|id, _| !group.contains(id));
            }
        }
        assert_eq!(sizes, [256, 16, 1]);
    }
}
