//! Records: the committed changes from which every image is rebuilt, and their bytes in the metadata log.
//!
//! Layout, little-endian, version 2 (the log's own frame carries length and checksum):
//!
//! | Field | Type | Meaning |
//! |---|---|---|
//! | version | u16 | 2 |
//! | kind | u8 | 1 node started, 2 topic created, 3 topic deleted, 4 topic altered, 5 producer ids taken, 6 cluster named, 9 node registered, 10 replica sets created, 11 batch limits set, 12 settings bootstrapped, 13 cluster configured, 14 level raised, 15 factor set, 16 node altered, 17 node removed, 18 moves, 19 access altered, 20 topic created by a holder, 21 tiers changed, 22 predecessors forgotten, 23 bucket owner set, 24 group configured; 7 is an entry of several records, and 8 is unused |
//! | node, incarnation, shards, moves | u32, u64, u16, u32 x (partition id u64, shard u16) | kind 1 |
//! | topic id, name, replication factor, configs, leader epoch, partitions | u128, text, u16, configs, u32, placements | kind 2 |
//! | topic id | u128 | kind 3 |
//! | topic id, configs, leader epoch, added partitions | u128, configs, u32, placements | kind 4 |
//! | first, count | u64, u32 | kind 5 |
//! | cluster id | u128, not 0 | kind 6 |
//! | member | see `cluster.rs` | kind 9 |
//! | replica sets | u32 x set, see `cluster.rs` | kind 10 |
//! | node, largest batch of its memory and of its journal | u32, u32, u32 | kind 11 |
//! | topic defaults, other settings | configs, configs | kinds 12 and 13 |
//! | feature level | u16 | kind 14 |
//! | topic id, factor | u128, u16 | kind 15 |
//! | node, traits | u32, see `node_traits.rs` | kind 16 |
//! | node | u32 | kind 17 |
//! | step | see `moves.rs` | kind 18 |
//! | change | see `access/change.rs` | kind 19 |
//! | the fields of kind 2, holder | as above, text | kind 20 |
//! | tiers | u32 x (partition id u64, tier), see `tier.rs` | kind 21 |
//! | owner | u128 | kind 23 |
//! | group, holder, all its settings | text, text, configs | kind 24 |
//!
//! text = u16 length and UTF-8. configs = u32 x (key text, value text), all overrides of the topic. placements = u32 x
//! (partition id u64, shard u16, leader u32 with `u32::MAX` for none). In the placement of a replicated partition, the
//! shard is `u16::MAX`, and the replica set stands in place of the leader. Bit 14 of the shard is inverted for a pinned
//! partition, and the replication factor 0 stands for the default. Nothing may follow the last field.

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{Field, Reader, write_text};
use ouzel_protocol::{
    ClusterId, FeatureLevel, Incarnation, LeaderEpoch, NodeId, PartitionId, ProducerId, SetId, ShardIndex, TopicId,
};

use super::batch_limits::BatchLimits;
use super::cluster::{Member, ReplicaSet};
use super::owner_id::OwnerId;
use super::{MoveRecord, NodeTraits, Tier, level};
use crate::access::AccessChange;
use crate::cluster_settings::{ClusterKey, ClusterSettings};
use crate::error::{MetadataError, malformed};
use crate::group_settings::{ConfiguredGroup, GroupSetting, GroupSettings};
use crate::limits;
use crate::topic_config::TopicConfig;

/// The version that this code writes.
pub(super) const VERSION: u16 = 2;
const NODE_STARTED: u8 = 1;
const TOPIC_CREATED: u8 = 2;
const TOPIC_DELETED: u8 = 3;
const TOPIC_ALTERED: u8 = 4;
const PRODUCER_IDS_TAKEN: u8 = 5;
const CLUSTER_NAMED: u8 = 6;
/// The kind of an entry of several records (`entry.rs`). No record has it.
pub(super) const SEVERAL: u8 = 7;
const NODE_REGISTERED: u8 = 9;
const SETS_CREATED: u8 = 10;
const BATCH_LIMITS_SET: u8 = 11;
const SETTINGS_BOOTSTRAPPED: u8 = 12;
const CLUSTER_CONFIGURED: u8 = 13;
pub(super) const LEVEL_RAISED: u8 = 14;
const FACTOR_SET: u8 = 15;
const NODE_ALTERED: u8 = 16;
const NODE_REMOVED: u8 = 17;
const MOVED: u8 = 18;
const ACCESS_ALTERED: u8 = 19;
const HELD_TOPIC_CREATED: u8 = 20;
const TIERS_CHANGED: u8 = 21;
const PREDECESSORS_FORGOTTEN: u8 = 22;
const BUCKET_OWNER_SET: u8 = 23;
const GROUP_CONFIGURED: u8 = 24;
const PINNED: u16 = 1 << 14;
const REPLICATED: ShardIndex = ShardIndex(u16::MAX);
const NO_NODE: u32 = u32::MAX;
const MOVE_BYTES: usize = 10;
const PLACEMENT_BYTES: usize = 14;
const CONFIG_BYTES_MIN: usize = 4;

/// A committed change of the metadata. It is complete, so that applying it decides nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum Record {
    /// A node has started. Every partition that it leads gets the next leader epoch. `moves` has the partitions that
    /// move to another shard with this start.
    NodeStarted { node: NodeId, incarnation: Incarnation, shards: u16, moves: Vec<ShardMove> },
    /// A topic was created.
    TopicCreated {
        topic_id: TopicId,
        name: String,
        /// 0 if nobody has named it. The partitions show it then.
        replication_factor: u16,
        config: TopicConfig,
        /// Leader epoch of its partitions: above every epoch that a deleted topic of the same name had.
        leader_epoch: LeaderEpoch,
        partitions: Vec<Placement>,
        holder: Holder,
    },
    /// A topic and its partitions were deleted.
    TopicDeleted { topic_id: TopicId },
    /// The settings of a topic were changed, or partitions were added to it.
    TopicAltered {
        topic_id: TopicId,
        /// All settings of the topic after the change.
        config: TopicConfig,
        /// Leader epoch of the added partitions.
        leader_epoch: LeaderEpoch,
        /// Partitions that were added behind the last one.
        added: Vec<Placement>,
    },
    /// A block of ids was taken for idempotent producers. These ids are never given out again.
    ProducerIdBlock { first: ProducerId, count: u32 },
    /// The cluster got its id, which never changes.
    ClusterNamed { cluster_id: ClusterId },
    /// Settings of the cluster were changed. `settings` has all changes so far.
    ClusterConfigured { settings: ClusterSettings },
    /// The configuration of the bootstrap node became that of all nodes.
    SettingsBootstrapped { settings: ClusterSettings },
    /// A node has joined the cluster, or has other addresses or another data directory.
    NodeRegistered { member: Member },
    /// Replica sets were added. They get the next ids.
    SetsCreated { sets: Vec<ReplicaSet> },
    /// The settings of a member allow other batches than before.
    BatchLimitsSet { node: NodeId, limits: BatchLimits },
    /// The cluster uses the formats and messages of this level from now on.
    LevelRaised { level: FeatureLevel },
    /// The replication factor of a topic was named.
    FactorSet { topic_id: TopicId, factor: u16 },
    /// A member has other traits.
    NodeAltered { node: NodeId, traits: NodeTraits },
    /// A node is no member any more.
    NodeRemoved { node: NodeId },
    /// Moves have taken a step.
    Moved(MoveRecord),
    /// Users, ACLs or quotas were changed.
    AccessAltered { change: AccessChange },
    /// Partitions have other tiers.
    TiersChanged { tiers: Vec<(PartitionId, Tier)> },
    /// All chunks of the tiers are under the cluster's own id.
    PredecessorsForgotten,
    /// The cluster writes to its bucket under another id.
    BucketOwnerSet { owner: OwnerId },
    /// A group has other settings, or none any more.
    GroupConfigured { group: ConfiguredGroup },
}

/// The id, shard and leader of a new partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct Placement {
    pub partition_id: PartitionId,
    /// Shard of the leader that owns the partition.
    pub shard: ShardIndex,
    pub leader: Option<NodeId>,
    pub set: Option<SetId>,
    pub is_pinned: bool,
}

/// A move of a partition to another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShardMove {
    pub partition_id: PartitionId,
    pub shard: ShardIndex,
}

impl Record {
    /// Returns the id of the topic that the record changes; `None` if it changes something else.
    pub fn topic_id(&self) -> Option<TopicId> {
        match self {
            Self::TopicCreated { topic_id, .. }
            | Self::TopicDeleted { topic_id }
            | Self::FactorSet { topic_id, .. }
            | Self::TopicAltered { topic_id, .. } => Some(*topic_id),
            Self::NodeStarted { .. }
            | Self::ProducerIdBlock { .. }
            | Self::ClusterNamed { .. }
            | Self::NodeRegistered { .. }
            | Self::SetsCreated { .. }
            | Self::BatchLimitsSet { .. }
            | Self::SettingsBootstrapped { .. }
            | Self::LevelRaised { .. }
            | Self::NodeAltered { .. }
            | Self::NodeRemoved { .. }
            | Self::Moved(_)
            | Self::TiersChanged { .. }
            | Self::PredecessorsForgotten
            | Self::BucketOwnerSet { .. }
            | Self::GroupConfigured { .. }
            | Self::AccessAltered { .. }
            | Self::ClusterConfigured { .. } => None,
        }
    }

    /// Returns whether the record changes settings of the cluster, which concern every topic.
    pub fn changes_settings(&self) -> bool {
        matches!(self, Self::ClusterConfigured { .. } | Self::SettingsBootstrapped { .. })
    }

    /// Encodes the record for the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        VERSION.write(out);
        match self {
            Self::NodeStarted { node, incarnation, shards, moves } => {
                NODE_STARTED.write(out);
                node.write(out);
                incarnation.write(out);
                shards.write(out);
                moves.len().write(out);
                for entry in moves {
                    entry.partition_id.write(out);
                    entry.shard.write(out);
                }
            }
            Self::TopicCreated { topic_id, name, replication_factor, config, leader_epoch, partitions, holder } => {
                let is_held = *holder != Holder::UNKNOWN;
                out.push(if is_held { HELD_TOPIC_CREATED } else { TOPIC_CREATED });
                topic_id.write(out);
                name.write(out);
                replication_factor.write(out);
                write_config(config, out);
                leader_epoch.write(out);
                write_placements(partitions, out);
                if is_held {
                    holder.write(out);
                }
            }
            Self::TopicDeleted { topic_id } => {
                TOPIC_DELETED.write(out);
                topic_id.write(out);
            }
            Self::TopicAltered { topic_id, config, leader_epoch, added } => {
                TOPIC_ALTERED.write(out);
                topic_id.write(out);
                write_config(config, out);
                leader_epoch.write(out);
                write_placements(added, out);
            }
            Self::ProducerIdBlock { first, count } => {
                PRODUCER_IDS_TAKEN.write(out);
                first.write(out);
                count.write(out);
            }
            Self::NodeRegistered { member } => {
                NODE_REGISTERED.write(out);
                member.write(out);
            }
            Self::BatchLimitsSet { node, limits } => {
                BATCH_LIMITS_SET.write(out);
                (*node, *limits).write(out);
            }
            Self::SetsCreated { sets } => {
                SETS_CREATED.write(out);
                sets.write(out);
            }
            Self::ClusterNamed { cluster_id } => {
                CLUSTER_NAMED.write(out);
                cluster_id.0.write(out);
            }
            Self::ClusterConfigured { settings } => {
                CLUSTER_CONFIGURED.write(out);
                write_settings(settings, out);
            }
            Self::SettingsBootstrapped { settings } => {
                SETTINGS_BOOTSTRAPPED.write(out);
                write_settings(settings, out);
            }
            Self::LevelRaised { level } => (LEVEL_RAISED, *level).write(out),
            Self::FactorSet { topic_id, factor } => (FACTOR_SET, (*topic_id, *factor)).write(out),
            Self::NodeAltered { node, traits } => (NODE_ALTERED, (*node, *traits)).write(out),
            Self::NodeRemoved { node } => (NODE_REMOVED, *node).write(out),
            Self::Moved(step) => {
                MOVED.write(out);
                step.write(out);
            }
            Self::PredecessorsForgotten => PREDECESSORS_FORGOTTEN.write(out),
            Self::BucketOwnerSet { owner } => (BUCKET_OWNER_SET, *owner).write(out),
            Self::GroupConfigured { group } => {
                GROUP_CONFIGURED.write(out);
                group.write(out);
            }
            Self::TiersChanged { tiers } => {
                TIERS_CHANGED.write(out);
                tiers.write(out);
            }
            Self::AccessAltered { change } => {
                ACCESS_ALTERED.write(out);
                change.write(out);
            }
        }
        bytes
    }

    /// Decodes a record that [`Self::encode`] wrote.
    ///
    /// # Errors
    /// [`MetadataError::Malformed`]: the bytes are damaged, or a newer version wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("metadata record", bytes);
        let version: u16 = reader.read("version")?;
        if version != VERSION {
            return Err(malformed(&reader, format!("expected version {VERSION}, got {version}")));
        }
        let record = match reader.read::<u8>("kind")? {
            NODE_STARTED => {
                let node: NodeId = reader.read("node")?;
                let incarnation = reader.read("incarnation")?;
                let shards: u16 = reader.read("shards")?;
                let count = reader.count("moves", MOVE_BYTES, limits::with_reserve(limits::PARTITION_COUNT_MAX))?;
                let mut moves = Vec::with_capacity(count);
                for _ in 0..count {
                    moves.push(ShardMove { partition_id: reader.read("partition id")?, shard: reader.read("shard")? });
                }
                if node.0 == NO_NODE || shards > limits::SHARD_COUNT_MAX {
                    return Err(malformed(&reader, format!("node {node} with {shards} shards is invalid")));
                }
                Self::NodeStarted { node, incarnation, shards, moves }
            }
            kind @ (TOPIC_CREATED | HELD_TOPIC_CREATED) => Self::TopicCreated {
                topic_id: reader.read("topic id")?,
                name: read_name(&mut reader)?,
                replication_factor: reader.read("replication factor")?,
                config: read_config(&mut reader)?,
                leader_epoch: reader.read("leader epoch")?,
                partitions: read_placements(&mut reader)?,
                holder: if kind == TOPIC_CREATED { Holder::UNKNOWN } else { read_holder(&mut reader)? },
            },
            TOPIC_DELETED => Self::TopicDeleted { topic_id: reader.read("topic id")? },
            TOPIC_ALTERED => Self::TopicAltered {
                topic_id: reader.read("topic id")?,
                config: read_config(&mut reader)?,
                leader_epoch: reader.read("leader epoch")?,
                added: read_placements(&mut reader)?,
            },
            PRODUCER_IDS_TAKEN => {
                Self::ProducerIdBlock { first: reader.read("first producer id")?, count: reader.read("count")? }
            }
            CLUSTER_NAMED => match read_cluster_id(&mut reader)? {
                Some(cluster_id) => Self::ClusterNamed { cluster_id },
                None => return Err(malformed(&reader, "the cluster id is empty")),
            },
            CLUSTER_CONFIGURED => Self::ClusterConfigured { settings: read_settings(&mut reader)? },
            SETTINGS_BOOTSTRAPPED => Self::SettingsBootstrapped { settings: read_settings(&mut reader)? },
            NODE_REGISTERED => Self::NodeRegistered { member: reader.read("member")? },
            BATCH_LIMITS_SET => Self::BatchLimitsSet { node: reader.read("node")?, limits: reader.read("limits")? },
            SETS_CREATED => Self::SetsCreated { sets: reader.read("replica sets")? },
            LEVEL_RAISED => Self::LevelRaised { level: level::read(&mut reader)? },
            FACTOR_SET => Self::FactorSet { topic_id: reader.read("topic id")?, factor: reader.read("factor")? },
            NODE_ALTERED => Self::NodeAltered { node: reader.read("node")?, traits: reader.read("traits")? },
            NODE_REMOVED => Self::NodeRemoved { node: reader.read("node")? },
            MOVED => Self::Moved(reader.read("step of moves")?),
            ACCESS_ALTERED => Self::AccessAltered { change: reader.read("change of access")? },
            TIERS_CHANGED => Self::TiersChanged { tiers: reader.read("tiers")? },
            PREDECESSORS_FORGOTTEN => Self::PredecessorsForgotten,
            BUCKET_OWNER_SET => Self::BucketOwnerSet { owner: reader.read("owner")? },
            GROUP_CONFIGURED => Self::GroupConfigured { group: ConfiguredGroup::read(&mut reader)? },
            kind => return Err(malformed(&reader, format!("unknown kind {kind}"))),
        };
        reader.finish()?;
        Ok(record)
    }
}

impl ConfiguredGroup {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        write_text(&self.id, out);
        self.holder.write(out);
        write_pairs(self.settings.values(), out);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, MetadataError> {
        let id = reader.text("group id", limits::GROUP_ID_BYTES_MAX)?.into();
        let holder = reader.read("holder")?;
        let mut values = Vec::new();
        for _ in 0..reader.count("settings", CONFIG_BYTES_MIN, GroupSetting::ALL.len())? {
            let name = reader.text("name of a setting", limits::CONFIG_TEXT_BYTES_MAX)?;
            values.push((name, Some(reader.text("value of a setting", limits::CONFIG_TEXT_BYTES_MAX)?)));
        }
        let settings = GroupSettings::unset().changed(values).map_err(|why| malformed(reader, why.to_string()))?;
        Ok(Self { id, holder, settings })
    }
}

pub(super) fn read_name(reader: &mut Reader<'_>) -> Result<String, MetadataError> {
    let name = reader.text("topic name", limits::TOPIC_NAME_BYTES_MAX)?;
    match ouzel_protocol::check_topic_name(name) {
        Ok(()) => Ok(name.to_owned()),
        Err(refusal) => Err(malformed(reader, format!("illegal topic name {name:?}: {refusal}"))),
    }
}

/// Reads a holder. An unknown one is never written.
pub(super) fn read_holder(reader: &mut Reader<'_>) -> Result<Holder, MetadataError> {
    let holder: Holder = reader.read("holder")?;
    if holder == Holder::UNKNOWN { Err(malformed(reader, "the holder has no name")) } else { Ok(holder) }
}

pub(super) fn write_config(config: &TopicConfig, out: &mut Vec<u8>) {
    write_pairs(config.overrides(), out);
}

fn write_pairs<'a>(pairs: impl ExactSizeIterator<Item = (&'static str, &'a str)>, out: &mut Vec<u8>) {
    pairs.len().write(out);
    for (key, value) in pairs {
        write_text(key, out);
        write_text(value, out);
    }
}

pub(super) fn read_config(reader: &mut Reader<'_>) -> Result<TopicConfig, MetadataError> {
    let count = reader.count("configs", CONFIG_BYTES_MIN, limits::CONFIG_ENTRY_COUNT_MAX)?;
    let mut config = TopicConfig::default();
    for _ in 0..count {
        let key = reader.text("config key", limits::CONFIG_TEXT_BYTES_MAX)?;
        let value = reader.text("config value", limits::CONFIG_LIST_BYTES_MAX)?;
        config.set(key, Some(value)).map_err(|refusal| malformed(reader, refusal.to_string()))?;
    }
    Ok(config)
}

/// Writes the defaults of topic settings, and then the other values in the same layout.
pub(super) fn write_settings(settings: &ClusterSettings, out: &mut Vec<u8>) {
    write_config(&settings.topics, out);
    settings.numbers.len().write(out);
    for (key, value) in &settings.numbers {
        write_text(key.name(), out);
        write_text(&key.text(*value), out);
    }
}

pub(super) fn read_settings(reader: &mut Reader<'_>) -> Result<ClusterSettings, MetadataError> {
    const PAIR_BYTES_MIN: usize = 4;
    let mut settings = ClusterSettings::of_topics(read_config(reader)?);
    for _ in 0..reader.count("settings", PAIR_BYTES_MIN, ClusterKey::ALL.len())? {
        let name = reader.text("name of a setting", limits::CONFIG_TEXT_BYTES_MAX)?;
        let text = reader.text("value of a setting", limits::CONFIG_TEXT_BYTES_MAX)?;
        settings.set(name, Some(text)).map_err(|refusal| malformed(reader, refusal.to_string()))?;
    }
    Ok(settings)
}

/// Reads the id of a cluster, where 0 stands for `None`. No cluster has the id 0.
pub(super) fn read_cluster_id(reader: &mut Reader<'_>) -> Result<Option<ClusterId>, MetadataError> {
    Ok(match reader.read::<u128>("cluster id")? {
        0 => None,
        cluster_id => Some(ClusterId(cluster_id)),
    })
}

pub(super) fn write_placement(placement: &Placement, out: &mut Vec<u8>) {
    placement.partition_id.write(out);
    let (shard, number) = match placement.set {
        Some(set) => (REPLICATED, set.0),
        None => (placement.shard, placement.leader.map_or(NO_NODE, |leader| leader.0)),
    };
    (if placement.is_pinned { shard.0 ^ PINNED } else { shard.0 }, number).write(out);
}

pub(super) fn read_placement(reader: &mut Reader<'_>) -> Result<Placement, MetadataError> {
    let partition_id = reader.read("partition id")?;
    let stored: u16 = reader.read("shard")?;
    let number = reader.read("leader")?;
    // Without a pin, the two highest bits are equal.
    let is_pinned = (stored ^ stored >> 1) & PINNED != 0;
    let (shard, leader, set) = match ShardIndex(if is_pinned { stored ^ PINNED } else { stored }) {
        REPLICATED => (ShardIndex(0), None, Some(SetId(number))),
        shard => (shard, (number != NO_NODE).then_some(NodeId(number)), None),
    };
    Ok(Placement { partition_id, shard, leader, set, is_pinned })
}

fn write_placements(placements: &[Placement], out: &mut Vec<u8>) {
    placements.len().write(out);
    placements.iter().for_each(|placement| write_placement(placement, out));
}

fn read_placements(reader: &mut Reader<'_>) -> Result<Vec<Placement>, MetadataError> {
    let count = reader.count("partitions", PLACEMENT_BYTES, limits::TOPIC_PARTITION_COUNT_MAX as usize)?;
    (0..count).map(|_| read_placement(reader)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<(Record, &'static str)> {
        let placement = Placement {
            partition_id: PartitionId(5),
            shard: ShardIndex(1),
            leader: Some(NodeId(3)),
            set: None,
            is_pinned: false,
        };
        let config = TopicConfig::from_entries([("segment.bytes", "1048576")]).expect("legal");
        let settings = GroupSettings::unset().changed([("ouzel.share.order", Some("key"))]).expect("legal");
        vec![
            (
                Record::NodeStarted {
                    node: NodeId(3),
                    incarnation: Incarnation(2),
                    shards: 4,
                    moves: vec![ShardMove { partition_id: PartitionId(5), shard: ShardIndex(1) }],
                },
                "0200 01 03000000 0200000000000000 0400 01000000 0500000000000000 0100",
            ),
            (
                Record::TopicCreated {
                    topic_id: TopicId(0x1122),
                    name: "ab".to_owned(),
                    replication_factor: 1,
                    config,
                    leader_epoch: LeaderEpoch(6),
                    partitions: vec![placement, Placement { leader: None, ..placement }],
                    holder: Holder::UNKNOWN,
                },
                "0200 02 22110000000000000000000000000000 0200 6162 0100 \
                 01000000 0d00 7365676d656e742e6279746573 0700 31303438353736 \
                 06000000 02000000 0500000000000000 0100 03000000 0500000000000000 0100 ffffffff",
            ),
            (Record::TopicDeleted { topic_id: TopicId(0x1122) }, "0200 03 22110000000000000000000000000000"),
            (
                Record::TopicAltered {
                    topic_id: TopicId(0x1122),
                    config: TopicConfig::default(),
                    leader_epoch: LeaderEpoch(6),
                    added: vec![placement],
                },
                "0200 04 22110000000000000000000000000000 00000000 06000000 01000000 0500000000000000 0100 03000000",
            ),
            (Record::ProducerIdBlock { first: ProducerId(0x3e8), count: 1000 }, "0200 05 e803000000000000 e8030000"),
            (Record::ClusterNamed { cluster_id: ClusterId(0x1122) }, "0200 06 22110000000000000000000000000000"),
            (
                Record::GroupConfigured {
                    group: ConfiguredGroup { id: "g".into(), holder: Holder::named("h"), settings },
                },
                "0200 18 0100 67 0100 68 01000000 1100 6f757a656c2e73686172652e6f72646572 0300 6b6579",
            ),
        ]
    }

    fn unhex(text: &str) -> Vec<u8> {
        let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
        digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
    }

    #[test]
    fn records_have_the_golden_bytes_and_read_back() {
        for (record, golden) in samples() {
            assert_eq!(record.encode(), unhex(golden), "{record:?}");
            assert_eq!(Record::decode(&unhex(golden)), Ok(record));
        }
    }

    #[test]
    fn flipping_any_bit_cutting_or_padding_never_panics() {
        for (record, _) in samples() {
            let bytes = record.encode();
            for at in 0..bytes.len() {
                assert!(Record::decode(&bytes[..at]).is_err(), "cut at {at}");
                for bit in 0..8 {
                    let mut damaged = bytes.clone();
                    damaged[at] ^= 1 << bit;
                    if let Ok(other) = Record::decode(&damaged) {
                        assert_ne!(other, record, "bit {bit} of byte {at} means nothing");
                    }
                }
            }
            let mut padded = bytes;
            padded.push(0);
            assert!(Record::decode(&padded).is_err());
        }
    }

    #[test]
    fn a_count_that_the_bytes_cannot_hold_is_refused_before_memory_is_allocated() {
        let mut bytes = samples()[0].0.encode();
        let count_at = bytes.len() - MOVE_BYTES - 4;
        bytes[count_at..count_at + 4].copy_from_slice(&u32::MAX.to_le_bytes());
        let refusal = Record::decode(&bytes).expect_err("the count lies").to_string();
        assert!(refusal.contains("moves: expected at most"), "{refusal}");
    }
}
