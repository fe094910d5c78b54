//! Resolves the topics in Kafka requests, which older versions identify by name and newer ones by id, and converts
//! partition indexes and leader epochs between Kafka's types and ours.

use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{MetadataImage, Partition, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{KafkaError, TopicRef};
use ouzel_protocol::{LeaderEpoch, PartitionIndex, TopicId, check_topic_name};

use crate::connection::Connection;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{DENIED_TOPIC, PartitionRef, UNKNOWN_TOPIC};
use crate::requests::wire_protocol::WireProtocol;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

/// Waits for the newest committed metadata if one of these names is legal but unknown to this shard (rule Q1: a shard
/// asks once before it calls a topic unknown).
pub(crate) async fn look_up<'a>(state: &ShardState, names: impl Iterator<Item = &'a str>) {
    let image = state.topics.image();
    if names.any_paced(|name| image.topic_named(name).is_none() && check_topic_name(name).is_ok()).await {
        drop(image);
        refresh(state).await;
    }
}

/// Returns the topic with this name, as this shard knows it.
pub(crate) fn topic(state: &ShardState, name: &str) -> Option<Arc<Topic>> {
    state.topics.image().topic_named(name).cloned()
}

/// Returns the topic that a request refers to, or the error for an unknown one.
pub(crate) fn resolve<'i>(image: &'i MetadataImage, topic: TopicRef<'_>) -> Result<&'i Arc<Topic>, KafkaError> {
    match topic {
        TopicRef::Name(name) => image.topic_named(name),
        TopicRef::Id(topic_id) => image.topic(topic_id),
    }
    .ok_or(unknown(topic))
}

/// Returns whether the client must not learn the partitions of a topic, because that is being restored (rule K17).
/// Native clients only send Kafka's requests for topics in order to administer them.
pub(crate) fn is_hidden(connection: &Connection, topic: &Topic) -> bool {
    topic.is_restoring() && connection.protocol != WireProtocol::Native
}

/// Returns the error that says that there is no such topic.
pub(crate) fn unknown(topic: TopicRef<'_>) -> KafkaError {
    match topic {
        TopicRef::Name(_) => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        TopicRef::Id(_) => KafkaError::UNKNOWN_TOPIC_ID,
    }
}

/// Returns whether the client's ACLs forbid an operation on a topic.
pub(crate) fn is_denied(connection: &Connection, operation: Operation, topic: TopicRef<'_>) -> bool {
    match topic {
        TopicRef::Name(name) => topic_id(connection, operation, name) == DENIED_TOPIC,
        TopicRef::Id(topic_id) => connection.gate.check_topic(operation, topic_id).is_err(),
    }
}

/// Returns the id of the topic with this name, on which the client wants to do `operation`. Returns [`DENIED_TOPIC`] if
/// it may not, and otherwise [`UNKNOWN_TOPIC`] if there is no such topic. No topic has these ids.
pub(crate) fn topic_id(connection: &Connection, operation: Operation, name: &str) -> TopicId {
    let topic_id = connection.state.topics.image().topic_named(name).map(|topic| topic.topic_id);
    let is_allowed = match topic_id {
        Some(topic_id) => connection.gate.check_topic(operation, topic_id).is_ok(),
        None => connection.gate.authorizer().check(operation, Resource::topic(name)).is_ok(),
    };
    if is_allowed { topic_id.unwrap_or(UNKNOWN_TOPIC) } else { DENIED_TOPIC }
}

/// Returns the partition with this index in a message. A negative index becomes one that no partition has.
pub(crate) fn partition_ref(topic_id: TopicId, number: i32) -> PartitionRef {
    PartitionRef { topic_id, partition: PartitionIndex(number.cast_unsigned()) }
}

/// Returns the leader epoch of a resolved partition in the type that Kafka's messages use.
pub(crate) fn epoch(partition: &Partition) -> i32 {
    i32::try_from(partition.leader_epoch.0).unwrap_or(i32::MAX)
}

/// Returns the leader epoch that a request names. A negative number stands for none.
pub(crate) fn named_epoch(number: i32) -> Option<LeaderEpoch> {
    u32::try_from(number).ok().map(LeaderEpoch)
}
