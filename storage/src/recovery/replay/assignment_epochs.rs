//! Tells the entries of a partition's current copy from those of earlier copies on the same shard (rule J6).
//!
//! The files of a dropped copy may already be gone, so its entries cannot be applied. We therefore count each
//! partition's drops before replay begins, and skip its entries until we have passed the last drop.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;

use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::checkpoint::{Checkpoint, PartitionCheckpoint};
use crate::format::commit::{EntryHeader, EntryKind};

/// The assignment epoch that each partition has reached during replay.
#[derive(Default)]
pub(super) struct AssignmentEpochs {
    /// The number of each partition's drops that replay has not reached.
    drops_ahead: BTreeMap<PartitionId, usize>,
    /// Each partition's highest assignment epoch so far. A partition that is not listed is still in its first.
    last: BTreeMap<PartitionId, AssignmentEpoch>,
}

impl AssignmentEpochs {
    /// Counts the journal's `drops`, each given with its commit sequence, and seeds the epochs from the checkpoint's
    /// partitions that were not dropped after it was taken. Also returns those partitions.
    pub(super) fn new<'a>(
        checkpoint: &'a Checkpoint,
        drops: &[(u64, PartitionId)],
    ) -> (Self, Vec<&'a PartitionCheckpoint>) {
        let mut assignment_epochs = Self::default();
        let mut dropped_after_checkpoint = BTreeSet::new();
        for &(sequence, id) in drops {
            if Mutation::DropIsReplayed.is_active() {
                continue;
            }
            *assignment_epochs.drops_ahead.entry(id).or_default() += 1;
            // If the drop preceded the checkpoint, any state that the checkpoint has is of a newer copy, and stays.
            if sequence > checkpoint.durable_sequence {
                dropped_after_checkpoint.insert(id);
            }
        }

        let surviving: Vec<_> = checkpoint
            .partitions
            .iter()
            .filter(|stored| !dropped_after_checkpoint.contains(&stored.partition))
            .collect();
        for stored in &surviving {
            assignment_epochs.raise(stored.partition, stored.assignment_epoch);
        }
        (assignment_epochs, surviving)
    }

    /// Counts the entry if it is a drop, or raises its partition's epoch if no drop is left. Returns whether the entry
    /// belongs to the partition's current copy, which it doesn't if it is a drop, precedes one, or has an older epoch.
    /// Call it once for each partition entry, in journal order.
    pub(super) fn advance_past(&mut self, header: &EntryHeader) -> bool {
        if let Some(count) = self.drops_ahead.get_mut(&header.partition)
            && *count > 0
        {
            if header.kind == EntryKind::Drop {
                *count -= 1;
            }
            return false;
        }

        // A drop may have been lost in a damaged commit, so a higher epoch also ends the previous copy.
        self.raise(header.partition, header.assignment_epoch);
        header.assignment_epoch >= self.of(header.partition)
    }

    /// Returns a partition's highest assignment epoch so far, or the first epoch if we have seen none.
    pub(super) fn of(&self, id: PartitionId) -> AssignmentEpoch {
        self.last.get(&id).copied().unwrap_or(AssignmentEpoch::FIRST)
    }

    /// Raises a partition's assignment epoch, but never lowers it.
    pub(super) fn raise(&mut self, id: PartitionId, assignment_epoch: AssignmentEpoch) {
        if assignment_epoch > self.of(id) && !Mutation::DropIsReplayed.is_active() {
            self.last.insert(id, assignment_epoch);
        }
    }
}
