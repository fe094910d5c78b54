//! The lookups before a member reads: whether its topics exist, and where it starts in new partitions.

use std::collections::HashMap;
use std::sync::Arc;

use ouzel_protocol::native::MetadataRequest;
use ouzel_protocol::{ErrorCode, Offset, OffsetSpec, PartitionIndex, TopicId};

use super::membership::Assignment;
use crate::cluster::Cluster;
use crate::config::OutOfRange;
use crate::error::ClientError;
use crate::fetcher;
use crate::topic_partition::TopicPartition;

/// The position at which a member starts to read a partition.
pub(super) struct Start {
    pub(super) at: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) offset: Offset,
    pub(super) is_committed: bool,
}

/// Returns the topics that do not exist, or none if no broker responds within the operation timeout.
pub(super) async fn missing_topics(cluster: &Cluster, topics: Vec<String>) -> Vec<String> {
    let request = MetadataRequest { topics: Some(topics) };
    let ask = || async {
        let connection = cluster.any_connection().await?;
        cluster.unless_down(&connection, connection.metadata(&request, cluster.config.request_timeout)).await
    };
    let topics = cluster.retried(ask).await.into_iter().flat_map(|response| response.topics);
    topics.filter(|topic| topic.error == ErrorCode::UnknownTopicOrPartition).map(|topic| topic.name).collect()
}

/// Appends the starts of `added` to `found`: the group's committed offsets, and otherwise those of `offset_reset`.
/// After an error, `found` has the starts that were known by then.
pub(super) async fn look_up(
    fetches: &fetcher::Shared,
    group: &str,
    offset_reset: OutOfRange,
    added: &Assignment,
    found: &mut Vec<Start>,
) -> Result<(), ClientError> {
    let cluster = &fetches.cluster;
    let known = cluster.fetch_offsets_of(group, added).await?;
    let mut blank: HashMap<(Arc<str>, TopicId), Vec<PartitionIndex>> = HashMap::new();
    for (at, &topic_id) in added {
        let mut topic = cluster.topic(&at.topic).await?;
        if topic.id != topic_id || !topic.has(at.partition) {
            topic = cluster.fresh_topic(&at.topic).await?;
        }
        if topic.id != topic_id {
            return Err(ClientError::UnknownTopic { topic: at.topic.to_string() });
        }
        match known.get(&(topic_id, at.partition)) {
            Some(&offset) => found.push(Start { at: at.clone(), topic_id, offset, is_committed: true }),
            None => blank.entry((Arc::clone(&at.topic), topic_id)).or_default().push(at.partition),
        }
    }
    for ((topic, topic_id), partitions) in blank {
        let spec = match offset_reset {
            OutOfRange::Earliest => OffsetSpec::Earliest,
            OutOfRange::Latest => OffsetSpec::Latest,
            OutOfRange::Error => {
                let group = group.to_owned();
                let topic = topic.to_string();
                return Err(ClientError::NoCommittedOffset { group, topic, partition: partitions[0] });
            }
        };
        let wanted: Vec<_> = partitions.iter().map(|partition| (*partition, spec)).collect();
        for (partition, offset) in partitions.into_iter().zip(fetches.list_offsets(&topic, &wanted).await?) {
            let at = TopicPartition::new(Arc::clone(&topic), partition);
            found.push(Start { at, topic_id, offset, is_committed: false });
        }
    }
    Ok(())
}
