//! Heartbeats and records of KIP-848 groups, as the coordinator handles them. Owns the change of a group from one kind
//! to the other. Lives on the shard that owns the partition.

use std::sync::Arc;

use ouzel_broker_core::coordination::{Now, Waiter};
use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest;

use super::{Group, GroupCoordinator, GroupKind, check_group_id, find_or_create};
use crate::classic::{ClassicGroup, Context};
use crate::consumer::{
    Assignment, AssignmentJob, ConsumerContext, ConsumerGroup, ConsumerGroupDescription, ConsumerRecord,
    HeartbeatCaller, HeartbeatOutcome,
};
use crate::effects::{Effects, Response};
use crate::error::GroupError;
use crate::ids::{Generation, GroupId};
use crate::record::{ClassicGroupState, GroupRecord};
use crate::topics::Topics;

impl GroupCoordinator {
    /// Handles a heartbeat of a KIP-848 group, by which a member joins, stays or leaves. Responds at once. If nothing
    /// has changed, writes nothing and allocates only the response's place in `effects`, which the caller may use
    /// again.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        waiter: Waiter,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        caller: HeartbeatCaller<'_>,
        effects: &mut Effects,
    ) {
        let record_count = effects.records.len();
        let may_pass = self.charge_group(request.group_id, request.member_epoch == 0);
        let outcome = self.hear_consumer(now, request, caller, effects);
        if may_pass && outcome.is_ok() {
            self.pass_to_caller(request.group_id);
        }
        // Only a leave can remove the last member that is not a classic one.
        if request.member_epoch < 0
            && let Some(group) = self.groups.get_mut(request.group_id)
        {
            group.downgrade(Context { now, config: &self.config }, &*self.topics, effects);
        }
        effects.respond(waiter, Response::ConsumerHeartbeat(outcome));
        // A heartbeat that changes the memory of members writes a record.
        if effects.records.len() == record_count {
            self.settle(request.group_id)
        } else {
            self.settle_members(request.group_id)
        }
    }

    fn hear_consumer(
        &mut self,
        now: Now,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        caller: HeartbeatCaller<'_>,
        effects: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        check_group_id(request.group_id, 1)?;
        let config = &self.config.consumer.with(self.topics.group_rules(request.group_id).consumer);
        let topics = &*self.topics;
        let ctx = ConsumerContext { now, config, topics, room: &self.room };
        let group = match request.member_epoch {
            0 => find_or_create(&mut self.groups, &self.ledgers, &self.room, request.group_id, now)?,
            _ => self.groups.get_mut(request.group_id).ok_or(GroupError::UnknownGroup)?,
        };
        match &mut group.kind {
            GroupKind::Consumer(group) => group.heartbeat(ctx, request, caller, effects),
            GroupKind::Share(_) => Err(GroupError::OtherKind { expected: "consumer" }),
            GroupKind::Classic(_) if request.member_epoch != 0 => Err(GroupError::UnknownGroup),
            GroupKind::Classic(classic) => {
                // The classic group is left alone until the member has joined.
                let mut upgraded = ConsumerGroup::from_classic(classic, ctx)?;
                let mut led_to = Effects::new();
                upgraded.write(&mut led_to);
                let outcome = upgraded.heartbeat(ctx, request, caller, &mut led_to)?;
                classic.dissolve(effects);
                effects.records.append(&mut led_to.records);
                group.kind = GroupKind::Consumer(Box::new(upgraded));
                Ok(outcome)
            }
        }
    }

    /// Returns the pattern whose matches a heartbeat needs in its [`HeartbeatCaller`].
    pub fn due_pattern(&self, now: Now, request: &ConsumerGroupHeartbeatRequest<'_>) -> Option<Arc<str>> {
        match self.groups.get(request.group_id).map(|group| &group.kind) {
            Some(GroupKind::Consumer(group)) => group.due_pattern(now, &*self.topics, request),
            _ => request
                .subscribed_topic_regex
                .filter(|text| request.member_epoch == 0 && !text.is_empty())
                .map(Arc::from),
        }
    }

    /// Returns the work that a heartbeat or a join has left in a large KIP-848 group. The group gives out no other job
    /// until this one is dropped, or its result is passed to [`Self::finish_assignment`].
    pub fn begin_assignment(&mut self, group_id: &str) -> Option<AssignmentJob> {
        let GroupKind::Consumer(group) = &mut self.groups.get_mut(group_id)?.kind else { return None };
        group.begin_assignment(&*self.topics)
    }

    /// Takes over the result of a job, unless it is outdated.
    pub fn finish_assignment(&mut self, group_id: &str, assignment: Assignment) -> Effects {
        self.charge_group(group_id, false);
        let mut effects = Effects::new();
        if let Some(GroupKind::Consumer(group)) = self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            group.finish_assignment(&self.room, assignment, &mut effects);
            self.settle_members(group_id);
        }
        effects
    }

    /// Returns the description of a KIP-848 group; `None` if there is no such group.
    pub fn describe_consumer(&self, group_id: &str) -> Option<ConsumerGroupDescription> {
        match &self.groups.get(group_id)?.kind {
            GroupKind::Consumer(group) => Some(group.describe()),
            GroupKind::Classic(_) | GroupKind::Share(_) => None,
        }
    }

    /// Returns whether a group has this member, and the member uses KIP-848 rather than the classic protocol.
    pub fn uses_member_epochs(&self, group_id: &str, member_id: &str) -> bool {
        let kind = self.groups.get(group_id).map(|group| &group.kind);
        matches!(kind, Some(GroupKind::Consumer(group)) if group.uses_member_epochs(member_id))
    }

    /// Checks whether a caller may fetch offsets of the group. A caller without member id and epoch may.
    pub fn check_fetch(&self, group_id: &str, member_id: Option<&str>, epoch: Generation) -> Result<(), GroupError> {
        match self.groups.get(group_id).map(|group| &group.kind) {
            Some(GroupKind::Consumer(group)) => group.check_fetch(member_id, epoch),
            // Anybody may fetch the offsets of a classic group. A share group has none.
            Some(GroupKind::Classic(_) | GroupKind::Share(_)) | None => Ok(()),
        }
    }

    pub(super) fn apply_consumer(&mut self, group_id: &GroupId, record: ConsumerRecord) {
        if record.is_tombstone() {
            let Some(group) = self.groups.get_mut(group_id) else { return };
            let GroupKind::Consumer(consumer) = &mut group.kind else { return };
            let is_over = matches!(record, ConsumerRecord::Group(None));
            consumer.apply(record);
            if is_over {
                group.kind = Group::new(group_id, Now::default()).kind;
                self.settle(group_id.as_str());
            }
            return;
        }
        let group = self.loaded(group_id);
        if let GroupKind::Classic(_) | GroupKind::Share(_) = group.kind {
            group.kind = GroupKind::Consumer(Box::new(ConsumerGroup::loaded(group_id.clone())));
        }
        if let GroupKind::Consumer(group) = &mut group.kind {
            group.apply(record);
        }
    }
}

impl Group {
    /// Turns a KIP-848 group without members into a classic group, because a classic member joins. The epoch continues
    /// as the generation.
    pub(super) fn become_classic_if_vacant(&mut self, group_id: &str, now: Now, effects: &mut Effects) {
        let GroupKind::Consumer(group) = &self.kind else { return };
        if !group.is_vacant() {
            return;
        }
        let group_id = GroupId::from(group_id);
        group.write_tombstones(effects);
        let state = Arc::new(ClassicGroupState {
            protocol_type: "".into(),
            generation: group.epoch(),
            protocol: None,
            leader: None,
            since: Some(now.wall),
            members: Vec::new(),
        });
        let classic = ClassicGroup::from_record(group_id.clone(), &state).expect("a group without members is one");
        effects.record(GroupRecord::ClassicGroup { group_id: group_id.clone(), state });
        self.kind = GroupKind::Classic(Box::new(classic));
    }

    /// Turns a KIP-848 group into a classic group if only classic members are left. They must then rejoin.
    pub(super) fn downgrade(&mut self, ctx: Context<'_>, topics: &dyn Topics, effects: &mut Effects) {
        let GroupKind::Consumer(group) = &self.kind else { return };
        let Some(state) = group.downgraded(ctx.now, &ctx.config.consumer, topics).map(Arc::new) else { return };
        let group_id = group.group_id().clone();
        let mut classic = ClassicGroup::from_record(group_id.clone(), &state).expect("its members have what they need");
        group.write_tombstones(effects);
        effects.record(GroupRecord::ClassicGroup { group_id, state });
        classic.start(ctx, effects);
        classic.prepare_rebalance(ctx, effects);
        self.kind = GroupKind::Classic(Box::new(classic));
    }
}
