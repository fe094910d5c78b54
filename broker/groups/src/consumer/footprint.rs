//! The memory of a KIP-848 group, and the memory that a subscription adds to it. Owns the estimates. Lives on the shard
//! that owns the group.

use std::collections::BTreeMap;

use ouzel_broker_core::heap_bytes;
use ouzel_protocol::kafka::consumer_protocol::{assigned_partitions, subscribed_topics};
use ouzel_protocol::kafka::{Array, ConsumerProtocolSubscription, ConsumerProtocolTopic};

use super::ConsumerGroup;
use super::heartbeat::HeartbeatSender;
use super::record::Subscription;
use crate::error::GroupError;
use crate::ids::{InstanceId, MemberId, TopicName};
use crate::limits::{MEMBER_BYTES, MEMBER_MAPS_BYTES};
use crate::partition_set::PartitionSet;
use crate::room::{MemoryHeadroom, MemoryRequester};

/// Memory of an assigned partition: in a target, in a current assignment with its epoch, and in the map of holders.
const PARTITION_BYTES: usize = 224;

impl ConsumerGroup {
    /// Returns the memory that stays when all members have left, in bytes.
    pub(crate) const fn own_bytes() -> usize {
        heap_bytes(size_of::<Self>())
    }

    /// Returns the memory of the members, their patterns and their partitions, in bytes.
    pub(crate) fn member_bytes(&self) -> usize {
        if self.is_vacant() {
            return 0;
        }
        let members: usize = self.members.iter().map(|(id, member)| member_bytes(id, &member.subscription)).sum();
        let patterns: usize = self.patterns.values().map(|resolved| topic_bytes(&resolved.topics)).sum();
        MEMBER_MAPS_BYTES + members + patterns + self.target_count().max(self.holders.len()) * PARTITION_BYTES
    }

    /// Returns the number of partitions in all target assignments.
    pub(super) fn target_count(&self) -> usize {
        self.targets.values().map(PartitionSet::len).sum()
    }

    /// Frees the maps of a group without members. An empty map keeps its first node otherwise.
    pub(crate) fn shrink(&mut self) {
        if self.is_vacant() {
            self.members = BTreeMap::new();
            self.instances = BTreeMap::new();
            self.targets = BTreeMap::new();
            self.holders = BTreeMap::new();
            self.patterns = BTreeMap::new();
        }
    }

    /// Takes the memory that a new subscription of `sender` adds from `room`.
    pub(super) fn admit(
        &self,
        room: &MemoryHeadroom,
        sender: &HeartbeatSender,
        after: &Subscription,
    ) -> Result<(), GroupError> {
        let (member_id, before) = match sender {
            HeartbeatSender::New(id) => return room.grow_members(MemoryRequester::Newcomer, member_bytes(id, after)),
            HeartbeatSender::Known(member_id) => (member_id, member_id),
            HeartbeatSender::Returned { member_id, before } => (member_id, before),
        };
        let replaced = member_bytes(before, &self.members[before.as_str()].subscription);
        room.grow_members(MemoryRequester::Resident, member_bytes(member_id, after).saturating_sub(replaced))
    }
}

/// Returns the memory of the topics that a classic member names in its metadata, once they are decoded.
pub(super) fn decoded_topic_bytes(metadata: &[u8]) -> usize {
    subscribed_topics(metadata).map_or(0, |topics| topics.iter().map(name_bytes).sum())
}

/// Returns the memory of the partitions in the metadata and the assignment of a classic member, once they are decoded.
pub(super) fn decoded_partition_bytes(metadata: &[u8], assignment: &[u8]) -> usize {
    let count = |topics: &Array<'_, ConsumerProtocolTopic<'_>>| -> usize {
        topics.iter().map(|topic| topic.partitions.len()).sum()
    };
    let owned = ConsumerProtocolSubscription::decode(metadata).map_or(0, |(_, member)| count(&member.owned_partitions));
    (owned + assigned_partitions(assignment).map_or(0, |topics| count(&topics))) * PARTITION_BYTES
}

pub(super) fn topic_bytes(topics: &[TopicName]) -> usize {
    topics.iter().map(TopicName::as_str).map(name_bytes).sum()
}

fn name_bytes(name: &str) -> usize {
    size_of::<TopicName>() + heap_bytes(name.len())
}

fn member_bytes(member_id: &MemberId, subscription: &Subscription) -> usize {
    let texts = [
        Some(member_id.as_str()),
        subscription.instance_id.as_ref().map(InstanceId::as_str),
        subscription.rack_id.as_deref(),
        Some(&subscription.client_id),
        Some(&subscription.client_host),
        subscription.pattern.as_deref(),
    ];
    let texts: usize = texts.into_iter().flatten().map(|text| heap_bytes(text.len())).sum();
    let protocols = subscription.classic.iter().flat_map(|classic| &classic.protocols);
    let protocols: usize = protocols.map(|(name, metadata)| 2 * name_bytes(name) + heap_bytes(metadata.len())).sum();
    MEMBER_BYTES + texts + protocols + topic_bytes(&subscription.topics)
}
