//! Applies the records of moves, and sets moves back whose nodes may have lost records.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, SetId, ShardIndex, TopicId};

use super::{Cause, Move, MoveRecord, Phase};
use crate::error::MetadataError;
use crate::limits::{FIRST_LEADER_EPOCH_MAX, LEADER_EPOCH_MAX};
use crate::metadata::{MetadataImage, Partition, Pin};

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
                let topics = targets.iter().map(|(id, nodes)| self.queue(*id, nodes, *cause, version));
                let topics = topics.collect::<Option<BTreeSet<_>>>()?;
                if cause.is_requested() { self.follow_partitions(topics) } else { Some(()) }
            }
            MoveRecord::Cancelled { partitions } => {
                let topics = partitions.iter().map(|id| self.cancel(*id)).collect::<Option<_>>()?;
                self.follow_partitions(topics)
            }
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
                let topics = topics.collect::<Option<_>>()?;
                self.follow_partitions(topics)
            }
            MoveRecord::SetsRetired { sets, term_max } => self.retire(sets, *term_max),
            MoveRecord::UncleanlyElected { assignments, term_max } => {
                assignments.iter().try_for_each(|(id, node)| self.unclean_election(*id, *node, *term_max, version))
            }
        }
    }

    /// Gives a partition a new target. Returns its topic.
    fn queue(&mut self, id: PartitionId, nodes: &[NodeId], cause: Cause, since: MetadataVersion) -> Option<TopicId> {
        let (topic, _, partition) = self.locate(id)?;
        let topic_id = topic.topic_id;
        let is_there = self.replicas(partition) == nodes && self.target_slot(partition, cause) == self.slot(partition);

        // Until the cutover, the pin describes the current replicas, so that it is still right after a cancellation.
        let current_pin = Pin::for_count(self.declared_count(topic, partition));
        if let Some(target_pin) = pin_after(cause) {
            self.partition_mut(id)?.pin = if is_there { target_pin } else { current_pin };
        }

        if is_there {
            self.moves.remove(id);
        } else {
            self.put_move(id, Move { nodes: nodes.to_vec(), set: None, cause, phase: Phase::Queued, since })?;
        }
        Some(topic_id)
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
        // Setting the topic's replication factor may have unpinned the partition during the move.
        let pin = pin_after(cause).filter(|_| old.is_pinned()).unwrap_or(old.pin);
        self.rehome(
            Partition { shard: ShardIndex(slot), leader, leader_epoch, ownership_epoch, set, pin, ..old },
            version,
        )?;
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

    /// Removes the move of a partition. Returns its topic.
    fn cancel(&mut self, id: PartitionId) -> Option<TopicId> {
        self.move_of(id)?;
        self.moves.remove(id);
        Some(self.locate(id)?.0.topic_id)
    }

    /// Gives each topic the factor that all its partitions have, unless they are still to reach a named one. A
    /// reassignment counts from when it is requested, because a tool may add partitions right afterwards.
    fn follow_partitions(&mut self, topics: BTreeSet<TopicId>) -> Option<()> {
        for topic_id in topics {
            let topic = self.topic(topic_id)?;
            let factor = self.declared_factor(topic, &topic.partitions[0]);
            let agrees = |one: &Partition| {
                self.declared_factor(topic, one) == factor && (one.is_pinned() || topic.has_default_factor)
            };
            if topic.partitions.iter().all(agrees) {
                Arc::make_mut(self.topics.get_mut(&topic_id)?).replication_factor = factor as u16;
            }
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

/// Returns the pin that a move with this cause gives its partition, if it sets one.
fn pin_after(cause: Cause) -> Option<Pin> {
    match cause {
        Cause::Reassignment => Some(Pin::Exact),
        Cause::RoundedReassignment => Some(Pin::RoundedUp),
        _ => None,
    }
}
