//! Converts the records of consumer groups, whose partitions the broker assigns (KIP-848), to and from their stored
//! form.

use std::sync::Arc;

use ouzel_groups::{
    AssignmentEpochs, ClassicSubscription, ConsumerRecord, CurrentAssignment, Generation, GroupId, GroupRecord,
    InstanceId, MemberId, MemberState, PartitionSet, ResolvedPattern, StoredConsumerGroup, Subscription, TopicName,
    TopicPartition, WallMs,
};
use ouzel_protocol::kafka::{
    Array, ClassicMemberMetadata, ClassicMemberProtocol, ConsumerGroupKey, ConsumerGroupMemberKey,
    ConsumerGroupMetadataValue, CurrentMemberAssignmentValue, CurrentTopicPartitions, MemberMetadataValue,
    RegularExpressionKey, RegularExpressionValue, StoredGroupRecord, TargetAssignmentMemberValue,
    TargetAssignmentMetadataValue, TargetTopicPartitions,
};
use ouzel_protocol::{MetadataVersion, PartitionIndex, TopicId};

/// Returns the stored form of a record.
pub(super) fn to_stored<'a>(group_id: &'a GroupId, record: &'a ConsumerRecord) -> StoredGroupRecord<'a> {
    let key = ConsumerGroupKey { group_id: group_id.as_str() };
    match record {
        ConsumerRecord::Group(group) => StoredGroupRecord::ConsumerGroupMetadata(key, group.map(group_value)),
        ConsumerRecord::Member(member_id, subscription) => StoredGroupRecord::MemberMetadata(
            member_key(group_id, member_id),
            subscription.as_deref().map(member_value),
        ),
        ConsumerRecord::TargetEpoch(epoch) => {
            let value = |epoch: Generation| TargetAssignmentMetadataValue {
                assignment_epoch: epoch.0,
                assignment_timestamp: 0,
            };
            StoredGroupRecord::TargetAssignmentMetadata(key, epoch.map(value))
        }
        ConsumerRecord::Target(member_id, target) => {
            let value = |target: &PartitionSet| TargetAssignmentMemberValue { topic_partitions: target_topics(target) };
            StoredGroupRecord::TargetAssignmentMember(member_key(group_id, member_id), target.as_ref().map(value))
        }
        ConsumerRecord::Current(member_id, current) => StoredGroupRecord::CurrentMemberAssignment(
            member_key(group_id, member_id),
            current.as_ref().map(current_value),
        ),
        ConsumerRecord::Pattern(pattern, resolved) => {
            let key = RegularExpressionKey { group_id: group_id.as_str(), regular_expression: pattern };
            StoredGroupRecord::RegularExpression(key, resolved.as_ref().map(pattern_value))
        }
    }
}

/// Returns the group record for a stored record, or `None` if it is of another kind or has an unknown member state.
pub(super) fn from_stored(stored: StoredGroupRecord<'_>) -> Option<GroupRecord> {
    let (group_id, record) = match stored {
        StoredGroupRecord::ConsumerGroupMetadata(key, value) => {
            (key.group_id, ConsumerRecord::Group(value.as_ref().map(group)))
        }
        StoredGroupRecord::MemberMetadata(key, value) => {
            (key.group_id, ConsumerRecord::Member(key.member_id.into(), value.as_ref().map(subscription).map(Arc::new)))
        }
        StoredGroupRecord::TargetAssignmentMetadata(key, value) => {
            (key.group_id, ConsumerRecord::TargetEpoch(value.map(|value| Generation(value.assignment_epoch))))
        }
        StoredGroupRecord::TargetAssignmentMember(key, value) => {
            let target = value.map(|value| {
                value.topic_partitions.iter().flat_map(|topic| partitions(topic.topic_id, &topic.partitions)).collect()
            });
            (key.group_id, ConsumerRecord::Target(key.member_id.into(), target))
        }
        StoredGroupRecord::CurrentMemberAssignment(key, value) => {
            let current = match value {
                None => None,
                Some(value) => Some(current(&value)?),
            };
            (key.group_id, ConsumerRecord::Current(key.member_id.into(), current))
        }
        StoredGroupRecord::RegularExpression(key, value) => {
            (key.group_id, ConsumerRecord::Pattern(key.regular_expression.into(), value.as_ref().map(resolved)))
        }
        _ => return None,
    };
    Some(GroupRecord::Consumer { group_id: group_id.into(), record })
}

fn member_key<'a>(group_id: &'a GroupId, member_id: &'a MemberId) -> ConsumerGroupMemberKey<'a> {
    ConsumerGroupMemberKey { group_id: group_id.as_str(), member_id: member_id.as_str() }
}

fn group_value(group: StoredConsumerGroup) -> ConsumerGroupMetadataValue {
    ConsumerGroupMetadataValue {
        epoch: group.epoch.0,
        metadata_hash: group.metadata_hash,
        creation_time_ms: group.created_at.map_or(-1, |at| at.0),
        last_leave_time_ms: group.last_leave_at.map_or(-1, |at| at.0),
    }
}

fn group(value: &ConsumerGroupMetadataValue) -> StoredConsumerGroup {
    StoredConsumerGroup {
        epoch: Generation(value.epoch),
        metadata_hash: value.metadata_hash,
        created_at: (value.creation_time_ms >= 0).then_some(WallMs(value.creation_time_ms)),
        last_leave_at: (value.last_leave_time_ms >= 0).then_some(WallMs(value.last_leave_time_ms)),
    }
}

fn member_value(subscription: &Subscription) -> MemberMetadataValue<'_> {
    MemberMetadataValue {
        instance_id: subscription.instance_id.as_ref().map(InstanceId::as_str),
        rack_id: subscription.rack_id.as_deref(),
        client_id: &subscription.client_id,
        client_host: &subscription.client_host,
        subscribed_topic_names: subscription.topics.iter().map(TopicName::as_str).collect(),
        subscribed_topic_regex: subscription.pattern.as_deref(),
        rebalance_timeout_ms: i32::try_from(subscription.rebalance_timeout_ms).unwrap_or(i32::MAX),
        server_assignor: subscription.server_assignor.as_deref(),
        classic_member_metadata: subscription.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: i32::try_from(classic.session_timeout_ms).unwrap_or(i32::MAX),
            supported_protocols: stored_protocols(classic),
        }),
    }
}

fn stored_protocols(classic: &ClassicSubscription) -> Array<'_, ClassicMemberProtocol<'_>> {
    classic.protocols.iter().map(|(name, metadata)| ClassicMemberProtocol { name, metadata }).collect()
}

fn subscription(value: &MemberMetadataValue<'_>) -> Subscription {
    let ms = |ms: i32| u32::try_from(ms).unwrap_or(0);
    Subscription {
        instance_id: value.instance_id.map(InstanceId::from),
        rack_id: value.rack_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: value.subscribed_topic_names.iter().map(TopicName::from).collect(),
        pattern: value.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()).map(Arc::from),
        rebalance_timeout_ms: ms(value.rebalance_timeout_ms),
        server_assignor: value.server_assignor.map(Arc::from),
        classic: value.classic_member_metadata.as_ref().map(|classic| ClassicSubscription {
            session_timeout_ms: ms(classic.session_timeout_ms),
            protocols: classic
                .supported_protocols
                .iter()
                .map(|protocol| (protocol.name.into(), protocol.metadata.into()))
                .collect(),
        }),
    }
}

fn current_value(current: &CurrentAssignment) -> CurrentMemberAssignmentValue<'static> {
    CurrentMemberAssignmentValue {
        member_epoch: current.epoch.0,
        previous_member_epoch: current.previous_epoch.0,
        state: current.state as i8,
        assigned_partitions: current_topics(current, &current.assigned),
        partitions_pending_revocation: current_topics(current, &current.revoking),
    }
}

fn current(value: &CurrentMemberAssignmentValue<'_>) -> Option<CurrentAssignment> {
    let topics = value.assigned_partitions.iter().chain(value.partitions_pending_revocation.iter());
    let epochs = topics.flat_map(|topic| assignment_epochs(&topic));
    Some(CurrentAssignment {
        epoch: Generation(value.member_epoch),
        previous_epoch: Generation(value.previous_member_epoch),
        state: MemberState::from_repr(value.state)?,
        assigned: partition_set(&value.assigned_partitions),
        revoking: partition_set(&value.partitions_pending_revocation),
        since: AssignmentEpochs::before(Generation(value.member_epoch), epochs),
    })
}

fn partition_set(topics: &Array<'_, CurrentTopicPartitions<'_>>) -> PartitionSet {
    topics.iter().flat_map(|topic| partitions(topic.topic_id, &topic.partitions)).collect()
}

/// Returns the epoch in which a member got each partition of a topic, if the record stores these epochs.
fn assignment_epochs(topic: &CurrentTopicPartitions<'_>) -> Vec<(TopicPartition, Generation)> {
    let epochs = topic.assignment_epochs.iter().flatten().map(Generation);
    partitions(topic.topic_id, &topic.partitions).into_iter().zip(epochs).collect()
}

fn pattern_value(resolved: &ResolvedPattern) -> RegularExpressionValue<'_> {
    RegularExpressionValue {
        topics: resolved.topics.iter().map(TopicName::as_str).collect(),
        version: i64::try_from(resolved.version.0).unwrap_or(i64::MAX),
        timestamp: resolved.resolved_at.0,
    }
}

fn resolved(value: &RegularExpressionValue<'_>) -> ResolvedPattern {
    ResolvedPattern {
        topics: value.topics.iter().map(TopicName::from).collect(),
        version: MetadataVersion(u64::try_from(value.version).unwrap_or(0)),
        resolved_at: WallMs(value.timestamp),
    }
}

fn target_topics(set: &PartitionSet) -> Array<'static, TargetTopicPartitions<'static>> {
    set.topics()
        .map(|(topic_id, partitions)| TargetTopicPartitions { topic_id, partitions: numbers(partitions) })
        .collect()
}

fn current_topics(current: &CurrentAssignment, set: &PartitionSet) -> Array<'static, CurrentTopicPartitions<'static>> {
    let epochs = |partitions: &[TopicPartition]| partitions.iter().map(|at| current.epoch_of(*at).0).collect();
    let to_topic = |(topic_id, partitions): (TopicId, &[TopicPartition])| CurrentTopicPartitions {
        topic_id,
        partitions: numbers(partitions),
        // Without epochs, all partitions date from the member's epoch.
        assignment_epochs: (!current.since.is_empty()).then(|| epochs(partitions)),
    };
    set.topics().map(to_topic).collect()
}

/// Returns partition indexes in the type that Kafka's messages use.
pub(crate) fn numbers(partitions: &[TopicPartition]) -> Array<'static, i32> {
    partitions.iter().map(|at| i32::try_from(at.partition.0).unwrap_or(i32::MAX)).collect()
}

fn partitions(topic_id: TopicId, numbers: &Array<'_, i32>) -> Vec<TopicPartition> {
    let indexes = numbers.iter().filter_map(|number| u32::try_from(number).ok());
    indexes.map(|index| TopicPartition { topic_id, partition: PartitionIndex(index) }).collect()
}
