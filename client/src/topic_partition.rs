//! The name of a partition.

use std::sync::Arc;

use ouzel_protocol::PartitionIndex;

use crate::error::ClientError;

/// A partition with the name of its topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Creates the name of a partition.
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
