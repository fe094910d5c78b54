//! Records: the committed changes from which every image is rebuilt, and their bytes in the metadata log.
//!
//! A record is its version (a u16, currently 2), one byte for its kind, and then its fields in the encodings of the
//! native protocol. The tables in this file list the kinds and their fields. Nothing may follow the last field, and the
//! log's own frame carries the length and the checksum.

use std::sync::Arc;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{Field, MirrorPhase, MirrorReport, MirrorSource, MirrorState, Reader};
use ouzel_protocol::units::counted;
use ouzel_protocol::{
    ClusterId, FeatureLevel, Incarnation, LeaderEpoch, NodeId, PartitionId, ProducerId, SetId, ShardIndex, TopicId,
    check_topic_name, choices, structures,
};

use super::batch_limits::BatchLimits;
use super::cluster::{Member, ReplicaSet};
use super::owner_id::OwnerId;
use super::{FinalOffset, MoveRecord, NodeTraits, Pin, Restore, RestoreStart, Tier, level};
use crate::access::AccessChange;
use crate::cluster_settings::{ClusterSettings, NodeOverrides};
use crate::error::{MetadataError, malformed};
use crate::group_settings::ConfiguredGroup;
use crate::limits;
use crate::topic_config::TopicConfig;

/// The version that this code writes.
pub(super) const VERSION: u16 = 2;
/// The kind of an entry of several records (`entry.rs`). No record has it.
pub(super) const SEVERAL: u8 = 7;
/// The kind of the record with which a log begins (`level.rs`).
pub(super) const LEVEL_RAISED: u8 = 14;
/// Largest number of partitions in one list of a topic.
pub(super) const PLACEMENT_COUNT_MAX: usize = limits::TOPIC_PARTITION_COUNT_MAX as usize;
/// Largest number of partitions that change their shard in one start.
const SHARD_MOVE_COUNT_MAX: usize = limits::with_reserve(limits::PARTITION_COUNT_MAX);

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
        /// Set if the topic is hidden until it has been restored, in which case it may replace another.
        restore: Option<RestoreStart>,
    },
    /// A restore has finished, or has been allowed to skip records.
    RestoreChanged { topic_id: TopicId, restore: Arc<Restore> },
    /// Leaders have reported where the partitions of deleted topics have ended.
    FinalOffsetsReported { offsets: Vec<FinalOffset> },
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
    /// Settings of the cluster were changed. `settings` and `overrides` have all changes so far.
    ClusterConfigured { settings: ClusterSettings, overrides: Arc<NodeOverrides> },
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
    /// A topic was created as a mirror, with the default settings. The fields are those of [`Record::TopicCreated`].
    MirrorCreated {
        topic_id: TopicId,
        name: String,
        replication_factor: u16,
        leader_epoch: LeaderEpoch,
        partitions: Vec<Placement>,
        holder: Holder,
        source: MirrorSource,
    },
    /// Topics were adopted, fenced or promoted.
    MirrorsChanged { states: Vec<(TopicId, MirrorState)> },
    /// Mirrors have new reports.
    MirrorsReported { reports: Vec<(TopicId, MirrorReport)> },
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
    pub pin: Pin,
}

/// A move of a partition to another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShardMove {
    pub partition_id: PartitionId,
    pub shard: ShardIndex,
}

choices! {
    impl Record {
        1: NodeStarted { node, incarnation, shards, moves };
        2: TopicCreated { topic_id, name, replication_factor, config, leader_epoch, partitions, holder, restore };
        3: TopicDeleted { topic_id };
        4: TopicAltered { topic_id, config, leader_epoch, added };
        5: ProducerIdBlock { first, count };
        6: ClusterNamed { cluster_id };
        9: NodeRegistered { member };
        10: SetsCreated { sets };
        11: BatchLimitsSet { node, limits };
        12: SettingsBootstrapped { settings };
        13: ClusterConfigured { settings, overrides };
        LEVEL_RAISED: LevelRaised { level };
        15: FactorSet { topic_id, factor };
        16: NodeAltered { node, traits };
        17: NodeRemoved { node };
        18: Moved(step);
        19: AccessAltered { change };
        21: TiersChanged { tiers };
        22: PredecessorsForgotten;
        23: BucketOwnerSet { owner };
        24: GroupConfigured { group };
        25: RestoreChanged { topic_id, restore };
        26: FinalOffsetsReported { offsets };
        27: MirrorCreated { topic_id, name, replication_factor, leader_epoch, partitions, holder, source };
        28: MirrorsChanged { states };
        29: MirrorsReported { reports };
    }
}

structures! {
    impl Placement, list PLACEMENT_COUNT_MAX { partition_id, shard, leader, set, pin }
    impl ShardMove, list SHARD_MOVE_COUNT_MAX { partition_id, shard }
}

impl Record {
    /// An upper bound for the encoded size of a topic's record: 17 bytes for each partition, two lists of throttled
    /// replicas, and room for the rest.
    pub const TOPIC_BYTES_MAX: usize = 17 * PLACEMENT_COUNT_MAX + 2 * limits::CONFIG_LIST_BYTES_MAX + 16 * 1024;

    /// Returns the id of the topic that the record changes; `None` if it changes something else.
    pub fn topic_id(&self) -> Option<TopicId> {
        match self {
            Self::TopicCreated { topic_id, .. }
            | Self::MirrorCreated { topic_id, .. }
            | Self::TopicDeleted { topic_id }
            | Self::FactorSet { topic_id, .. }
            | Self::RestoreChanged { topic_id, .. }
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
            | Self::FinalOffsetsReported { .. }
            | Self::PredecessorsForgotten
            | Self::BucketOwnerSet { .. }
            | Self::GroupConfigured { .. }
            | Self::MirrorsChanged { .. }
            | Self::MirrorsReported { .. }
            | Self::AccessAltered { .. }
            | Self::ClusterConfigured { .. } => None,
        }
    }

    /// Returns the states that the record gives to existing mirrors.
    pub fn mirror_states(&self) -> &[(TopicId, MirrorState)] {
        if let Self::MirrorsChanged { states } = self { states } else { &[] }
    }

    /// Describes the states that a record gives to mirrors, for logs. All of them are in the same phase after a
    /// promotion or an adoption.
    pub fn mirror_states_in_words(states: &[(TopicId, MirrorState)]) -> String {
        let phase = match states.first().map(|(_, state)| state.phase) {
            Some(MirrorPhase::Adopting) => "being adopted",
            Some(MirrorPhase::Promoted) => "promoted",
            Some(MirrorPhase::Following) | None => "changed",
        };
        format!("{} {phase}", counted(states.len(), "mirror"))
    }

    /// Returns the old and the new id of the topic that the record replaces, if there is one.
    pub fn replaced_ids(&self) -> Option<[TopicId; 2]> {
        let Self::TopicCreated { restore: Some(start), .. } = self else { return None };
        Some([start.plan.replaces.as_ref()?.topic_id, start.kept_id])
    }

    /// Returns whether the record changes settings of the cluster, which concern every topic.
    pub fn changes_settings(&self) -> bool {
        matches!(self, Self::ClusterConfigured { .. } | Self::SettingsBootstrapped { .. })
    }

    /// Encodes the record for the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        VERSION.write(&mut bytes);
        self.write(&mut bytes);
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

        let record: Self = reader.read("kind")?;
        record.check(&reader)?;
        reader.finish()?;
        Ok(record)
    }

    /// Checks the rules that the encoding does not enforce and that do not depend on an image.
    fn check(&self, reader: &Reader<'_>) -> Result<(), MetadataError> {
        match self {
            Self::NodeStarted { node, shards, .. } if node.0 == u32::MAX || *shards > limits::SHARD_COUNT_MAX => {
                Err(malformed(reader, format!("node {node} with {shards} shards is invalid")))
            }
            Self::TopicCreated { name, .. } | Self::MirrorCreated { name, .. } => {
                check_name(name).map_err(|detail| malformed(reader, detail))
            }
            Self::ClusterNamed { cluster_id: ClusterId(0) } => Err(malformed(reader, "the cluster id is empty")),
            Self::LevelRaised { level } => level::check(*level).map(drop),
            _ => Ok(()),
        }
    }
}

/// Checks the name of a stored topic. The error quotes at most as much of it as a legal name can have.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    let quoted = &name[..name.floor_char_boundary(limits::TOPIC_NAME_BYTES_MAX)];
    check_topic_name(name).map_err(|refusal| format!("illegal topic name {quoted:?}: {refusal}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupSettings;

    fn samples() -> Vec<(Record, &'static str)> {
        let placement = Placement {
            partition_id: PartitionId(5),
            shard: ShardIndex(1),
            leader: Some(NodeId(3)),
            set: None,
            pin: Pin::Unpinned,
        };
        let config = TopicConfig::from_entries([("segment.bytes", "1048576")]).expect("legal");
        let settings = GroupSettings::unset().changed([("ouzel.share.order", Some("key"))]).expect("legal");
        [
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
                    partitions: vec![
                        placement,
                        Placement { leader: None, set: Some(SetId(7)), pin: Pin::Exact, ..placement },
                    ],
                    holder: Holder::named("h"),
                    restore: None,
                },
                "0200 02 22110000000000000000000000000000 0200 6162 0100 \
                 01000000 0d00 7365676d656e742e6279746573 0700 31303438353736 \
                 06000000 02000000 0500000000000000 0100 01 03000000 00 00 0500000000000000 0100 00 01 07000000 01 \
                 0100 68 00",
            ),
            (Record::TopicDeleted { topic_id: TopicId(0x1122) }, "0200 03 22110000000000000000000000000000"),
            (
                Record::TopicAltered {
                    topic_id: TopicId(0x1122),
                    config: TopicConfig::default(),
                    leader_epoch: LeaderEpoch(6),
                    added: vec![placement],
                },
                "0200 04 22110000000000000000000000000000 00000000 06000000 \
                 01000000 0500000000000000 0100 01 03000000 00 00",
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
        .into_iter()
        .chain(mirror_samples(placement))
        .collect()
    }

    fn mirror_samples(placement: Placement) -> [(Record, &'static str); 3] {
        let topic_id = TopicId(0x1122);
        let source = MirrorSource { cluster_id: "c".to_owned(), topic_id: TopicId(9) };
        let phase = MirrorPhase::Promoted;
        let state = MirrorState { source: source.clone(), phase, group_epoch: 3, promotion: 4, adopted_promotion: 5 };
        let report = MirrorReport { reported_ms: 1, synced_ms: 2, lag: 3, problems: Vec::new() };
        [
            (
                Record::MirrorCreated {
                    topic_id,
                    name: "ab".to_owned(),
                    replication_factor: 0,
                    leader_epoch: LeaderEpoch(6),
                    partitions: vec![placement],
                    holder: Holder::named("h"),
                    source,
                },
                "0200 1b 22110000000000000000000000000000 0200 6162 0000 06000000 \
                 01000000 0500000000000000 0100 01 03000000 00 00 0100 68 0100 63 09000000000000000000000000000000",
            ),
            (
                Record::MirrorsChanged { states: vec![(topic_id, state)] },
                "0200 1c 01000000 22110000000000000000000000000000 0100 63 09000000000000000000000000000000 \
                 02 03000000 0400000000000000 0500000000000000",
            ),
            (
                Record::MirrorsReported { reports: vec![(topic_id, report)] },
                "0200 1d 01000000 22110000000000000000000000000000 \
                 0100000000000000 0200000000000000 0300000000000000 00000000",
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
    fn the_largest_topic_fits_the_bound_of_its_record() {
        let list = "0:1,".repeat(limits::CONFIG_LIST_BYTES_MAX / 4) + "0:1";
        let throttles = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
        let config = TopicConfig::from_entries(throttles.map(|key| (key, list.as_str()))).expect("legal");

        // A partition has either a leader or a replica set.
        for (leader, set) in [(Some(NodeId(0)), None), (None, Some(SetId(1)))] {
            let placement =
                Placement { partition_id: PartitionId(0), shard: ShardIndex(0), leader, set, pin: Pin::Exact };
            let record = Record::TopicCreated {
                topic_id: TopicId(1),
                name: "x".repeat(249),
                replication_factor: 1,
                config: config.clone(),
                leader_epoch: LeaderEpoch(0),
                partitions: vec![placement; PLACEMENT_COUNT_MAX],
                holder: Holder::UNKNOWN,
                restore: None,
            };
            // The other settings and the holder need some room too.
            assert!(record.encode().len() + 8 * 1024 <= Record::TOPIC_BYTES_MAX);
        }
    }

    #[test]
    fn a_record_that_breaks_a_rule_of_its_kind_is_rejected() {
        let start = "0200000000000000";
        let topic_id = "22110000000000000000000000000000";
        for (bytes, expected) in [
            (format!("01 ffffffff {start} 0100 00000000"), "node 4294967295 with 1 shards"),
            (format!("01 03000000 {start} 0101 00000000"), "with 257 shards"),
            (format!("02 {topic_id} 0100 2f 0100 00000000 00000000 00000000 0000 00"), "illegal topic name"),
            (format!("04 {topic_id} 01000000 0100 78 0100 31 00000000 00000000"), "a known setting"),
            (format!("04 {topic_id} 00000000 00000000 11270000"), "added: expected at most 10000"),
            (format!("06 {}", "00".repeat(16)), "the cluster id is empty"),
            ("0e ffff".to_owned(), "install a newer ouzel"),
        ] {
            let error = Record::decode(&unhex(&format!("0200 {bytes}"))).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_count_that_the_bytes_cannot_hold_is_refused_before_memory_is_allocated() {
        let mut bytes = samples()[0].0.encode();
        let count_at = bytes.len() - ShardMove::BYTES_MIN - 4;
        bytes[count_at..count_at + 4].copy_from_slice(&u32::MAX.to_le_bytes());
        let refusal = Record::decode(&bytes).expect_err("the count lies").to_string();
        assert!(refusal.contains("moves: expected at most"), "{refusal}");
    }
}
