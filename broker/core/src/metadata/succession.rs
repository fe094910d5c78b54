//! The metadata of a new cluster that consists of the one surviving node of an old one.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::{ClusterId, FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, ShardIndex};

use super::{MetadataImage, NodeState, Partition};
use crate::cluster_settings::ClusterSettings;
use crate::limits::{FIRST_LEADER_EPOCH_MAX, LEADER_EPOCH_MAX, PRODUCER_ID_MAX};
use crate::topic_config::TopicConfig;

/// Epochs and producer ids that the old cluster may have used without the survivor's knowledge.
const SKIPPED_EPOCH_COUNT: u64 = 100_000;
const SKIPPED_PRODUCER_ID_COUNT: u64 = 1_000_000_000;

/// The node that survives, in the start that recovers it. That start has one shard.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct Survivor {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The highest term of its replicas.
    pub term_max: u64,
}

impl MetadataImage {
    /// Returns the metadata of a single node that has every partition. Clients must not take its epochs for old ones,
    /// and the old members must not take it for their cluster, so it has higher epochs and the id `cluster_id`.
    #[must_use]
    pub fn successor(&self, survivor: Survivor, cluster_id: ClusterId) -> Self {
        let raised = |epoch, max| far_above(epoch, survivor.term_max, max);
        let mut next = Self {
            version: MetadataVersion(self.version.0 + 1),
            raised_level: Some(FeatureLevel::NEWEST),
            cluster_id: Some(cluster_id),
            next_partition_id: self.next_partition_id,
            next_producer_id: (self.next_producer_id + SKIPPED_PRODUCER_ID_COUNT).min(PRODUCER_ID_MAX),
            first_leader_epoch: raised(self.first_leader_epoch, FIRST_LEADER_EPOCH_MAX.0),
            nodes: BTreeMap::from([(survivor.node, NodeState { incarnation: survivor.incarnation, shards: 1 })]),
            names: self.names.clone(),
            index: self.index.clone(),
            partition_count: self.partition_count,
            topic_bytes: self.topic_bytes,
            access: Arc::clone(&self.access),
            ..Self::default()
        };
        for mut topic in self.topics().cloned() {
            let changed = Arc::make_mut(&mut topic);
            for partition in &mut changed.partitions {
                let leader_epoch = raised(partition.leader_epoch, LEADER_EPOCH_MAX);
                let (shard, leader) = (ShardIndex(0), Some(survivor.node));
                *partition = Partition { shard, leader, leader_epoch, set: None, is_pinned: false, ..*partition };
            }
            if changed.has_default_factor {
                changed.replication_factor = 1;
            }
            next.count_in(&topic.partitions);
            next.topics.insert_mut(topic.topic_id, topic);
        }
        next.change_settings(|sources| sources.changed = ClusterSettings::of_topics(self.shared_topic_defaults()));
        next
    }

    /// Returns the defaults of topic settings that no node's configuration has to repeat. Without them, a survivor with
    /// another configuration could delete records.
    fn shared_topic_defaults(&self) -> TopicConfig {
        let sources = self.settings.founded.iter().chain([&self.settings.changed]);
        let entries: BTreeMap<_, _> = sources.flat_map(|settings| settings.topics.overrides()).collect();
        TopicConfig::from_entries(entries).expect("each value was accepted before")
    }
}

/// Returns an epoch above any that a lost home may have shown, but at most `max`.
pub(super) fn far_above(first_epoch: LeaderEpoch, term_max: u64, max: u32) -> LeaderEpoch {
    let skipped = term_max.saturating_add(SKIPPED_EPOCH_COUNT);
    LeaderEpoch(skipped.saturating_add(first_epoch.0.into()).min(max.into()) as u32)
}
