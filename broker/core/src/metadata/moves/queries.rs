//! The queries about moves, and about the nodes that hold a partition because of them.

use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, SetId, ShardIndex};

use super::{Cause, Move, Phase, ReplicaAssignment};
use crate::limits::SHARD_COUNT_MAX;
use crate::metadata::{MetadataImage, Partition};

impl MetadataImage {
    /// Returns the nodes that will discard their replicas of a partition when the move that has begun ends.
    pub fn leaving(&self, id: PartitionId) -> impl Iterator<Item = NodeId> {
        let moving = self.begun_move(id).zip(self.locate(id));
        moving.into_iter().flat_map(|(moving, (.., partition))| {
            self.replicas(partition).iter().copied().filter(|node| !moving.nodes.contains(node))
        })
    }

    /// Returns all moves, first those that have begun.
    pub fn moves(&self) -> impl Iterator<Item = (PartitionId, &Move)> {
        self.begun_moves().chain(self.queued_moves())
    }

    /// Returns the moves that copy or are frozen.
    pub fn begun_moves(&self) -> impl Iterator<Item = (PartitionId, &Move)> {
        self.moves.begun.iter().map(|(id, moving)| (*id, moving))
    }

    /// Returns the moves that wait for their turn.
    pub fn queued_moves(&self) -> impl Iterator<Item = (PartitionId, &Move)> {
        self.moves.queued.iter().map(|(id, moving)| (*id, moving))
    }

    /// Returns the number of all moves.
    pub fn move_count(&self) -> usize {
        self.moves.begun.size() + self.moves.queued.size()
    }

    /// Returns the move of a partition.
    pub fn move_of(&self, id: PartitionId) -> Option<&Move> {
        self.begun_move(id).or_else(|| self.moves.queued.get(&id))
    }

    /// Returns the move of a partition, if it has begun.
    pub fn begun_move(&self, id: PartitionId) -> Option<&Move> {
        self.moves.begun.get(&id)
    }

    /// Returns the version at which a partition was frozen, while it is.
    pub fn freeze(&self, id: PartitionId) -> Option<MetadataVersion> {
        self.begun_move(id).filter(|moving| moving.phase == Phase::Frozen).map(|moving| moving.since)
    }

    /// Returns the version of the last freeze in a set, or of the last cutover from or to it.
    pub fn set_changed(&self, id: SetId) -> MetadataVersion {
        self.moves.set_changes.get(&id).copied().unwrap_or_default()
    }

    /// Returns the assignment of a partition.
    pub fn assignment(&self, partition: &Partition) -> Option<ReplicaAssignment> {
        partition
            .set
            .map(ReplicaAssignment::Set)
            .or_else(|| Some(ReplicaAssignment::Node(partition.leader?, partition.shard.0)))
    }

    /// Returns all nodes that have or will have a partition: during a move, the target and then the nodes that leave.
    pub fn assigned<'a>(&'a self, partition: &'a Partition) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let target = self.move_of(partition.partition_id).map_or(&[][..], |moving| &moving.nodes);
        target.iter().chain(self.replicas(partition).iter().filter(|node| !target.contains(node))).copied()
    }

    /// Returns whether a node copies a partition because of a move.
    pub fn is_arriving(&self, partition: &Partition, node: NodeId) -> bool {
        self.begun_move(partition.partition_id).is_some_and(|moving| moving.nodes.contains(&node))
            && !self.replicas(partition).contains(&node)
    }

    /// Returns the shard on which a node has a partition open: in its assignment, or in the target of a move that has
    /// begun.
    pub fn holding_shard(&self, partition: &Partition, node: NodeId, shards: u16) -> Option<ShardIndex> {
        let holds = self.replicas(partition).contains(&node) || self.is_arriving(partition, node);
        holds.then(|| ShardIndex(self.slot(partition) % shards))
    }

    /// Returns the slot that a move with this cause gives a partition.
    pub fn target_slot(&self, partition: &Partition, cause: Cause) -> u16 {
        if let Cause::Cores { slot } = cause { slot } else { self.slot(partition) }
    }

    /// Returns whether a move fits its partition, the members and the sets.
    pub(in crate::metadata) fn is_possible(&self, id: PartitionId, moving: &Move) -> bool {
        let Some((.., partition)) = self.locate(id) else { return false };
        let slot = self.target_slot(partition, moving.cause);
        let is_target = |set| {
            set != SetId::METADATA && self.set(set).is_some_and(|set| set.nodes == moving.nodes && set.slot == slot)
        };
        let needs_set = moving.phase != Phase::Queued && moving.nodes.len() > 1;
        self.check_assignment(&moving.nodes).is_ok()
            && (moving.cause != Cause::RoundedReassignment || moving.nodes.len() > 1)
            && self.assignment(partition).is_some()
            && (slot == self.slot(partition) || (slot < SHARD_COUNT_MAX && self.replicas(partition) == moving.nodes))
            && moving.set.map_or(!needs_set, |set| needs_set && is_target(set))
    }
}
