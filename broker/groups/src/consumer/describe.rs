//! Descriptions of KIP-848 groups. Owns their fields; decides nothing. Lives on the shard that owns the group.

use std::sync::Arc;

use super::record::Subscription;
use super::{ConsumerGroup, CurrentAssignment};
use crate::assignor::Assignor;
use crate::ids::{Generation, MemberId};
use crate::partition_set::PartitionSet;

/// The phase of a KIP-848 group. Its text is Kafka's name, which tools show and filter by. There is no `Dead`: the
/// coordinator forgets a group that is gone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::IntoStaticStr)]
pub enum ConsumerGroupPhase {
    /// The group has no member. It may have offsets.
    Empty,
    /// The group has changed, and the next heartbeat makes the new assignment.
    Assigning,
    /// Members do not have all of their assigned partitions yet.
    Reconciling,
    /// All members have their assigned partitions.
    Stable,
}

/// The description of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConsumerGroupDescription {
    pub phase: ConsumerGroupPhase,
    pub epoch: Generation,
    /// Epoch for which the assignment was made.
    pub assignment_epoch: Generation,
    /// Assignor that most members want.
    pub assignor: Assignor,
    /// Members, ordered by id.
    pub members: Vec<ConsumerMemberDescription>,
}

/// The description of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConsumerMemberDescription {
    pub member_id: MemberId,
    pub subscription: Arc<Subscription>,
    pub current: CurrentAssignment,
    pub target: PartitionSet,
}

impl ConsumerGroup {
    /// Returns the phase of the group.
    pub fn phase(&self) -> ConsumerGroupPhase {
        let is_reconciled = |current: &CurrentAssignment| current.is_reconciled_to(self.assignment_epoch);
        if self.members.is_empty() {
            ConsumerGroupPhase::Empty
        } else if self.epoch > self.assignment_epoch {
            ConsumerGroupPhase::Assigning
        } else if self.members.values().all(|member| is_reconciled(&member.current)) {
            ConsumerGroupPhase::Stable
        } else {
            ConsumerGroupPhase::Reconciling
        }
    }

    /// Returns the description of the group. It may not be durable yet: see [`Effects`](crate::Effects).
    pub fn describe(&self) -> ConsumerGroupDescription {
        let members = self.members.iter().map(|(member_id, member)| ConsumerMemberDescription {
            member_id: member_id.clone(),
            subscription: Arc::clone(&member.subscription),
            current: member.current.clone(),
            target: self.targets.get(member_id.as_str()).cloned().unwrap_or_default(),
        });
        ConsumerGroupDescription {
            phase: self.phase(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor(),
            members: members.collect(),
        }
    }
}
