//! The events and records of share groups, as the coordinator handles them. Owns the creation of a share group. Lives
//! on the shard that owns the partition.
//!
//! No event waits for another client, so each returns its outcome beside its effects. The shard must keep the outcome
//! until the effects, and all earlier ones, are durable.

use std::collections::BTreeSet;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::kafka::ShareGroupHeartbeatRequest;
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::{OffsetSpec, TopicId};

use super::{Group, GroupCoordinator, GroupKind, check_group_id, find_or_create};
use crate::consumer::HeartbeatOutcome;
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::GroupId;
use crate::partition_set::TopicPartition;
use crate::room::MemoryRequester;
use crate::share::{
    ShareCaller, ShareContext, ShareGroup, ShareRecord, ShareStarts, StoredProgress, TicketError, partition_of,
};

impl GroupCoordinator {
    /// Returns a share group; `None` if the group does not exist, or is of another kind.
    pub fn share_group(&self, group_id: &str) -> Option<&ShareGroup> {
        let GroupKind::Share(group) = &self.groups.get(group_id)?.kind else { return None };
        Some(group)
    }

    /// Returns whether a heartbeat needs [`ShareCaller::confirmed`], to tell a new topic from an unseen one (rule S6).
    pub fn doubts_topics(&self, request: &ShareGroupHeartbeatRequest<'_>) -> bool {
        match self.share_group(request.group_id) {
            Some(group) => group.doubts_topics(&*self.topics, request),
            None => ShareGroup::new(request.group_id.into()).doubts_topics(&*self.topics, request),
        }
    }

    /// Returns the offsets that a heartbeat needs in its [`ShareCaller`] (rule S6). `drawn` is newly drawn bits.
    pub fn due_starts(
        &self,
        now: Now,
        request: &ShareGroupHeartbeatRequest<'_>,
        drawn: u64,
    ) -> Vec<(TopicPartition, OffsetSpec)> {
        let ctx = ShareContext { now, config: &self.config, topics: &*self.topics, room: &self.room };
        match self.share_group(request.group_id) {
            Some(group) => group.due_starts(ctx, request, drawn),
            None if self.is_taken(request.group_id) => Vec::new(),
            None => ShareGroup::new(request.group_id.into()).due_starts(ctx, request, drawn),
        }
    }

    /// Handles a heartbeat, by which a member joins, stays or leaves.
    pub fn share_heartbeat(
        &mut self,
        now: Now,
        request: &ShareGroupHeartbeatRequest<'_>,
        caller: ShareCaller<'_>,
    ) -> (Result<HeartbeatOutcome, GroupError>, Effects) {
        let joins = request.member_epoch == 0;
        self.change_share(now, request.group_id, joins, |group, ctx, effects| {
            group.heartbeat(ctx, request, caller, effects)
        })
    }

    /// Sets the start offsets of a group without members, which need not exist. Forgets the deliveries there.
    pub fn reset_share(&mut self, now: Now, group_id: &str, starts: &ShareStarts) -> (Result<(), GroupError>, Effects) {
        self.change_share(now, group_id, true, |group, ctx, effects| group.reset(ctx, starts, effects))
    }

    /// Deletes the state of a group without members in some topics. Returns those that had any, in ascending order.
    pub fn delete_share_topics(
        &mut self,
        now: Now,
        group_id: &str,
        topic_ids: &BTreeSet<TopicId>,
    ) -> (Result<Vec<TopicId>, GroupError>, Effects) {
        self.change_share(now, group_id, false, |group, _, effects| {
            group.check_vacant()?;
            Ok(group.remove_topics(|topic_id| topic_ids.contains(&topic_id), effects))
        })
    }

    /// Gives the leader of a partition the state of a group, if there is one (rule S2). `drawn` is newly drawn bits.
    pub fn load_share(
        &mut self,
        request: &LoadShareRequest,
        drawn: u64,
    ) -> (Result<Option<LoadedShare>, TicketError>, Effects) {
        self.charge_group(&request.key.group, false);
        let mut effects = Effects::new();
        let group = self.groups.get_mut(request.key.group.as_str()).and_then(Group::as_share);
        (group.map_or(Ok(None), |group| group.load(&self.room, request, drawn, &mut effects)), effects)
    }

    /// Stores the changes that the leader of a partition has for a group (rule S3). Returns whether memory is tight.
    pub fn store_share(&mut self, request: &StoreShareRequest) -> (Result<bool, TicketError>, Effects) {
        let group_id = request.key.group.as_str();
        self.charge_group(group_id, false);
        let mut effects = Effects::new();
        let group = self.groups.get_mut(group_id).and_then(Group::as_share).ok_or(TicketError::Fenced);
        let outcome = group.and_then(|group| group.store(&self.room, request, &mut effects));
        self.recount(group_id);
        self.note_dead_letters(group_id, partition_of(&request.key));
        (outcome, effects)
    }

    /// Remembers a share partition whose state has just changed, if it has records that wait for their dead letters.
    pub(super) fn note_dead_letters(&mut self, group_id: &str, at: TopicPartition) {
        if self.share_group(group_id).is_some_and(|group| group.has_dead_letters(at)) {
            self.archiving.insert((group_id.into(), at));
        }
    }

    /// Returns the share partitions with records that are waiting for their dead letters. A new leader only loads a
    /// share partition when it is asked to, which no worker may be there to do (rule S11).
    pub fn awaiting_dead_letters(&mut self) -> Vec<(GroupId, TopicPartition)> {
        let mut archiving = std::mem::take(&mut self.archiving);
        archiving.retain(|(id, at)| self.share_group(id.as_str()).is_some_and(|group| group.has_dead_letters(*at)));
        self.archiving = archiving;
        self.archiving.iter().cloned().collect()
    }

    /// Returns the progress of a share group in each of its partitions, as [`ShareGroup::partitions`] does.
    pub fn share_progress(&self, group_id: &str) -> Option<Vec<(TopicPartition, StoredProgress)>> {
        Some(self.share_group(group_id)?.partitions(&*self.topics).collect())
    }

    pub(super) fn apply_share(&mut self, group_id: &GroupId, record: ShareRecord) {
        let (at, runs) = match &record {
            ShareRecord::Partition(at, Some(main)) => (Some(*at), &main.state.unfinished[..]),
            ShareRecord::Page(at, _, Some(page)) => (Some(*at), &page[..]),
            _ => (None, &[][..]),
        };
        if runs.iter().any(|run| run.archiving.is_some()) {
            self.archiving.extend(at.map(|at| (group_id.clone(), at)));
        }

        if self.share_group(group_id.as_str()).is_none() {
            if record.is_tombstone() {
                return;
            }
            self.become_share(group_id);
        }

        let group = self.loaded(group_id);
        if record == ShareRecord::Group(None) {
            group.kind = Group::new(group_id, Now::default()).kind;
            self.settle(group_id.as_str());
        } else if let Some(group) = group.as_share() {
            group.apply(record);
        }
    }

    /// Handles a client's event. One that `claims` the group also creates it, and makes the caller its holder.
    pub(super) fn change_share<R>(
        &mut self,
        now: Now,
        group_id: &str,
        claims: bool,
        event: impl FnOnce(&mut ShareGroup, ShareContext<'_>, &mut Effects) -> Result<R, GroupError>,
    ) -> (Result<R, GroupError>, Effects) {
        let mut effects = Effects::new();
        let may_pass = self.charge_group(group_id, claims);
        let outcome = self.ensure_share(now, group_id, claims).and_then(|()| {
            let ctx = ShareContext { now, config: &self.config, topics: &*self.topics, room: &self.room };
            event(self.groups.get_mut(group_id).and_then(Group::as_share).expect("it was found"), ctx, &mut effects)
        });

        // An event that changes the memory of members writes a record.
        if effects.records.is_empty() {
            self.settle(group_id);
        } else {
            if may_pass {
                self.pass_to_caller(group_id);
            }
            self.settle_members(group_id);
        }
        (outcome, effects)
    }

    /// Checks that a share group exists. A new one is removed again when it is settled without a record.
    fn ensure_share(&mut self, now: Now, group_id: &str, may_create: bool) -> Result<(), GroupError> {
        check_group_id(group_id, 1)?;
        if self.share_group(group_id).is_some() {
            return Ok(());
        }
        if self.is_taken(group_id) {
            return Err(GroupError::OtherKind { expected: "share" });
        }
        if !may_create {
            return Err(GroupError::UnknownGroup);
        }

        find_or_create(&mut self.groups, &self.ledgers, &self.room, group_id, now)?;
        let own_bytes = self.become_share(&group_id.into());
        self.room.grow_group(MemoryRequester::Newcomer, own_bytes)
    }

    /// Makes a group an empty share group. Returns the memory of that.
    fn become_share(&mut self, group_id: &GroupId) -> usize {
        let group = ShareGroup::new(group_id.clone());
        let own_bytes = group.own_bytes();
        self.loaded(group_id).kind = GroupKind::Share(Box::new(group));
        own_bytes
    }

    /// Returns whether a group has this id, or gets it with the commit of an open transaction.
    fn is_taken(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id) || self.pending.holder(group_id).is_some()
    }
}

impl Group {
    pub(super) fn as_share(&mut self) -> Option<&mut ShareGroup> {
        let GroupKind::Share(group) = &mut self.kind else { return None };
        Some(group)
    }
}
