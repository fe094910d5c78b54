//! A classic group: one of its members, the leader, assigns the partitions to all members (KIP-62, KIP-345, KIP-394).
//!
//! Owns the state and its queries. The events are in `join`, `sync` (with heartbeats), `leave` and `rebalance` (with
//! the timers). The metadata and assignments that members exchange are opaque. There is one exception: for the protocol
//! type `consumer` the group reads the subscribed topics, to know which offsets are in use. Lives on the shard that
//! owns the group's partition.
//!
//! ```text
//! Empty --join--> PreparingRebalance --all joined, or time is up--> CompletingRebalance --leader's sync--> Stable
//!   ^                |    ^                                             |                                    |
//!   |                |    +----- a member joins, leaves or changes -----+------------------------------------+
//!   +-- nobody left -+
//! ```

mod footprint;
mod join;
mod leave;
mod member;
mod rebalance;
mod restored_topic;
mod sync;
mod topic_set;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter, WallMs};
use ouzel_protocol::TopicId;
use ouzel_protocol::kafka::consumer_protocol::PROTOCOL_TYPE;

use super::config::GroupConfig;
use super::effects::{Effects, JoinedMember, Response};
use super::error::{GroupError, StoredGroupError};
use super::ids::{Generation, GroupId, InstanceId, MemberId};
use super::offsets::RetentionStart;
use super::record::{ClassicGroupState, ClassicMemberState, GroupRecord};
use super::request::{Caller, ClassicProtocol};
pub(super) use join::{check_join, new_member_id, refusal, refuse_join};
use member::Member;
use topic_set::TopicSet;
use votes::Votes;

/// The phase of a classic group between one generation and the next. Its text is Kafka's name, which tools show and
/// filter by. There is no `Dead`: the coordinator forgets a group that is gone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::IntoStaticStr)]
pub enum ClassicPhase {
    /// The group has no member. It may have offsets.
    Empty,
    /// Members must join or rejoin.
    PreparingRebalance,
    /// Members have joined and wait for the leader's assignment.
    CompletingRebalance,
    /// The leader has made the assignment.
    Stable,
}

/// A phase with its deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Empty,
    /// `deadline` ends the wait for members that have not rejoined.
    Preparing {
        deadline: MonotonicMs,
        initial: Option<InitialDelay>,
    },
    /// `deadline` ends the wait for members that have not synced, above all for the leader.
    Completing {
        deadline: MonotonicMs,
    },
    /// `deadline` ends the wait for members that have not synced. There is none once all have synced.
    Stable {
        deadline: MonotonicMs,
    },
}

/// The delay of the first rebalance of an empty group. It is extended as long as more members join.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct InitialDelay {
    /// Time at which the rebalance goes on in any case.
    ends: MonotonicMs,
    /// Whether a member has joined during the present wait.
    is_extended: bool,
}

/// The time and the settings, which every event needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
}

/// Returns the contradiction in a stored state, if there is one.
fn contradiction(state: &ClassicGroupState) -> Option<&'static str> {
    let ids: BTreeSet<&MemberId> = state.members.iter().map(|member| &member.member_id).collect();
    let instances: Vec<_> = state.members.iter().filter_map(|member| member.instance_id.as_ref()).collect();
    if ids.len() < state.members.len() {
        return Some("two members have the same id");
    }
    if instances.iter().collect::<BTreeSet<_>>().len() < instances.len() {
        return Some("two members have the same instance id");
    }
    if ids.is_empty() {
        return None;
    }
    if state.protocol.is_none() || state.protocol_type.is_empty() {
        return Some("members without a protocol");
    }
    let is_led = state.leader.as_ref().is_none_or(|leader| ids.contains(leader));
    (!is_led).then_some("the leader is not a member")
}

/// One classic group, without its offsets.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    group_id: GroupId,
    phase: Phase,
    /// Time at which the group entered its phase; unknown for the oldest records.
    since: Option<WallMs>,
    generation: Generation,
    /// `None` for a group that only stores offsets.
    protocol_type: Option<Arc<str>>,
    protocol: Option<Arc<str>>,
    leader: Option<MemberId>,
    members: BTreeMap<MemberId, Member>,
    instances: BTreeMap<InstanceId, MemberId>,
    /// Member ids that were assigned and have not joined yet, with their deadlines.
    pending: BTreeMap<MemberId, MonotonicMs>,
    votes: Votes,
    joining_count: usize,
    unsynced_count: usize,
    metadata_bytes: usize,
    /// Topics that members subscribe to, if they can be known.
    subscribed: Option<TopicSet>,
    /// The restored topics that have been taken away from the members, until they are assigned again.
    revoked: Vec<TopicId>,
    /// Time at which the group wakes. No deadline is earlier, and the first one may be much later.
    wake_at: MonotonicMs,
    /// State in the last record of the group; `None` if the log has no record of it.
    stored: Option<Arc<ClassicGroupState>>,
}

impl ClassicGroup {
    pub(crate) fn new(group_id: GroupId, now: Now) -> Self {
        Self {
            group_id,
            phase: Phase::Empty,
            since: Some(now.wall),
            generation: Generation(0),
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending: BTreeMap::new(),
            votes: Votes::default(),
            joining_count: 0,
            unsynced_count: 0,
            metadata_bytes: 0,
            subscribed: None,
            revoked: Vec::new(),
            wake_at: MonotonicMs::NEVER,
            stored: None,
        }
    }

    /// Creates the group from its record. Its members do not expire before [`ClassicGroup::start`].
    pub(crate) fn from_record(group_id: GroupId, state: &Arc<ClassicGroupState>) -> Result<Self, StoredGroupError> {
        if let Some(detail) = contradiction(state) {
            return Err(StoredGroupError { group_id, detail });
        }
        let mut group = Self::new(group_id, Now::default());
        group.since = state.since;
        group.generation = state.generation;
        group.protocol_type = Some(Arc::clone(&state.protocol_type)).filter(|name| !name.is_empty());
        group.protocol = state.protocol.clone();
        group.leader = state.leader.clone().filter(|_| !state.members.is_empty());
        for member in &state.members {
            group.insert(member.member_id.clone(), Member::loaded(member, state.protocol.as_ref()));
        }
        if !group.members.is_empty() {
            group.phase = Phase::Stable { deadline: MonotonicMs::NEVER };
        }
        group.subscribed = group.read_subscriptions();
        group.stored = Some(Arc::clone(state));
        Ok(group)
    }

    /// Starts the group after the log was read. Every member has one session timeout to send a heartbeat. Begins a
    /// rebalance if the stored generation is over, or if there are too many members.
    pub(crate) fn start(&mut self, ctx: Context<'_>, effects: &mut Effects) {
        for member in self.members.values_mut() {
            member.renew(ctx.now.monotonic);
        }
        self.rearm();
        let is_over = self.stored.as_ref().is_some_and(|stored| stored.is_over());
        if is_over || self.members.len() > ctx.config.member_count_max {
            self.prepare_rebalance(ctx, effects);
        }
    }

    /// Returns the present members with all of their protocols.
    pub(crate) fn members_with_protocols(&self) -> impl Iterator<Item = (ClassicMemberState, &[ClassicProtocol])> {
        self.members().zip(self.members.values().map(|member| &*member.protocols))
    }

    /// Ends the group because it becomes one of the other kind. Writes its tombstone, and tells waiting members to
    /// rejoin.
    pub(crate) fn dissolve(&mut self, effects: &mut Effects) {
        for (member_id, member) in &mut self.members {
            if let Some(waiter) = member.joining.take() {
                effects.respond(waiter, refusal(Some(member_id.clone()), GroupError::RebalanceInProgress));
            }
            if let Some(waiter) = member.syncing.take() {
                effects.respond(waiter, Response::Sync(Err(GroupError::RebalanceInProgress)));
            }
        }
        if self.is_stored() {
            effects.record(GroupRecord::ClassicGroupTombstone { group_id: self.group_id.clone() });
        }
    }

    /// Returns the id of the group.
    pub fn group_id(&self) -> &GroupId {
        &self.group_id
    }

    /// Returns the phase of the group.
    pub fn phase(&self) -> ClassicPhase {
        match self.phase {
            Phase::Empty => ClassicPhase::Empty,
            Phase::Preparing { .. } => ClassicPhase::PreparingRebalance,
            Phase::Completing { .. } => ClassicPhase::CompletingRebalance,
            Phase::Stable { .. } => ClassicPhase::Stable,
        }
    }

    /// Returns the time at which the group entered its phase, if it is known.
    pub fn since(&self) -> Option<WallMs> {
        self.since
    }

    /// Returns the number of the generation.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Returns the protocol type, such as `consumer`; `None` for a group that only stores offsets.
    pub fn protocol_type(&self) -> Option<&Arc<str>> {
        self.protocol_type.as_ref()
    }

    /// Returns the chosen protocol of this generation.
    pub fn protocol(&self) -> Option<&Arc<str>> {
        self.protocol.as_ref()
    }

    /// Returns the id of the member that assigns.
    pub fn leader(&self) -> Option<&MemberId> {
        self.leader.as_ref()
    }

    /// Returns the present members with their metadata for the chosen protocol.
    pub fn members(&self) -> impl Iterator<Item = ClassicMemberState> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        self.members.iter().map(move |(member_id, member)| member.state(member_id, protocol))
    }

    /// Returns the number of members.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the requests that wait for a response.
    pub(crate) fn parked(&self) -> impl Iterator<Item = Waiter> {
        self.members.values().flat_map(|member| member.joining.into_iter().chain(member.syncing))
    }

    /// Returns whether the group has neither members nor member ids that have not joined yet.
    pub(crate) fn is_vacant(&self) -> bool {
        self.phase == Phase::Empty && self.pending.is_empty()
    }

    /// Returns whether the log has a record of the group.
    pub(crate) fn is_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the state in the last record of the group, if the log has one.
    pub(crate) fn stored(&self) -> Option<&Arc<ClassicGroupState>> {
        self.stored.as_ref()
    }

    /// Returns whether the protocol type is `consumer`: such a group assigns the partitions of topics.
    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(PROTOCOL_TYPE)
    }

    /// Returns whether a member subscribes to `topic`. If the subscriptions are unknown, returns `true` for a group of
    /// consumers and `false` for others.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or_else(|| self.uses_consumer_protocol(), |topics| topics.contains(topic))
    }

    /// Returns the time from which the retention of the group's offsets counts.
    pub(crate) fn retention_start(&self) -> RetentionStart {
        match self.phase {
            _ if self.protocol_type.is_none() => RetentionStart::Commit,
            Phase::Empty => self.since.map_or(RetentionStart::Commit, RetentionStart::Emptied),
            // Consumers do not need offsets of topics that they do not subscribe to. For other protocol types this is
            // unknown.
            Phase::Stable { .. } if self.uses_consumer_protocol() && self.subscribed.is_some() => {
                RetentionStart::Commit
            }
            _ => RetentionStart::Never,
        }
    }

    /// Checks whether offsets may be deleted. In a group with members this requires consumers, whose topics are known.
    pub(crate) fn check_offset_delete(&self) -> Result<(), GroupError> {
        let may = self.phase == Phase::Empty || self.uses_consumer_protocol();
        if may { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Returns the time before which [`ClassicGroup::tick`] has nothing to do.
    pub(crate) fn wake_at(&self) -> MonotonicMs {
        self.wake_at
    }

    /// Checks whether `caller` may commit offsets. If it may, renews its session. Returns
    /// [`GroupError::RebalanceInProgress`] before the leader has made the assignment.
    pub(crate) fn check_commit(&mut self, caller: Caller<'_>, now: Now) -> Result<(), GroupError> {
        let is_member = caller.generation.0 >= 0 || !caller.member_id.is_empty() || caller.instance_id.is_some();
        if self.phase == Phase::Empty && caller.generation.0 < 0 {
            return Ok(());
        }
        if !is_member {
            return Err(GroupError::UnknownMember);
        }
        self.check_member(caller.member_id, caller.instance_id)?;
        self.check_generation(caller.generation)?;
        if matches!(self.phase, Phase::Completing { .. }) {
            return Err(GroupError::RebalanceInProgress);
        }
        if let Some(member) = self.members.get_mut(caller.member_id) {
            member.renew(now.monotonic);
        }
        Ok(())
    }

    fn check_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            let known = self.instances.get(instance_id).ok_or(GroupError::UnknownMember)?;
            if known.as_str() != member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMember) }
    }

    fn check_generation(&self, got: Generation) -> Result<(), GroupError> {
        if got == self.generation {
            return Ok(());
        }
        Err(GroupError::IllegalGeneration { expected: self.generation, got })
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.as_str() == member_id)
    }

    /// Returns the time that members have to rejoin, in ms: the longest rebalance timeout of all members.
    fn rebalance_timeout_ms(&self) -> u32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// Adds a member with its votes and its instance id. The first member becomes the leader.
    fn insert(&mut self, member_id: MemberId, member: Member) {
        if self.leader.is_none() {
            self.leader = Some(member_id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), member_id.clone());
        }
        self.votes.add(&member.protocols);
        self.metadata_bytes += member.metadata_bytes();
        self.joining_count += usize::from(member.joining.is_some());
        self.unsynced_count += usize::from(member.is_unsynced);
        let old = self.members.insert(member_id, member);
        assert!(old.is_none(), "a member is added once");
    }

    /// Removes a member with its votes. The caller updates the instance ids and the leader.
    fn take(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.votes.remove(&member.protocols);
        self.metadata_bytes -= member.metadata_bytes();
        self.joining_count -= usize::from(member.joining.is_some());
        self.unsynced_count -= usize::from(member.is_unsynced);
        Some(member)
    }

    /// Removes a member, or a member id that has not joined yet. Refuses the waiting requests of the member, which may
    /// join again as a new member.
    fn remove(&mut self, member_id: &str, effects: &mut Effects) {
        self.pending.remove(member_id);
        let Some(member) = self.take(member_id) else { return };
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        if let Some(waiter) = member.joining {
            effects.respond(waiter, join::refusal(None, GroupError::UnknownMember));
        }
        if let Some(waiter) = member.syncing {
            effects.respond(waiter, Response::Sync(Err(GroupError::UnknownMember)));
        }
    }

    fn enter(&mut self, phase: Phase, now: Now) {
        if phase == Phase::Empty {
            self.revoked = Vec::new();
        }
        self.phase = phase;
        self.since = Some(now.wall);
        self.arm(self.phase_deadline());
    }

    fn phase_deadline(&self) -> MonotonicMs {
        match self.phase {
            Phase::Empty => MonotonicMs::NEVER,
            Phase::Preparing { deadline, .. } | Phase::Completing { deadline } | Phase::Stable { deadline } => deadline,
        }
    }

    /// Wakes this group at `at` or earlier. A deadline that moves to a later time needs no call: the group then wakes
    /// too early and finds nothing to do.
    fn arm(&mut self, at: MonotonicMs) {
        self.wake_at = self.wake_at.min(at);
    }

    /// Sets the wake time to the first deadline.
    fn rearm(&mut self) {
        let members = self.members.values().map(Member::deadline);
        let first = members.chain(self.pending.values().copied()).min().unwrap_or(MonotonicMs::NEVER);
        self.wake_at = first.min(self.phase_deadline());
    }

    /// Returns all members, as the leader sees them.
    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let joined = |(member_id, member): (&MemberId, &Member)| JoinedMember {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.iter().map(joined).collect()
    }

    /// Writes a record with the present state.
    fn store(&mut self, effects: &mut Effects) {
        let state = Arc::new(ClassicGroupState {
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since: self.since,
            members: self.members().collect(),
        });
        self.stored = Some(Arc::clone(&state));
        effects.record(GroupRecord::ClassicGroup { group_id: self.group_id.clone(), state });
    }

    /// Returns the topics that members subscribe to; `None` if their metadata does not tell, or is too long.
    fn read_subscriptions(&self) -> Option<TopicSet> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(TopicSet::default());
        }
        let protocol = self.protocol.as_deref()?;
        let subscriptions: Vec<_> = self.members.values().map(|member| member.metadata(protocol)).collect();
        TopicSet::of(&subscriptions)
    }

    /// Panics if the state contradicts itself. This is always our own bug, never a caller's fault.
    pub fn assert_invariants(&self) {
        let count = |what: fn(&Member) -> bool| self.members.values().filter(|member| what(member)).count();
        assert_eq!(self.joining_count, count(|member| member.joining.is_some()), "parked joins are counted");
        assert_eq!(self.unsynced_count, count(|member| member.is_unsynced), "members without a sync are counted");
        let bytes: usize = self.members.values().map(Member::metadata_bytes).sum();
        assert_eq!(self.metadata_bytes, bytes, "metadata is counted");
        let instances = count(|member| member.instance_id.is_some());
        assert_eq!(self.instances.len(), instances, "one instance a static member");
        for (instance_id, member_id) in &self.instances {
            let member = self.members.get(member_id).expect("every instance leads to a member");
            assert_eq!(member.instance_id.as_ref(), Some(instance_id), "a member stands under its own instance");
        }
        let is_empty = self.members.is_empty();
        match self.phase {
            Phase::Empty => assert!(is_empty, "an empty group has no member"),
            Phase::Preparing { .. } => assert_eq!(self.unsynced_count, 0, "no sync is due while members join"),
            Phase::Completing { .. } | Phase::Stable { .. } => {
                assert!(!is_empty, "a generation has members");
                assert_eq!(self.joining_count, 0, "no join is parked once a generation has begun");
            }
        }
        if !matches!(self.phase, Phase::Completing { .. }) {
            assert_eq!(count(|member| member.syncing.is_some()), 0, "syncs are parked for the leader's alone");
        }
        assert_eq!(self.leader.is_none(), is_empty, "members have a leader");
        if let Some(leader) = &self.leader {
            assert!(self.members.contains_key(leader), "the leader is a member");
        }
        let first = self.members.values().map(Member::deadline).chain(self.pending.values().copied()).min();
        let first = first.unwrap_or(MonotonicMs::NEVER).min(self.phase_deadline());
        assert!(self.wake_at <= first, "no deadline passes unseen");
        assert!(
            self.pending.keys().all(|member_id| !self.members.contains_key(member_id)),
            "an id is pending or joined"
        );
    }
}
