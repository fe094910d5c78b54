//! Members of a KIP-848 group that leave or expire. Owns the effect on the group: their partitions are free at once,
//! and the next heartbeat of any other member makes the new assignment. Lives on the shard that owns the group.

use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest;

use super::heartbeat::HeartbeatOutcome;
use super::reconcile::{CurrentAssignment, LEFT_EPOCH};
use super::record::ConsumerRecord;
use super::{AssignmentEpochs, ConsumerGroup};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::{Generation, MemberId};
use crate::partition_set::PartitionSet;

impl ConsumerGroup {
    /// Handles a leave. With epoch -1 a member leaves for good. With epoch -2 a static member leaves for at most its
    /// session timeout, and keeps its partitions.
    pub(super) fn leave(
        &mut self,
        now: Now,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        effects: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        if let Some(instance_id) = request.instance_id {
            let known = self.instances.get(instance_id).ok_or(GroupError::UnknownMember)?;
            if known.as_str() != request.member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        let (member_id, _) = self.members.get_key_value(request.member_id).ok_or(GroupError::UnknownMember)?;
        let member_id = member_id.clone();
        if request.member_epoch == LEFT_EPOCH.0 {
            self.go_away(&member_id, effects);
        } else {
            self.fence(now, vec![member_id.clone()], effects);
        }
        let epoch = Generation(request.member_epoch);
        Ok(HeartbeatOutcome { member_id, epoch, interval_ms: 0, is_waiting: false, assignment: None })
    }

    /// Marks a static member as away. The partitions that it had to revoke are free, and it keeps the others.
    fn go_away(&mut self, member_id: &MemberId, effects: &mut Effects) {
        let current = CurrentAssignment {
            epoch: LEFT_EPOCH,
            revoking: PartitionSet::default(),
            since: AssignmentEpochs::default(),
            state: super::MemberState::Stable,
            ..self.members[member_id.as_str()].current.clone()
        };
        self.record(ConsumerRecord::Current(member_id.clone(), Some(current.clone())), effects);
        self.set_current(member_id, current);
        self.members.get_mut(member_id.as_str()).expect("it is a member").revocation_ends = MonotonicMs::NEVER;
    }

    /// Removes members and begins a new epoch.
    pub(super) fn fence(&mut self, now: Now, members: Vec<MemberId>, effects: &mut Effects) {
        for member_id in &members {
            self.remove(member_id, effects);
        }
        self.last_leave_at = Some(now.wall);
        self.forget_patterns(effects);
        self.bump(effects);

        // No heartbeat will follow to compute the assignment of an empty group, and there is nothing to compute.
        if self.is_vacant() {
            self.is_job_outdated = true;
            self.set_assignment_epoch(self.epoch, effects);
        }
    }
}
