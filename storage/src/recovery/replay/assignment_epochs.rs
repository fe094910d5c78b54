//! Finds the entries of each partition's last assignment epoch (rule J6). The files of an earlier assignment epoch may
//! be gone, so replay must know of a drop before it meets the entries in front of that drop.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;

use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::checkpoint::{Checkpoint, PartitionCheckpoint};
use crate::format::commit::{EntryHeader, EntryKind};

#[derive(Default)]
pub(super) struct AssignmentEpochs {
    /// The number of each partition's drops that replay has not reached.
    drops_ahead: BTreeMap<PartitionId, usize>,
    /// The highest assignment epoch of each partition so far, unless it is the first.
    last: BTreeMap<PartitionId, AssignmentEpoch>,
}

impl AssignmentEpochs {
    /// Takes the drops of a journal with their commits. Also returns the partitions of the checkpoint whose assignments
    /// last.
    pub(super) fn new<'a>(
        checkpoint: &'a Checkpoint,
        drops: &[(u64, PartitionId)],
    ) -> (Self, Vec<&'a PartitionCheckpoint>) {
        let mut assignment_epochs = Self::default();
        let mut ended = BTreeSet::new();
        for &(sequence, id) in drops.iter().filter(|_| !Mutation::DropIsReplayed.is_active()) {
            *assignment_epochs.drops_ahead.entry(id).or_default() += 1;
            ended.extend((sequence > checkpoint.durable_sequence).then_some(id));
        }

        let lasting: Vec<_> = checkpoint.partitions.iter().filter(|one| !ended.contains(&one.partition)).collect();
        lasting.iter().for_each(|one| assignment_epochs.raise(one.partition, one.assignment_epoch));
        (assignment_epochs, lasting)
    }

    /// Notes the next entry of a partition, and returns whether its assignment epoch has ended.
    pub(super) fn has_ended(&mut self, header: &EntryHeader) -> bool {
        if let Some(count) = self.drops_ahead.get_mut(&header.partition).filter(|count| **count > 0) {
            *count -= usize::from(header.kind == EntryKind::Drop);
            return true;
        }

        // The drop may have been in a damaged commit.
        self.raise(header.partition, header.assignment_epoch);
        header.assignment_epoch < self.of(header.partition)
    }

    /// Returns the last assignment epoch of a partition so far.
    pub(super) fn of(&self, id: PartitionId) -> AssignmentEpoch {
        self.last.get(&id).copied().unwrap_or(AssignmentEpoch::FIRST)
    }

    fn raise(&mut self, id: PartitionId, assignment_epoch: AssignmentEpoch) {
        if assignment_epoch > self.of(id) && !Mutation::DropIsReplayed.is_active() {
            self.last.insert(id, assignment_epoch);
        }
    }
}
