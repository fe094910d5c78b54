//! The memory that topics and their partitions take on a node, and the check of a record against a limit for it. Owns
//! the estimates. Changes nothing.

use ouzel_protocol::NodeId;

use super::{MetadataImage, Partition, Record, Topic, internal};
use crate::error::MetadataError;
use crate::state_kind::heap_bytes;
use crate::topic_config::TopicConfig;

/// Memory of a topic in the maps of the image and of the shards, without its name and its settings.
const TOPIC_BYTES: usize = 512;
/// Memory that every topic has for its settings. The usual settings fit, so they can be changed at the limit too.
const SETTINGS_BYTES_MIN: usize = 512;
/// Memory of a partition in the metadata, which every node has.
const PARTITION_BYTES: usize = size_of::<Partition>();
/// Memory of a partition in the storage of a node that has a copy of it, without records.
const COPY_BYTES: usize = 1024 - PARTITION_BYTES;

impl MetadataImage {
    /// Returns the memory that topics and partitions take on `node`, in bytes.
    pub fn memory_bytes(&self, node: NodeId) -> usize {
        self.topic_bytes + self.partition_count * PARTITION_BYTES + self.copy_count(node) * COPY_BYTES
    }

    /// Checks that a proposed record leaves [`memory_bytes`](Self::memory_bytes) within `bytes_max` on every node.
    /// Assumes that the fullest node gets a copy of each new partition. A record that adds nothing always passes.
    pub fn check_memory(&self, record: &Record, bytes_max: usize) -> Result<(), MetadataError> {
        let partition_bytes = |count: usize| count * (PARTITION_BYTES + COPY_BYTES);
        let needed = match record {
            // Without this topic, no group works.
            Record::TopicCreated { name, .. } if internal::is_internal(name) => 0,
            Record::TopicCreated { name, config, partitions, .. } => {
                topic_bytes(name, config) + partition_bytes(partitions.len())
            }
            Record::TopicAltered { topic_id, config, added, .. } => {
                let before = self.topic(*topic_id).map_or(0, |topic| settings_bytes(&topic.config));
                settings_bytes(config).saturating_sub(before) + partition_bytes(added.len())
            }
            _ => 0,
        };
        if needed == 0 {
            return Ok(());
        }
        let used = self.nodes.keys().map(|node| self.memory_bytes(*node)).max().unwrap_or(0);
        let left = bytes_max.saturating_sub(used);
        if needed <= left { Ok(()) } else { Err(MetadataError::MemoryFull { needed, left }) }
    }
}

impl Topic {
    /// Returns the memory of the topic without its partitions, in bytes.
    pub(super) fn own_bytes(&self) -> usize {
        topic_bytes(&self.name, &self.config)
    }
}

fn topic_bytes(name: &str, config: &TopicConfig) -> usize {
    TOPIC_BYTES + 2 * heap_bytes(name.len()) + settings_bytes(config)
}

fn settings_bytes(config: &TopicConfig) -> usize {
    let overrides = config.overrides().map(|(_, value)| size_of::<(usize, String)>() + heap_bytes(value.len()));
    overrides.sum::<usize>().max(SETTINGS_BYTES_MIN)
}
