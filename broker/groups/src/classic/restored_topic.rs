//! Takes a classic group through the restore of a topic that it reads (rule K19).
//!
//! The members assign the partitions themselves, and keep their positions in memory for as long as they hold them. So
//! the group has to rebalance once while the topic is hidden, and once more when it is back. Its leader may not notice
//! either moment for minutes, which is why the coordinator starts both rebalances.

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::TopicId;
use ouzel_protocol::kafka::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

use super::member::Member;
use super::{ClassicGroup, Context, Phase};
use crate::effects::Effects;

/// A member that has missed two heartbeats at the usual interval of 3 s is not reading. librdkafka falls silent like
/// that when it has given up its partitions, and none of its topics is available.
const SILENCE_MS: u32 = 7_000;

impl ClassicGroup {
    /// Takes the partitions of an earlier topic with this name away from the members.
    pub(crate) fn revoke(&mut self, ctx: Context<'_>, name: &str, topic_id: TopicId, effects: &mut Effects) {
        match self.phase {
            Phase::Stable { .. } if self.is_assigned(name) => self.prepare_rebalance(ctx, effects),
            Phase::Completing { .. } if self.is_subscribed_to(name) => self.prepare_rebalance(ctx, effects),
            _ => {}
        }
        if matches!(self.phase, Phase::Preparing { .. }) && !self.revoked.contains(&topic_id) {
            self.revoked.push(topic_id);
        }
    }

    /// Returns the restored topics that the current rebalance is taking away. Members commit as they rejoin, which must
    /// not overwrite the restored offsets.
    pub fn revoked(&self) -> &[TopicId] {
        &self.revoked
    }

    /// Returns whether a member may still be reading partitions of a topic from a position in its memory.
    pub(crate) fn may_hold(&self, now: MonotonicMs, name: &str) -> bool {
        if matches!(self.phase, Phase::Completing { .. }) || self.unsynced_count > 0 {
            return self.is_subscribed_to(name);
        }
        self.uses_consumer_protocol() && self.members.values().any(|member| member.may_hold(now, name))
    }

    /// Starts a rebalance if the members want a topic that is back, but none of them has it.
    pub(crate) fn offer(&mut self, ctx: Context<'_>, name: &str, effects: &mut Effects) {
        let is_left_out = match self.phase {
            Phase::Stable { .. } => !self.is_assigned(name),
            Phase::Completing { .. } => true,
            Phase::Empty | Phase::Preparing { .. } => false,
        };
        if is_left_out && self.is_subscribed_to(name) {
            self.prepare_rebalance(ctx, effects);
        }
    }

    fn is_assigned(&self, name: &str) -> bool {
        self.uses_consumer_protocol() && self.members.values().any(|member| member.is_assigned(name))
    }
}

impl Member {
    fn may_hold(&self, now: MonotonicMs, name: &str) -> bool {
        // With an eager assignor, a member gives up everything before it rejoins. Otherwise it lists what it has kept.
        if self.joining.is_some() {
            return self.owns(name);
        }
        let silent_ms = u64::from(self.session_timeout_ms).saturating_sub(now.until(self.session_deadline));
        silent_ms < u64::from(SILENCE_MS) && self.is_assigned(name)
    }

    fn is_assigned(&self, name: &str) -> bool {
        let Ok((_, assignment)) = ConsumerProtocolAssignment::decode(&self.assignment) else { return false };
        assignment.assigned_partitions.iter().any(|row| row.topic == name && !row.partitions.is_empty())
    }

    fn owns(&self, name: &str) -> bool {
        let Some(protocol) = self.protocols.first() else { return false };
        let Ok((_, subscription)) = ConsumerProtocolSubscription::decode(&protocol.metadata) else { return false };
        subscription.owned_partitions.iter().any(|row| row.topic == name && !row.partitions.is_empty())
    }
}
