//! The name of a partition.

use std::sync::Arc;

use ouzel_protocol::PartitionIndex;

use crate::error::ClientError;

/// A topic name and a partition index, which together identify a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Creates a `TopicPartition` from a topic name and a partition index.
    pub fn new(topic: impl Into<Arc<str>>, partition: impl Into<PartitionIndex>) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition: partition.into() }
    }

    pub(crate) fn not_assigned(&self) -> ClientError {
        ClientError::NotAssigned { topic: self.topic.to_string(), partition: self.partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
