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
use crate::topics::Topics;

/// A member that has missed two heartbeats at the usual interval of 3 s is not reading. librdkafka falls silent like
/// that when it has given up its partitions, and none of its topics is available.
const SILENCE_MS: u32 = 7_000;

impl ClassicGroup {
    /// Takes the partitions of an earlier topic with this name away from the members. A second call does nothing.
    pub(crate) fn revoke(&mut self, ctx: Context<'_>, name: &str, topic_id: TopicId, effects: &mut Effects) {
        if self.revoked.contains(&topic_id) || !(self.is_subscribed_to(name) || self.is_assigned(name)) {
            return;
        }
        self.revoked.push(topic_id);
        if matches!(self.phase, Phase::Stable { .. }) && self.is_assigned(name) {
            self.prepare_rebalance(ctx, effects);
        }
    }

    /// Returns the restored topics that have been taken away from the members, until they are assigned again. Members
    /// commit as they give them up, which must not overwrite the restored offsets.
    pub fn revoked(&self) -> &[TopicId] {
        &self.revoked
    }

    /// Removes the revoked topics that are still hidden from a new assignment. Java's leader assigns from its cached
    /// metadata, and librdkafka's cooperative one lets members keep the partitions that it knows nothing about.
    pub(super) fn withhold_revoked(&mut self, topics: &dyn Topics) {
        self.revoked.retain(|topic_id| topics.restoring(*topic_id).is_some());
        for (name, _) in self.revoked.iter().filter_map(|topic_id| topics.restoring(*topic_id)) {
            self.members.values_mut().for_each(|member| member.unassign(name));
        }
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
        // One that has kept partitions, but was not assigned them again, gives them up and then joins once more.
        let silent_ms = u64::from(self.session_timeout_ms).saturating_sub(now.until(self.session_deadline));
        silent_ms < u64::from(SILENCE_MS) && (self.is_assigned(name) || self.owns(name))
    }

    fn unassign(&mut self, name: &str) {
        let Ok((version, mut assignment)) = ConsumerProtocolAssignment::decode(&self.assignment) else { return };
        if assignment.assigned_partitions.iter().all(|row| row.topic != name) {
            return;
        }

        assignment.assigned_partitions =
            assignment.assigned_partitions.iter().filter(|row| row.topic != name).collect();
        let mut bytes = Vec::new();
        assignment.encode(version, &mut bytes).expect("it was decoded from the same version");
        self.assignment = bytes.into();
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
