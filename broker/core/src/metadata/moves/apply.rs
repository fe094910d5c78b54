//! Applies the records of moves, and sets moves back whose nodes may have lost records.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, SetId, ShardIndex, TopicId};

use super::{Cause, Move, MoveRecord, Phase};
use crate::error::MetadataError;
use crate::limits::{FIRST_LEADER_EPOCH_MAX, LEADER_EPOCH_MAX};
use crate::metadata::{MetadataImage, Partition};

impl MetadataImage {
    /// Applies a record that leads to `version`.
    pub(in crate::metadata) fn apply_moves(
        &mut self,
        record: &MoveRecord,
        version: MetadataVersion,
    ) -> Result<(), MetadataError> {
        let mut next = self.clone();
        next.try_moves(record, version).ok_or_else(|| self.does_not_fit("a move cannot take this step".to_owned()))?;
        *self = next;
        Ok(())
    }

    /// Sets the moves back that rely on the disk of a node. Call it for each start and each new data directory.
    ///
    /// An only replica may have lost records, whose offsets are then used again, so its move begins anew (rule V7). The
    /// node of another target must arrive again (rule V3).
    pub(in crate::metadata) fn distrust_moves(&mut self, node: NodeId, since: MetadataVersion) {
        for (&id, moving) in &self.moves.begun.clone() {
            let (.., partition) = self.locate(id).expect("a move has a partition");
            let is_source = partition.leader == Some(node) && !Mutation::LossKeepsMove.is_active();
            let is_target = moving.nodes.contains(&node) && !Mutation::ReplacedMemberCounts.is_active();
            if is_source || (is_target && moving.nodes.len() == 1) {
                self.moves.put(id, Move { set: None, phase: Phase::Queued, since, ..moving.clone() });
            } else if is_target {
                self.moves.put(id, Move { phase: Phase::Copying, since, ..moving.clone() });
            }
        }
    }

    fn try_moves(&mut self, record: &MoveRecord, version: MetadataVersion) -> Option<()> {
        match record {
            MoveRecord::Queued { cause, targets } => {
                targets.iter().try_for_each(|(id, nodes)| self.queue(*id, nodes, *cause, version))
            }
            MoveRecord::Cancelled { partitions } => partitions.iter().try_for_each(|id| {
                self.move_of(*id)?;
                self.moves.remove(*id);
                Some(())
            }),
            MoveRecord::Begun { sets } => sets.iter().try_for_each(|(id, set)| {
                let queued = self.move_in(*id, Phase::Queued)?;
                self.put_move(*id, Move { set: *set, phase: Phase::Copying, since: version, ..queued })
            }),
            MoveRecord::Frozen { partitions } => partitions.iter().try_for_each(|id| {
                let copying = self.move_in(*id, Phase::Copying)?;
                self.note_change(self.locate(*id)?.2.set, version);
                self.put_move(*id, Move { phase: Phase::Frozen, since: version, ..copying })
            }),
            MoveRecord::Reopened { partitions } => partitions.iter().try_for_each(|id| {
                let frozen = self.move_in(*id, Phase::Frozen)?;
                self.put_move(*id, Move { phase: Phase::Copying, since: version, ..frozen })
            }),
            MoveRecord::Ended { epochs } => {
                let topics = epochs.iter().map(|(id, epoch)| self.cutover(*id, *epoch, version));
                topics
                    .collect::<Option<BTreeSet<_>>>()?
                    .into_iter()
                    .try_for_each(|topic_id| self.follow_copies(topic_id))
            }
            MoveRecord::SetsRetired { sets, term_max } => self.retire(sets, *term_max),
            MoveRecord::UncleanlyElected { assignments, term_max } => {
                assignments.iter().try_for_each(|(id, node)| self.unclean_election(*id, *node, *term_max, version))
            }
        }
    }

    fn queue(&mut self, id: PartitionId, nodes: &[NodeId], cause: Cause, since: MetadataVersion) -> Option<()> {
        if cause == Cause::Reassignment {
            self.partition_mut(id)?.is_pinned = true;
        }
        let (.., partition) = self.locate(id)?;
        if self.replicas(partition) == nodes && self.target_slot(partition, cause) == self.slot(partition) {
            self.moves.remove(id);
            return Some(());
        }
        self.put_move(id, Move { nodes: nodes.to_vec(), set: None, cause, phase: Phase::Queued, since })
    }

    /// Makes the target of a partition its assignment. Returns its topic.
    fn cutover(&mut self, id: PartitionId, leader_epoch: LeaderEpoch, version: MetadataVersion) -> Option<TopicId> {
        let frozen = self.move_in(id, Phase::Frozen).filter(|_| leader_epoch.0 <= LEADER_EPOCH_MAX);
        let Move { nodes, set, cause, .. } = frozen?;
        let (topic, _, &old) = self.locate(id)?;
        let topic_id = topic.topic_id;
        let slot = self.target_slot(&old, cause);
        let ownership_epoch = old.ownership_epoch.saturating_add((slot != self.slot(&old)).into());
        let (leader, slot) = if set.is_some() { (None, 0) } else { (Some(nodes[0]), slot) };
        self.rehome(Partition { shard: ShardIndex(slot), leader, leader_epoch, ownership_epoch, set, ..old }, version)?;
        Some(topic_id)
    }

    /// Replaces a partition by one with another assignment, and ends its move.
    pub(super) fn rehome(&mut self, new: Partition, version: MetadataVersion) -> Option<()> {
        let old = std::mem::replace(self.partition_mut(new.partition_id)?, new);
        self.count_out(&[old]);
        self.count_in(&[new]);
        self.note_change(old.set, version);
        self.note_change(new.set, version);
        self.moves.remove(new.partition_id);
        Some(())
    }

    /// Gives a topic the factor that all its partitions have, unless they are still to reach a named one.
    fn follow_copies(&mut self, topic_id: TopicId) -> Option<()> {
        let topic = self.topic(topic_id)?;
        let copies = self.replicas(&topic.partitions[0]).len();
        let agrees =
            |one: &Partition| self.replicas(one).len() == copies && (one.is_pinned || topic.has_default_factor);
        if topic.partitions.iter().all(agrees) {
            Arc::make_mut(self.topics.get_mut(&topic_id)?).replication_factor = copies as u16;
        }
        Some(())
    }

    fn retire(&mut self, sets: &[SetId], term_max: u64) -> Option<()> {
        let mut idle = self.idle_sets();
        for id in sets {
            idle.take(id)?;
            let set = &mut Arc::make_mut(&mut self.sets)[id.0 as usize];
            (set.nodes, set.bootstrap_nodes) = (Vec::new(), Vec::new());
            self.moves.set_changes.remove_mut(id);
        }
        // The epochs of deleted topics included the terms of these sets (rule G10).
        if self.first_leader_epoch.0 > 0 {
            let above = term_max.saturating_add(self.first_leader_epoch.0.into());
            self.first_leader_epoch = LeaderEpoch(above.min(FIRST_LEADER_EPOCH_MAX.0.into()) as u32);
        }
        Some(())
    }

    fn move_in(&self, id: PartitionId, phase: Phase) -> Option<Move> {
        self.move_of(id).filter(|moving| moving.phase == phase).cloned()
    }

    fn put_move(&mut self, id: PartitionId, moving: Move) -> Option<()> {
        self.is_possible(id, &moving).then(|| self.moves.put(id, moving))
    }

    fn note_change(&mut self, set: Option<SetId>, version: MetadataVersion) {
        set.into_iter().for_each(|set| self.moves.set_changes.insert_mut(set, version));
    }

    fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        let (topic_id, index) = self.locate(id).map(|(topic, index, _)| (topic.topic_id, index))?;
        Arc::make_mut(self.topics.get_mut(&topic_id)?).partitions.get_mut(index.0 as usize)
    }
}
