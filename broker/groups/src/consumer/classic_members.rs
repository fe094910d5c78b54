//! Classic members in a KIP-848 group: they join, sync and send heartbeats as before, and the broker is their leader
//! (the online migration of KIP-848). Owns the meaning of their requests here. A join is a full heartbeat. A sync
//! fetches the assignment. A heartbeat tells the member to rejoin if its assignment may have changed. Lives on the
//! shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::kafka::consumer_protocol::PROTOCOL_TYPE;
use ouzel_protocol::kafka::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopic};

use super::footprint::{decoded_topic_bytes, topic_bytes};
use super::heartbeat::HeartbeatSender;
use super::member::{Member, check_topic_count, sorted};
use super::record::{ClassicSubscription, Subscription};
use super::{ConsumerContext, ConsumerGroup, MemberState};
use crate::classic::new_member_id;
use crate::effects::{Effects, JoinOutcome, JoinRefusal, LeftMember, Response, SyncOutcome};
use crate::error::GroupError;
use crate::ids::{InstanceId, MemberId};
use crate::partition_set::{PartitionSet, TopicPartition};
use crate::request::{Caller, JoinRequest, LeavingMember, SyncRequest};
use crate::room::MemoryRequester;
use crate::topics::Topics;

impl ConsumerGroup {
    /// Handles the join of a classic member. Responds at once, because no member waits for others here. The caller has
    /// checked the request.
    pub(crate) fn join_classic(
        &mut self,
        ctx: ConsumerContext<'_>,
        waiter: Waiter,
        request: JoinRequest<'_>,
        effects: &mut Effects,
    ) {
        let own_id = || (!request.member_id.is_empty()).then(|| MemberId::from(request.member_id));
        let refusal = |error| JoinRefusal { member_id: own_id(), error };
        let response = match self.classic_speaker(&request) {
            Err(refusal) => Err(refusal),
            Ok(sender) => self.insert_classic(ctx, sender, &request, effects).map_err(refusal),
        };
        effects.respond(waiter, Response::Join(response));
    }

    /// Returns the member that a join comes from, or refuses the join.
    fn classic_speaker(&self, request: &JoinRequest<'_>) -> Result<HeartbeatSender, JoinRefusal> {
        let is_new = request.member_id.is_empty();
        let refuse =
            |error| Err(JoinRefusal { member_id: (!is_new).then(|| MemberId::from(request.member_id)), error });
        let known = self.members.get_key_value(request.member_id).map(|(member_id, _)| member_id.clone());
        let Some(instance_id) = request.instance_id else {
            return match known {
                Some(member_id) => Ok(HeartbeatSender::Known(member_id)),
                None if !is_new => Ok(HeartbeatSender::New(MemberId::from(request.member_id))),
                None if request.takes_id_first => {
                    let member_id = Some(new_member_id(request));
                    Err(JoinRefusal { member_id, error: GroupError::MemberIdRequired })
                }
                None => Ok(HeartbeatSender::New(new_member_id(request))),
            };
        };
        match self.instances.get(instance_id) {
            None if is_new => Ok(HeartbeatSender::New(new_member_id(request))),
            None => refuse(GroupError::UnknownMember),
            Some(before) if is_new => {
                Ok(HeartbeatSender::Returned { member_id: new_member_id(request), before: before.clone() })
            }
            Some(member_id) if known.as_ref() == Some(member_id) => Ok(HeartbeatSender::Known(member_id.clone())),
            Some(_) => refuse(GroupError::FencedInstance),
        }
    }

    fn insert_classic(
        &mut self,
        ctx: ConsumerContext<'_>,
        sender: HeartbeatSender,
        request: &JoinRequest<'_>,
        effects: &mut Effects,
    ) -> Result<JoinOutcome, GroupError> {
        let before_id = match &sender {
            HeartbeatSender::Known(member_id) | HeartbeatSender::Returned { before: member_id, .. } => {
                Some(member_id.clone())
            }
            HeartbeatSender::New(_) => None,
        };
        if before_id.is_none() && self.members.len() >= ctx.config.member_count_max {
            return Err(GroupError::GroupFull { max: ctx.config.member_count_max });
        }
        self.check_protocols(before_id.as_ref(), request)?;
        let first = request.protocols.first().ok_or(GroupError::InconsistentProtocol)?;
        let decoded = ConsumerProtocolSubscription::decode(&first.metadata);
        let (_, subscription) = decoded.map_err(|_| GroupError::InconsistentProtocol)?;
        check_topic_count(&subscription.topics)?;
        let owned = partitions(subscription.owned_partitions.iter(), ctx.topics);
        let protocol = Arc::clone(&first.name);

        let before = before_id.map(|member_id| Arc::clone(&self.members[member_id.as_str()].subscription));
        // Short names take many times their length once they are decoded, so they must fit before that.
        let known_bytes = before.as_ref().map_or(0, |before| topic_bytes(&before.topics));
        ctx.room.grow_members(
            MemoryRequester::Resident,
            decoded_topic_bytes(&first.metadata).saturating_sub(known_bytes),
        )?;
        let after = Arc::new(classic_subscription(before.as_deref(), request, &subscription));
        self.admit(ctx.room, &sender, &after)?;
        let after = (before.as_ref() != Some(&after)).then_some(after);
        let (member_id, is_changed) = self.update_member(sender, before, after, effects);
        self.assign(ctx, is_changed, effects);
        self.step(ctx.now.monotonic, &member_id, Some(&owned), effects);

        let member = self.members.get_mut(member_id.as_str()).expect("it was seated");
        // The member expires if it does not fetch its assignment in time.
        member.classic_ends = ctx.now.monotonic.after(member.subscription.rebalance_timeout_ms);
        self.wake_at = self.wake_at.min(member.classic_ends);
        let generation = member.current.epoch;
        self.renew_classic(&member_id, ctx.now.monotonic);
        Ok(JoinOutcome {
            generation,
            protocol_type: Arc::from(PROTOCOL_TYPE),
            protocol,
            leader: MemberId::from(""),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        })
    }

    /// Checks that one of the offered protocols is common to all classic members, except for the member `but`. The
    /// group needs such a protocol if it becomes a classic group again.
    pub(super) fn check_protocols(&self, but: Option<&MemberId>, request: &JoinRequest<'_>) -> Result<(), GroupError> {
        let others = self.members.iter().filter(|(member_id, _)| Some(*member_id) != but);
        let others: Vec<_> = others.filter_map(|(_, member)| member.subscription.classic.as_ref()).collect();
        let in_all =
            |name: &str| others.iter().all(|classic| classic.protocols.iter().any(|(other, _)| &**other == name));
        let fits = request.protocol_type == PROTOCOL_TYPE && request.protocols.iter().any(|one| in_all(&one.name));
        if fits { Ok(()) } else { Err(GroupError::InconsistentProtocol) }
    }

    /// Handles the sync of a classic member, and returns its assignment.
    pub(crate) fn sync_classic(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        request: &SyncRequest<'_>,
    ) -> Result<SyncOutcome, GroupError> {
        let member_id = self.classic_member(request.caller)?;
        let member = &self.members[member_id.as_str()];
        let classic = member.subscription.classic.as_ref().expect("it is one of the classic protocol");
        let (protocol, metadata) = classic.protocols.first().cloned().ok_or(GroupError::InconsistentProtocol)?;
        if request.protocol_type.is_some_and(|kind| kind != PROTOCOL_TYPE)
            || request.protocol.is_some_and(|name| name != &*protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        if self.epoch > member.current.epoch && member.current.state != MemberState::Unrevoked {
            self.await_join(&member_id, now.monotonic);
            return Err(GroupError::RebalanceInProgress);
        }
        let assignment = assignment_bytes(&member.current.assigned, &metadata, topics);
        self.members.get_mut(member_id.as_str()).expect("it was found").classic_ends = MonotonicMs::NEVER;
        self.renew_classic(&member_id, now.monotonic);
        Ok(SyncOutcome { protocol_type: Arc::from(PROTOCOL_TYPE), protocol, assignment })
    }

    /// Renews the session of a classic member. Allocates nothing if nothing has changed.
    pub(crate) fn heartbeat_classic(&mut self, now: Now, caller: Caller<'_>) -> Result<(), GroupError> {
        let member_id = self.classic_member(caller)?;
        self.renew_classic(&member_id, now.monotonic);
        let current = &self.members[member_id.as_str()].current;
        let is_late = current.epoch < self.epoch
            || match current.state {
                MemberState::Stable => false,
                MemberState::Unrevoked => true,
                MemberState::Unreleased => self.has_free(&member_id),
            };
        if is_late {
            self.await_join(&member_id, now.monotonic);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Removes members, each on its own.
    pub(crate) fn leave_classic(
        &mut self,
        now: Now,
        leaving: &[LeavingMember<'_>],
        effects: &mut Effects,
    ) -> Vec<LeftMember> {
        let mut gone = Vec::new();
        let mut results = Vec::with_capacity(leaving.len());
        for one in leaving {
            let found = self.leaving(*one);
            let outcome = found.map(|member_id| gone.push(member_id));
            results.push(LeftMember { outcome });
        }
        gone.sort_unstable();
        gone.dedup();
        if !gone.is_empty() {
            self.fence(now, gone, effects);
        }
        results
    }

    /// Returns the member that a leave names. Admin clients use this request to remove members of either protocol, by
    /// member id or by instance id alone.
    fn leaving(&self, one: LeavingMember<'_>) -> Result<MemberId, GroupError> {
        let by_instance =
            one.instance_id.map(|id| self.instances.get(id).ok_or(GroupError::UnknownMember)).transpose()?;
        match by_instance {
            Some(member_id) if one.member_id.is_empty() || member_id.as_str() == one.member_id => Ok(member_id.clone()),
            Some(_) => Err(GroupError::FencedInstance),
            None => {
                let (member_id, _) = self.members.get_key_value(one.member_id).ok_or(GroupError::UnknownMember)?;
                Ok(member_id.clone())
            }
        }
    }

    /// Returns the id of the caller, if it is a classic member and its generation is right.
    fn classic_member(&self, caller: Caller<'_>) -> Result<MemberId, GroupError> {
        if let Some(instance_id) = caller.instance_id {
            let known = self.instances.get(instance_id).ok_or(GroupError::UnknownMember)?;
            if known.as_str() != caller.member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        let found = self.members.get_key_value(caller.member_id).ok_or(GroupError::UnknownMember)?;
        let (member_id, member) = found;
        if member.subscription.classic.is_none() {
            return Err(GroupError::UnknownMember);
        }
        let expected = member.current.epoch;
        let got = caller.generation;
        if got == expected { Ok(member_id.clone()) } else { Err(GroupError::IllegalGeneration { expected, got }) }
    }

    /// Returns whether a partition that the member waits for is free.
    fn has_free(&self, member_id: &MemberId) -> bool {
        let assigned = &self.members[member_id.as_str()].current.assigned;
        let Some(target) = self.targets.get(member_id.as_str()) else { return false };
        let is_free = |partition| !assigned.contains(partition) && !self.holders.contains_key(&partition);
        target.iter().any(is_free)
    }

    /// Starts the deadline of a member that was told to rejoin: its rebalance timeout, counted from the first time.
    fn await_join(&mut self, member_id: &MemberId, now: MonotonicMs) {
        let member = self.members.get_mut(member_id.as_str()).expect("it was found");
        if member.classic_ends == MonotonicMs::NEVER {
            member.classic_ends = now.after(member.subscription.rebalance_timeout_ms);
            self.wake_at = self.wake_at.min(member.classic_ends);
        }
    }

    fn renew_classic(&mut self, member_id: &MemberId, now: MonotonicMs) {
        let classic = self.members[member_id.as_str()].subscription.classic.as_ref();
        let session_ms = classic.map_or(0, |classic| classic.session_timeout_ms);
        self.renew(member_id, now.after(session_ms));
    }
}

fn classic_subscription(
    before: Option<&Subscription>,
    request: &JoinRequest<'_>,
    embedded: &ConsumerProtocolSubscription<'_>,
) -> Subscription {
    let session_timeout_ms = u32::try_from(request.session_timeout_ms).unwrap_or(0);
    let protocols = request.protocols.iter().map(|one| (Arc::clone(&one.name), Arc::clone(&one.metadata))).collect();
    Subscription {
        // A member keeps its instance id, whether later requests repeat it or not.
        instance_id: request.instance_id.map(InstanceId::from).or_else(|| before.and_then(|b| b.instance_id.clone())),
        rack_id: embedded.rack_id.map(Arc::from),
        client_id: Arc::from(request.client_id),
        client_host: Arc::from(request.client_host),
        topics: sorted(&embedded.topics),
        pattern: None,
        rebalance_timeout_ms: u32::try_from(request.rebalance_timeout_ms).unwrap_or(session_timeout_ms),
        server_assignor: None,
        classic: Some(ClassicSubscription { session_timeout_ms, protocols }),
    }
}

/// Returns the partitions of topics that are given by name. Skips topics that do not exist.
pub(super) fn partitions<'a>(
    assigned: impl Iterator<Item = ConsumerProtocolTopic<'a>>,
    topics: &dyn Topics,
) -> PartitionSet {
    let mut all = Vec::new();
    for topic in assigned {
        let Some(view) = topics.find(topic.topic) else { continue };
        let numbers = topic.partitions.iter().filter_map(|number| u32::try_from(number).ok());
        all.extend(numbers.map(|n| TopicPartition { topic_id: view.topic_id, partition: PartitionIndex(n) }));
    }
    all.into_iter().collect()
}

/// Encodes an assignment for a classic member, in the version of the member's own metadata.
pub(super) fn assignment_bytes(assigned: &PartitionSet, metadata: &[u8], topics: &dyn Topics) -> Arc<[u8]> {
    let version = ConsumerProtocolSubscription::decode(metadata).map_or(0, |(version, _)| version);
    let numbers = |partitions: &[TopicPartition]| partitions.iter().map(|at| at.partition.0 as i32).collect();
    let to_topic = |(topic_id, partitions)| {
        Some(ConsumerProtocolTopic { topic: topics.name(topic_id)?, partitions: numbers(partitions) })
    };
    let assigned_partitions = assigned.topics().filter_map(to_topic).collect();
    let mut bytes = Vec::new();
    let written = ConsumerProtocolAssignment { assigned_partitions, user_data: None }.encode(version, &mut bytes);
    written.expect("names of topics are short");
    bytes.into()
}

impl Member {
    /// Returns the metadata for `protocol`, if the member is a classic one and has that protocol.
    pub(super) fn classic_metadata(&self, protocol: &str) -> Option<&Arc<[u8]>> {
        let classic = self.subscription.classic.as_ref()?;
        classic.protocols.iter().find(|(name, _)| &**name == protocol).map(|(_, metadata)| metadata)
    }
}
