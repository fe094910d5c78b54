//! The unclean election of partitions whose assignment will never serve again. It is a cutover without a freeze, so
//! records may be lost.

use std::collections::BTreeSet;

use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, ShardIndex};

use super::{MoveRecord, ReplicaAssignment};
use crate::limits::LEADER_EPOCH_MAX;
use crate::metadata::succession::far_above;
use crate::metadata::{MetadataImage, Partition, Pin};

impl MetadataImage {
    /// Proposes the unclean election of those partitions that still have the assignment `from`.
    pub(in crate::metadata) fn propose_unclean_election(
        &self,
        from: ReplicaAssignment,
        mut assignments: Vec<(PartitionId, NodeId)>,
        term_max: u64,
    ) -> MoveRecord {
        let mut seen = BTreeSet::new();
        assignments.retain(|(id, node)| {
            let is_there = self.locate(*id).is_some_and(|(.., partition)| self.assignment(partition) == Some(from));
            is_there && self.check_assignment(&[*node]).is_ok() && seen.insert(*id)
        });
        MoveRecord::UncleanlyElected { assignments, term_max }
    }

    /// Makes one node the assignment of a partition. The planner then restores the replicas of its topic.
    pub(super) fn unclean_election(
        &mut self,
        id: PartitionId,
        node: NodeId,
        term_max: u64,
        version: MetadataVersion,
    ) -> Option<()> {
        self.check_assignment(&[node]).ok()?;
        let (.., old) = self.locate(id)?;
        let leader_epoch = far_above(old.leader_epoch, term_max, LEADER_EPOCH_MAX);
        let (shard, leader) = (ShardIndex(self.slot(old)), Some(node));
        self.rehome(Partition { shard, leader, leader_epoch, set: None, pin: Pin::Unpinned, ..*old }, version)
    }
}
