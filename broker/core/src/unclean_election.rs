//! Plans the unclean election of partitions whose assignments have no leader, as a pure function of the metadata and of
//! the replicas that are left.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::crc::crc32c;
use ouzel_protocol::native::Field;
use ouzel_protocol::{LeaderEpoch, NodeId, Offset, PartitionId, SetId};

use crate::limits::MOVE_COUNT_MAX;
use crate::{Command, MetadataImage, ReplicaAssignment};

/// A replica of a partition, with the entries that its replica has only stored. A greater replica loses less. The epoch
/// comes first, because a deposed leader may have more records that were never acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SurvivingReplica {
    /// The leader epoch of the last batch.
    pub epoch: LeaderEpoch,
    /// The offset from which records may be lost.
    pub end: Offset,
    /// Unset if the node knows of damage.
    pub is_intact: bool,
    /// The offset below which records are deleted.
    pub log_start: Offset,
}

/// The assignments without a leader, divided by the nodes that the operator has named as lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionScope {
    /// The assignments that are given up.
    pub assignments: BTreeSet<ReplicaAssignment>,
    /// The number of partitions in the other assignments.
    pub left_count: usize,
    /// The nodes of these other assignments that are down, but not lost.
    pub awaited: BTreeSet<NodeId>,
}

impl ElectionScope {
    /// Takes the assignments with a lost node; without lost nodes, those whose nodes all run. A node that is `down` and
    /// not `lost` may return with a longer replica, so its assignments stay as they are.
    pub fn of(
        image: &MetadataImage,
        leaderless: &BTreeSet<ReplicaAssignment>,
        down: &BTreeSet<NodeId>,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let mut scope = Self::default();
        for &assignment in leaderless {
            let nodes = match &assignment {
                ReplicaAssignment::Node(node, _) => std::slice::from_ref(node),
                ReplicaAssignment::Set(id) => image.set(*id).map_or(&[][..], |set| &set.nodes),
            };
            let leaves =
                |id| image.locate(id).is_some_and(|(.., partition)| image.assignment(partition) == Some(assignment));
            let targets = image.begun_moves().filter(|(id, _)| leaves(*id)).flat_map(|(_, moving)| &moving.nodes);
            let holders = nodes.iter().chain(targets).copied();
            let awaited: Vec<_> = holders.filter(|node| down.contains(node) && !lost.contains(node)).collect();

            if awaited.is_empty() && (lost.is_empty() || nodes.iter().any(|node| lost.contains(node))) {
                scope.assignments.insert(assignment);
            }
            scope.awaited.extend(awaited);
        }

        let left = leaderless - &scope.assignments;
        let assignments = image.partitions().filter_map(|(.., partition)| image.assignment(partition));
        Self { left_count: assignments.filter(|assignment| left.contains(assignment)).count(), ..scope }
    }
}

/// The plan of an unclean election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UncleanElection {
    /// A checksum of the plan, with which the operator confirms it.
    pub id: String,
    /// The replica sets that are given up. Some may have no partitions.
    pub sets: Vec<SetId>,
    /// The partitions that get a new assignment.
    pub partitions: Vec<ElectedPartition>,
}

/// The new assignment of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ElectedPartition {
    pub partition: PartitionId,
    pub from: ReplicaAssignment,
    pub node: NodeId,
    /// The offset from which records may be lost; `None` if no running node has a replica, so that all are lost.
    pub end: Option<Offset>,
}

impl UncleanElection {
    /// Plans the unclean election of all partitions in `assignments`. `surviving` has their replicas on the nodes that
    /// run. A partition without a replica goes to one of the nodes in `spare`, which must not be empty.
    pub fn plan(
        image: &MetadataImage,
        assignments: &BTreeSet<ReplicaAssignment>,
        surviving: &BTreeMap<(PartitionId, NodeId), SurvivingReplica>,
        spare: &[NodeId],
    ) -> Self {
        let mut turns = spare.iter().copied().cycle();
        let mut partitions = Vec::new();
        let mut facts = Vec::new();
        image.cluster_id().map(|id| id.0).write(&mut facts);
        for (.., stranded) in image.partitions() {
            let Some(from) = image.assignment(stranded).filter(|assignment| assignments.contains(assignment)) else {
                continue;
            };
            let partition = stranded.partition_id;
            let copies = surviving.range((partition, NodeId(0))..=(partition, NodeId(u32::MAX)));
            // Of equal replicas, one of the assignment is preferred to the new replica of a move.
            let rank = |node, copy| (copy, image.replicas(stranded).contains(&node));
            let best = copies.map(|((_, node), copy)| (*node, *copy)).max_by_key(|(node, copy)| rank(*node, *copy));
            let node = best.map_or_else(|| turns.next().expect("a node runs"), |(node, _)| node);
            let end = best.map(|(_, copy)| copy.end);
            // The epoch shows whether the node of an only replica has run since an earlier plan.
            ((partition, stranded.leader_epoch), (node, end)).write(&mut facts);
            partitions.push(ElectedPartition { partition, from, node, end });
        }
        let sets = assignments
            .iter()
            .filter_map(|assignment| if let ReplicaAssignment::Set(set) = assignment { Some(*set) } else { None });
        assignments.iter().for_each(|assignment| assignment.write(&mut facts));
        Self { id: format!("{:08x}", crc32c(&facts)), sets: sets.collect(), partitions }
    }

    /// Returns the commands that carry the plan out. The sets end last, so that they get no partitions any more.
    pub fn commands(&self, image: &MetadataImage, term_max: u64) -> Vec<Command> {
        let mut by_assignment = BTreeMap::<_, Vec<_>>::new();
        self.partitions
            .iter()
            .for_each(|one| by_assignment.entry(one.from).or_default().push((one.partition, one.node)));
        let mut commands = Vec::new();
        for (from, assignments) in by_assignment {
            let unclean_election = |some: &[_]| Command::UncleanElection { from, assignments: some.to_vec(), term_max };
            commands.extend(assignments.chunks(MOVE_COUNT_MAX).map(unclean_election));
        }
        let inbound = image.begun_moves().filter(|(_, moving)| moving.set.is_some_and(|set| self.sets.contains(&set)));
        let inbound: Vec<_> = inbound.map(|(id, _)| id).collect();
        let cancel = |some: &[_]| Command::CancelMoves { seen: image.version(), partitions: some.to_vec() };
        commands.extend(inbound.chunks(MOVE_COUNT_MAX).map(cancel));
        commands
            .extend(self.sets.chunks(MOVE_COUNT_MAX).map(|some| Command::RetireSets { sets: some.to_vec(), term_max }));
        commands
    }
}
