//! Converts the records of share groups to and from their stored form.

use std::sync::Arc;

use ouzel_groups::{
    Generation, GroupId, GroupRecord, ShareRecord, ShareSubscription, ShareTopic, TopicName, TopicPartition,
};
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::kafka::{
    ConsumerGroupKey, ConsumerGroupMemberKey, ShareGroupMetadataValue, ShareMemberValue, SharePageKey, SharePageValue,
    SharePartitionKey, SharePartitionValue, ShareTopicKey, ShareTopicValue, StoredGroupRecord,
};

/// Returns the stored form of a record.
pub(super) fn to_stored<'a>(group_id: &'a GroupId, record: &'a ShareRecord) -> StoredGroupRecord<'a> {
    let group_id = group_id.as_str();
    match record {
        ShareRecord::Group(epoch) => StoredGroupRecord::ShareGroupMetadata(
            ConsumerGroupKey { group_id },
            epoch.map(|epoch| ShareGroupMetadataValue { epoch: epoch.0 }),
        ),
        ShareRecord::Member(member_id, subscription) => StoredGroupRecord::ShareMember(
            ConsumerGroupMemberKey { group_id, member_id: member_id.as_str() },
            subscription.as_deref().map(member_value),
        ),
        ShareRecord::Topic(topic_id, topic) => StoredGroupRecord::ShareTopic(
            ShareTopicKey { group_id, topic_id: *topic_id },
            topic.map(|topic| ShareTopicValue {
                partition_count: topic.first_count.cast_signed(),
                is_copied: topic.is_copied,
            }),
        ),
        ShareRecord::Partition(at, stored) => StoredGroupRecord::SharePartition(
            SharePartitionKey { group_id, topic_id: at.topic_id, partition: at.partition.0.cast_signed() },
            stored.as_deref().map(SharePartitionValue::from),
        ),
        ShareRecord::Page(at, number, page) => StoredGroupRecord::SharePage(
            SharePageKey { group_id, topic_id: at.topic_id, partition: at.partition.0.cast_signed(), number: *number },
            page.as_deref().map(SharePageValue::from),
        ),
    }
}

/// Returns the record of a share group; `None` for another kind of record, or for one that contradicts itself.
pub(super) fn from_stored(stored: &StoredGroupRecord<'_>) -> Option<GroupRecord> {
    let (group_id, record) = match stored {
        StoredGroupRecord::ShareGroupMetadata(key, value) => {
            (key.group_id, ShareRecord::Group(value.as_ref().map(|value| Generation(value.epoch))))
        }
        StoredGroupRecord::ShareMember(key, value) => {
            (key.group_id, ShareRecord::Member(key.member_id.into(), value.as_ref().map(subscription)))
        }
        StoredGroupRecord::ShareTopic(key, value) => {
            let topic = value.as_ref().map(|value| ShareTopic {
                first_count: value.partition_count.cast_unsigned(),
                is_copied: value.is_copied,
            });
            (key.group_id, ShareRecord::Topic(key.topic_id, topic))
        }
        StoredGroupRecord::SharePartition(key, value) => {
            let partition = PartitionIndex(key.partition.try_into().ok()?);
            let stored = match value {
                Some(value) => Some(Arc::new(value.to_stored()?)),
                None => None,
            };
            (key.group_id, ShareRecord::Partition(TopicPartition { topic_id: key.topic_id, partition }, stored))
        }
        StoredGroupRecord::SharePage(key, value) => {
            let at =
                TopicPartition { topic_id: key.topic_id, partition: PartitionIndex(key.partition.try_into().ok()?) };
            let page = match value {
                Some(value) => Some(value.to_runs()?.into()),
                None => None,
            };
            (key.group_id, ShareRecord::Page(at, key.number, page))
        }
        _ => return None,
    };
    Some(GroupRecord::Share { group_id: group_id.into(), record })
}

fn member_value(subscription: &ShareSubscription) -> ShareMemberValue<'_> {
    ShareMemberValue {
        rack_id: subscription.rack_id.as_deref(),
        client_id: &subscription.client_id,
        client_host: &subscription.client_host,
        subscribed_topic_names: subscription.topics.iter().map(TopicName::as_str).collect(),
    }
}

fn subscription(value: &ShareMemberValue<'_>) -> Arc<ShareSubscription> {
    Arc::new(ShareSubscription {
        rack_id: value.rack_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: value.subscribed_topic_names.iter().map(TopicName::from).collect(),
    })
}
