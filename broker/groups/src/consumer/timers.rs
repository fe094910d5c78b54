//! The deadlines of a KIP-848 group: members that sent no heartbeat in time, or did not revoke partitions in time, are
//! removed. Owns the time at which the group wakes. Lives on the shard that owns the group.

use ouzel_broker_core::coordination::{MonotonicMs, Now};

use super::loading::session_ms;
use super::member::Member;
use super::{ConsumerGroup, ConsumerGroupConfig, MemberState};
use crate::effects::Effects;
use crate::ids::MemberId;

impl ConsumerGroup {
    /// Removes the members whose deadlines have passed.
    pub(crate) fn tick(&mut self, now: Now, effects: &mut Effects) {
        if self.wake_at > now.monotonic {
            return;
        }
        let is_due = |member: &Member| member.deadline() <= now.monotonic;
        let members = self.members.iter().filter(|(_, member)| is_due(member));
        let due: Vec<MemberId> = members.map(|(member_id, _)| member_id.clone()).collect();
        if !due.is_empty() {
            self.fence(now, due, effects);
        }
        self.rearm();
    }

    /// Restarts all sessions and all other deadlines of members, because the broker could not accept heartbeats until
    /// now.
    pub(crate) fn begin_sessions(&mut self, now: MonotonicMs, config: &ConsumerGroupConfig) {
        for member in self.members.values_mut() {
            let rebalance_ends = now.after(member.subscription.rebalance_timeout_ms);
            member.session_ends = now.after(session_ms(member, config));
            if member.current.state == MemberState::Unrevoked {
                member.revocation_ends = rebalance_ends;
            }
            if member.classic_ends != MonotonicMs::NEVER {
                member.classic_ends = rebalance_ends;
            }
        }
        self.rearm();
    }

    /// Sets the wake time to the first deadline.
    pub(super) fn rearm(&mut self) {
        self.wake_at = self.members.values().map(Member::deadline).min().unwrap_or(MonotonicMs::NEVER);
    }
}
