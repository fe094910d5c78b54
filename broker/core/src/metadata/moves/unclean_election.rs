//! The rescue of partitions whose home will never serve again. It is a switch without a seal, so records may be lost.

use std::collections::BTreeSet;

use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, ShardIndex};

use super::{Home, MoveRecord};
use crate::limits::LEADER_EPOCH_MAX;
use crate::metadata::succession::far_above;
use crate::metadata::{MetadataImage, Partition};

impl MetadataImage {
    /// Proposes the rescue of those partitions that still have the home `from`.
    pub(in crate::metadata) fn propose_rescue(
        &self,
        from: Home,
        mut homes: Vec<(PartitionId, NodeId)>,
        term_max: u64,
    ) -> MoveRecord {
        let mut seen = BTreeSet::new();
        homes.retain(|(id, node)| {
            let is_there = self.locate(*id).is_some_and(|(.., partition)| self.home(partition) == Some(from));
            is_there && self.check_assignment(&[*node]).is_ok() && seen.insert(*id)
        });
        MoveRecord::Rescued { homes, term_max }
    }

    /// Makes one node the home of a partition. The planner then restores the copies of its topic.
    pub(super) fn rescue(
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
        self.rehome(Partition { shard, leader, leader_epoch, set: None, is_pinned: false, ..*old }, version)
    }
}
