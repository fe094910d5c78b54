//! All groups of one partition of `__consumer_offsets`. Owns the list of groups, passes each event to its group, and
//! wakes groups at their deadlines. The group decides about everything else. Lives on the shard that owns the
//! partition, in one value: nothing here is shared.
//!
//! A heartbeat costs two look-ups and a store. It moves the deadline of the member, but not the time at which the group
//! wakes. A group that wakes too early looks at its members and sleeps until the first deadline. A group of live
//! members therefore wakes about once a session, not once a heartbeat.

mod committing;
mod consumer;
mod footprint;
mod holders;
mod ledgers;
mod listing;
mod loading;
mod mirroring;
mod pending;
mod restoring;
mod share;
mod snapshot;
mod sweep;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::allowance::Share;
use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};
use ouzel_protocol::holders::Holder;

use super::classic::{ClassicGroup, Context, check_join, refuse_join};
use super::config::GroupConfig;
use super::consumer::{ConsumerContext, ConsumerGroup};
use super::effects::{Effects, LeftMember, Response};
use super::error::GroupError;
use super::ids::{GroupId, TopicName};
use super::limits::{GROUP_COUNT_MAX, GROUP_ID_BYTES_MAX};
use super::offsets::{GroupOffsets, RetentionStart};
use super::partition_set::TopicPartition;
use super::record::GroupRecord;
use super::request::{Caller, JoinRequest, LeavingMember, SyncRequest};
use super::room::{MemoryHeadroom, MemoryRequester};
use super::share::ShareGroup;
use super::topics::Topics;
use ledgers::{GroupSize, Ledgers};
pub use listing::{GroupDescription, GroupListing};
pub use mirroring::{MirrorGroupError, is_fenced};
use pending::PendingOffsets;
pub use snapshot::SnapshotCursor;
use sweep::Sweep;

/// The kinds of groups. Each has its own rules for members. The first two have the same rules for offsets.
#[derive(Clone, Debug)]
pub enum GroupKind {
    /// A classic group: a member assigns the partitions, or the group only stores offsets.
    Classic(Box<ClassicGroup>),
    /// A KIP-848 group: the broker assigns the partitions.
    Consumer(Box<ConsumerGroup>),
    /// A share group: its members read partitions together, and commit no offsets.
    Share(Box<ShareGroup>),
}

/// A group with its offsets.
#[derive(Clone, Debug)]
pub struct Group {
    kind: GroupKind,
    offsets: GroupOffsets,
    /// Time at which the group is woken; [`MonotonicMs::NEVER`] while it has no deadline.
    scheduled: MonotonicMs,
    holder: Holder,
    /// This group's part of the coordinator's ledgers.
    counted: GroupSize,
}

impl Group {
    fn new(group_id: &GroupId, now: Now) -> Self {
        let kind = GroupKind::Classic(Box::new(ClassicGroup::new(group_id.clone(), now)));
        Self {
            kind,
            offsets: GroupOffsets::default(),
            scheduled: MonotonicMs::NEVER,
            holder: Holder::UNKNOWN,
            counted: GroupSize::default(),
        }
    }

    /// Returns the kind of the group, with its members.
    pub fn kind(&self) -> &GroupKind {
        &self.kind
    }

    /// Returns the committed offsets. They may not be durable yet: see [`Effects`].
    pub fn offsets(&self) -> &GroupOffsets {
        &self.offsets
    }

    /// Returns the holder to which the group is charged.
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    fn wake_at(&self) -> MonotonicMs {
        match &self.kind {
            GroupKind::Classic(group) => group.wake_at(),
            GroupKind::Consumer(group) => group.wake_at(),
            GroupKind::Share(group) => group.wake_at(),
        }
    }

    fn tick(&mut self, ctx: Context<'_>, effects: &mut Effects) {
        match &mut self.kind {
            GroupKind::Classic(group) => group.tick(ctx, effects),
            GroupKind::Consumer(group) => group.tick(ctx.now, effects),
            GroupKind::Share(group) => group.tick(ctx.now, effects),
        }
    }

    fn start(&mut self, ctx: Context<'_>, topics: &dyn Topics, effects: &mut Effects) {
        match &mut self.kind {
            GroupKind::Classic(group) => group.start(ctx, effects),
            GroupKind::Consumer(group) => {
                let own = topics.group_rules(group.group_id().as_str()).consumer;
                group.start(ctx.now, &ctx.config.consumer.with(own), effects);
            }
            GroupKind::Share(group) => {
                group.start(effects);
                group.begin_sessions(ctx.now, ctx.config, topics);
            }
        }
    }

    /// Returns whether the group has neither members nor member ids that have not joined yet.
    fn is_vacant(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_vacant(),
            GroupKind::Consumer(group) => group.is_vacant(),
            GroupKind::Share(group) => group.is_vacant(),
        }
    }

    /// Returns whether the log has a record of the group, apart from its offsets.
    fn is_stored(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_stored(),
            GroupKind::Consumer(group) => group.is_stored(),
            GroupKind::Share(group) => group.is_stored(),
        }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_subscribed_to(topic),
            GroupKind::Consumer(group) => group.is_subscribed_to(topic),
            GroupKind::Share(_) => false,
        }
    }

    fn retention_start(&self) -> RetentionStart {
        match &self.kind {
            GroupKind::Classic(group) => group.retention_start(),
            GroupKind::Consumer(group) => group.retention_start(),
            GroupKind::Share(_) => RetentionStart::Commit,
        }
    }

    fn write_tombstones(&self, group_id: &GroupId, effects: &mut Effects) {
        match &self.kind {
            GroupKind::Classic(_) => effects.record(GroupRecord::ClassicGroupTombstone { group_id: group_id.clone() }),
            GroupKind::Consumer(group) => group.write_tombstones(effects),
            GroupKind::Share(group) => group.write_tombstones(effects),
        }
    }
}

/// The groups of one partition of `__consumer_offsets`.
#[derive(Clone, Debug)]
pub struct GroupCoordinator {
    config: GroupConfig,
    topics: Arc<dyn Topics>,
    groups: BTreeMap<GroupId, Group>,
    /// Times at which groups wake: the `scheduled` of each group that has a deadline.
    alarms: BTreeSet<(MonotonicMs, GroupId)>,
    /// Names of topics, shared by all groups that have offsets for them.
    names: BTreeSet<TopicName>,
    name_bytes: usize,
    offset_count: usize,
    pending: PendingOffsets,
    /// Sizes of all groups, without `names` and `pending`.
    ledgers: Ledgers,
    room: MemoryHeadroom,
    sweeps: VecDeque<Sweep>,
    /// The share partitions that may have records waiting for their dead letters.
    archiving: BTreeSet<(GroupId, TopicPartition)>,
    /// Time of the next search for expired offsets.
    expiry_at: MonotonicMs,
    /// Whether requests were refused since the last tick because the log accepted no records.
    has_turned_away: bool,
}

impl GroupCoordinator {
    /// Creates a coordinator without groups. The caller passes the records of the log to [`GroupCoordinator::apply`]
    /// and then calls [`GroupCoordinator::start`].
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            topics: Arc::new(MetadataImage::new()),
            groups: BTreeMap::new(),
            alarms: BTreeSet::new(),
            names: BTreeSet::new(),
            name_bytes: 0,
            offset_count: 0,
            pending: PendingOffsets::default(),
            ledgers: Ledgers::default(),
            room: MemoryHeadroom::default(),
            sweeps: VecDeque::new(),
            archiving: BTreeSet::new(),
            expiry_at: MonotonicMs::NEVER,
            has_turned_away: false,
        }
    }

    /// Replaces the settings for all later events.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// Replaces the topics. KIP-848 groups check them at their next heartbeat. The first call must come before
    /// [`GroupCoordinator::start`], otherwise these groups assume that their topics were deleted.
    pub fn set_topics(&mut self, topics: Arc<dyn Topics>) {
        self.topics = topics;
    }

    /// Returns one group.
    pub fn group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    /// Returns the number of groups.
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns the number of committed offsets in all groups.
    pub fn offset_count(&self) -> usize {
        self.offset_count
    }

    /// Returns the requests that wait for other members. A shard that gives up the groups must respond to them as well.
    pub fn parked(&self) -> impl Iterator<Item = Waiter> {
        let classic = self.groups.values().filter_map(|group| match &group.kind {
            GroupKind::Classic(group) => Some(group),
            // Their members never wait for others.
            GroupKind::Consumer(_) | GroupKind::Share(_) => None,
        });
        classic.flat_map(|group| group.parked())
    }

    /// Handles a join. The response follows at once, or when the generation begins.
    pub fn join(&mut self, now: Now, waiter: Waiter, group_id: &str, request: JoinRequest<'_>) -> Effects {
        let may_pass = self.charge_group(group_id, true);
        let mut effects = Effects::new();
        let ctx = Context { now, config: &self.config };
        let checked = check_group_id(group_id, 1).and_then(|()| check_join(ctx, &request));
        let mut known = match checked {
            Err(error) => Err(error),
            // Only a join without a member id creates a group. A member id belongs to a group that is gone.
            Ok(()) if request.member_id.is_empty() => {
                find_or_create(&mut self.groups, &self.ledgers, &self.room, group_id, now)
            }
            Ok(()) => self.groups.get_mut(group_id).ok_or(GroupError::UnknownMember),
        };
        if let Ok(group) = &mut known {
            group.become_classic_if_vacant(group_id, now, &mut effects);
            if let GroupKind::Consumer(consumer) = &mut group.kind {
                consumer.make_way(now, &self.config.consumer, &request, &mut effects);
                group.downgrade(ctx, &*self.topics, &mut effects);
            }
        }
        let config = &self.config.consumer;
        let topics = &*self.topics;
        let members = ConsumerContext { now, config, topics, room: &self.room };
        match known {
            Err(error) => refuse_join(waiter, &request, error, &mut effects),
            Ok(group) => match &mut group.kind {
                GroupKind::Classic(group) => group.join(ctx, &self.room, waiter, request, &mut effects),
                GroupKind::Consumer(group) => group.join_classic(members, waiter, request, &mut effects),
                GroupKind::Share(_) => refuse_join(waiter, &request, GroupError::InconsistentProtocol, &mut effects),
            },
        }
        if may_pass {
            self.pass_unless_refused(group_id, waiter, &effects);
        }
        self.downgrade(now, group_id, &mut effects);
        self.settle_members(group_id);
        effects
    }

    /// Handles a sync: a member asks for its assignment, and the leader sends all assignments.
    pub fn sync(&mut self, now: Now, waiter: Waiter, group_id: &str, request: SyncRequest<'_>) -> Effects {
        let may_pass = self.charge_group(group_id, false);
        let mut effects = Effects::new();
        let ctx = Context { now, config: &self.config };
        match self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            None | Some(GroupKind::Share(_)) => effects.respond(waiter, Response::Sync(Err(unknown_to(group_id)))),
            Some(GroupKind::Classic(group)) => {
                group.sync(ctx, &*self.topics, &self.room, waiter, request, &mut effects)
            }
            Some(GroupKind::Consumer(group)) => {
                let outcome = group.sync_classic(now, &*self.topics, &request);
                effects.respond(waiter, Response::Sync(outcome));
            }
        }
        if may_pass {
            self.pass_unless_refused(group_id, waiter, &effects);
        }
        // Only the sync that assigns changes the memory of members, and it writes a record.
        if effects.records.is_empty() {
            self.settle(group_id)
        } else {
            self.settle_members(group_id)
        }
        effects
    }

    /// Renews the session of a member. Allocates nothing, unless a member of a KIP-848 group must rejoin.
    pub fn heartbeat(&mut self, now: Now, group_id: &str, caller: Caller<'_>) -> Result<(), GroupError> {
        match self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            None | Some(GroupKind::Share(_)) => Err(unknown_to(group_id)),
            Some(GroupKind::Classic(group)) => group.heartbeat(now, caller),
            Some(GroupKind::Consumer(group)) => {
                let heard = group.heartbeat_classic(now, caller);
                // A member that must rejoin has a deadline for it.
                self.settle(group_id);
                heard
            }
        }
    }

    /// Removes members from a group.
    pub fn leave(&mut self, now: Now, waiter: Waiter, group_id: &str, leaving: &[LeavingMember<'_>]) -> Effects {
        let mut effects = Effects::new();
        let ctx = Context { now, config: &self.config };
        match self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            None | Some(GroupKind::Share(_)) => {
                effects.respond(waiter, Response::Leave(nobody_left(group_id, leaving)))
            }
            Some(GroupKind::Classic(group)) => group.leave(ctx, waiter, leaving, &mut effects),
            Some(GroupKind::Consumer(group)) => {
                let results = group.leave_classic(now, leaving, &mut effects);
                effects.respond(waiter, Response::Leave(Ok(results)));
            }
        }
        self.downgrade(now, group_id, &mut effects);
        self.settle_members(group_id);
        effects
    }

    /// Notes that the log accepts no records now, so that requests of members are refused. Members must not expire
    /// because of that. At the next tick all sessions therefore restart, as after a load.
    pub fn turned_away(&mut self) {
        self.has_turned_away = true;
    }

    /// Handles the deadlines that have passed, and searches a slice of the offsets for those that nobody needs.
    pub fn tick(&mut self, now: Now) -> Effects {
        let mut effects = Effects::new();
        if std::mem::take(&mut self.has_turned_away) {
            self.begin_sessions(now);
        }
        while let Some((at, _)) = self.alarms.first()
            && *at <= now.monotonic
        {
            let (_, group_id) = self.alarms.pop_first().expect("it was seen");
            let group = self.groups.get_mut(&group_id).expect("an alarm ends with its group");
            group.scheduled = MonotonicMs::NEVER;
            group.tick(Context { now, config: &self.config }, &mut effects);
            self.downgrade(now, group_id.as_str(), &mut effects);
            self.settle_members(group_id.as_str());
        }
        self.sweep(now, &mut effects);
        effects
    }

    /// Returns the time at which [`GroupCoordinator::tick`] has something to do. An earlier call does no harm.
    pub fn next_deadline(&self) -> MonotonicMs {
        let alarm = self.alarms.first().map_or(MonotonicMs::NEVER, |(at, _)| *at);
        if self.sweeps.is_empty() { alarm.min(self.expiry_at) } else { MonotonicMs(0) }
    }

    fn begin_sessions(&mut self, now: Now) {
        let group_ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for group_id in group_ids {
            match &mut self.groups.get_mut(&group_id).expect("it was listed").kind {
                GroupKind::Classic(group) => group.begin_sessions(now.monotonic),
                GroupKind::Consumer(group) => {
                    let own = self.topics.group_rules(group_id.as_str()).consumer;
                    group.begin_sessions(now.monotonic, &self.config.consumer.with(own));
                }
                GroupKind::Share(group) => group.begin_sessions(now, &self.config, &*self.topics),
            }
            self.settle(group_id.as_str());
        }
    }

    fn downgrade(&mut self, now: Now, group_id: &str, effects: &mut Effects) {
        if let Some(group) = self.groups.get_mut(group_id) {
            group.downgrade(Context { now, config: &self.config }, &*self.topics, effects);
        }
    }

    /// Updates the wake time and the memory of a group after an event that has left its members alone. Removes a group
    /// that has no members, no offsets and no record.
    fn settle(&mut self, group_id: &str) {
        self.recount(group_id);
        let Some((group_id, group)) = self.groups.get_key_value(group_id) else { return };
        if group.is_vacant() && !group.is_stored() && group.offsets.count() == 0 {
            let group_id = group_id.clone();
            self.take_group(&group_id);
        } else if group.wake_at() < group.scheduled {
            let group_id = group_id.clone();
            let at = group.wake_at();
            self.alarms.remove(&(group.scheduled, group_id.clone()));
            self.groups.get_mut(&group_id).expect("it was found").scheduled = at;
            self.alarms.insert((at, group_id));
        }
    }

    /// Removes a group with its alarm and its memory. Writes nothing.
    fn take_group(&mut self, group_id: &GroupId) -> Group {
        let group = self.groups.remove(group_id).expect("it was found");
        self.alarms.remove(&(group.scheduled, group_id.clone()));
        self.ledgers.replace(&group.holder, group.counted, GroupSize::default());
        self.offset_count -= group.offsets.count();
        group
    }

    /// Panics if the state contradicts itself. This is always our own bug, never a caller's fault.
    pub fn assert_invariants(&self) {
        let offset_count: usize = self.groups.values().map(|group| group.offsets.count()).sum();
        assert_eq!(self.offset_count, offset_count, "offsets are counted");
        self.assert_counted();
        let scheduled = self.groups.values().filter(|group| group.scheduled != MonotonicMs::NEVER);
        assert_eq!(self.alarms.len(), scheduled.count(), "no alarm is left over");
        for (group_id, group) in &self.groups {
            match &group.kind {
                GroupKind::Classic(group) => {
                    assert_eq!(group.group_id(), group_id, "a group stands under its own id");
                    group.assert_invariants();
                }
                GroupKind::Consumer(group) => {
                    assert_eq!(group.group_id(), group_id, "a group stands under its own id");
                    group.assert_invariants();
                }
                GroupKind::Share(group) => group.assert_invariants(),
            }
            assert!(group.scheduled <= group.wake_at(), "group {group_id} is woken in time");
            if group.scheduled != MonotonicMs::NEVER {
                assert!(self.alarms.contains(&(group.scheduled, group_id.clone())), "group {group_id} has its alarm");
            }
            assert_eq!(group.offsets.iter().count(), group.offsets.count(), "offsets of {group_id} are counted");
        }
    }
}

/// Checks the length of a group id. Kafka allows the empty id only for storing offsets.
fn check_group_id(group_id: &str, min: usize) -> Result<(), GroupError> {
    let got = group_id.len();
    let max = GROUP_ID_BYTES_MAX;
    if (min..=max).contains(&got) { Ok(()) } else { Err(GroupError::InvalidGroupId { got, max }) }
}

/// Returns the error for a member of a group that does not exist.
fn unknown_to(group_id: &str) -> GroupError {
    check_group_id(group_id, 1).err().unwrap_or(GroupError::UnknownMember)
}

/// Returns the outcome of a leave from a group that does not exist: the group knows none of the members.
fn nobody_left(group_id: &str, leaving: &[LeavingMember<'_>]) -> Result<Vec<LeftMember>, GroupError> {
    check_group_id(group_id, 1)?;
    Ok(vec![LeftMember { outcome: Err(GroupError::UnknownMember) }; leaving.len()])
}

fn find_or_create<'a>(
    groups: &'a mut BTreeMap<GroupId, Group>,
    ledgers: &Ledgers,
    room: &MemoryHeadroom,
    group_id: &str,
    now: Now,
) -> Result<&'a mut Group, GroupError> {
    if !groups.contains_key(group_id) {
        let share = || Share::of(&ledgers.group_counts, &room.caller);
        if groups.len() >= GROUP_COUNT_MAX
            && share().room(MemoryRequester::Resident, groups.len(), GROUP_COUNT_MAX) == 0
        {
            return Err(GroupError::LimitReached { what: "groups", limit: GROUP_COUNT_MAX });
        }
        let group_id = GroupId::from(group_id);
        let group = Group { holder: ledgers.group_counts.shared(&room.caller), ..Group::new(&group_id, now) };
        room.grow_group(MemoryRequester::Newcomer, group.group_bytes(group_id.as_str()))?;
        groups.insert(group_id, group);
    }
    Ok(groups.get_mut(group_id).expect("it is there or was added"))
}
