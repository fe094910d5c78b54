//! Heartbeats of a KIP-848 group: a member joins, reports changes and learns its assignment. Owns the checks of the
//! sender and the order of the steps that follow. All checks come before the first change, so that a refusal leaves the
//! group as it was. Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::kafka::{ConsumerGroupHeartbeatRequest, MemberTopic};

use super::member::{HeartbeatCaller, Member, updated};
use super::reconcile::{CurrentAssignment, LEFT_EPOCH, MemberState};
use super::record::{ConsumerRecord, Subscription};
use super::{AssignmentEpochs, ConsumerContext, ConsumerGroup};
use crate::assignor::Assignor;
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::{Generation, MemberId};
use crate::partition_set::{PartitionSet, TopicPartition};

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatOutcome {
    /// Id of the member.
    pub member_id: MemberId,
    /// Epoch of the member; -1 or -2 if it has left.
    pub epoch: Generation,
    /// Time until the next heartbeat, in ms.
    pub interval_ms: u32,
    /// Whether the member waits for partitions that others have, or for the assignment of a large group.
    pub is_waiting: bool,
    /// All partitions of the member; `None` if the member knows them already.
    pub assignment: Option<PartitionSet>,
}

/// The sender of a heartbeat.
pub(super) enum HeartbeatSender {
    /// A present member.
    Known(MemberId),
    /// A new member.
    New(MemberId),
    /// A new member that takes the place of a static member, whose id is `before`.
    Returned { member_id: MemberId, before: MemberId },
}

impl ConsumerGroup {
    /// Handles a heartbeat. A refused heartbeat changes nothing.
    pub(crate) fn heartbeat(
        &mut self,
        ctx: ConsumerContext<'_>,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        caller: HeartbeatCaller<'_>,
        effects: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        check_request(request, caller)?;
        if request.member_epoch < 0 {
            return self.leave(ctx.now, request, effects);
        }
        let sender = self.sender(request, caller)?;
        let known = match &sender {
            HeartbeatSender::Known(member_id) | HeartbeatSender::Returned { before: member_id, .. } => {
                self.members.get(member_id.as_str())
            }
            HeartbeatSender::New(_) => None,
        };
        if known.is_none() && self.members.len() >= ctx.config.member_count_max {
            return Err(GroupError::GroupFull { max: ctx.config.member_count_max });
        }
        let before = known.map(|member| Arc::clone(&member.subscription));
        let after = updated(before.as_deref(), request, caller)?.map(Arc::new);
        after.as_deref().map_or(Ok(()), |after| self.admit(ctx.room, &sender, after))?;
        let matches = self.check_pattern(ctx, before.as_deref(), after.as_deref(), caller.matches)?;

        let (member_id, is_changed) = self.update_member(sender, before, after, effects);
        if let Some((pattern, resolved)) = matches {
            self.set_matches(pattern, resolved, effects);
        }
        let awaits_job = self.assign(ctx, is_changed, effects);
        self.reconcile(ctx, &member_id, request, effects);
        self.renew(&member_id, ctx.now.monotonic.after(ctx.config.session_timeout_ms));

        let Member { current, is_unacknowledged, .. } = &self.members[member_id.as_str()];
        // If a response with a new epoch is lost, the next heartbeat shows it. Other changes need an acknowledgement,
        // because librdkafka does not tell us that it has given up on a heartbeat.
        let sends_assignment = request.member_epoch != current.epoch.0 || *is_unacknowledged || is_full(request);
        Ok(HeartbeatOutcome {
            epoch: current.epoch,
            interval_ms: ctx.config.heartbeat_interval_ms,
            is_waiting: awaits_job || current.state == MemberState::Unreleased,
            assignment: sends_assignment.then(|| current.assigned.clone()),
            member_id,
        })
    }

    /// Returns the member that a heartbeat comes from, or refuses the heartbeat.
    fn sender(
        &self,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        caller: HeartbeatCaller<'_>,
    ) -> Result<HeartbeatSender, GroupError> {
        let joins = request.member_epoch == 0;
        let of_instance = request.instance_id.map(|instance_id| self.instances.get(instance_id));
        let fresh = || {
            let id = request.member_id;
            if id.is_empty() { MemberId::from(format!("{:032x}", caller.drawn)) } else { MemberId::from(id) }
        };
        match of_instance {
            Some(None) if !joins => Err(GroupError::UnknownMember),
            Some(Some(member_id)) if member_id.as_str() == request.member_id => self.known(request),
            Some(Some(_)) if !joins => Err(GroupError::FencedInstance),
            Some(Some(before)) => {
                let member = &self.members[before.as_str()];
                // A classic static member is replaced as in a classic group, without having left.
                if member.current.epoch != LEFT_EPOCH && member.subscription.classic.is_none() {
                    return Err(GroupError::UnreleasedInstance { member_id: before.clone() });
                }
                // A new id that another member has would lead to two members with one id.
                if self.members.contains_key(request.member_id) {
                    return Err(GroupError::FencedInstance);
                }
                Ok(HeartbeatSender::Returned { member_id: fresh(), before: before.clone() })
            }
            Some(None) | None if self.members.contains_key(request.member_id) => self.known(request),
            Some(None) | None if joins => Ok(HeartbeatSender::New(fresh())),
            Some(None) | None => Err(GroupError::UnknownMember),
        }
    }

    /// Returns the sender, if the member may have the epoch of the request.
    fn known(&self, request: &ConsumerGroupHeartbeatRequest<'_>) -> Result<HeartbeatSender, GroupError> {
        let (member_id, member) = self.members.get_key_value(request.member_id).expect("it was found");
        let got = Generation(request.member_epoch);
        let current = &member.current;
        let had = member.subscription.instance_id.as_ref();
        // A member keeps the instance id that it joined with. If it joined without one, it never gets one.
        if let Some(instance_id) = request.instance_id
            && had.is_none_or(|had| had.as_str() != instance_id)
        {
            return Err(GroupError::InvalidRequest { reason: "a member cannot change its instance id" });
        }
        // A member that reports nothing has gained nothing, and it had revoked all that it had to before its epoch rose.
        let owns_no_other = || owned_partitions(request).is_none_or(|owned| owned.minus(&current.assigned).is_empty());
        let fits = got.0 == 0
            || got == current.epoch
            || (got == current.previous_epoch && got < current.epoch && owns_no_other());
        if current.epoch == LEFT_EPOCH && got.0 != 0 {
            return Err(GroupError::UnknownMember);
        }
        match fits {
            true => Ok(HeartbeatSender::Known(member_id.clone())),
            false => Err(GroupError::FencedMemberEpoch { expected: current.epoch, got }),
        }
    }

    /// Seats a member, and returns its id and whether the group needs a new assignment. That is the case if the member
    /// is new, subscribes to other topics, or tips the vote on the assignor.
    pub(super) fn update_member(
        &mut self,
        sender: HeartbeatSender,
        before: Option<Arc<Subscription>>,
        after: Option<Arc<Subscription>>,
        effects: &mut Effects,
    ) -> (MemberId, bool) {
        let (is_changed, assignor) = match (before.as_deref(), after.as_deref()) {
            (Some(before), Some(after)) => (
                before.topics != after.topics || before.pattern != after.pattern,
                // Counting the votes visits every member, so it is only done if this one has changed its vote.
                (before.server_assignor != after.server_assignor).then(|| self.assignor()),
            ),
            _ => (before.is_none(), None),
        };
        let member_id = self.seat(sender, before, after, effects);
        (member_id, is_changed || assignor.is_some_and(|assignor| assignor != self.assignor()))
    }

    /// Adds or updates a member and writes its subscription. Returns its id.
    fn seat(
        &mut self,
        sender: HeartbeatSender,
        before: Option<Arc<Subscription>>,
        after: Option<Arc<Subscription>>,
        effects: &mut Effects,
    ) -> MemberId {
        let is_changed = after.is_some();
        let subscription = after.or(before).expect("one that is new asks for something");
        let member_id = match sender {
            HeartbeatSender::Known(member_id) => {
                self.members.get_mut(member_id.as_str()).expect("it is a member").subscription = subscription;
                if is_changed {
                    self.write_subscription(&member_id, effects);
                }
                self.welcome_back(&member_id);
                return member_id;
            }
            HeartbeatSender::New(member_id) => {
                self.members.insert(member_id.clone(), Member::new(subscription, CurrentAssignment::new()));
                self.write_subscription(&member_id, effects);
                member_id
            }
            HeartbeatSender::Returned { member_id, before } => {
                self.replace(&before, &member_id, subscription, effects);
                member_id
            }
        };
        if let Some(instance_id) = &self.members[member_id.as_str()].subscription.instance_id {
            self.instances.insert(instance_id.clone(), member_id.clone());
        }
        member_id
    }

    /// Resets the epoch of a static member that comes back with its old member id.
    fn welcome_back(&mut self, member_id: &MemberId) {
        let member = self.members.get_mut(member_id.as_str()).expect("it is a member");
        if member.current.epoch == LEFT_EPOCH {
            member.current.epoch = Generation(0);
            member.current.previous_epoch = Generation(0);
        }
    }

    /// Gives the partitions and the target of a static member to the new member that takes its place.
    fn replace(
        &mut self,
        before: &MemberId,
        member_id: &MemberId,
        subscription: Arc<Subscription>,
        effects: &mut Effects,
    ) {
        let target = self.targets.get(before.as_str()).cloned().unwrap_or_default();
        let mut current = self.members[before.as_str()].current.clone();
        current.epoch = Generation(0);
        current.previous_epoch = Generation(0);
        current.since = AssignmentEpochs::default();
        self.is_job_outdated = true;
        self.remove(before, effects);
        self.members.insert(member_id.clone(), Member::new(subscription, CurrentAssignment::new()));
        self.set_current(member_id, current.clone());
        self.targets.insert(member_id.clone(), target.clone());
        self.write_subscription(member_id, effects);
        self.record(ConsumerRecord::Target(member_id.clone(), Some(target)), effects);
        self.record(ConsumerRecord::Current(member_id.clone(), Some(current)), effects);
    }

    fn write_subscription(&self, member_id: &MemberId, effects: &mut Effects) {
        let subscription = Arc::clone(&self.members[member_id.as_str()].subscription);
        self.record(ConsumerRecord::Member(member_id.clone(), Some(subscription)), effects);
    }

    /// Brings a member one step closer to its target assignment.
    fn reconcile(
        &mut self,
        ctx: ConsumerContext<'_>,
        member_id: &MemberId,
        request: &ConsumerGroupHeartbeatRequest<'_>,
        effects: &mut Effects,
    ) {
        let member = self.members.get_mut(member_id.as_str()).expect("it is a member");
        let is_reconciled = member.current.is_reconciled_to(self.assignment_epoch);
        if is_reconciled && !member.is_unacknowledged {
            return;
        }
        let owned = owned_partitions(request);
        member.is_unacknowledged &= owned.as_ref() != Some(&member.current.assigned);
        // A member that has missed its epoch and reports nothing catches up first, so it never falls two epochs behind.
        if is_reconciled || (owned.is_none() && request.member_epoch != member.current.epoch.0) {
            return;
        }

        // A member must have a partition before it can give it up (rule Q4). A full heartbeat omits those that it is
        // still taking on, and after a lost response it has not even heard of them.
        let may_lack = |partition| match &owned {
            Some(owned) => is_full(request) && !owned.contains(partition),
            None => member.is_unacknowledged,
        };
        let target = self.targets.get(member_id.as_str());
        let must_give_up = |partition: TopicPartition| {
            target.is_none_or(|target| !target.contains(partition)) && ctx.topics.name(partition.topic_id).is_some()
        };
        let is_late = request.member_epoch > 0
            && member.current.state != MemberState::Unrevoked
            && member.current.assigned.iter().any(|partition| may_lack(partition) && must_give_up(partition));

        // A late report may be repeated, and would free the partition each time. Without a report, the step only asks
        // for the partition back, so one reminder is enough.
        let now = ctx.now.monotonic;
        let reminds = is_late && member.reminders_end.is_none_or(|end| owned.is_some() && now < end);
        member.reminders_end =
            reminds.then(|| member.reminders_end.unwrap_or(now.after(ctx.config.session_timeout_ms)));
        if !reminds {
            self.step(now, member_id, owned.as_ref(), effects);
        }
    }

    /// The same as [`ConsumerGroup::reconcile`], for a member that reports its partitions in `owned`, or reports
    /// nothing.
    pub(super) fn step(
        &mut self,
        now: MonotonicMs,
        member_id: &MemberId,
        owned: Option<&PartitionSet>,
        effects: &mut Effects,
    ) {
        let member = &self.members[member_id.as_str()];
        let nothing = PartitionSet::default();
        let target = self.targets.get(member_id.as_str()).unwrap_or(&nothing);
        let has = |partition| owned.is_none_or(|owned| owned.contains(partition));
        let is_owned = |partition| self.holders.contains_key(&partition);
        let Some(next) = member.current.next(self.assignment_epoch, target, has, is_owned) else { return };
        let is_unacknowledged = next.epoch == member.current.epoch
            && (member.is_unacknowledged || next.assigned != member.current.assigned);
        let timeout_ms = member.subscription.rebalance_timeout_ms;
        self.record(ConsumerRecord::Current(member_id.clone(), Some(next.clone())), effects);
        let ends = if next.state == MemberState::Unrevoked { now.after(timeout_ms) } else { MonotonicMs::NEVER };
        self.set_current(member_id, next);
        let member = self.members.get_mut(member_id.as_str()).expect("it is a member");
        member.revocation_ends = ends;
        member.is_unacknowledged = is_unacknowledged;
        self.wake_at = self.wake_at.min(ends);
    }

    pub(super) fn renew(&mut self, member_id: &MemberId, session_ends: MonotonicMs) {
        self.members.get_mut(member_id.as_str()).expect("it is a member").session_ends = session_ends;
        self.wake_at = self.wake_at.min(session_ends);
    }
}

/// Returns whether a heartbeat has all fields. A member sends them after an error, and until its first assignment.
fn is_full(request: &ConsumerGroupHeartbeatRequest<'_>) -> bool {
    request.rebalance_timeout_ms >= 0
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
        && request.topic_partitions.is_some()
}

/// Returns the partitions that a member reports as its own; `None` if they have not changed since its last report.
fn owned_partitions(request: &ConsumerGroupHeartbeatRequest<'_>) -> Option<PartitionSet> {
    request.topic_partitions.as_ref().map(|topics| topics.iter().flat_map(partitions_of).collect())
}

/// Returns the partitions of a topic in a request. Skips negative indexes.
fn partitions_of<'a>(topic: MemberTopic<'a>) -> impl Iterator<Item = TopicPartition> + use<'a> {
    let numbers: Vec<u32> = topic.partitions.iter().filter_map(|number| u32::try_from(number).ok()).collect();
    let to_partition = move |number| TopicPartition { topic_id: topic.topic_id, partition: PartitionIndex(number) };
    numbers.into_iter().map(to_partition)
}

/// Checks that a request has the fields that its epoch requires, as in Kafka.
fn check_request(request: &ConsumerGroupHeartbeatRequest<'_>, caller: HeartbeatCaller<'_>) -> Result<(), GroupError> {
    let invalid = |reason| Err(GroupError::InvalidRequest { reason });
    let has_id = !request.member_id.is_empty();
    if request.instance_id == Some("") || request.rack_id == Some("") {
        return invalid("an instance id or a rack must not be empty");
    }
    if !has_id && (caller.makes_its_id || request.member_epoch != 0) {
        return invalid("a member needs an id");
    }
    match request.member_epoch {
        0 => {
            if request.rebalance_timeout_ms < 0 {
                return invalid("a joining member must set a rebalance timeout");
            }
            if request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty()) {
                return invalid("a joining member must not own partitions");
            }
            // A member may join with an empty list of topics.
            if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
                return invalid("a joining member must send a subscription");
            }
        }
        -2 if request.instance_id.is_none() => return invalid("only a static member can leave temporarily"),
        ..-2 => return invalid("invalid member epoch"),
        _ => {}
    }
    match request.server_assignor {
        Some(name) if Assignor::find(name).is_none() => Err(GroupError::UnsupportedAssignor),
        _ => Ok(()),
    }
}
