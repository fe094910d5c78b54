//! The change of a classic group of consumers into a KIP-848 group and back, while its members continue to read (the
//! online migration of KIP-848). Owns both conversions. Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::kafka::consumer_protocol::PROTOCOL_TYPE;
use ouzel_protocol::kafka::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

use super::classic_members::{assignment_bytes, partitions};
use super::footprint::{decoded_partition_bytes, decoded_topic_bytes};
use super::loading::session_ms;
use super::member::{Member, sorted};
use super::record::{ClassicSubscription, ConsumerRecord, Subscription};
use super::{ConsumerContext, ConsumerGroup, ConsumerGroupConfig, CurrentAssignment};
use crate::classic::ClassicGroup;
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::Generation;
use crate::limits::UPGRADE_BYTES_MAX;
use crate::partition_set::PartitionSet;
use crate::record::{ClassicGroupState, ClassicMemberState};
use crate::request::{ClassicProtocol, JoinRequest};
use crate::room::MemoryRequester;
use crate::topics::Topics;

/// The client-side assignors that work without the user data of an assignment. librdkafka's still fill it in.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl ConsumerGroup {
    /// Converts a classic group. Its members keep the partitions that their leader last assigned. The next member that
    /// joins begins a new epoch. The classic members then learn at their next heartbeat that they must rejoin. Returns
    /// [`GroupError::UnknownGroup`], as in Kafka, if it is not a group of consumers, the metadata of its members cannot
    /// be read, its leader assigned a partition twice, its assignor needs user data, it has too many members, or the
    /// migration policy forbids the change.
    pub(crate) fn from_classic(classic: &ClassicGroup, ctx: ConsumerContext<'_>) -> Result<ConsumerGroup, GroupError> {
        let mut group = Self::following(classic.group_id().clone(), classic.generation(), ctx.now);
        // A client that got a member id and has not joined with it may do so here.
        if classic.member_count() == 0 {
            return Ok(group);
        }
        if !ctx.config.migration.upgrades()
            || !classic.uses_consumer_protocol()
            || classic.member_count() > ctx.config.member_count_max
        {
            return Err(GroupError::UnknownGroup);
        }
        let mut assignments = Vec::new();
        let mut got = 0;
        for (state, protocols) in classic.members_with_protocols() {
            let metadata = protocols.first().map_or(&[][..], |first| &first.metadata);
            let decoded_bytes = decoded_topic_bytes(metadata) + decoded_partition_bytes(metadata, &state.assignment);
            got += decoded_bytes;
            if got > UPGRADE_BYTES_MAX {
                let what = "cannot migrate the group to the consumer protocol while it has members: its metadata";
                return Err(GroupError::TooLarge { what, got, max: UPGRADE_BYTES_MAX });
            }
            ctx.room.grow_members(MemoryRequester::Resident, decoded_bytes)?;
            let (member, owned) = upgraded(&state, protocols, classic.generation(), ctx.topics)?;
            for partition in member.current.owned() {
                if group.holders.insert(partition, state.member_id.clone()).is_some() {
                    return Err(GroupError::UnknownGroup);
                }
            }
            if let Some(instance_id) = &member.subscription.instance_id {
                group.instances.insert(instance_id.clone(), state.member_id.clone());
            }
            group.targets.insert(state.member_id.clone(), member.current.assigned.clone());
            assignments.push((state.member_id.clone(), owned));
            group.members.insert(state.member_id, member);
        }
        // A member that has not synced yet still reads its earlier partitions. No other member gets them until it
        // reports that it has given them up.
        for (member_id, owned) in assignments {
            let still = owned.filter(|partition| !group.holders.contains_key(&partition));
            group.holders.extend(still.iter().map(|partition| (partition, member_id.clone())));
            let member = group.members.get_mut(member_id.as_str()).expect("it was added");
            member.current.assigned = member.current.assigned.or(&still);
        }
        for member in group.members.values_mut() {
            member.session_ends = ctx.now.monotonic.after(session_ms(member, ctx.config));
        }
        group.rearm();
        Ok(group)
    }

    /// Writes the complete state of the group.
    pub(crate) fn write(&mut self, effects: &mut Effects) {
        for (member_id, member) in &self.members {
            let subscription = Arc::clone(&member.subscription);
            self.record(ConsumerRecord::Member(member_id.clone(), Some(subscription)), effects);
        }
        self.store(effects);
        for (member_id, target) in &self.targets {
            self.record(ConsumerRecord::Target(member_id.clone(), Some(target.clone())), effects);
        }
        self.record(ConsumerRecord::TargetEpoch(Some(self.assignment_epoch)), effects);
        for (member_id, member) in &self.members {
            self.record(ConsumerRecord::Current(member_id.clone(), Some(member.current.clone())), effects);
        }
    }

    /// Prepares the join of a classic member. If it takes the place of the last member that is not a classic one, that
    /// member is removed first. The group then becomes a classic group in the generation that its members have, and the
    /// new member joins the next generation.
    pub(crate) fn make_way(
        &mut self,
        now: Now,
        config: &ConsumerGroupConfig,
        request: &JoinRequest<'_>,
        effects: &mut Effects,
    ) {
        let instance_id = request.instance_id.filter(|_| request.member_id.is_empty());
        let Some(last) = instance_id.and_then(|instance_id| self.instances.get(instance_id)).cloned() else { return };
        let is_classic = |member: &Member| member.subscription.classic.is_some();
        let others_are_classic = self.members.iter().all(|(id, member)| is_classic(member) != (*id == last));
        let goes_back = others_are_classic && self.members.len() > 1 && config.migration.downgrades();
        if goes_back && self.check_protocols(Some(&last), request).is_ok() {
            self.fence(now, vec![last], effects);
        }
    }

    /// Returns the classic group that this group becomes, if all members are classic ones with a common protocol, and
    /// if the migration policy allows it.
    pub(crate) fn downgraded(
        &self,
        now: Now,
        config: &ConsumerGroupConfig,
        topics: &dyn Topics,
    ) -> Option<ClassicGroupState> {
        let is_classic = |member: &Member| member.subscription.classic.is_some();
        if self.members.is_empty() || !config.migration.downgrades() || !self.members.values().all(is_classic) {
            return None;
        }
        let first = self.members.values().next()?.subscription.classic.as_ref()?;
        let is_common = |name: &str| self.members.values().all(|member| member.classic_metadata(name).is_some());
        let (protocol, _) = first.protocols.iter().find(|(name, _)| is_common(name))?;
        let state = |(member_id, member): (&crate::ids::MemberId, &Member)| {
            let metadata = member.classic_metadata(protocol).cloned().unwrap_or_else(|| Arc::from([]));
            ClassicMemberState {
                member_id: member_id.clone(),
                instance_id: member.subscription.instance_id.clone(),
                client_id: Arc::clone(&member.subscription.client_id),
                client_host: Arc::clone(&member.subscription.client_host),
                rebalance_timeout_ms: member.subscription.rebalance_timeout_ms,
                session_timeout_ms: session_ms(member, config),
                assignment: assignment_bytes(&member.current.assigned, &metadata, topics),
                subscription: metadata,
            }
        };
        Some(ClassicGroupState {
            protocol_type: Arc::from(PROTOCOL_TYPE),
            // The generation that the members have, so that they are told to rejoin. The group's own epoch is one
            // higher: it began when the last other member left, and no member ever had it.
            generation: self.assignment_epoch,
            protocol: Some(Arc::clone(protocol)),
            leader: self.members.keys().next().cloned(),
            since: Some(now.wall),
            members: self.members.iter().map(state).collect(),
        })
    }
}

/// Converts a member of a classic group. Also returns the partitions that the member reported when it joined.
fn upgraded(
    state: &ClassicMemberState,
    protocols: &[ClassicProtocol],
    generation: Generation,
    topics: &dyn Topics,
) -> Result<(Member, PartitionSet), GroupError> {
    let unreadable = |_| GroupError::UnknownGroup;
    // The metadata of a consumer is the same for all of its protocols.
    let metadata = &protocols.first().ok_or(GroupError::UnknownGroup)?.metadata;
    let (_, embedded) = ConsumerProtocolSubscription::decode(metadata).map_err(unreadable)?;
    let (_, given) = ConsumerProtocolAssignment::decode(&state.assignment).map_err(unreadable)?;
    // The broker's assignments have no user data, and a custom assignor like that of Kafka Streams needs it.
    let has_custom_assignor = protocols.iter().any(|protocol| !STANDARD_ASSIGNORS.contains(&&*protocol.name));
    if has_custom_assignor && given.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(GroupError::UnknownGroup);
    }

    let subscription = Subscription {
        instance_id: state.instance_id.clone(),
        rack_id: embedded.rack_id.map(Arc::from),
        client_id: Arc::clone(&state.client_id),
        client_host: Arc::clone(&state.client_host),
        topics: sorted(&embedded.topics),
        pattern: None,
        rebalance_timeout_ms: state.rebalance_timeout_ms,
        server_assignor: None,
        classic: Some(ClassicSubscription {
            session_timeout_ms: state.session_timeout_ms,
            protocols: protocols.iter().map(|one| (Arc::clone(&one.name), Arc::clone(&one.metadata))).collect(),
        }),
    };
    let current = CurrentAssignment {
        epoch: generation,
        previous_epoch: generation,
        assigned: partitions(given.assigned_partitions.iter(), topics),
        ..CurrentAssignment::new()
    };
    let owned = partitions(embedded.owned_partitions.iter(), topics);
    Ok((Member::new(Arc::new(subscription), current), owned))
}
