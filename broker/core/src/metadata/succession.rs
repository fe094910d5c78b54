//! The metadata of a new cluster that continues an old one, and the epochs that follow a loss.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::{
    ClusterId, DirectoryId, Incarnation, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId, ReplicaId, SetId,
    ShardIndex,
};

use super::{Member, MetadataImage, NodeState, Partition, Pin, Registration, ReplicaSet, TierStep};
use crate::limits::{
    FIRST_LEADER_EPOCH_MAX, LEADER_EPOCH_MAX, PARTITION_ID_MAX, RESTORE_INCARNATION_COUNT, RESTORE_TERM_COUNT,
};

/// Epochs that lost nodes may have used without the knowledge of the others.
const SKIPPED_EPOCH_COUNT: u64 = 100_000;
/// Unclean elections, and partition ids, that the old cluster may have had without the knowledge of the survivors.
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
            raised_level: self.raised_level,
            cluster_id: Some(cluster_id),
            next_partition_id: self.next_partition_id.saturating_add(SKIPPED_ID_COUNT).min(PARTITION_ID_MAX),
            first_leader_epoch: raised(self.first_leader_epoch, FIRST_LEADER_EPOCH_MAX.0),
            nodes: survivors.keys().map(|node| (*node, unstarted)).collect(),
            names: self.names.clone(),
            group_defaults: Arc::clone(&self.group_defaults),
            groups: self.groups.clone(),
            index: self.index.clone(),
            shares: self.shares.clone(),
            access: Arc::clone(&self.access),
            tiers: self.tiers.clone(),
            mirror_reports: self.mirror_reports.clone(),
            ..Self::default()
        };
        if self.tiers().any(|(_, tier)| !tier.is_empty()) {
            next.predecessors = self.cluster_id.iter().chain(self.predecessors()).copied().collect();
        }
        if survivors.len() > 1 {
            next.found_with(survivors);
        }

        for mut topic in self.topics().cloned() {
            let changed = Arc::make_mut(&mut topic);
            for partition in &mut changed.partitions {
                let leader_epoch = raised(partition.leader_epoch, LEADER_EPOCH_MAX);
                let shard = ShardIndex(if survivors.len() > 1 { self.slot(partition) } else { 0 });
                let leader = Some(assignment(partition.partition_id));
                *partition = Partition { shard, leader, leader_epoch, set: None, pin: Pin::Unpinned, ..*partition };
            }
            if changed.has_default_factor {
                changed.replication_factor = 1;
            }
            next.count_in(&topic.partitions);
            next.topics.insert_mut(topic.topic_id, topic);
        }
        // Otherwise a node with another configuration could delete records, committed offsets or backups.
        next.change_settings(|sources| sources.changed = self.settings_in_force());
        next
    }

    /// Returns the metadata of the single node that continues a backup with this image. `cuts` has the log start and
    /// the leader epoch that clients saw for each partition.
    #[must_use]
    pub fn restored(
        &self,
        cluster_id: ClusterId,
        node: NodeId,
        cuts: impl IntoIterator<Item = (PartitionId, Offset, LeaderEpoch)>,
    ) -> Self {
        let mut at_cut = self.clone();
        let mut term_max = 0;
        for (id, start, epoch) in cuts {
            let first_epoch = self.locate(id).map_or(epoch, |(.., partition)| partition.leader_epoch);
            term_max = epoch.0.saturating_sub(first_epoch.0).max(term_max);
            if let Some(tier) = self.tier(id).and_then(|tier| tier.after(TierStep::Delete { start })) {
                at_cut.tiers.insert_mut(id, tier);
            }
        }

        let unregistered = Registration { directory_id: DirectoryId(0), rack: None, endpoints: Vec::new() };
        at_cut.successor(cluster_id, (self.version, term_max.into()), &BTreeMap::from([(node, unregistered)]), |_| node)
    }

    /// Returns the earlier clusters under whose ids the bucket may have chunks of these tiers, the latest one first.
    pub fn predecessors(&self) -> &[ClusterId] {
        &self.predecessors
    }

    /// Returns whether this is the result of a recovery, and has no start of a node yet.
    pub fn is_just_recovered(&self) -> bool {
        self.nodes.values().map(|state| state.incarnation).max() == Some(Incarnation(0))
    }

    /// Skips the partition ids, and the epochs of the node's only replicas, that the cluster may have used after its
    /// backup. Does nothing unless the start of `node` has skipped incarnations since `before`, as a restore does.
    pub(super) fn skip_after_restore(&mut self, node: NodeId, before: NodeState) {
        let skipped = self.nodes[&node].incarnation.0 - before.incarnation.0;
        if skipped < RESTORE_INCARNATION_COUNT / 2 {
            return;
        }

        self.next_partition_id = self.next_partition_id.saturating_add(SKIPPED_ID_COUNT).min(PARTITION_ID_MAX);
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
}

/// Returns whether an unclean election or a recovery lies between two first epochs of a partition. As many elections
/// look the same.
pub fn follows_loss(epoch: LeaderEpoch, earlier: LeaderEpoch) -> bool {
    u64::from(epoch.0.saturating_sub(earlier.0)) >= SKIPPED_EPOCH_COUNT
}

/// Returns whether records may have been lost since a batch of epoch `last`, or from a log that is empty. `led` has the
/// current leader epoch.
///
/// Unlike [`LogEnd::of`], this needs no regular appends, but a few hundred elections look like a restore. That suits a
/// counter for which skipping is harmless (rule R3).
pub fn counters_may_be_lost(led: &Partition, last: Option<LeaderEpoch>) -> bool {
    match last {
        Some(last) => u64::from(led.leader_epoch.0.abs_diff(last.0)) >= RESTORE_TERM_COUNT / 2,
        // The whole partition may have been created after the backup that this cluster continues.
        None => led.partition_id.0 >= SKIPPED_ID_COUNT || u64::from(led.leader_epoch.0) >= SKIPPED_EPOCH_COUNT / 2,
    }
}

/// Returns an epoch above any that a lost assignment may have shown, but at most `max`.
pub(super) fn far_above(first_epoch: LeaderEpoch, term_max: u64, max: u32) -> LeaderEpoch {
    let skipped = term_max.saturating_add(SKIPPED_EPOCH_COUNT);
    LeaderEpoch(skipped.saturating_add(first_epoch.0.into()).min(max.into()) as u32)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::TopicId;
    use ouzel_protocol::holders::Holder;

    use super::*;
    use crate::{ChunkEntry, ChunkId, ClusterKey, ClusterSettings, Command, Record, Tier};

    const ID: PartitionId = PartitionId(0);

    fn change(image: &mut MetadataImage, command: Command) {
        let record = Record::decode(&image.propose(command).unwrap().encode()).unwrap();
        image.apply(&record).unwrap();
    }

    fn stored(image: &MetadataImage) -> MetadataImage {
        MetadataImage::decode_snapshot(&image.encode_snapshot()).unwrap()
    }

    fn single_node() -> MetadataImage {
        let mut image = MetadataImage::new();
        let name = "orders".to_owned();
        for command in [
            Command::NameCluster { cluster_id: ClusterId(1) },
            Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 },
            Command::CreateTopic {
                name,
                topic_id: TopicId(9),
                partitions: 1,
                replication_factor: 1,
                configs: vec![],
                holder: Holder::UNKNOWN,
            },
        ] {
            change(&mut image, command);
        }
        image
    }

    #[test]
    fn a_restore_keeps_the_configuration_of_a_single_node_until_it_is_changed() {
        let key = ClusterKey::OffsetsRetentionMinutes;
        let mut settings = ClusterSettings::default();
        settings.set(key.name(), Some("99999")).unwrap();
        settings.set("log.retention.ms", Some("-1")).unwrap();
        let mut old = single_node();
        old.set_node_settings(settings.clone());

        let mut new = stored(&stored(&old.with_own_settings()).restored(ClusterId(2), NodeId(7), []));
        assert_eq!((new.changed_settings().entries(), new.predecessors()), (settings.entries(), &[][..]));
        change(&mut new, Command::AlterCluster { configs: vec![(key.name().to_owned(), Some("5".to_owned()))] });
        assert_eq!(new.setting(key), 5);
    }

    #[test]
    fn a_restore_keeps_the_settings_of_groups() {
        let mut old = single_node();
        let changes = vec![("ouzel.share.order".to_owned(), Some("key".to_owned()))];
        change(&mut old, Command::AlterGroupSettings { group: "mail".to_owned(), changes, holder: Holder::UNKNOWN });

        let new = stored(&old).restored(ClusterId(2), NodeId(7), []);
        new.assert_invariants();
        assert!(stored(&new).group_rules("mail").share.is_ordered_by_key);
    }

    #[test]
    fn a_restore_keeps_the_tiers_from_the_cut_on_and_names_the_clusters_of_their_chunks() {
        let end = Offset(10);
        let newest = ChunkEntry {
            id: ChunkId(1),
            base: Offset::ZERO,
            end,
            bytes: 2,
            footer_position: 1,
            max_timestamp: 0,
            uploaded_ms: 0,
            last_epoch: LeaderEpoch(0),
        };
        let tier = Tier { end, newest: Some(newest), ..Tier::default() };
        let mut first = single_node();
        first.apply(&Record::TiersChanged { tiers: vec![(ID, tier)] }).unwrap();

        let epoch = LeaderEpoch(5_000_000);
        let second = first.restored(ClusterId(2), NodeId(7), [(ID, Offset(4), epoch)]);
        second.assert_invariants();
        assert_eq!(second.tier(ID), Some(&Tier { start: Offset(4), ..tier }));
        assert!(follows_loss(second.locate(ID).unwrap().2.leader_epoch, epoch));

        let mut third = stored(&second.restored(ClusterId(3), NodeId(0), []));
        assert_eq!(third.predecessors(), [ClusterId(2), ClusterId(1)]);
        change(&mut third, Command::ForgetPredecessors);
        assert_eq!(third.predecessors(), []);
    }
}
