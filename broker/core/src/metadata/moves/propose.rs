//! Turns the commands about moves into records. A command of the driver may be late, so the partitions whose moves have
//! changed meanwhile are left out.

use std::collections::BTreeSet;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, SetId};

use super::{Cause, Move, MoveRecord, Phase};
use crate::error::MetadataError;
use crate::limits::{LEADER_EPOCH_MAX, SHARD_COUNT_MAX};
use crate::metadata::assignment::Place;
use crate::metadata::{MetadataImage, Record};

impl MetadataImage {
    pub(in crate::metadata) fn propose_targets(
        &self,
        cause: Cause,
        mut targets: Vec<(PartitionId, Vec<NodeId>)>,
    ) -> Result<MoveRecord, MetadataError> {
        let is_requested = cause.is_requested();
        let mut seen = BTreeSet::new();
        targets.retain(|(id, nodes)| {
            let Some((.., partition)) = self.locate(*id).filter(|_| seen.insert(*id)) else { return false };
            let may_move = match cause {
                Cause::Cores { slot } => slot < SHARD_COUNT_MAX && self.replicas(partition) == nodes,
                _ => !partition.is_pinned() || cause == Cause::Drain,
            };
            let is_free = may_move && self.move_of(*id).is_none();
            // A tool that repeats its request must not restart the copy.
            let is_known = self.move_of(*id).is_some_and(|moving| moving.cause == cause && moving.nodes == *nodes);
            if is_requested { !is_known } else { is_free && self.check_new_assignment(nodes).is_ok() }
        });
        if is_requested || matches!(cause, Cause::Cores { .. }) {
            targets.iter().try_for_each(|(_, nodes)| self.check_new_assignment(nodes))?;
            let slot = |id| self.locate(id).map_or(0, |(.., partition)| self.target_slot(partition, cause));
            let queued = self.queued_moves().map(|(id, moving)| self.place_of(id, moving));
            self.check_set_count(queued.chain(targets.iter().map(|(id, nodes)| (&nodes[..], slot(*id)))))?;
        }
        Ok(MoveRecord::Queued { cause, targets })
    }

    pub(in crate::metadata) fn propose_cancellation(&self, seen: MetadataVersion, ids: &[PartitionId]) -> MoveRecord {
        MoveRecord::Cancelled { partitions: self.unchanged(seen, ids).map(|(id, _)| id).collect() }
    }

    /// Returns the sets that the targets of these moves lack.
    pub(in crate::metadata) fn sets_for(&self, seen: MetadataVersion, ids: &[PartitionId]) -> Option<Record> {
        self.found(self.in_phase(Phase::Queued, seen, ids).map(|(id, moving)| self.place_of(id, moving)))
    }

    pub(in crate::metadata) fn propose_begin(&self, seen: MetadataVersion, ids: &[PartitionId]) -> MoveRecord {
        let known = self.sets_by_place();
        let with_set = |(id, moving): (_, &Move)| (id, known.get(&self.place_of(id, moving)).copied());
        MoveRecord::Begun { sets: self.in_phase(Phase::Queued, seen, ids).map(with_set).collect() }
    }

    pub(in crate::metadata) fn propose_freeze(&self, seen: MetadataVersion, ids: &[PartitionId]) -> MoveRecord {
        MoveRecord::Frozen { partitions: self.in_phase(Phase::Copying, seen, ids).map(|(id, _)| id).collect() }
    }

    pub(in crate::metadata) fn propose_reopening(&self, freeze: MetadataVersion, ids: &[PartitionId]) -> MoveRecord {
        MoveRecord::Reopened { partitions: self.in_phase(Phase::Frozen, freeze, ids).map(|(id, _)| id).collect() }
    }

    /// Proposes the cutover of the partitions that still have this freeze (rule V2). `epochs` has those of the source.
    pub(in crate::metadata) fn propose_cutover(
        &self,
        freeze: MetadataVersion,
        epochs: &[(PartitionId, LeaderEpoch)],
    ) -> MoveRecord {
        let mut seen = BTreeSet::new();
        let first_epoch = |&(id, reported): &(PartitionId, LeaderEpoch)| {
            let is_frozen =
                self.freeze(id).is_some_and(|present| present == freeze || Mutation::OldAttempt.is_active());
            let (.., partition) = self.locate(id).filter(|_| is_frozen && seen.insert(id))?;
            let step = u32::from(!Mutation::SwitchKeepsEpoch.is_active());
            Some((id, LeaderEpoch(reported.max(partition.leader_epoch).0.saturating_add(step).min(LEADER_EPOCH_MAX))))
        };
        MoveRecord::Ended { epochs: epochs.iter().filter_map(first_epoch).collect() }
    }

    pub(in crate::metadata) fn propose_retirement(&self, sets: &[SetId], term_max: u64) -> MoveRecord {
        let idle = self.idle_sets();
        MoveRecord::SetsRetired { sets: idle.into_iter().filter(|id| sets.contains(id)).collect(), term_max }
    }

    /// Returns the sets of partitions that are neither an assignment nor a target.
    pub(crate) fn idle_sets(&self) -> BTreeSet<SetId> {
        let targets: BTreeSet<_> = self.begun_moves().filter_map(|(_, moving)| moving.set).collect();
        self.sets().skip(1).map(|(id, _)| id).filter(|id| self.set_size(*id) == 0 && !targets.contains(id)).collect()
    }

    fn place_of<'a>(&self, id: PartitionId, moving: &'a Move) -> Place<'a> {
        (&moving.nodes, self.target_slot(self.locate(id).expect("a move has a partition").2, moving.cause))
    }

    fn in_phase(
        &self,
        phase: Phase,
        seen: MetadataVersion,
        ids: &[PartitionId],
    ) -> impl Iterator<Item = (PartitionId, &Move)> {
        self.unchanged(seen, ids).filter(move |(_, moving)| moving.phase == phase)
    }

    /// Returns the moves that have not changed since the version `seen`, each once.
    fn unchanged(&self, seen: MetadataVersion, ids: &[PartitionId]) -> impl Iterator<Item = (PartitionId, &Move)> {
        let ids: BTreeSet<_> = ids.iter().copied().collect();
        ids.into_iter().filter_map(move |id| Some((id, self.move_of(id).filter(|moving| moving.since <= seen)?)))
    }
}
