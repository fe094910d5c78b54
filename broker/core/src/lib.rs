//! The state machines of the broker: a state and an event go in, records and responses come out.
//!
//! Never does I/O, never awaits, never reads a clock and never draws a random number: the time and new ids are
//! arguments. A test can therefore repeat every schedule from its seed. Shard 0 changes the metadata, and every other
//! shard reads published images. The state machines of consumer groups are in `ouzel_groups`.
//!
//! | Module | Job |
//! |---|---|
//! | `metadata` | Checks commands, turns them into records and applies the records: topics, partitions, nodes. |
//! | `access` | Holds users, ACLs and quotas, and decides who may do what. |
//! | `replica` | Replicates the log of a replica set, elects its leader and changes its members. |
//! | `history` | Tells an old image of a data directory from the true one, by the marks that peers have heard. |
//! | `balance` | Measures the loads of nodes and shards, and places new partitions by that measure. |
//! | `traffic` | Keeps the history of the bytes that clients produce to each partition and fetch from it. |
//! | `planner` | Chooses the partitions that move, and their targets. |
//! | `driver` | Chooses the next step of each move. |
//! | `estimate` | Estimates the time that the moves still take. |
//! | `unclean_election` | Chooses the replicas that replace assignments which cannot serve any more. |
//! | `recovery` | Plans a new cluster from the data directories that have survived an old one. |
//! | `pending_chunks` | Follows the chunks that a leader has uploaded, until their tier has them. |
//! | `coordination` | Defines the times and the effects that all coordinators share. |
//! | `allowance` | Decides how much each holder may add to the state of coordinators. |
//! | `health` | Judges a cluster by the reports of its nodes. |
//! | `comparison` | Compares the replicas of a partition by their digests, and names those that differ. |
//! | `verification` | Checks the replicas that remain, before any other copy of their records is discarded. |
//! | `kafka_keys` | Lists all of Kafka's keys, and says whether each is honoured, only stored, or rejected. |
//! | `topic_config` | Defines all topic settings and the rules that follow from them. |
//! | `group_settings` | Defines all settings of groups and the rules that follow from them. |
//! | `cluster_settings` | Defines the settings on which the nodes of a cluster agree. |
//! | `endpoint` | Describes the addresses of a node. |
//! | `state_kind` | Names the kinds of state whose memory is limited. |
//! | `tables` | Names the bounded tables, and warns of those that are nearly full. |
//! | `limits`, `error` | List the limits and errors of the metadata. |
#![forbid(unsafe_code)]

pub mod access;
pub mod allowance;
mod balance;
mod cluster_settings;
pub mod comparison;
pub mod coordination;
pub mod driver;
mod endpoint;
mod error;
pub mod estimate;
mod group_settings;
pub mod health;
pub mod history;
mod kafka_keys;
pub mod limits;
pub mod metadata;
mod pending_chunks;
pub mod planner;
pub mod recovery;
pub mod replica;
mod state_kind;
pub mod tables;
mod topic_config;
pub mod traffic;
pub mod unclean_election;
pub mod verification;

pub use cluster_settings::{ClusterKey, ClusterSetting, ClusterSettings, NodeOverrides};
pub use endpoint::{Endpoint, ListenerProtocol};
pub use error::MetadataError;
pub use group_settings::{
    ConfiguredGroup, DeadLetterRules, GroupRules, GroupSetting, GroupSettings, Heartbeats, ShareRules, ShareStart,
};
pub use kafka_keys::{
    KAFKA_METADATA_LEVEL, KAFKA_VERSION, KafkaKey, Protects, TIME_KEYS, TimeUnitKey, Treatment, UpdateMode,
};
pub use metadata::{BatchLimits, LargestBatch};
pub use metadata::{Cause, Decommission, Move, MoveRecord, NodeTraits, Phase, ReplicaAssignment, ReplicaDisposition};
pub use metadata::{ChunkEntry, ChunkId, Tier, TierChange, TierStep};
pub use metadata::{Command, MetadataImage, NodeState, Partition, Placement, Record, ShardMove, Topic};
pub use metadata::{
    DifferingSetting, LogEnd, Member, NodesDue, Registration, ReplicaSet, counters_may_be_lost, decode_entry,
    encode_entry, follows_loss,
};
pub use metadata::{FinalOffset, Restore, RestoreStart};
pub use pending_chunks::PendingChunks;
pub use state_kind::{StateKind, heap_bytes};
pub use topic_config::{CompactionRules, ConfigEntry, ConfigKind, ConfigOrigin, ConfigWarning};
pub use topic_config::{LocalRetention, TieringRules, TopicConfig, TopicRules, TopicSetting};
