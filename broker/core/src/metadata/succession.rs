//! The metadata of a new cluster that consists of the survivors of an old one, and the epochs that follow a loss.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::{
    ClusterId, FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ReplicaId, SetId,
    ShardIndex,
};

use super::{Member, MetadataImage, NodeState, Partition, Registration, ReplicaSet};
use crate::cluster_settings::ClusterSettings;
use crate::limits::{
    FIRST_LEADER_EPOCH_MAX, LEADER_EPOCH_MAX, PARTITION_ID_MAX, PRODUCER_ID_MAX, RESTORE_INCARNATION_COUNT,
    RESTORE_TERM_COUNT,
};
use crate::topic_config::TopicConfig;

/// Epochs that lost nodes may have used without the knowledge of the others.
const SKIPPED_EPOCH_COUNT: u64 = 100_000;
/// Unclean elections, and ids of each kind, that the old cluster may have had without the knowledge of the survivors.
const SKIPPED_UNCLEAN_ELECTION_COUNT: u64 = 9;
const SKIPPED_ID_COUNT: u64 = 1_000_000_000;

/// The state of the end of a log, as its leader epochs show it (rule X13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// The last batch is recent.
    Recent,
    /// The log needs a new batch. Otherwise its epochs could hide a restore, or feign one.
    Stale,
    /// An unclean election, a recovery or a restore may have taken records behind the last batch.
    Lost,
}

impl LogEnd {
    /// Judges the epoch of a log's last batch. `partition` is that of the metadata, with its first epoch.
    pub fn of(partition: &Partition, present: LeaderEpoch, of_last_batch: LeaderEpoch) -> Self {
        // An unclean election and a restore may not know all terms that the batches have, so half of their jumps count.
        let since_batch = |epoch: LeaderEpoch| u64::from(epoch.0.saturating_sub(of_last_batch.0));
        match (since_batch(partition.leader_epoch), since_batch(present)) {
            (to_first, _) if to_first >= SKIPPED_EPOCH_COUNT / 2 => Self::Lost,
            _ if partition.set.is_none() => Self::Recent,
            (0, terms) if terms >= RESTORE_TERM_COUNT / 2 => Self::Lost,
            (0, terms) if terms < RESTORE_TERM_COUNT / 10 => Self::Recent,
            _ => Self::Stale,
        }
    }
}

impl MetadataImage {
    /// Returns the metadata of a cluster of the `survivors`, in which each partition has one replica, on its
    /// `assignment`. One survivor becomes a single node. Clients must not take its epochs for old ones, and the old
    /// members must not take it for their cluster, so it has higher epochs and the id `cluster_id`.
    pub(crate) fn successor(
        &self,
        cluster_id: ClusterId,
        (version, term_max): (MetadataVersion, u64),
        survivors: &BTreeMap<NodeId, Registration>,
        mut assignment: impl FnMut(PartitionId) -> NodeId,
    ) -> Self {
        let skipped = term_max.saturating_add(SKIPPED_UNCLEAN_ELECTION_COUNT * SKIPPED_EPOCH_COUNT);
        let raised = |epoch, max| far_above(epoch, skipped, max);
        let unstarted = NodeState { incarnation: Incarnation(0), shards: 1 };
        let mut next = Self {
            version: MetadataVersion(version.0 + 1),
            raised_level: Some(FeatureLevel::NEWEST),
            cluster_id: Some(cluster_id),
            next_partition_id: self.next_partition_id.saturating_add(SKIPPED_ID_COUNT).min(PARTITION_ID_MAX),
            next_producer_id: (self.next_producer_id + SKIPPED_ID_COUNT).min(PRODUCER_ID_MAX),
            first_leader_epoch: raised(self.first_leader_epoch, FIRST_LEADER_EPOCH_MAX.0),
            nodes: survivors.keys().map(|node| (*node, unstarted)).collect(),
            names: self.names.clone(),
            index: self.index.clone(),
            shares: self.shares.clone(),
            access: Arc::clone(&self.access),
            ..Self::default()
        };
        if survivors.len() > 1 {
            next.found_with(survivors);
        }

        for mut topic in self.topics().cloned() {
            let changed = Arc::make_mut(&mut topic);
            for partition in &mut changed.partitions {
                let leader_epoch = raised(partition.leader_epoch, LEADER_EPOCH_MAX);
                let shard = ShardIndex(if survivors.len() > 1 { self.slot(partition) } else { 0 });
                let leader = Some(assignment(partition.partition_id));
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

    /// Returns whether this is the result of a recovery, and has no start of a node yet.
    pub fn is_just_recovered(&self) -> bool {
        self.nodes.values().map(|state| state.incarnation).max() == Some(Incarnation(0))
    }

    /// Skips the ids, and the epochs of the node's only replicas, that the cluster may have used after its backup.
    /// Does nothing unless the start of `node` has skipped incarnations since its state `before`, as a restore does.
    pub(super) fn skip_after_restore(&mut self, node: NodeId, before: NodeState) {
        let skipped = self.nodes[&node].incarnation.0 - before.incarnation.0;
        if skipped < RESTORE_INCARNATION_COUNT / 2 || self.members.len() < 2 || self.level() < FeatureLevel::HISTORY {
            return;
        }

        self.next_partition_id = self.next_partition_id.saturating_add(SKIPPED_ID_COUNT).min(PARTITION_ID_MAX);
        self.next_producer_id = (self.next_producer_id + SKIPPED_ID_COUNT).min(PRODUCER_ID_MAX);
        for mut topic in self.topics.clone().values().cloned() {
            for partition in Arc::make_mut(&mut topic).partitions.iter_mut().filter(|one| one.leader == Some(node)) {
                partition.leader_epoch = far_above(partition.leader_epoch, 0, LEADER_EPOCH_MAX);
            }
            self.topics.insert_mut(topic.topic_id, topic);
        }
    }

    fn found_with(&mut self, survivors: &BTreeMap<NodeId, Registration>) {
        let member = |(&node, registration): (&NodeId, &Registration)| {
            (node, Member { id: ReplicaId::first(node), registration: registration.clone() })
        };
        self.members = Arc::new(survivors.iter().map(member).collect());
        let nodes = survivors.keys().copied().collect();
        self.sets = Arc::new(vec![ReplicaSet { nodes, slot: 0, bootstrap_nodes: Vec::new() }]);
        let voters = self.plan(SetId::METADATA).voters;
        Arc::make_mut(&mut self.sets)[0].bootstrap_nodes = voters;
    }

    /// Returns the defaults of topic settings that no node's configuration has to repeat. Without them, a survivor with
    /// another configuration could delete records.
    fn shared_topic_defaults(&self) -> TopicConfig {
        let sources = self.settings.bootstrapped.iter().chain([&self.settings.changed]);
        let entries: BTreeMap<_, _> = sources.flat_map(|settings| settings.topics.overrides()).collect();
        TopicConfig::from_entries(entries).expect("each value was accepted before")
    }
}

/// Returns whether an unclean election or a recovery lies between two first epochs of a partition. As many elections
/// look the same.
pub fn follows_loss(epoch: LeaderEpoch, earlier: LeaderEpoch) -> bool {
    u64::from(epoch.0.saturating_sub(earlier.0)) >= SKIPPED_EPOCH_COUNT
}

/// Returns an epoch above any that a lost assignment may have shown, but at most `max`.
pub(super) fn far_above(first_epoch: LeaderEpoch, term_max: u64, max: u32) -> LeaderEpoch {
    let skipped = term_max.saturating_add(SKIPPED_EPOCH_COUNT);
    LeaderEpoch(skipped.saturating_add(first_epoch.0.into()).min(max.into()) as u32)
}
