//! The memory that topics and their partitions take on a node, and the check of a record against a limit for it. Owns
//! the estimates. Changes nothing.

use ouzel_protocol::NodeId;
use ouzel_protocol::holders::Holdings;
use ouzel_protocol::native::MirrorSource;

use super::shares::Share;
use super::{MetadataImage, Partition, Record, Restore, Tier, Topic, internal};
use crate::error::MetadataError;
use crate::group_settings::ConfiguredGroup;
use crate::state_kind::heap_bytes;
use crate::topic_config::TopicConfig;

/// Memory of a topic in the maps of the image and of the shards, without its name and its settings.
const TOPIC_BYTES: usize = 512;
/// Memory that every topic has for its settings. The usual settings fit, so they can be changed at the limit too.
const SETTINGS_BYTES_MIN: usize = 512;
/// Memory of a partition in the metadata, which every node has.
const PARTITION_BYTES: usize = size_of::<Partition>();
/// Memory of a partition in the storage of a node that has a replica of it, without records.
const COPY_BYTES: usize = 1024 - PARTITION_BYTES;
/// Memory of a group without its id. All settings fit, so they can be changed at the limit too.
const GROUP_BYTES: usize = 4096;
/// Memory of a mirror's state and report, without their texts. The texts of reports have a limit of their own.
const MIRROR_BYTES: usize = 384;
/// Memory of a tier in its map.
const TIER_BYTES: usize = size_of::<Tier>() + 96;

impl MetadataImage {
    /// Returns the memory that topics and partitions take on `node`, in bytes.
    pub fn memory_bytes(&self, node: NodeId) -> usize {
        self.memory_on(node)(&self.shares.total)
    }

    /// Returns the part of each holder in [`memory_bytes`](Self::memory_bytes).
    pub fn memory_holdings(&self, node: NodeId) -> Holdings {
        self.shares.holdings(self.memory_on(node))
    }

    /// Checks that a proposed record leaves [`memory_bytes`](Self::memory_bytes) within `bytes_max` on every node, or
    /// within the reserve for smaller holders. Assumes that the fullest node gets a replica of each new partition. A
    /// record that adds nothing always passes.
    pub fn check_memory(&self, record: &Record, bytes_max: usize) -> Result<(), MetadataError> {
        let partition_bytes = |count: usize| count * (PARTITION_BYTES + COPY_BYTES);
        let (holder, needed) = match record {
            // Without its internal topic, no group works.
            Record::TopicCreated { name, config, partitions, holder, .. } if !internal::is_internal(name) => {
                (holder, topic_bytes(name, config) + partition_bytes(partitions.len()))
            }
            Record::MirrorCreated { name, partitions, holder, source, .. } => {
                let own_bytes = topic_bytes(name, &TopicConfig::default()) + mirror_bytes(source);
                (holder, own_bytes + partition_bytes(partitions.len()))
            }
            Record::TopicAltered { topic_id, config, added, .. } => {
                let topic = self.topic(*topic_id).ok_or(MetadataError::UnknownTopicId { topic_id: *topic_id })?;
                let before = settings_bytes(&topic.config);
                (&topic.holder, settings_bytes(config).saturating_sub(before) + partition_bytes(added.len()))
            }
            Record::GroupConfigured { group } if self.is_new(group) => (&group.holder, group.share().own_bytes),
            _ => return Ok(()),
        };

        let fullest = self.nodes.keys().map(|node| (self.memory_bytes(*node), *node)).max();
        let (used, node) = fullest.ok_or(MetadataError::NoNode)?;
        if needed <= bytes_max.saturating_sub(used) {
            return Ok(());
        }
        let left = self.shares.room(holder, used, bytes_max, self.memory_on(node));
        if needed <= left { Ok(()) } else { Err(MetadataError::MemoryFull { needed, left }) }
    }

    /// Returns the measure for the memory of a share on a node. Assumes that each holder's replicas are spread alike.
    fn memory_on(&self, node: NodeId) -> impl Fn(&Share) -> usize {
        let copy_bytes = self.copy_count(node) * COPY_BYTES + self.tiers.size() * TIER_BYTES;
        let count = self.partition_count().max(1);
        move |share: &Share| {
            share.own_bytes + share.partition_count * PARTITION_BYTES + copy_bytes * share.partition_count / count
        }
    }
}

impl Topic {
    /// Returns the part of the topic in the limits that all holders share.
    pub(super) fn share(&self) -> Share {
        Share {
            topic_count: 1,
            partition_count: self.partitions.len(),
            group_count: 0,
            own_bytes: topic_bytes(&self.name, &self.config)
                + self.restore.as_deref().map_or(0, Restore::bytes)
                + self.mirror.as_ref().map_or(0, |mirror| mirror_bytes(&mirror.source)),
            long_list_bytes: self.config.long_list_bytes(),
        }
    }
}

impl ConfiguredGroup {
    /// Returns the part of a group in the limits that all holders share.
    pub(super) fn share(&self) -> Share {
        Share { group_count: 1, own_bytes: GROUP_BYTES + heap_bytes(self.id.len()), ..Share::default() }
    }
}

fn topic_bytes(name: &str, config: &TopicConfig) -> usize {
    TOPIC_BYTES + 2 * heap_bytes(name.len()) + settings_bytes(config)
}

fn mirror_bytes(source: &MirrorSource) -> usize {
    MIRROR_BYTES + heap_bytes(source.cluster_id.len())
}

fn settings_bytes(config: &TopicConfig) -> usize {
    let overrides = config.overrides().map(|(_, value)| size_of::<(usize, String)>() + heap_bytes(value.len()));
    overrides.sum::<usize>().max(SETTINGS_BYTES_MIN)
}
