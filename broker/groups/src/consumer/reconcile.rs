//! The steps from the current assignment of a member to its target. Owns the one rule on which the group's safety
//! rests: a member gets a partition only if no other member has it, and a member that must revoke partitions stays in
//! its epoch until it has. Pure; lives on the shard that owns the group.
//!
//! ```text
//! Stable --new target--> it has to give back? --yes--> Unrevoked --its heartbeat no longer names them--+
//!                                             \                                                         |
//!                                              +--no--> the target's epoch, and all of its free partitions <-+
//!                                                       Stable, or Unreleased while others have part of it
//! ```
//! KIP-848, "Reconciliation"; Kafka's `CurrentAssignmentBuilder`.

use super::assignment_epochs::AssignmentEpochs;
use crate::ids::Generation;
use crate::partition_set::{PartitionSet, TopicPartition};

/// The state of a member on the way to its target assignment. The numbers are Kafka's, as records have them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, strum::FromRepr)]
#[repr(i8)]
pub enum MemberState {
    /// The member has the target assignment of its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions, and has not shown that it did.
    Unrevoked = 1,
    /// The member waits for partitions that others have.
    Unreleased = 2,
}

/// The current assignment of a member (Kafka's `ConsumerGroupCurrentMemberAssignmentValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentAssignment {
    /// Epoch of the member; [`LEFT_EPOCH`] for a static member that is away.
    pub epoch: Generation,
    /// Epoch before that. The member sends it if it has lost a response.
    pub previous_epoch: Generation,
    /// State of the member on the way to its target.
    pub state: MemberState,
    /// Partitions that the member may read.
    pub assigned: PartitionSet,
    /// Partitions that the member must revoke. No other member gets them before it has.
    pub revoking: PartitionSet,
    /// The epochs in which the member got the partitions of both sets.
    pub since: AssignmentEpochs,
}

/// The epoch of a static member that has left and may come back.
pub const LEFT_EPOCH: Generation = Generation(-2);

impl CurrentAssignment {
    /// Creates the assignment of a new member, which has no partitions.
    #[must_use]
    pub fn new() -> CurrentAssignment {
        CurrentAssignment {
            epoch: Generation(0),
            previous_epoch: Generation(0),
            state: MemberState::Stable,
            assigned: PartitionSet::default(),
            revoking: PartitionSet::default(),
            since: AssignmentEpochs::default(),
        }
    }

    /// Returns whether the member has the whole target of this epoch.
    #[must_use]
    pub fn is_reconciled_to(&self, target_epoch: Generation) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Returns all partitions that no other member may get because of this one.
    pub fn owned(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.assigned.iter().chain(self.revoking.iter())
    }

    /// Returns the epoch in which the member got one of its partitions.
    #[must_use]
    pub fn epoch_of(&self, partition: TopicPartition) -> Generation {
        self.since.get(partition).unwrap_or(self.epoch)
    }

    /// Returns the next step towards `target`; `None` if no step is possible now. `owned` says whether the member
    /// reports that it has a partition; if the member reports nothing, it is `true` for all. `is_owned` says whether
    /// any member has a partition.
    #[must_use]
    pub fn next(
        &self,
        target_epoch: Generation,
        target: &PartitionSet,
        owned: impl Fn(TopicPartition) -> bool,
        is_owned: impl Fn(TopicPartition) -> bool,
    ) -> Option<CurrentAssignment> {
        let waits = match self.state {
            MemberState::Stable => self.epoch == target_epoch,
            MemberState::Unrevoked => self.revoking.iter().any(&owned),
            MemberState::Unreleased => false,
        };
        if waits {
            return None;
        }
        let kept = self.assigned.and(target);
        let revoking = self.assigned.minus(&kept);
        if revoking.iter().any(&owned) {
            return self.changed(self.epoch, MemberState::Unrevoked, kept, revoking);
        }
        let wanted = target.minus(&kept);
        // A member may get partitions back at once that it has just revoked.
        let free = wanted.filter(|partition| !is_owned(partition) || self.revoking.contains(partition));
        let state = if free.len() < wanted.len() { MemberState::Unreleased } else { MemberState::Stable };
        self.changed(target_epoch, state, kept.or(&free), PartitionSet::default())
    }

    fn changed(
        &self,
        epoch: Generation,
        state: MemberState,
        assigned: PartitionSet,
        revoking: PartitionSet,
    ) -> Option<CurrentAssignment> {
        let same = epoch == self.epoch && state == self.state && assigned == self.assigned && revoking == self.revoking;
        if same {
            return None;
        }
        // A partition that the member has revoked and gets back counts as a new one.
        let kept = assigned.iter().chain(revoking.iter()).filter(|partition| self.assigned.contains(*partition));
        let since = AssignmentEpochs::before(epoch, kept.map(|partition| (partition, self.epoch_of(partition))));
        Some(CurrentAssignment { epoch, previous_epoch: self.epoch, state, assigned, revoking, since })
    }
}

impl Default for CurrentAssignment {
    fn default() -> Self {
        CurrentAssignment::new()
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{PartitionIndex, TopicId};

    use super::*;

    fn set(partitions: impl IntoIterator<Item = u32>) -> PartitionSet {
        partitions.into_iter().map(|p| TopicPartition { topic_id: TopicId(1), partition: PartitionIndex(p) }).collect()
    }

    fn current(epoch: i32, state: MemberState, assigned: &PartitionSet, revoking: &PartitionSet) -> CurrentAssignment {
        let assigned = assigned.clone();
        let revoking = revoking.clone();
        let epoch = Generation(epoch);
        CurrentAssignment { epoch, previous_epoch: epoch, state, assigned, revoking, ..CurrentAssignment::new() }
    }

    const NOBODY: fn(TopicPartition) -> bool = |_| false;
    const EVERYTHING: fn(TopicPartition) -> bool = |_| true;

    #[test]
    fn a_member_that_has_its_target_waits() {
        let member = current(3, MemberState::Stable, &set([0, 1]), &set([]));
        assert_eq!(member.next(Generation(3), &set([5]), EVERYTHING, NOBODY), None);
    }

    #[test]
    fn free_partitions_are_assigned_at_once_and_the_others_when_they_are_released() {
        let member = CurrentAssignment::new();
        let owned = set([1]);
        let next = member.next(Generation(2), &set([0, 1]), NOBODY, |p| owned.contains(p)).unwrap();
        assert_eq!((next.epoch, next.state), (Generation(2), MemberState::Unreleased));
        assert_eq!((&next.assigned, next.previous_epoch), (&set([0]), Generation(0)));
        assert_eq!(next.next(Generation(2), &set([0, 1]), EVERYTHING, |p| owned.contains(p)), None, "still held");
        let next = next.next(Generation(2), &set([0, 1]), EVERYTHING, NOBODY).unwrap();
        assert_eq!((next.state, &next.assigned), (MemberState::Stable, &set([0, 1])));
    }

    #[test]
    fn a_member_stays_in_its_epoch_until_it_has_revoked_its_partitions() {
        let member = current(3, MemberState::Stable, &set([0, 1, 2]), &set([]));
        let next = member.next(Generation(4), &set([0, 7]), EVERYTHING, NOBODY).unwrap();
        assert_eq!((next.epoch, next.state), (Generation(3), MemberState::Unrevoked));
        assert_eq!((&next.assigned, &next.revoking), (&set([0]), &set([1, 2])), "nothing new before");
        let still = set([0, 2]);
        assert_eq!(next.next(Generation(4), &set([0, 7]), |p| still.contains(p), NOBODY), None);
        let done = set([0]);
        let next = next.next(Generation(4), &set([0, 7]), |p| done.contains(p), NOBODY).unwrap();
        assert_eq!((next.epoch, next.state), (Generation(4), MemberState::Stable));
        assert_eq!((&next.assigned, &next.revoking), (&set([0, 7]), &set([])));
    }

    #[test]
    fn a_member_can_get_a_partition_back_that_it_has_just_revoked() {
        let member = current(3, MemberState::Unrevoked, &set([0]), &set([1]));
        let owned = set([0, 1]);
        let done = set([0]);
        let next = member.next(Generation(5), &set([0, 1]), |p| done.contains(p), |p| owned.contains(p)).unwrap();
        assert_eq!((next.state, &next.assigned), (MemberState::Stable, &set([0, 1])));
        let epochs: Vec<_> = next.owned().map(|partition| next.epoch_of(partition).0).collect();
        assert_eq!(epochs, [3, 5], "the partition counts as a new one");
    }

    #[test]
    fn member_state_codes_match_kafka() {
        for (code, state) in [MemberState::Stable, MemberState::Unrevoked, MemberState::Unreleased].iter().enumerate() {
            assert_eq!(MemberState::from_repr(code as i8), Some(*state));
            assert_eq!(*state as i8, code as i8);
        }
        assert_eq!(MemberState::from_repr(3), None);
    }
}
