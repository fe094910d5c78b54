//! The nodes that store the partitions of a topic. Producers and consumers need only the leaders, so the native
//! metadata has no more. This module asks for Kafka's metadata.

use std::collections::BTreeMap;

use ouzel_protocol::kafka::{Array, KafkaError, MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ouzel_protocol::{NodeId, PartitionIndex, TopicId};

use crate::admin::Admin;
use crate::control::version;
use crate::error::ClientError;

/// The nodes that store one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replicas {
    /// All replicas, with the preferred leader first. Unlike the list that Kafka clients see, this includes the extra
    /// replica of an even replication factor.
    pub nodes: Vec<NodeId>,
    /// The in-sync replicas, which are running and keeping up with the leader.
    pub in_sync: Vec<NodeId>,
}

impl Admin {
    /// Returns the replicas of each of a topic's partitions. The result is empty if the topic does not exist.
    ///
    /// # Errors
    /// Fails if you are not authorized for the topic, or the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn replicas(&self, topic_id: TopicId) -> Result<BTreeMap<PartitionIndex, Replicas>, ClientError> {
        let topics = Some(vec![MetadataRequestTopic { topic_id, name: None }].into());
        let request = MetadataRequest { topics, ..MetadataRequest::default() };
        let response = self.cluster().retried(|| self.cluster().ask(version::METADATA, &request)).await?;
        let topic = response.only(&response.decode::<MetadataResponse<'_>>()?.topics)?;
        if topic.error_code == KafkaError::TOPIC_AUTHORIZATION_FAILED {
            response.check(topic.error_code, None)?;
        }
        let ids = |nodes: &Array<'_, i32>| nodes.iter().map(|node| NodeId(node.cast_unsigned())).collect();
        let partitions = topic.partitions.iter().map(|partition| {
            let replicas = Replicas { nodes: ids(&partition.replica_nodes), in_sync: ids(&partition.isr_nodes) };
            (PartitionIndex(partition.partition_index.cast_unsigned()), replicas)
        });
        Ok(partitions.collect())
    }
}
