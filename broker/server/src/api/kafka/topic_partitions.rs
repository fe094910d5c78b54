//! Handles DescribeTopicPartitions, which returns topics in name order, one page at a time. A page holds a limited
//! number of partitions and comes with a cursor to the next one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_protocol::check_topic_name;
use ouzel_protocol::kafka::{
    Array, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribedPartition, DescribedTopic,
    KafkaError, MetadataPartition, TopicPartitionsCursor,
};

use super::metadata;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names::{self, is_hidden};
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::advertised_nodes::{AdvertisedNode, advertised_nodes};
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

/// Most partitions of one page: Kafka's `max.request.partition.size.limit`.
const PAGE_PARTITION_COUNT_MAX: usize = 2000;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeTopicPartitionsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let image = state.topics.image();
    let mut names = BTreeSet::new();
    body.topics.iter().for_each_paced(|topic| _ = names.insert(topic.name)).await;
    let first = match &body.cursor {
        None => ("", 0),
        Some(cursor) => {
            let is_asked_for = |name: &str| names.is_empty() || names.contains(name);
            match usize::try_from(cursor.partition_index) {
                Ok(partition) if is_asked_for(cursor.topic_name) => (cursor.topic_name, partition),
                _ => return permit.respond(connection, &refused(names)),
            }
        }
    };
    let limit = usize::try_from(body.response_partition_limit).unwrap_or(0).clamp(1, PAGE_PARTITION_COUNT_MAX);
    let sees = |name: &str| connection.gate.authorizer().sees_topic(name);
    if names.is_empty() {
        let is_listed = |topic: &Topic| sees(&topic.name) && !is_hidden(connection, topic);
        image.topics().for_each_paced(|topic| names.extend(is_listed(topic).then_some(topic.name.as_str()))).await;
    }
    let find = |name| (name, image.topic_named(name).filter(|topic| sees(name) && !is_hidden(connection, topic)));
    let topics: Vec<(&str, Option<&Arc<Topic>>)> = names.into_iter().map(find).collect_paced().await;
    let sizes = topics.iter().map(|(name, topic)| (*name, topic.map_or(0, |topic| topic.partitions.len())));
    let (page, next) = cut(sizes, first, limit);
    let nodes = advertised_nodes(connection);
    let topics = page.into_iter().map(|(position, partitions)| {
        let (name, topic) = topics[position];
        topic.map_or_else(|| unknown(connection, name), |topic| known(connection, &nodes, topic, &partitions))
    });
    let next_cursor = next.map(|(topic_name, partition)| TopicPartitionsCursor {
        topic_name,
        partition_index: i32::try_from(partition).unwrap_or(i32::MAX),
    });
    permit
        .respond_paced(connection, topics, |topics| DescribeTopicPartitionsResponse {
            topics,
            next_cursor,
            ..Default::default()
        })
        .await
}

/// A topic's name and the index of one of its partitions.
type Position<'a> = (&'a str, usize);

/// Cuts a page of at most `limit` partitions out of topics that ascend by name, from topic and partition `first` on.
/// Returns the position of each topic in the page with its partitions, and where the next page begins.
fn cut<'a>(
    topics: impl Iterator<Item = (&'a str, usize)>,
    first: (&str, usize),
    limit: usize,
) -> (Vec<(usize, Range<usize>)>, Option<Position<'a>>) {
    let mut page = Vec::new();
    let mut left = limit;
    for (position, (name, count)) in topics.enumerate().skip_while(|(_, (name, _))| *name < first.0) {
        if left == 0 {
            return (page, Some((name, 0)));
        }
        let start = if name == first.0 { first.1.min(count) } else { 0 };
        let end = count.min(start + left);
        page.push((position, start..end));
        if end < count {
            return (page, Some((name, end)));
        }
        left -= end - start;
    }
    (page, None)
}

fn known<'a>(
    connection: &KafkaConnection,
    nodes: &[AdvertisedNode],
    topic: &'a Topic,
    partitions: &Range<usize>,
) -> DescribedTopic<'a> {
    let partitions = topic.indexed().skip(partitions.start).take(partitions.len());
    let to_partition = |partition: MetadataPartition<'a>| DescribedPartition {
        error_code: partition.error_code,
        partition_index: partition.partition_index,
        leader_id: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replica_nodes,
        isr_nodes: partition.isr_nodes,
        eligible_leader_replicas: Some(Array::EMPTY),
        last_known_elr: Some(Array::EMPTY),
        offline_replicas: partition.offline_replicas,
    };
    DescribedTopic {
        error_code: KafkaError::NONE,
        name: Some(&topic.name),
        topic_id: topic.topic_id,
        is_internal: topic.is_internal(),
        partitions: partitions
            .map(|(index, partition)| {
                to_partition(metadata::partition_metadata(connection, nodes, topic, index, partition))
            })
            .collect(),
        topic_authorized_operations: metadata::operations(connection, Resource::topic(&topic.name), true),
    }
}

/// Describes a topic that does not exist, that is being restored, or that the client may not see.
fn unknown<'a>(connection: &KafkaConnection, name: &'a str) -> DescribedTopic<'a> {
    let is_denied = connection.gate.authorizer().check(Operation::Describe, Resource::topic(name)).is_err();
    let error_code = match check_topic_name(name) {
        _ if is_denied => KafkaError::TOPIC_AUTHORIZATION_FAILED,
        Ok(_) if names::topic(&connection.state, name).is_some() => KafkaError::LEADER_NOT_AVAILABLE,
        Ok(_) => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        Err(_) => KafkaError::INVALID_TOPIC_EXCEPTION,
    };
    DescribedTopic {
        error_code,
        name: Some(name),
        topic_authorized_operations: metadata::operations(connection, Resource::topic(name), !is_denied),
        ..DescribedTopic::default()
    }
}

/// Refuses a cursor with a negative partition index, or with a topic that the request does not name. As in Kafka, the
/// result of each topic has the error.
fn refused(names: BTreeSet<&str>) -> DescribeTopicPartitionsResponse<'_> {
    let to_topic = |name| DescribedTopic {
        error_code: KafkaError::INVALID_REQUEST,
        name: Some(name),
        ..DescribedTopic::default()
    };
    DescribeTopicPartitionsResponse {
        topics: names.into_iter().map(to_topic).collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_every_size_list_each_partition_once() {
        let topics = [("a", 3), ("b", 0), ("c", 1), ("d", 4)];
        let all: Vec<(usize, usize)> = vec![(0, 0), (0, 1), (0, 2), (2, 0), (3, 0), (3, 1), (3, 2), (3, 3)];
        for limit in 1..10 {
            let mut seen = Vec::new();
            let mut next = Some(("", 0));
            let mut pages = 0;
            while let Some(first) = next {
                let (page, after) = cut(topics.into_iter(), first, limit);
                let partitions: Vec<(usize, usize)> = page
                    .into_iter()
                    .flat_map(|(topic, range)| range.map(move |partition| (topic, partition)))
                    .collect();
                assert!(partitions.len() <= limit);
                seen.extend(partitions);
                (next, pages) = (after, pages + 1);
                assert!(pages <= 9, "limit {limit}: {next:?}");
            }
            assert_eq!(seen, all, "limit {limit}");
        }
    }

    #[test]
    fn a_cursor_after_the_last_partition_continues_with_the_next_topic() {
        let topics = [("a", 3), ("c", 1)];
        assert_eq!(cut(topics.into_iter(), ("a", 9), 9), (vec![(0, 3..3), (1, 0..1)], None));
        assert_eq!(cut(topics.into_iter(), ("b", 9), 9), (vec![(1, 0..1)], None));
        assert_eq!(cut(topics.into_iter(), ("d", 0), 9), (vec![], None));
    }
}
