//! A KIP-848 group: members report their subscriptions and partitions, and the broker assigns the partitions. Each
//! partition changes its owner on its own, while members continue to read the others.
//!
//! Owns the state and its queries. The events are in `heartbeat` (with joins), `leave`, `timers`, and `loading` from
//! the log. `target` makes assignments, and `reconcile` brings each member to its own. Lives on the shard that owns the
//! group's partition.
//!
//! There are three epochs. The group's epoch counts the changes of members, subscriptions and subscribed topics. The
//! assignment epoch is the group's epoch for which the assignment was made. A member's epoch is that of the assignment
//! that it has. No partition is held by two members ([`CurrentAssignment::owned`]).

mod assignment_epochs;
mod assignment_job;
mod classic_members;
mod config;
mod describe;
mod footprint;
mod heartbeat;
mod leave;
mod loading;
mod member;
mod migration;
mod patterns;
mod reconcile;
mod record;
mod snapshot;
mod target;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ouzel_broker_core::coordination::{MonotonicMs, Now, WallMs};
use ouzel_protocol::MetadataVersion;

pub use assignment_epochs::AssignmentEpochs;
pub use assignment_job::{Assignment, AssignmentJob};
pub use config::{ConsumerGroupConfig, Migration};
pub use describe::{ConsumerGroupDescription, ConsumerGroupPhase, ConsumerMemberDescription};
pub use heartbeat::HeartbeatOutcome;
pub use member::HeartbeatCaller;
use member::Member;
pub(crate) use member::sorted;
pub use reconcile::{CurrentAssignment, LEFT_EPOCH, MemberState};
pub use record::{ClassicSubscription, ConsumerRecord, ResolvedPattern, StoredConsumerGroup, Subscription};

use super::effects::Effects;
use super::error::GroupError;
use super::ids::{Generation, GroupId, InstanceId, MemberId};
use super::offsets::RetentionStart;
use super::partition_set::{PartitionSet, TopicPartition};
use super::record::GroupRecord;
use super::request::CommitTopic;
use super::room::MemoryHeadroom;
use super::topics::Topics;

/// The time, settings, topics and room, which every event needs.
#[derive(Clone, Copy)]
pub(crate) struct ConsumerContext<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a ConsumerGroupConfig,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) room: &'a MemoryHeadroom,
}

/// One group whose broker assigns, without its offsets.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    group_id: GroupId,
    epoch: Generation,
    assignment_epoch: Generation,
    metadata_hash: i64,
    created_at: Option<WallMs>,
    /// Time at which a member last left. The offsets of a group without members expire from then on.
    last_leave_at: Option<WallMs>,
    members: BTreeMap<MemberId, Member>,
    instances: BTreeMap<InstanceId, MemberId>,
    /// Target assignments. Only members have one.
    targets: BTreeMap<MemberId, PartitionSet>,
    /// The member that has each partition, or still has to revoke it.
    holders: BTreeMap<TopicPartition, MemberId>,
    /// Patterns that members subscribe to, with their topics.
    patterns: BTreeMap<Arc<str>, ResolvedPattern>,
    /// Version of the metadata that `metadata_hash` was computed from; `None` after a load, or new matches.
    hashed: Option<MetadataVersion>,
    /// The token of the job that was given out, while that job or its result exists.
    job: Weak<()>,
    /// Whether the group has changed since then in a way that its epoch does not show.
    is_job_outdated: bool,
    /// Time at which the group wakes. No deadline is earlier, and the first one may be much later.
    wake_at: MonotonicMs,
    /// Whether the log has a record of the group.
    is_stored: bool,
}

impl ConsumerGroup {
    /// Creates an empty group.
    pub(crate) fn new(group_id: GroupId, now: Now) -> Self {
        Self {
            group_id,
            epoch: Generation(0),
            assignment_epoch: Generation(0),
            metadata_hash: 0,
            created_at: Some(now.wall),
            last_leave_at: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            targets: BTreeMap::new(),
            holders: BTreeMap::new(),
            patterns: BTreeMap::new(),
            hashed: None,
            job: Weak::new(),
            is_job_outdated: false,
            wake_at: MonotonicMs::NEVER,
            is_stored: false,
        }
    }

    /// Creates an empty group that continues the epochs of an earlier group with the same id.
    pub(crate) fn following(group_id: GroupId, epoch: Generation, now: Now) -> Self {
        Self { epoch, assignment_epoch: epoch, ..Self::new(group_id, now) }
    }

    /// Returns the id of the group.
    pub fn group_id(&self) -> &GroupId {
        &self.group_id
    }

    /// Returns the group's epoch, which counts the changes of members, subscriptions and subscribed topics.
    pub fn epoch(&self) -> Generation {
        self.epoch
    }

    /// Returns the epoch for which the assignment was made.
    pub fn assignment_epoch(&self) -> Generation {
        self.assignment_epoch
    }

    /// Returns the number of members.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns whether a member has not given up the partitions of a deleted topic yet.
    pub(crate) fn holds_deleted_topic(&self, topics: &dyn Topics) -> bool {
        let sets = self.members.values().flat_map(|member| [&member.current.assigned, &member.current.revoking]);
        sets.flat_map(PartitionSet::topics).any(|(topic_id, _)| topics.name(topic_id).is_none())
    }

    /// Returns whether the group has no member.
    pub(crate) fn is_vacant(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the time from which the retention of the group's offsets counts.
    pub(crate) fn retention_start(&self) -> RetentionStart {
        match self.is_vacant() {
            // Members commit only changes. A member that has read a quiet topic for long has old commits, and needs all
            // of them.
            true => self.last_leave_at.or(self.created_at).map_or(RetentionStart::Commit, RetentionStart::Emptied),
            // All subscribed topics are known. Offsets of other topics are kept for the retention time after their
            // commit.
            false => RetentionStart::Commit,
        }
    }

    /// Returns whether the log has a record of the group.
    pub(crate) fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Returns whether a member subscribes to `topic`, by name or by a pattern.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let is_in = |topics: &[super::ids::TopicName]| topics.binary_search_by(|name| name.as_str().cmp(topic)).is_ok();
        self.members.values().any(|member| is_in(&member.subscription.topics))
            || self.patterns.values().any(|pattern| is_in(&pattern.topics))
    }

    /// Returns whether the group has this member, and the member uses KIP-848 rather than the classic protocol.
    pub(crate) fn uses_member_epochs(&self, member_id: &str) -> bool {
        self.members.get(member_id).is_some_and(|member| member.subscription.classic.is_none())
    }

    /// Returns the time before which a tick has nothing to do.
    pub(crate) fn wake_at(&self) -> MonotonicMs {
        self.wake_at
    }

    /// Checks whether a member may commit offsets. A commit does not renew its session: only heartbeats do.
    ///
    /// With an earlier epoch, the member may commit the partitions that it has had since that epoch (KIP-1251). One
    /// other partition refuses the whole commit, as in Kafka.
    pub(crate) fn check_commit(
        &self,
        member_id: &str,
        epoch: Generation,
        topics: &[CommitTopic<'_>],
    ) -> Result<(), GroupError> {
        // A caller that is not a member may store offsets of a group without members.
        if epoch.0 < 0 && self.members.is_empty() {
            return Ok(());
        }
        if let Some(Member { current, .. }) = self.members.get(member_id)
            && epoch < current.epoch
        {
            let has_had = |topic: &CommitTopic<'_>, partition| {
                let since =
                    topic.topic_id.and_then(|topic_id| current.since.get(TopicPartition { topic_id, partition }));
                since.is_some_and(|since| since <= epoch)
            };
            if topics.iter().all(|topic| topic.partitions.iter().all(|commit| has_had(topic, commit.partition))) {
                return Ok(());
            }
        }
        self.check_epoch(member_id, epoch)
    }

    /// Checks whether a caller may fetch offsets. A caller without member id and epoch may.
    pub(crate) fn check_fetch(&self, member_id: Option<&str>, epoch: Generation) -> Result<(), GroupError> {
        match member_id {
            None if epoch.0 < 0 => Ok(()),
            member_id => self.check_epoch(member_id.unwrap_or_default(), epoch),
        }
    }

    fn check_epoch(&self, member_id: &str, got: Generation) -> Result<(), GroupError> {
        let member = self.members.get(member_id).ok_or(GroupError::UnknownMember)?;
        let expected = member.current.epoch;
        match got == expected {
            true => Ok(()),
            false if member.subscription.classic.is_some() => Err(GroupError::IllegalGeneration { expected, got }),
            false => Err(GroupError::StaleMemberEpoch { expected, got }),
        }
    }

    fn record(&self, record: ConsumerRecord, effects: &mut Effects) {
        effects.record(GroupRecord::Consumer { group_id: self.group_id.clone(), record });
    }

    /// Writes the group's own record.
    fn store(&mut self, effects: &mut Effects) {
        self.is_stored = true;
        self.record(self.own_record(), effects);
    }

    fn own_record(&self) -> ConsumerRecord {
        let Self { epoch, metadata_hash, created_at, last_leave_at, .. } = *self;
        ConsumerRecord::Group(Some(StoredConsumerGroup { epoch, metadata_hash, created_at, last_leave_at }))
    }

    /// Begins a new epoch. The next heartbeat makes the assignment for it.
    fn bump(&mut self, effects: &mut Effects) {
        self.epoch = self.epoch.next();
        self.store(effects);
    }

    /// Sets the current assignment of a member, and updates the holders of its partitions.
    fn set_current(&mut self, member_id: &MemberId, current: CurrentAssignment) {
        let member = self.members.get_mut(member_id.as_str()).expect("it is a member");
        for partition in member.current.owned() {
            let holder = self.holders.remove(&partition);
            assert_eq!(holder.as_ref(), Some(member_id), "a partition has the holder that it was given");
        }
        for partition in current.owned() {
            let other = self.holders.insert(partition, member_id.clone());
            assert_eq!(other, None, "no partition has two holders");
        }
        member.current = current;
    }

    /// Removes a member from the state and writes its tombstones. The caller decides on a new epoch.
    fn remove(&mut self, member_id: &MemberId, effects: &mut Effects) {
        self.set_current(member_id, CurrentAssignment::new());
        let member = self.members.remove(member_id.as_str()).expect("it was a member");
        if let Some(instance_id) = &member.subscription.instance_id
            && self.instances.get(instance_id.as_str()) == Some(member_id)
        {
            self.instances.remove(instance_id.as_str());
        }
        self.targets.remove(member_id.as_str());
        // The tombstone of its partitions comes first. A reader of only some of these records then never sees a
        // partition that is held by no member.
        self.record(ConsumerRecord::Current(member_id.clone(), None), effects);
        self.record(ConsumerRecord::Target(member_id.clone(), None), effects);
        self.record(ConsumerRecord::Member(member_id.clone(), None), effects);
    }

    /// Writes the tombstones of the group and its members.
    pub(crate) fn write_tombstones(&self, effects: &mut Effects) {
        for member_id in self.members.keys() {
            self.record(ConsumerRecord::Current(member_id.clone(), None), effects);
            self.record(ConsumerRecord::Target(member_id.clone(), None), effects);
            self.record(ConsumerRecord::Member(member_id.clone(), None), effects);
        }
        for pattern in self.patterns.keys() {
            self.record(ConsumerRecord::Pattern(Arc::clone(pattern), None), effects);
        }
        self.record(ConsumerRecord::TargetEpoch(None), effects);
        self.record(ConsumerRecord::Group(None), effects);
    }

    /// Panics if the state contradicts itself. This is always our own bug, never a caller's fault.
    pub fn assert_invariants(&self) {
        let mut owned_count = 0;
        for (member_id, member) in &self.members {
            for partition in member.current.owned() {
                owned_count += 1;
                assert_eq!(self.holders.get(&partition), Some(member_id), "who has a partition is its holder");
            }
            assert!(member.current.epoch <= self.assignment_epoch, "no member is ahead of the assignment");
            assert!(member.current.state == MemberState::Unrevoked || member.current.revoking.is_empty());
            assert!(self.wake_at <= member.deadline(), "no deadline passes unseen");
        }
        assert_eq!(self.holders.len(), owned_count, "nobody holds what no member has");
        assert!(self.assignment_epoch <= self.epoch, "no assignment is ahead of the group");
        let mut targets: Vec<_> = self.targets.values().flat_map(PartitionSet::iter).collect();
        let count = targets.len();
        targets.sort_unstable();
        targets.dedup();
        assert_eq!(targets.len(), count, "no partition is to be in two members' hands");
        assert!(self.targets.keys().all(|member_id| self.members.contains_key(member_id)), "targets are members'");
        for (instance_id, member_id) in &self.instances {
            let member = self.members.get(member_id).expect("every instance leads to a member");
            assert_eq!(member.subscription.instance_id.as_ref(), Some(instance_id));
        }
        let of_members = self.members.values().filter(|member| member.subscription.instance_id.is_some()).count();
        assert_eq!(self.instances.len(), of_members, "one instance a static member");
        let wanted =
            |pattern: &Arc<str>| self.members.values().any(|m| m.subscription.pattern.as_ref() == Some(pattern));
        assert!(self.patterns.keys().all(wanted), "patterns are members'");
    }
}
