//! Snapshots: a whole image as bytes, so that the older part of the log can be dropped.
//!
//! A snapshot begins with its format version and the feature level, each a u16 (`level.rs`). The fields of [`Snapshot`]
//! follow in the encodings of the native protocol. From level 13 on, a list of [`StoredMirror`] comes next, unless it
//! would be empty. Nothing may follow, and the log's own frame carries the length and the checksum.
//!
//! A snapshot that contradicts itself is rejected, for example if its ids are out of order, if it repeats a name or a
//! partition id, or if it places a partition on a shard that does not exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_protocol::native::{DecodeError, Field, MirrorReport, MirrorState, Reader};
use ouzel_protocol::{
    ClusterId, FeatureLevel, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ReplicaId, SetId, TopicId, structures,
};

use super::record::{PLACEMENT_COUNT_MAX, check_name};
use super::restore_state::DeletedTopic;
use super::{
    BatchLimits, Member, MetadataImage, Move, NodeState, NodeTraits, OwnerId, Partition, ReplicaSet, Tier, Topic, level,
};
use crate::access::Access;
use crate::cluster_settings::{ClusterSettings, NodeOverrides};
use crate::error::{MetadataError, malformed};
use crate::group_settings::ConfiguredGroup;
use crate::limits::{self, NODE_COUNT_MAX};

/// Largest number of topics in a snapshot.
const STORED_TOPIC_COUNT_MAX: usize = limits::with_reserve(limits::TOPIC_COUNT_MAX);

structures! {
    /// The stored part of an image. The rest, such as the indexes and the counts, is derived from it. Nodes,
    /// members, batch limits, topics and tiers are ordered by their ids.
    Snapshot {
        version: MetadataVersion;
        next_partition_id: u64;
        next_producer_id: u64;
        cluster_id: Option<ClusterId>;
        first_leader_epoch: LeaderEpoch;
        changed_settings: ClusterSettings;
        bootstrapped_settings: Option<ClusterSettings>;
        nodes: Vec<StartedNode>;
        members: Vec<Member>;
        /// The position of a set in this list is its id.
        sets: Vec<ReplicaSet>;
        batch_limits: Vec<(NodeId, BatchLimits)>;
        traits: Vec<(NodeId, NodeTraits)>;
        /// The last member of each node that was removed.
        removed: Vec<ReplicaId>;
        topics: Vec<Arc<Topic>>;
        /// The version of the last freeze or cutover of each set.
        set_changes: Vec<(SetId, MetadataVersion)>;
        moves: Vec<(PartitionId, Move)>;
        access: Arc<Access>;
        bucket_owner: Option<OwnerId>;
        /// The latest predecessor comes first.
        predecessors: Vec<ClusterId>;
        tiers: Vec<(PartitionId, Tier)>;
        groups: Vec<ConfiguredGroup>;
        node_overrides: NodeOverrides;
        /// The oldest comes first.
        deleted: Vec<Arc<DeletedTopic>>;
    }

    /// A topic that is a mirror, or was one. It has its own list, because level 12 fixes the layout of a topic.
    StoredMirror, list STORED_TOPIC_COUNT_MAX {
        topic_id: TopicId;
        state: MirrorState;
        report: MirrorReport;
    }

    /// A node that has started at least once.
    StartedNode, list NODE_COUNT_MAX {
        node: NodeId;
        state: NodeState;
    }
}

structures! {
    impl NodeState { incarnation, shards }
    impl Partition, list PLACEMENT_COUNT_MAX {
        partition_id, shard, leader, set, pin, leader_epoch, ownership_epoch
    }
}

/// All fields in their order, except for `mirror`.
impl Field for Topic {
    const BYTES_MIN: usize = TopicId::BYTES_MIN + String::BYTES_MIN + Vec::<Partition>::BYTES_MIN;
    const LIST_MAX: usize = STORED_TOPIC_COUNT_MAX;

    fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        Ok(Self {
            topic_id: reader.read("topic_id")?,
            name: reader.read("name")?,
            replication_factor: reader.read("replication_factor")?,
            has_default_factor: reader.read("has_default_factor")?,
            holder: reader.read("holder")?,
            config: reader.read("config")?,
            partitions: reader.read("partitions")?,
            restore: reader.read("restore")?,
            mirror: None,
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.topic_id.write(out);
        self.name.write(out);
        self.replication_factor.write(out);
        self.has_default_factor.write(out);
        self.holder.write(out);
        self.config.write(out);
        self.partitions.write(out);
        self.restore.write(out);
    }
}

/// The list of changes that lead from nothing to these users, ACLs and quotas.
impl Field for Access {
    const BYTES_MIN: usize = usize::BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let mut access = Self::default();
        for _ in 0..reader.read::<usize>(what)? {
            let start = *reader;
            let change = reader.read(what)?;
            access.apply(&change).map_err(|_| start.invalid(what, "a legal change of users, ACLs or quotas"))?;
        }
        Ok(access)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.as_changes().write(out);
    }
}

impl MetadataImage {
    /// Encodes the image.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        (level::SNAPSHOT_VERSION, self.level()).write(&mut bytes);
        Snapshot::from_image(self).write(&mut bytes);

        let mirrors = self.topics.values().filter_map(|topic| {
            let state = MirrorState::clone(topic.mirror.as_ref()?);
            Some(StoredMirror { topic_id: topic.topic_id, state, report: self.mirror_report(topic.topic_id) })
        });
        let mirrors = Vec::from_iter(mirrors);
        if !mirrors.is_empty() {
            mirrors.write(&mut bytes);
        }
        bytes
    }

    /// Decodes a snapshot that [`Self::encode_snapshot`] wrote.
    ///
    /// # Errors
    /// [`MetadataError::Malformed`]: the bytes are damaged, or a newer version wrote them.
    /// [`MetadataError::LevelTooOld`], [`MetadataError::LevelTooHigh`]: this binary does not support their level.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("metadata snapshot", bytes);
        let level = level::read_from_snapshot(&mut reader)?;
        let snapshot: Snapshot = reader.read("snapshot")?;
        let has_mirrors = level >= FeatureLevel::V0_2 && reader.location().1 < bytes.len();
        let mirrors = if has_mirrors { Some(reader.read("mirrors")?) } else { None };
        reader.finish()?;

        let mut image = snapshot.into_image(level).map_err(|detail| malformed(&reader, detail))?;
        if let Some(mirrors) = mirrors {
            image.load_mirrors(mirrors).map_err(|detail| malformed(&reader, detail))?;
        }
        Ok(image)
    }

    /// Returns the image without its users, ACLs and quotas, and the encoding of these.
    pub fn split_access(&self) -> (Self, Vec<u8>) {
        let mut access = Vec::new();
        self.access.write(&mut access);
        (Self { access: Arc::default(), ..self.clone() }, access)
    }

    /// Joins the two results of [`Self::split_access`].
    ///
    /// # Errors
    /// [`MetadataError::Malformed`]: the bytes are damaged.
    pub fn join_access(&self, access: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("users, ACLs and quotas", access);
        let access = reader.read("access")?;
        reader.finish()?;
        Ok(Self { access, ..self.clone() })
    }
}

impl Snapshot {
    fn from_image(image: &MetadataImage) -> Self {
        Self {
            version: image.version,
            next_partition_id: image.next_partition_id,
            next_producer_id: image.next_producer_id,
            cluster_id: image.cluster_id,
            first_leader_epoch: image.first_leader_epoch,
            changed_settings: image.settings.changed.clone(),
            bootstrapped_settings: image.settings.bootstrapped.clone(),
            nodes: image.nodes().map(|(node, state)| StartedNode { node, state }).collect(),
            members: image.members.values().cloned().collect(),
            sets: image.sets.to_vec(),
            batch_limits: Vec::from_iter(image.batch_limits.of_nodes.clone()),
            traits: Vec::from_iter(image.node_registry.traits.clone()),
            removed: image.node_registry.removed.values().copied().collect(),
            topics: image.topics.values().cloned().collect(),
            set_changes: image.moves.set_changes.iter().map(|(set, version)| (*set, *version)).collect(),
            moves: image.moves().map(|(id, moving)| (id, moving.clone())).collect(),
            access: Arc::clone(&image.access),
            bucket_owner: image.bucket_owner,
            predecessors: image.predecessors.to_vec(),
            tiers: image.tiers().map(|(id, tier)| (id, *tier)).collect(),
            groups: image.groups.values().cloned().collect(),
            node_overrides: image.settings.overrides.clone(),
            deleted: image.deleted.to_vec(),
        }
    }

    /// Builds the image, and checks each part against the parts before it. The error describes the contradiction.
    fn into_image(self, level: FeatureLevel) -> Result<MetadataImage, String> {
        if self.version > limits::METADATA_VERSION_MAX {
            return Err(format!("metadata version {}", self.version));
        }
        if self.next_producer_id > limits::PRODUCER_ID_MAX {
            return Err(format!("next producer id {}", self.next_producer_id));
        }
        if self.first_leader_epoch > limits::FIRST_LEADER_EPOCH_MAX {
            return Err(format!("first leader epoch {}", self.first_leader_epoch));
        }
        if self.cluster_id == Some(ClusterId(0)) {
            return Err("the cluster id is empty".to_owned());
        }

        let mut image = MetadataImage {
            version: self.version,
            raised_level: (level > FeatureLevel::OLDEST).then_some(level),
            next_partition_id: self.next_partition_id,
            next_producer_id: self.next_producer_id,
            cluster_id: self.cluster_id,
            first_leader_epoch: self.first_leader_epoch,
            access: self.access,
            bucket_owner: self.bucket_owner,
            predecessors: self.predecessors.into(),
            deleted: Arc::new(self.deleted),
            ..MetadataImage::default()
        };
        image.change_settings(|sources| {
            sources.changed = self.changed_settings;
            sources.overrides = self.node_overrides;
            sources.bootstrapped = self.bootstrapped_settings;
        });
        image.moves.set_changes = self.set_changes.into_iter().collect();

        image.load_nodes(self.nodes)?;
        image.load_members(self.members, self.sets)?;
        image.load_batch_limits(self.batch_limits)?;
        image.load_node_registry(self.traits, self.removed)?;
        image.load_topics(self.topics)?;
        image.load_moves(self.moves)?;
        image.load_tiers(self.tiers)?;
        image.load_groups(self.groups)?;
        Ok(image)
    }
}

impl MetadataImage {
    fn load_nodes(&mut self, nodes: Vec<StartedNode>) -> Result<(), String> {
        for StartedNode { node, state } in nodes {
            let is_legal = node.0 != u32::MAX && (1..=limits::SHARD_COUNT_MAX).contains(&state.shards);
            if !is_legal || self.nodes.last_key_value().is_some_and(|(last, _)| *last >= node) {
                return Err(format!("node {node} is illegal or out of order"));
            }
            self.nodes.insert(node, state);
        }
        Ok(())
    }

    fn load_members(&mut self, members: Vec<Member>, sets: Vec<ReplicaSet>) -> Result<(), String> {
        let is_single_node = members.is_empty() && sets.is_empty() && !self.shares_settings();
        if is_single_node {
            return Ok(());
        }

        let are_legal = members.is_sorted_by(|a, b| a.id.node() < b.id.node())
            && members.iter().all(|member| member.registration.is_valid());
        self.members = Arc::new(members.into_iter().map(|member| (member.id.node(), member)).collect());
        self.sets = Arc::new(sets);
        if !are_legal || self.set(SetId::METADATA).is_none() || !self.sets().all(|(_, set)| self.is_valid(set)) {
            return Err("members and replica sets contradict each other".to_owned());
        }
        Ok(())
    }

    fn load_batch_limits(&mut self, all: Vec<(NodeId, BatchLimits)>) -> Result<(), String> {
        if !all.is_sorted_by(|a, b| a.0 < b.0) || !all.iter().all(|(node, _)| self.members.contains_key(node)) {
            return Err("the batch limits are out of order or belong to nodes that are not members".to_owned());
        }

        for (node, limits) in all {
            Arc::make_mut(&mut self.batch_limits).set(node, limits);
        }
        Ok(())
    }

    fn load_node_registry(&mut self, traits: Vec<(NodeId, NodeTraits)>, removed: Vec<ReplicaId>) -> Result<(), String> {
        if !traits.iter().all(|(node, _)| self.members.contains_key(node)) {
            return Err("a node with traits is not a member".to_owned());
        }

        let registry = Arc::make_mut(&mut self.node_registry);
        registry.traits.extend(traits);
        registry.removed.extend(removed.into_iter().map(|id| (id.node(), id)));
        Ok(())
    }

    fn load_topics(&mut self, topics: Vec<Arc<Topic>>) -> Result<(), String> {
        let mut partition_ids = BTreeSet::new();
        for mut topic in topics {
            self.check_new_topic(topic.topic_id, &topic.name)?;
            self.check_partitions(&topic, &mut partition_ids)?;
            if topic.restore.as_ref().is_some_and(|restore| !topic.admits_gaps(&restore.gaps)) {
                return Err(format!("the gaps of topic {} are invalid", topic.name));
            }

            let linked = Arc::make_mut(&mut topic);
            linked.config = std::mem::take(&mut linked.config).following(&self.topic_defaults);
            linked.holder = self.shares.interned(&linked.holder);

            self.count_in(&topic.partitions);
            self.shares.add(&topic.holder, topic.share());
            self.index.add(topic.topic_id, topic.partition_ids());
            self.names.insert_mut(Arc::from(&*topic.name), topic.topic_id);
            self.topics.insert_mut(topic.topic_id, topic);
        }
        Ok(())
    }

    fn check_new_topic(&self, topic_id: TopicId, name: &str) -> Result<(), String> {
        check_name(name)?;
        if self.topics.last().is_some_and(|(last, _)| *last >= topic_id) {
            return Err(format!("topic {topic_id} is out of order"));
        }
        if self.names.contains_key(name) {
            return Err(format!("topic name {name} appears twice"));
        }
        Ok(())
    }

    /// Checks the partitions of a topic, and adds their ids to those that are already `taken`.
    fn check_partitions(&self, topic: &Topic, taken: &mut BTreeSet<PartitionId>) -> Result<(), String> {
        if topic.partitions.is_empty() {
            return Err(format!("topic {} has no partition", topic.name));
        }

        for &Partition { partition_id, shard, leader, set, leader_epoch, .. } in &topic.partitions {
            let is_placed = self.has_shard(leader, shard) && self.admits(set, leader, shard);
            let is_new = taken.insert(partition_id) && partition_id.0 < self.next_partition_id;
            if !is_placed || !is_new || leader_epoch.0 > limits::LEADER_EPOCH_MAX {
                return Err(format!("partition {partition_id} of topic {} is invalid", topic.name));
            }
        }
        Ok(())
    }

    fn load_moves(&mut self, moves: Vec<(PartitionId, Move)>) -> Result<(), String> {
        for (id, moving) in moves {
            if !self.is_possible(id, &moving) {
                return Err(format!("the move of partition {id} is invalid"));
            }
            self.moves.put(id, moving);
        }
        Ok(())
    }

    fn load_tiers(&mut self, tiers: Vec<(PartitionId, Tier)>) -> Result<(), String> {
        for (id, tier) in tiers {
            if self.tiers.last().is_some_and(|(last, _)| *last >= id) || self.apply_tiers(&[(id, tier)]).is_err() {
                return Err(format!("the tier of partition {id} is invalid or out of order"));
            }
        }
        Ok(())
    }

    fn load_mirrors(&mut self, mirrors: Vec<StoredMirror>) -> Result<(), String> {
        if mirrors.is_empty() || !mirrors.is_sorted_by(|a, b| a.topic_id < b.topic_id) {
            return Err("the list of mirrors is empty or out of order".to_owned());
        }

        for StoredMirror { topic_id, state, report } in mirrors {
            self.apply_mirror_states(&[(topic_id, state)]).map_err(|error| error.to_string())?;
            self.apply_mirror_reports(&[(topic_id, report)]).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn load_groups(&mut self, groups: Vec<ConfiguredGroup>) -> Result<(), String> {
        for group in groups {
            if !self.is_new(&group) {
                return Err(format!("group {:?} appears twice, or has no settings", group.id));
            }
            self.apply_group(&group).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::Incarnation;
    use ouzel_protocol::holders::Holder;

    use super::*;
    use crate::metadata::Command;

    fn sample() -> MetadataImage {
        let mut image = MetadataImage::new();
        let create = |name: &str, topic_id, partitions| Command::CreateTopic {
            name: name.to_owned(),
            topic_id: TopicId(topic_id),
            partitions,
            replication_factor: 1,
            configs: vec![("ouzel.durability".to_owned(), "written".to_owned())],
            holder: Holder::named(&name.to_uppercase()),
        };
        let start = |incarnation, shards| Command::NodeStarted {
            node: NodeId(0),
            incarnation: Incarnation(incarnation),
            shards,
        };
        let ids = Command::AllocateProducerIds { count: 1000 };
        let configs = [("log.retention.ms", "1s"), ("num.partitions", "6")];
        let configs = configs.map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
        let cluster = Command::AlterCluster { configs: configs.to_vec() };
        let name = Command::NameCluster { cluster_id: ClusterId(0x3344) };
        for command in [name, start(1, 2), create("b", 9, 1), create("a", 0x1122, 2), start(2, 1), ids, cluster] {
            let record = image.propose(command).expect("legal");
            image.apply(&record).expect("fits");
        }
        image
    }

    const GOLDEN: &str = "0900 0c00 \
        0700000000000000 0300000000000000 e803000000000000 01 44330000000000000000000000000000 00000000 \
        01000000 0c00 726574656e74696f6e2e6d73 0400 31303030 01000000 0e00 6e756d2e706172746974696f6e73 0100 36 00 \
        01000000 00000000 0200000000000000 0100 \
        00000000 00000000 00000000 00000000 00000000 \
        02000000 \
        09000000000000000000000000000000 0100 62 0100 00 0100 42 \
        01000000 1000 6f757a656c2e6475726162696c697479 0700 7772697474656e \
        01000000 0000000000000000 0000 01 00000000 00 00 01000000 00000000 00 \
        22110000000000000000000000000000 0100 61 0100 00 0100 41 \
        01000000 1000 6f757a656c2e6475726162696c697479 0700 7772697474656e \
        02000000 0100000000000000 0000 01 00000000 00 00 01000000 01000000 \
                 0200000000000000 0000 01 00000000 00 00 01000000 00000000 00 \
        00000000 00000000 00000000 00 00000000 00000000 00000000 \
        00000000 00000000 00000000 00000000";

    #[test]
    fn a_snapshot_has_the_golden_bytes_and_reads_back() {
        let image = sample();
        image.assert_invariants();
        let digits: Vec<u32> = GOLDEN.chars().filter_map(|digit| digit.to_digit(16)).collect();
        let golden: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect();
        assert_eq!(image.encode_snapshot(), golden);
        assert_eq!(MetadataImage::decode_snapshot(&golden), Ok(image));
    }

    #[test]
    fn flipping_any_bit_cutting_or_padding_never_panics_and_never_yields_a_broken_image() {
        let image = sample();
        let bytes = image.encode_snapshot();
        for at in 0..bytes.len() {
            assert!(MetadataImage::decode_snapshot(&bytes[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << bit;
                if let Ok(other) = MetadataImage::decode_snapshot(&damaged) {
                    other.assert_invariants();
                    assert_ne!(other, image, "bit {bit} of byte {at} means nothing");
                }
            }
        }
        let mut padded = bytes;
        padded.push(0);
        assert!(MetadataImage::decode_snapshot(&padded).is_err());
    }
}
