//! The metadata of a cluster as one value: topics, partitions with their leaders and shards, settings and nodes.
//!
//! Owns the image and its queries. The image changes in one way only. `propose` checks a command, assigns ids and
//! shards, and returns a record without changing anything. The caller makes the record durable. `apply` then changes
//! the image and decides nothing more. Shard 0 has the live image; other shards have published copies. Maps that grow
//! with the cluster are persistent: a clone costs the same for one topic and for 60,000, and so does a change of one
//! topic. Never does I/O and never draws an id at random: topic ids are part of the command.

mod apply;
mod assignment;
mod batch_limits;
mod bucket_owner;
mod cluster;
#[cfg(test)]
mod cluster_tests;
mod command;
mod configured_groups;
mod counts;
mod declared;
mod deleted_topics;
mod disposition;
mod entry;
mod factor;
mod footprint;
mod index;
pub mod internal;
mod level;
mod mirror_problems;
mod mirrors;
mod moves;
mod node_overrides;
mod node_registry;
mod node_traits;
mod owner_id;
mod pin;
mod placement;
mod propose;
mod record;
mod restore;
mod restore_state;
mod sets;
mod setting_levels;
mod setting_lists;
mod settings;
mod shares;
mod snapshot;
mod succession;
mod tier;
mod tiers;

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MirrorReport, MirrorState};
use ouzel_protocol::{
    ClusterId, FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, PartitionId, PartitionIndex,
    ProducerId, SetId, ShardIndex, TopicId,
};
use rpds::RedBlackTreeMapSync;

use self::batch_limits::MemberLimits;
use self::counts::Counts;
use self::index::Index;
use self::moves::Moves;
use self::node_traits::NodeRegistry;
use self::restore_state::DeletedTopic;
use self::settings::Sources;
use self::shares::Shares;
use crate::access::Access;
use crate::group_settings::{ConfiguredGroup, GroupSettings};
use crate::limits;
use crate::topic_config::{ConfigWarning, TopicConfig};

pub use batch_limits::{BatchLimits, LargestBatch};
pub use cluster::{Member, Registration, ReplicaSet};
pub use command::Command;
pub use declared::DeclaredReplicas;
pub use disposition::ReplicaDisposition;
pub use entry::{decode_entry, encode_entry};
pub use factor::{NodesDue, replica_count};
pub use moves::{Cause, Move, MoveRecord, Phase, ReplicaAssignment};
pub use node_traits::{Decommission, NodeTraits};
pub use owner_id::OwnerId;
pub use pin::Pin;
pub use record::{Placement, Record, ShardMove};
pub use restore_state::{FinalOffset, Restore, RestoreStart};
pub(crate) use sets::{Groups, rotation};
pub use settings::DifferingSetting;
pub use succession::{LogEnd, counters_may_be_lost, follows_loss};
pub use tier::{ChunkEntry, ChunkId, Tier, TierChange, TierStep};

/// All metadata at one version. Equal images respond to the same command with the same record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataImage {
    version: MetadataVersion,
    /// `None` at the oldest level.
    raised_level: Option<FeatureLevel>,
    cluster_id: Option<ClusterId>,
    next_partition_id: u64,
    next_producer_id: u64,
    /// The leader epoch at which new partitions start: above every epoch of every deleted topic, up to
    /// [`limits::FIRST_LEADER_EPOCH_MAX`]. There is one number for the cluster, because a name that is never used again
    /// must cost nothing.
    first_leader_epoch: LeaderEpoch,
    settings: Arc<Sources>,
    /// The defaults of topic settings that follow from `settings`.
    topic_defaults: Arc<TopicConfig>,
    /// The settings of every group that has no entry in `groups`. Their rules follow from `settings`.
    group_defaults: Arc<GroupSettings>,
    nodes: BTreeMap<NodeId, NodeState>,
    topics: RedBlackTreeMapSync<TopicId, Arc<Topic>>,
    names: RedBlackTreeMapSync<Arc<str>, TopicId>,
    /// The most recently deleted topics, the oldest first.
    deleted: Arc<Vec<Arc<DeletedTopic>>>,
    groups: RedBlackTreeMapSync<Arc<str>, ConfiguredGroup>,
    index: Index,
    moves: Moves,
    tiers: RedBlackTreeMapSync<PartitionId, Tier>,
    /// The latest report of each mirror, unless that is empty.
    mirror_reports: RedBlackTreeMapSync<TopicId, MirrorReport>,
    bucket_owner: Option<OwnerId>,
    predecessors: Arc<[ClusterId]>,
    /// Number of partitions by leader and shard.
    shard_sizes: Counts<(NodeId, ShardIndex)>,
    pub(crate) shares: Shares,
    members: Arc<BTreeMap<NodeId, Member>>,
    node_registry: Arc<NodeRegistry>,
    batch_limits: Arc<MemberLimits>,
    /// The replica sets by their ids. A retired one has no nodes.
    sets: Arc<Vec<ReplicaSet>>,
    /// Number of partitions by replica set.
    set_sizes: Counts<SetId>,
    access: Arc<Access>,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Number of the node's latest start. Only its journals of this incarnation count.
    pub incarnation: Incarnation,
    /// Number of its shards.
    pub shards: u16,
}

/// A topic and its partitions. Partition `i` has index `i`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct Topic {
    /// Id, drawn at creation and never reused. A topic that is created again under its old name has another id.
    pub topic_id: TopicId,
    /// Name, unique among existing topics.
    pub name: String,
    /// The replication factor as it was declared, from 1 to 5. Unpinned partitions get its [`replica_count`].
    pub replication_factor: u16,
    /// Set if nobody has named the factor. It then rises when the cluster grows.
    pub has_default_factor: bool,
    /// The client that has created the topic. Unknown for the topics of the broker.
    pub holder: Holder,
    pub config: TopicConfig,
    pub partitions: Vec<Partition>,
    /// `None` unless a restore from a backup has created the topic.
    pub restore: Option<Arc<Restore>>,
    /// `None` unless the topic is a mirror, or was promoted from one.
    pub mirror: Option<Arc<MirrorState>>,
}

/// One partition of a topic. A replicated one has no leader here, and shard 0: its replica set elects the leader, and
/// adds its terms to the leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Storage id: unique in the cluster and never reused (rule J6).
    pub partition_id: PartitionId,
    /// The leader's shard that owns the partition. In a cluster it is a slot, which is read modulo the node's shards.
    pub shard: ShardIndex,
    /// The leading node, if there is one.
    pub leader: Option<NodeId>,
    /// Number that rises with every new leader and with every start of the leader (rule J10).
    pub leader_epoch: LeaderEpoch,
    /// Number that rises whenever another shard takes over (rule J7).
    pub ownership_epoch: u32,
    /// The replica set; `None` if the leader has the only replica.
    pub set: Option<SetId>,
    /// Whether a client has chosen its nodes.
    pub pin: Pin,
}

impl Partition {
    /// Returns whether a client has chosen the partition's nodes, so that only a drain or a reassignment moves it.
    pub fn is_pinned(&self) -> bool {
        self.pin != Pin::Unpinned
    }
}

impl Topic {
    /// Returns a warning for each setting of the topic that ouzel does not obey as written.
    pub fn warnings(&self) -> Vec<ConfigWarning> {
        self.config.warnings(replica_count(self.replication_factor))
    }

    fn partition_ids(&self) -> impl Iterator<Item = PartitionId> {
        self.partitions.iter().map(|partition| partition.partition_id)
    }

    /// Returns the partition at `index`.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(index.0 as usize)
    }

    /// Returns the partitions with their indexes.
    pub fn indexed(&self) -> impl Iterator<Item = (PartitionIndex, &Partition)> {
        (0u32..).map(PartitionIndex).zip(&self.partitions)
    }
}

impl MetadataImage {
    /// Creates the image of a new cluster.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of records that were applied to reach this image.
    pub fn version(&self) -> MetadataVersion {
        self.version
    }

    /// Returns the feature level of the cluster.
    pub fn level(&self) -> FeatureLevel {
        self.raised_level.unwrap_or(FeatureLevel::OLDEST)
    }

    /// Returns whether a node without a token must not run.
    pub fn needs_token(&self) -> bool {
        self.access.is_enforced() || (self.access.is_token_required() && !self.members.is_empty())
    }

    /// Returns the users, ACLs and quotas.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Returns the id of the cluster; `None` before its first start.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Returns the largest batch of the cluster; `None` for a single node, and until a member has reported its limits.
    pub fn largest_batch(&self) -> Option<LargestBatch> {
        self.batch_limits.largest
    }

    /// Returns the limits that a member has reported last.
    pub fn batch_limits(&self, node: NodeId) -> Option<BatchLimits> {
        self.batch_limits.of_nodes.get(&node).copied()
    }

    /// Returns the state of `node`; `None` if it has never started.
    pub fn node(&self, node: NodeId) -> Option<NodeState> {
        self.nodes.get(&node).copied()
    }

    /// Returns all nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, NodeState)> {
        self.nodes.iter().map(|(node, state)| (*node, *state))
    }

    /// Returns the members of the cluster by node. A single node without a listener for peers has none.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// Returns the replica set with this id, unless it is retired.
    pub fn set(&self, id: SetId) -> Option<&ReplicaSet> {
        self.sets.get(id.0 as usize).filter(|set| !set.nodes.is_empty())
    }

    /// Returns whether a replica set has ended.
    pub fn is_retired(&self, id: SetId) -> bool {
        self.sets.get(id.0 as usize).is_some_and(|set| set.nodes.is_empty())
    }

    /// Returns all replica sets, that of the metadata first.
    pub fn sets(&self) -> impl Iterator<Item = (SetId, &ReplicaSet)> {
        (0..).map(SetId).zip(self.sets.iter()).filter(|(_, set)| !set.nodes.is_empty())
    }

    /// Returns the number of partitions in a replica set.
    pub fn set_size(&self, id: SetId) -> usize {
        self.set_sizes.get(id)
    }

    /// Returns the nodes that store a partition of this image, the preferred leader first.
    pub fn replicas<'a>(&'a self, partition: &'a Partition) -> &'a [NodeId] {
        partition.set.and_then(|id| self.set(id)).map_or(partition.leader.as_slice(), |set| &set.nodes)
    }

    /// Returns the shard that stores a partition of this image on a node that runs `shards` shards.
    pub fn shard_on(&self, partition: &Partition, node: NodeId, shards: u16) -> Option<ShardIndex> {
        self.replicas(partition).contains(&node).then(|| ShardIndex(self.slot(partition) % shards))
    }

    /// Returns the number that selects the shard of a partition on each node.
    pub fn slot(&self, partition: &Partition) -> u16 {
        partition.set.and_then(|id| self.set(id)).map_or(partition.shard.0, |set| set.slot)
    }

    /// Returns the key under which a partition without replicas is counted.
    fn shard_of(&self, partition: &Partition) -> Option<(NodeId, ShardIndex)> {
        let leader = partition.leader?;
        Some((leader, ShardIndex(partition.shard.0 % self.nodes[&leader].shards)))
    }

    /// Returns whether a partition without replicas can have this leader and this shard.
    fn has_shard(&self, leader: Option<NodeId>, shard: ShardIndex) -> bool {
        let slots = |state: NodeState| if self.members.is_empty() { state.shards } else { limits::SHARD_COUNT_MAX };
        leader.is_none_or(|leader| self.node(leader).is_some_and(|state| shard.0 < slots(state)))
    }

    /// Returns whether a partition can be in this set, or in none. A replicated partition has no leader, and shard 0.
    fn admits(&self, set: Option<SetId>, leader: Option<NodeId>, shard: ShardIndex) -> bool {
        set.is_none_or(|id| id != SetId::METADATA && self.set(id).is_some() && leader.is_none() && shard.0 == 0)
    }

    /// Returns whether a replica set has nodes, all of them members and none twice.
    fn is_valid(&self, set: &ReplicaSet) -> bool {
        let known = self.members.keys().filter(|node| set.nodes.contains(node)).count();
        known > 0 && known == set.nodes.len() && set.slot < limits::SHARD_COUNT_MAX
    }

    /// Returns the incarnation for the next start of `node`. After the last possible incarnation it stays the same, and
    /// the start is refused.
    pub fn next_incarnation(&self, node: NodeId) -> Incarnation {
        Incarnation(self.node(node).map_or(0, |state| state.incarnation.0).saturating_add(1))
    }

    /// Returns the topic with this id.
    pub fn topic(&self, topic_id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&topic_id)
    }

    /// Returns the topic with this name.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.names.get(name).and_then(|topic_id| self.topics.get(topic_id))
    }

    /// Returns all topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.names.values().filter_map(|topic_id| self.topics.get(topic_id))
    }

    /// Returns one partition of a topic.
    pub fn partition(&self, topic_id: TopicId, index: PartitionIndex) -> Option<&Partition> {
        self.topics.get(&topic_id)?.partition(index)
    }

    /// Returns the partition with this storage id.
    pub fn locate(&self, id: PartitionId) -> Option<(&Arc<Topic>, PartitionIndex, &Partition)> {
        let (topic_id, index) = self.index.find(id)?;
        let topic = self.topics.get(&topic_id)?;
        Some((topic, index, topic.partition(index).filter(|partition| partition.partition_id == id)?))
    }

    /// Returns every partition of every topic, ordered by topic id and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> {
        self.topics.values().flat_map(|topic| topic.indexed().map(move |(index, partition)| (topic, index, partition)))
    }

    /// Returns the number of partitions in all topics.
    pub fn partition_count(&self) -> usize {
        self.shares.total.partition_count
    }

    /// Returns the next storage id. Every lower id that no partition has belongs to a dropped partition (rule J6).
    pub fn next_partition_id(&self) -> PartitionId {
        PartitionId(self.next_partition_id)
    }

    /// Returns the leader epoch at which new partitions start. It is above every epoch of every deleted topic, up to
    /// [`limits::FIRST_LEADER_EPOCH_MAX`].
    pub fn first_leader_epoch(&self) -> LeaderEpoch {
        self.first_leader_epoch
    }

    /// Returns the number of partitions that a shard of a node leads.
    pub fn partition_count_on(&self, node: NodeId, shard: ShardIndex) -> usize {
        self.shard_sizes.get((node, shard))
    }

    /// Returns the next id for an idempotent producer. Every lower id is taken.
    pub fn next_producer_id(&self) -> ProducerId {
        ProducerId(self.next_producer_id)
    }

    /// Panics if the image contradicts itself. This is always our own bug, never a caller's fault.
    pub fn assert_invariants(&self) {
        assert_eq!(self.names.size(), self.topics.size(), "one name a topic");
        let mut ids = std::collections::BTreeSet::new();
        let mut shard_sizes = Counts::default();
        for (name, topic_id) in &self.names {
            let topic = self.topics.get(topic_id).expect("every name leads to a topic");
            assert_eq!(
                (&*topic.name, topic.topic_id),
                (&**name, *topic_id),
                "a topic stands under its own name and id"
            );
            assert!(!topic.partitions.is_empty(), "topic {name} has no partition");
            for partition in &topic.partitions {
                assert!(ids.insert(partition.partition_id), "partition id {} is used twice", partition.partition_id);
                assert!(partition.partition_id.0 < self.next_partition_id, "partition id from the future");
                let id = partition.partition_id;
                assert!(self.has_shard(partition.leader, partition.shard), "partition {id} lies on no shard");
                assert_eq!(self.locate(id).map(|(.., found)| found), Some(partition), "the index has each partition");
                self.shard_of(partition).into_iter().for_each(|shard| shard_sizes.raise(shard));
            }
        }
        assert!(self.moves().all(|(id, moving)| self.is_possible(id, moving)), "moves fit their partitions");
        assert!(self.tiers().all(|(id, tier)| ids.contains(&id) && tier.is_valid()), "tiers fit their partitions");
        let has_state = |topic_id| self.topic(topic_id).is_some_and(|topic| topic.mirror.is_some());
        assert!(self.mirror_reports.keys().copied().all(has_state), "only mirrors have reports");
        let mut shares = Shares::default();
        self.topics.values().for_each(|topic| shares.add(&topic.holder, topic.share()));
        self.groups.values().for_each(|group| shares.add(&group.holder, group.share()));
        assert_eq!(shares, self.shares, "topics and groups are counted by holder");
        assert_eq!(shard_sizes, self.shard_sizes, "partitions are counted by shard");
        assert!(self.first_leader_epoch <= limits::FIRST_LEADER_EPOCH_MAX, "new partitions leave room for starts");
    }
}
