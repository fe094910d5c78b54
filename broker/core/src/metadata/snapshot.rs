//! Snapshots: a whole image as bytes, so that the older part of the log can be dropped.
//!
//! Layout, little-endian (the log's own frame carries length and checksum):
//!
//! | Field | Type |
//! |---|---|
//! | 9, feature level | u16, u16 |
//! | 8, batch limits | u16, u32 x (node u32, two limits as in a record); only if a member has reported them |
//! | version | u16: 7 with the settings of a bootstrap node, 6 with members only, otherwise 5 |
//! | metadata version, next partition id, next producer id | u64, u64, u64 |
//! | cluster id | u128, 0 while there is none |
//! | first leader epoch | u32 |
//! | topic defaults, partitions of a new topic | configs, u32 with 0 for not set; only in versions 5 and 6, below level 10 |
//! | changed settings | as in a record; only in versions 5 and 6, from feature level 10 on |
//! | changed settings, settings of the bootstrap node | each as in a record; only in version 7 |
//! | nodes | u32 x (node u32, incarnation u64, shards u16) |
//! | members, replica sets | u32 x member, u32 x set (`cluster.rs`); from version 6 on |
//! | topics | u32 x topic, in the order of their ids |
//! | topic | topic id u128, name text, replication factor u16, configs, partitions u32 x partition |
//! | partition | partition id u64, shard u16, leader u32, leader epoch u32, ownership epoch u32 |
//! | topics with the default factor, removed members | u32 x topic id, u32 x replica id |
//! | traits, changes of sets, moves | u32 x (node, traits), u32 x (set, version), u32 x (partition id, move) |
//! | users, ACLs, quotas | u32 x change (`access/change.rs`) |
//! | owner of the bucket | optional u128; from feature level 10 on |
//! | predecessors | u32 x cluster id; from feature level 10 on |
//! | tiers | u32 x (partition id, tier), see `tier.rs`; from feature level 10 on |
//! | groups with settings | u32 x group, as in a record; from feature level 11 on |
//! | holders of topics | u32 x (holder text, u32 x topic id); only if a topic has one |
//!
//! `record.rs` describes text, configs and leader. A snapshot that contradicts itself is refused: ids out of order, a
//! repeated name or partition id, a partition on a shard that does not exist. Nothing may follow the last field.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{FeatureLevel, NodeId, PartitionId, ReplicaId, SetId, TopicId};

use super::batch_limits::BatchLimits;
use super::cluster::Member;
use super::record::{
    Placement, read_cluster_id, read_config, read_holder, read_name, read_placement, read_settings,
    read_topic_defaults, write_config, write_placement, write_settings, write_topic_defaults,
};
use super::tiers::{read_tiers, write_tiers};
use super::{MetadataImage, NodeState, NodeTraits, Partition, Topic, level};
use crate::access::Access;
use crate::error::{MetadataError, malformed};
use crate::limits;

/// The version of the limits of batches. A snapshot of another version follows them.
const VERSION_OF_LIMITS: u16 = 8;
const VERSION: u16 = 7;
const VERSION_WITHOUT_BOOTSTRAP_NODE: u16 = 6;
const VERSION_WITHOUT_MEMBERS: u16 = 5;
const NODE_BYTES: usize = 14;
const TOPIC_BYTES_MIN: usize = 28;
const PARTITION_BYTES: usize = 22;

impl MetadataImage {
    /// Encodes the image.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        (level::SNAPSHOT_VERSION, self.level()).write(out);
        if !self.batch_limits.of_nodes.is_empty() {
            VERSION_OF_LIMITS.write(out);
            Vec::from_iter(self.batch_limits.of_nodes.clone()).write(out);
        }
        let version = match self.settings.bootstrapped {
            Some(_) => VERSION,
            None if self.members.is_empty() => VERSION_WITHOUT_MEMBERS,
            None => VERSION_WITHOUT_BOOTSTRAP_NODE,
        };
        version.write(out);
        self.version().write(out);
        self.next_partition_id.write(out);
        self.next_producer_id.write(out);
        self.cluster_id.map_or(0, |cluster_id| cluster_id.0).write(out);
        self.first_leader_epoch.write(out);
        match &self.settings.bootstrapped {
            Some(bootstrapped) => {
                [&self.settings.changed, bootstrapped].into_iter().for_each(|one| write_settings(one, out))
            }
            None if self.level() >= FeatureLevel::TIERS => write_settings(&self.settings.changed, out),
            None => write_topic_defaults(&self.settings.changed, out),
        }
        self.nodes.len().write(out);
        for (node, state) in self.nodes() {
            node.write(out);
            state.incarnation.write(out);
            state.shards.write(out);
        }
        if version > VERSION_WITHOUT_MEMBERS {
            self.members.values().cloned().collect::<Vec<_>>().write(out);
            self.sets.write(out);
        }
        self.topics.size().write(out);
        for topic in self.topics.values() {
            topic.topic_id.write(out);
            topic.name.write(out);
            topic.replication_factor.write(out);
            write_config(&topic.config, out);
            topic.partitions.len().write(out);
            for partition in &topic.partitions {
                let Partition { partition_id, shard, leader, set, is_pinned, .. } = *partition;
                write_placement(&Placement { partition_id, shard, leader, set, is_pinned }, out);
                partition.leader_epoch.write(out);
                partition.ownership_epoch.write(out);
            }
        }
        write_moves(self, out);
        self.access.as_changes().write(out);
        self.write_bucket_owner(out);
        if self.level() >= FeatureLevel::TIERS {
            self.predecessors.to_vec().write(out);
        }
        write_tiers(self, out);
        self.write_groups(out);
        write_holders(self, out);
        bytes
    }

    /// Returns the image without its users, ACLs and quotas, and the encoding of these.
    pub fn split_access(&self) -> (Self, Vec<u8>) {
        let mut access = Vec::new();
        self.access.as_changes().write(&mut access);
        (Self { access: Arc::default(), ..self.clone() }, access)
    }

    /// Joins the two results of [`Self::split_access`].
    ///
    /// # Errors
    /// [`MetadataError::Malformed`]: the bytes are damaged.
    pub fn join_access(&self, access: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("users, ACLs and quotas", access);
        let access = Arc::new(read_access(&mut reader)?);
        reader.finish()?;
        Ok(Self { access, ..self.clone() })
    }

    /// Decodes a snapshot that [`Self::encode_snapshot`] wrote.
    ///
    /// # Errors
    /// [`MetadataError::Malformed`]: the bytes are damaged, or a newer version wrote them.
    /// [`MetadataError::LevelTooOld`], [`MetadataError::LevelTooHigh`]: this binary does not support their level.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("metadata snapshot", bytes);
        let level = level::read_from_snapshot(&mut reader)?;
        let (batch_limits, version) = match reader.read("version")? {
            VERSION_OF_LIMITS => (reader.read("batch limits")?, reader.read("version")?),
            version => (Vec::new(), version),
        };
        if !(VERSION_WITHOUT_MEMBERS..=VERSION).contains(&version) {
            return Err(malformed(&reader, format!("expected version {VERSION}, got {version}")));
        }
        let mut image = Self {
            version: reader.read("metadata version")?,
            next_partition_id: reader.read("next partition id")?,
            next_producer_id: reader.read("next producer id")?,
            cluster_id: read_cluster_id(&mut reader)?,
            first_leader_epoch: reader.read("first leader epoch")?,
            raised_level: (level > FeatureLevel::OLDEST).then_some(level),
            ..Self::default()
        };
        if image.next_producer_id > limits::PRODUCER_ID_MAX {
            return Err(malformed(&reader, format!("next producer id {}", image.next_producer_id)));
        }
        if image.first_leader_epoch > limits::FIRST_LEADER_EPOCH_MAX {
            return Err(malformed(&reader, format!("first leader epoch {}", image.first_leader_epoch)));
        }
        if version > VERSION_WITHOUT_BOOTSTRAP_NODE {
            let changed = read_settings(&mut reader)?;
            let bootstrapped = read_settings(&mut reader)?;
            image.change_settings(|sources| (sources.changed, sources.bootstrapped) = (changed, Some(bootstrapped)));
        } else {
            let read = if level >= FeatureLevel::TIERS { read_settings } else { read_topic_defaults };
            let changed = read(&mut reader)?;
            image.change_settings(|sources| sources.changed = changed);
        }
        read_nodes(&mut reader, &mut image)?;
        if version > VERSION_WITHOUT_MEMBERS {
            read_members(&mut reader, &mut image)?;
        }
        set_batch_limits(&reader, &mut image, batch_limits)?;
        let count = reader.count("topics", TOPIC_BYTES_MIN, limits::with_reserve(limits::TOPIC_COUNT_MAX))?;
        let mut partition_ids = BTreeSet::new();
        for _ in 0..count {
            let topic = read_topic(&mut reader, &image, &mut partition_ids)?;
            if image.topics.last().is_some_and(|(last, _)| *last >= topic.topic_id) {
                return Err(malformed(&reader, format!("topic {} is out of order", topic.topic_id)));
            }
            if image.names.contains_key(&*topic.name) {
                return Err(malformed(&reader, format!("topic name {} appears twice", topic.name)));
            }
            image.count_in(&topic.partitions);
            image.index.add(topic.topic_id, topic.partition_ids());
            image.names.insert_mut(Arc::from(&*topic.name), topic.topic_id);
            image.topics.insert_mut(topic.topic_id, Arc::new(topic));
        }
        read_moves(&mut reader, &mut image)?;
        image.access = Arc::new(read_access(&mut reader)?);
        image.read_bucket_owner(&mut reader)?;
        if level >= FeatureLevel::TIERS {
            image.predecessors = reader.read::<Vec<_>>("predecessors")?.into();
        }
        read_tiers(&mut reader, &mut image)?;
        image.read_groups(&mut reader)?;
        if reader.location().1 < bytes.len() {
            read_holders(&mut reader, &mut image)?;
        }
        image.topics.values().for_each(|topic| image.shares.add(&topic.holder, topic.share()));
        reader.finish()?;
        Ok(image)
    }
}

/// Writes the moves, and the state from which they are planned.
fn write_moves(image: &MetadataImage, out: &mut Vec<u8>) {
    let with_default = image.topics.values().filter(|topic| topic.has_default_factor);
    Vec::from_iter(with_default.map(|topic| topic.topic_id)).write(out);
    Vec::from_iter(image.node_registry.removed.values().copied()).write(out);
    Vec::from_iter(image.node_registry.traits.clone()).write(out);
    Vec::from_iter(image.moves.set_changes.iter().map(|(set, version)| (*set, *version))).write(out);
    Vec::from_iter(image.moves().map(|(id, moving)| (id, moving.clone()))).write(out);
}

fn read_moves(reader: &mut Reader<'_>, image: &mut MetadataImage) -> Result<(), MetadataError> {
    for topic_id in reader.read::<Vec<TopicId>>("topics with the default factor")? {
        let topic = image.topics.get_mut(&topic_id).ok_or_else(|| malformed(reader, "the topic does not exist"))?;
        Arc::make_mut(topic).has_default_factor = true;
    }
    let removed: Vec<ReplicaId> = reader.read("removed members")?;
    let node_registry = Arc::make_mut(&mut image.node_registry);
    node_registry.removed.extend(removed.into_iter().map(|id| (id.node(), id)));
    node_registry.traits.extend(reader.read::<Vec<(NodeId, NodeTraits)>>("traits")?);
    if !node_registry.traits.keys().all(|node| image.members.contains_key(node)) {
        return Err(malformed(reader, "a node with traits is not a member"));
    }
    for (set, version) in reader.read::<Vec<_>>("changes of sets")? {
        image.moves.set_changes.insert_mut(set, version);
    }
    for (id, moving) in reader.read::<Vec<_>>("moves")? {
        if !image.is_possible(id, &moving) {
            return Err(malformed(reader, format!("the move of partition {id} is invalid")));
        }
        image.moves.put(id, moving);
    }
    Ok(())
}

fn write_holders(image: &MetadataImage, out: &mut Vec<u8>) {
    let mut by_holder = BTreeMap::<Holder, Vec<TopicId>>::new();
    for topic in image.topics.values().filter(|topic| topic.holder != Holder::UNKNOWN) {
        by_holder.entry(topic.holder.clone()).or_default().push(topic.topic_id);
    }
    if !by_holder.is_empty() {
        Vec::from_iter(by_holder).write(out);
    }
}

fn read_holders(reader: &mut Reader<'_>, image: &mut MetadataImage) -> Result<(), MetadataError> {
    let count: usize = reader.read("holders")?;
    if count == 0 {
        return Err(malformed(reader, "the list of holders is empty"));
    }
    for _ in 0..count {
        let holder = read_holder(reader)?;
        for topic_id in reader.read::<Vec<TopicId>>("topics of a holder")? {
            let topic = image.topics.get_mut(&topic_id).ok_or_else(|| malformed(reader, "the topic does not exist"))?;
            Arc::make_mut(topic).holder = holder.clone();
        }
    }
    Ok(())
}

fn read_access(reader: &mut Reader<'_>) -> Result<Access, MetadataError> {
    let mut access = Access::default();
    for _ in 0..reader.read::<usize>("changes of access")? {
        let change = reader.read("change of access")?;
        access.apply(&change).map_err(|refusal| malformed(reader, refusal.to_string()))?;
    }
    Ok(access)
}

fn set_batch_limits(
    reader: &Reader<'_>,
    image: &mut MetadataImage,
    all: Vec<(NodeId, BatchLimits)>,
) -> Result<(), MetadataError> {
    if !all.is_sorted_by(|a, b| a.0 < b.0) || !all.iter().all(|(node, _)| image.members.contains_key(node)) {
        return Err(malformed(reader, "the batch limits are out of order or belong to nodes that are not members"));
    }
    all.into_iter().for_each(|(node, limits)| Arc::make_mut(&mut image.batch_limits).set(node, limits));
    Ok(())
}

fn read_nodes(reader: &mut Reader<'_>, image: &mut MetadataImage) -> Result<(), MetadataError> {
    for _ in 0..reader.count("nodes", NODE_BYTES, limits::NODE_COUNT_MAX)? {
        let node: NodeId = reader.read("node")?;
        let state = NodeState { incarnation: reader.read("incarnation")?, shards: reader.read("shards")? };
        let is_legal = node.0 != u32::MAX && (1..=limits::SHARD_COUNT_MAX).contains(&state.shards);
        if !is_legal || image.nodes.last_key_value().is_some_and(|(last, _)| *last >= node) {
            return Err(malformed(reader, format!("node {node} is illegal or out of order")));
        }
        image.nodes.insert(node, state);
    }
    Ok(())
}

fn read_members(reader: &mut Reader<'_>, image: &mut MetadataImage) -> Result<(), MetadataError> {
    let members: Vec<Member> = reader.read("members")?;
    let are_sound = members.is_sorted_by(|a, b| a.id.node() < b.id.node())
        && members.iter().all(|member| member.registration.is_sound());
    image.members = Arc::new(members.into_iter().map(|member| (member.id.node(), member)).collect());
    image.sets = Arc::new(reader.read("replica sets")?);
    if !are_sound || image.set(SetId::METADATA).is_none() || !image.sets().all(|(_, set)| image.is_sound(set)) {
        return Err(malformed(reader, "members and replica sets contradict each other"));
    }
    Ok(())
}

fn read_topic(
    reader: &mut Reader<'_>,
    image: &MetadataImage,
    partition_ids: &mut BTreeSet<PartitionId>,
) -> Result<Topic, MetadataError> {
    let topic_id = reader.read("topic id")?;
    let name = read_name(reader)?;
    let replication_factor = reader.read("replication factor")?;
    let config = read_config(reader)?.following(&image.topic_defaults);
    let count = reader.count("partitions", PARTITION_BYTES, limits::TOPIC_PARTITION_COUNT_MAX as usize)?;
    if count == 0 {
        return Err(malformed(reader, format!("topic {name} has no partition")));
    }
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        let Placement { partition_id, shard, leader, set, is_pinned } = read_placement(reader)?;
        let partition = Partition {
            partition_id,
            shard,
            leader,
            set,
            is_pinned,
            leader_epoch: reader.read("leader epoch")?,
            ownership_epoch: reader.read("ownership epoch")?,
        };
        let is_placed = image.has_shard(leader, shard)
            && image.admits(set, leader)
            && partition.leader_epoch.0 <= limits::LEADER_EPOCH_MAX;
        let is_new = partition_ids.insert(partition.partition_id);
        if !is_placed || !is_new || partition.partition_id.0 >= image.next_partition_id {
            return Err(malformed(reader, format!("partition {} of topic {name} is invalid", partition.partition_id)));
        }
        partitions.push(partition);
    }
    Ok(Topic {
        topic_id,
        name,
        replication_factor,
        has_default_factor: false,
        holder: Holder::UNKNOWN,
        config,
        partitions,
    })
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{ClusterId, Incarnation};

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
            holder: Holder::UNKNOWN,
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

    const GOLDEN: &str = "0900 0500 \
        0500 0700000000000000 0300000000000000 e803000000000000 44330000000000000000000000000000 00000000 \
        01000000 0c00 726574656e74696f6e2e6d73 0400 31303030 06000000 \
        01000000 00000000 0200000000000000 0100 \
        02000000 \
        09000000000000000000000000000000 0100 62 0100 \
        01000000 1000 6f757a656c2e6475726162696c697479 0700 7772697474656e \
        01000000 0000000000000000 0000 00000000 01000000 00000000 \
        22110000000000000000000000000000 0100 61 0100 \
        01000000 1000 6f757a656c2e6475726162696c697479 0700 7772697474656e \
        02000000 0100000000000000 0000 00000000 01000000 01000000 \
                 0200000000000000 0000 00000000 01000000 00000000 \
        00000000 00000000 00000000 00000000 00000000 00000000";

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
    fn a_snapshot_below_the_oldest_level_is_refused_with_its_level() {
        let too_old = |level| Err(MetadataError::LevelTooOld { level: FeatureLevel(level) });
        let mut bytes = sample().encode_snapshot();
        bytes[2] = 4;
        assert_eq!(MetadataImage::decode_snapshot(&bytes), too_old(4));
        assert_eq!(MetadataImage::decode_snapshot(&bytes[4..]), too_old(1));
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
