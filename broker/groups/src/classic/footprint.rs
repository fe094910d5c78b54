//! The memory of a classic group, and the memory that a join or a sync adds to it. Owns the estimates. Lives on the
//! shard that owns the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_broker_core::heap_bytes;

use super::member::Member;
use super::topic_set::TopicSet;
use super::votes::Votes;
use super::{ClassicGroup, Phase};
use crate::error::GroupError;
use crate::ids::{InstanceId, MemberId};
use crate::limits::{MEMBER_BYTES, MEMBER_MAPS_BYTES};
use crate::record::{ClassicGroupState, ClassicMemberState};
use crate::request::{ClassicProtocol, JoinRequest};
use crate::room::{MemoryHeadroom, MemoryRequester};

/// Memory of a member id that has not joined yet, without its text.
const PENDING_BYTES: usize = 64;
/// Memory of a member's protocol without its texts: its place in the member's list, and its votes.
const PROTOCOL_BYTES: usize = 96;
/// Length that a new member id has beyond the instance id or client id.
const DRAWN_ID_BYTES: usize = 37;
/// Length of a protocol type that every group may get, also when the memory for groups is used up.
const PROTOCOL_TYPE_BYTES_MIN: usize = 32;

impl ClassicGroup {
    /// Returns the memory that stays when all members have left, in bytes.
    pub(crate) fn own_bytes(&self) -> usize {
        let stored = self.stored.as_ref().map_or(0, |_| heap_bytes(size_of::<ClassicGroupState>()));
        heap_bytes(size_of::<Self>()) + stored + self.protocol_type.as_ref().map_or(0, |name| heap_bytes(name.len()))
    }

    /// Returns the memory of the members and of the member ids that have not joined yet, in bytes.
    pub(crate) fn member_bytes(&self) -> usize {
        if self.is_vacant() {
            return 0;
        }
        let pending: usize = self.pending.keys().map(|member_id| pending_bytes(member_id.as_str().len())).sum();
        let members: usize = self.members.iter().map(|(member_id, member)| member.join_bytes(member_id)).sum();
        let subscribed = self.subscribed.as_ref().map_or(0, TopicSet::bytes);
        MEMBER_MAPS_BYTES + pending + members + subscribed + self.assignment_bytes() + self.last_generation_bytes()
    }

    /// Frees the maps of a group without members. An empty map keeps its first node otherwise.
    pub(crate) fn shrink(&mut self) {
        if self.is_vacant() {
            self.members = BTreeMap::new();
            self.instances = BTreeMap::new();
            self.pending = BTreeMap::new();
            self.votes = Votes::default();
        }
    }

    /// Takes the memory that a join adds from `room`. A join that only asks for a member id must fit as well, so that
    /// the group does not wait for a member that cannot join.
    pub(super) fn admit_join(&self, room: &MemoryHeadroom, request: &JoinRequest<'_>) -> Result<(), GroupError> {
        let known_type = self.protocol_type.as_ref().map_or(0, |name| name.len()).max(PROTOCOL_TYPE_BYTES_MIN);
        room.grow_group(MemoryRequester::Resident, request.protocol_type.len().saturating_sub(known_type))?;
        let id_length = match request.member_id {
            "" => request.instance_id.unwrap_or(request.client_id).len() + DRAWN_ID_BYTES,
            member_id => member_id.len(),
        };
        let texts = [request.instance_id.unwrap_or_default(), request.client_id, request.client_host];
        let bytes = join_bytes(id_length, texts, &request.protocols);
        match self.replaced(request) {
            Some((id, member)) => {
                room.grow_members(MemoryRequester::Resident, bytes.saturating_sub(member.join_bytes(id)))
            }
            None => room.grow_members(MemoryRequester::Newcomer, bytes),
        }
    }

    /// Takes the memory that the leader's assignments add from `room`. They replace the last generation.
    pub(super) fn admit_assignments(
        &self,
        room: &MemoryHeadroom,
        assignments: &[(&str, Arc<[u8]>)],
    ) -> Result<(), GroupError> {
        let bytes: usize = assignments.iter().map(|(_, part)| heap_bytes(part.len())).sum();
        let replaced = self.assignment_bytes() + self.last_generation_bytes();
        room.grow_members(MemoryRequester::Resident, bytes.saturating_sub(replaced))
    }

    fn assignment_bytes(&self) -> usize {
        self.members.values().map(|member| heap_bytes(member.assignment.len())).sum()
    }

    /// Returns the memory of the stored members during a rebalance. A stable group shares that memory with its members.
    fn last_generation_bytes(&self) -> usize {
        let Some(stored) = self.stored.as_ref().filter(|_| !matches!(self.phase, Phase::Stable { .. })) else {
            return 0;
        };
        let bytes = |member: &ClassicMemberState| {
            let instance_id = member.instance_id.as_ref().map_or("", InstanceId::as_str);
            let texts = [member.member_id.as_str(), instance_id, &member.client_id, &member.client_host].map(str::len);
            let lengths = texts.into_iter().chain([member.subscription.len(), member.assignment.len()]);
            size_of::<ClassicMemberState>() + lengths.map(heap_bytes).sum::<usize>()
        };
        stored.members.iter().map(bytes).sum()
    }
}

impl Member {
    /// Returns the memory of the member without its assignment.
    fn join_bytes(&self, member_id: &MemberId) -> usize {
        let instance_id = self.instance_id.as_ref().map_or("", InstanceId::as_str);
        join_bytes(member_id.as_str().len(), [instance_id, &self.client_id, &self.client_host], &self.protocols)
    }
}

fn pending_bytes(id_length: usize) -> usize {
    PENDING_BYTES + heap_bytes(id_length)
}

fn join_bytes(id_length: usize, texts: [&str; 3], protocols: &[ClassicProtocol]) -> usize {
    let texts: usize = texts.into_iter().map(|text| heap_bytes(text.len())).sum();
    let bytes = |one: &ClassicProtocol| PROTOCOL_BYTES + heap_bytes(one.name.len()) + heap_bytes(one.metadata.len());
    MEMBER_BYTES + heap_bytes(id_length) + texts + protocols.iter().map(bytes).sum::<usize>()
}
