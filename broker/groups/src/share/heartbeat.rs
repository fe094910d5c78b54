//! The members of a share group: they join, change their topics, leave and expire. All checks come before the first
//! change, so that a refusal leaves the group as it was. Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_protocol::kafka::ShareGroupHeartbeatRequest;
use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;
use ouzel_protocol::{MetadataVersion, OffsetSpec};

use super::offsets::{ShareStarts, check_partition_count};
use super::record::ShareRecord;
use super::subscription::ShareSubscription;
use super::{Member, ShareContext, ShareGroup};
use crate::config::GroupConfig;
use crate::consumer::{ConsumerGroupConfig, HeartbeatOutcome, sorted};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::{Generation, MemberId, TopicName};
use crate::limits::{NAME_BYTES_MAX, SHARE_PARTITION_COUNT_MAX, SHARE_SUBSCRIBED_COUNT_MAX};
use crate::partition_set::TopicPartition;
use crate::room::MemoryRequester;
use crate::topics::Topics;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The facts about a heartbeat that are not in the request.
#[derive(Clone, Copy, Debug)]
pub struct ShareCaller<'a> {
    /// Client id.
    pub client_id: &'a str,
    /// Address of the client.
    pub client_host: &'a str,
    /// The offsets that [`due_starts`](crate::GroupCoordinator::due_starts) has asked for, as far as they were found.
    pub starts: &'a ShareStarts,
    /// A version of the metadata that has all topics from before the heartbeat, if the cluster has confirmed one.
    pub confirmed: Option<MetadataVersion>,
}

impl ShareGroup {
    /// Returns the partitions that the sender of a heartbeat cannot get before their starts are looked up.
    pub(crate) fn due_starts(
        &self,
        ctx: ShareContext<'_>,
        request: &ShareGroupHeartbeatRequest<'_>,
        drawn: u64,
    ) -> Vec<(TopicPartition, OffsetSpec)> {
        match self.sender(request) {
            Ok(known) if request.member_epoch != LEAVE_EPOCH => self.lookups(ctx, &subscribed(known, request), drawn),
            _ => Vec::new(),
        }
    }

    /// Returns whether the sender of a heartbeat subscribes to a topic whose absence is not confirmed.
    pub(crate) fn doubts_topics(&self, topics: &dyn Topics, request: &ShareGroupHeartbeatRequest<'_>) -> bool {
        let Ok(known) = self.sender(request) else { return false };
        let names = subscribed(known, request);
        request.member_epoch != LEAVE_EPOCH
            && !has_all_old_topics(known, &names)
            && names.iter().any(|name| topics.find(name.as_str()).is_none())
    }

    /// Handles a heartbeat.
    pub(crate) fn heartbeat(
        &mut self,
        ctx: ShareContext<'_>,
        request: &ShareGroupHeartbeatRequest<'_>,
        caller: ShareCaller<'_>,
        effects: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let known = self.sender(request)?;
        let member_id = MemberId::from(request.member_id);
        if request.member_epoch == LEAVE_EPOCH {
            self.remove_members(vec![member_id.clone()], effects);
            let epoch = Generation(LEAVE_EPOCH);
            return Ok(HeartbeatOutcome { member_id, epoch, interval_ms: 0, is_waiting: false, assignment: None });
        }

        let before = known.map(|member| &*member.subscription);
        let after = ShareSubscription {
            rack_id: request.rack_id.map(Arc::from).or_else(|| before?.rack_id.clone()),
            client_id: caller.client_id.into(),
            client_host: caller.client_host.into(),
            topics: subscribed(known, request),
        };
        let had_all = has_all_old_topics(known, &after.topics);
        let is_changed = before != Some(&after);
        if is_changed {
            self.admit(ctx, request.member_id, before, &after)?;
        }
        let started = self.add_starts(ctx, caller.starts, effects);
        let is_full = started.is_err() || self.table.len() >= SHARE_PARTITION_COUNT_MAX;
        let has_started = match started {
            // A refusal would end a member that can read other partitions.
            Err(_) if !is_changed || !self.has_new_topic(ctx.topics, &after.topics) => false,
            started => started?,
        };

        let has_unstarted = (has_started || is_full) && self.unstarted(ctx.topics, &after.topics).next().is_some();
        let is_waiting = has_started && has_unstarted;
        let has_all = had_all || self.has_all_topics(ctx.topics, &after.topics, caller.confirmed);
        if is_changed {
            self.commit(ShareRecord::Member(member_id.clone(), Some(Arc::new(after))), effects);
        }
        if is_changed || has_started {
            self.bump(effects);
        }
        self.assign(ctx.topics, effects);

        let interval_ms = self.own_config(ctx.config, ctx.topics).heartbeat_interval_ms;
        let session_ends = self.session_end(ctx.now, ctx.config, ctx.topics);
        self.wake_at = self.wake_at.min(session_ends);
        let member = self.members.get_mut(&member_id).expect("it is a member");
        member.session_ends = session_ends;
        member.epoch = self.epoch;
        member.has_all_old_topics = has_all;
        member.lacks_partitions = is_full && has_unstarted;
        // After an error, a member sends its topics again.
        let is_informed = request.member_epoch == self.epoch.0 && request.subscribed_topic_names.is_none();
        let assignment = (!is_informed).then(|| member.partitions.clone());
        Ok(HeartbeatOutcome { member_id, epoch: self.epoch, interval_ms, is_waiting, assignment })
    }

    /// Removes the members whose sessions have ended.
    pub(crate) fn tick(&mut self, now: Now, effects: &mut Effects) {
        let expired = self.members.iter().filter(|(_, member)| member.session_ends <= now.monotonic);
        let expired: Vec<_> = expired.map(|(member_id, _)| member_id.clone()).collect();
        if !expired.is_empty() {
            self.remove_members(expired, effects);
        }
        self.rearm();
    }

    /// Restarts all sessions, because the broker could not accept heartbeats until now.
    pub(crate) fn begin_sessions(&mut self, now: Now, config: &GroupConfig, topics: &dyn Topics) {
        let session_ends = self.session_end(now, config, topics);
        self.members.values_mut().for_each(|member| member.session_ends = session_ends);
        self.rearm();
    }

    /// Returns the member that a heartbeat comes from; `None` for a new one. A lower epoch only shows lost responses.
    fn sender(&self, request: &ShareGroupHeartbeatRequest<'_>) -> Result<Option<&Member>, GroupError> {
        check_request(request)?;
        let got = Generation(request.member_epoch);
        match self.members.get(request.member_id) {
            known if got.0 == JOIN_EPOCH => Ok(known),
            None => Err(GroupError::UnknownMember),
            Some(member) if got > member.epoch => Err(GroupError::FencedMemberEpoch { expected: member.epoch, got }),
            known => Ok(known),
        }
    }

    /// Checks a new subscription against the limits of the group, and takes its memory from the room.
    fn admit(
        &self,
        ctx: ShareContext<'_>,
        member_id: &str,
        before: Option<&ShareSubscription>,
        after: &ShareSubscription,
    ) -> Result<(), GroupError> {
        check_length("client id", &after.client_id, NAME_BYTES_MAX)?;
        let max = ctx.config.share.member_count_max;
        if before.is_none() && self.members.len() >= max {
            return Err(GroupError::GroupFull { max });
        }
        let others = self.members.iter().filter(|(other, _)| other.as_str() != member_id);
        let of_others: usize = others.map(|(_, member)| member.subscription.topics.len()).sum();
        check_subscribed_count(of_others + after.topics.len())?;
        if self.has_new_topic(ctx.topics, &after.topics) {
            check_partition_count(self.table.len() + self.unstarted(ctx.topics, &after.topics).count())?;
        }

        let claimant = if before.is_some() { MemoryRequester::Resident } else { MemoryRequester::Newcomer };
        let replaced_bytes = before.map_or(0, |before| before.bytes(member_id));
        ctx.room.grow_members(claimant, after.bytes(member_id).saturating_sub(replaced_bytes))
    }

    /// Returns whether one of these topics exists, and has no state yet.
    fn has_new_topic(&self, topics: &dyn Topics, names: &[TopicName]) -> bool {
        let mut views = names.iter().filter_map(|name| topics.find(name.as_str()));
        views.any(|view| self.table.first_count(view.topic_id).is_none())
    }

    /// Returns whether each of these topics has a state, or is absent from confirmed metadata.
    fn has_all_topics(&self, topics: &dyn Topics, names: &[TopicName], confirmed: Option<MetadataVersion>) -> bool {
        names.iter().all(|name| match topics.find(name.as_str()) {
            Some(view) => self.table.first_count(view.topic_id).is_some(),
            None => confirmed.is_some_and(|version| topics.version() >= version),
        })
    }

    fn remove_members(&mut self, member_ids: Vec<MemberId>, effects: &mut Effects) {
        for member_id in member_ids {
            self.commit(ShareRecord::Member(member_id, None), effects);
        }
        self.bump(effects);
    }

    /// Returns the end of a session that is renewed now.
    fn session_end(&self, now: Now, config: &GroupConfig, topics: &dyn Topics) -> MonotonicMs {
        now.monotonic.after(self.own_config(config, topics).session_timeout_ms)
    }

    fn own_config(&self, config: &GroupConfig, topics: &dyn Topics) -> ConsumerGroupConfig {
        config.share.with(topics.group_rules(self.group_id.as_str()).share_heartbeats)
    }

    /// Sets the wake time to the end of the first session.
    fn rearm(&mut self) {
        self.wake_at = self.members.values().map(|member| member.session_ends).min().unwrap_or(MonotonicMs::NEVER);
    }
}

/// Returns the topics of a member after its heartbeat.
fn subscribed(known: Option<&Member>, request: &ShareGroupHeartbeatRequest<'_>) -> Arc<[TopicName]> {
    let named = request.subscribed_topic_names.as_ref().map(sorted);
    named.or_else(|| Some(Arc::clone(&known?.subscription.topics))).unwrap_or_default()
}

fn has_all_old_topics(known: Option<&Member>, names: &Arc<[TopicName]>) -> bool {
    known.is_some_and(|member| member.has_all_old_topics && member.subscription.topics == *names)
}

/// Checks that a request has the fields that its epoch requires, as in Kafka, and checks their sizes.
fn check_request(request: &ShareGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    let invalid = |reason| Err(GroupError::InvalidRequest { reason });
    let topic_count = request.subscribed_topic_names.as_ref().map_or(0, |names| names.len());
    match request.member_epoch {
        _ if request.member_id.is_empty() => return invalid("a member needs an id"),
        _ if request.rack_id == Some("") => return invalid("a rack must not be empty"),
        JOIN_EPOCH if topic_count == 0 => return invalid("a joining member must subscribe to a topic"),
        epoch if epoch < LEAVE_EPOCH => return invalid("invalid member epoch"),
        _ => {}
    }

    check_length("member id", request.member_id, NAME_BYTES_MAX)?;
    check_length("rack", request.rack_id.unwrap_or_default(), NAME_BYTES_MAX)?;
    check_subscribed_count(topic_count)?;
    let mut names = request.subscribed_topic_names.iter().flatten();
    names.try_for_each(|name| check_length("topic name", name, TOPIC_NAME_BYTES_MAX))
}

fn check_length(what: &'static str, text: &str, max: usize) -> Result<(), GroupError> {
    if text.len() > max { Err(GroupError::TooLarge { what, got: text.len(), max }) } else { Ok(()) }
}

fn check_subscribed_count(count: usize) -> Result<(), GroupError> {
    let what = "topic subscriptions in one share group";
    let limit = SHARE_SUBSCRIBED_COUNT_MAX;
    if count > limit { Err(GroupError::LimitReached { what, limit }) } else { Ok(()) }
}
