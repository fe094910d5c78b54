//! The limits of the metadata state machine, and the relations between them.
//!
//! Constants only. The proposer and the decoders use the same limits, so every record that can be proposed can be
//! decoded.

use ouzel_protocol::LeaderEpoch;
use ouzel_protocol::limits::BATCH_BYTES_MAX;

/// Number of topics in a cluster from which only smaller holders get more.
pub const TOPIC_COUNT_MAX: usize = 65_536;
/// Largest number of partitions in one topic.
pub const TOPIC_PARTITION_COUNT_MAX: u32 = 10_000;
/// Number of partitions in a cluster from which only smaller holders get more.
pub const PARTITION_COUNT_MAX: usize = 262_144;
/// Number of groups with settings from which only smaller holders get more.
pub const CONFIGURED_GROUP_COUNT_MAX: usize = 10_000;
/// Longest group id, in bytes. Kafka's wire format allows far longer ones, which are no names any more.
pub const GROUP_ID_BYTES_MAX: usize = 1_024;
/// Ratio of a limit for topics to its reserve for smaller holders.
pub const TOPIC_RESERVE_RATIO: usize = 16;
/// Number of partitions of a new topic if neither the request nor the cluster's settings say one.
pub const TOPIC_PARTITION_COUNT_DEFAULT: u32 = 1;
/// Replication factor of a new topic if the request does not say one. A smaller cluster uses 1.
pub const REPLICATION_FACTOR_DEFAULT: u16 = 3;
/// Largest number of replicas of a partition.
pub const REPLICATION_FACTOR_MAX: u16 = 5;
/// Largest number of nodes in a cluster.
pub const NODE_COUNT_MAX: usize = 1_024;
/// Highest leader epoch: the largest value of Kafka's signed 32-bit field.
pub const LEADER_EPOCH_MAX: u32 = i32::MAX as u32;
/// Highest leader epoch at which a new partition starts. Deleting a topic may raise the first epoch of new partitions.
/// The upper half of the epochs is left for the starts of nodes. Each start raises the epoch of every partition that
/// the node leads, and is refused if one of them has no higher epoch left.
pub const FIRST_LEADER_EPOCH_MAX: LeaderEpoch = LeaderEpoch(LEADER_EPOCH_MAX / 2);
/// Upper bound of partition ids. All ids stay below it, so that a next id always exists.
pub const PARTITION_ID_MAX: u64 = u64::MAX - 1;
/// Upper bound of producer ids: the largest value of Kafka's signed 64-bit field. All ids stay below it, so that a next
/// id always exists.
pub const PRODUCER_ID_MAX: u64 = i64::MAX as u64;
/// Incarnations that a node skips when all nodes are restored. The copy of another node may know later starts of it.
pub const RESTORE_INCARNATION_COUNT: u64 = 1 << 20;
/// Terms that each replica set skips then, because the cluster may have held elections after its backup. They are
/// few, because each later move adds the terms of its set to the leader epoch.
pub const RESTORE_TERM_COUNT: u64 = 1_000;
/// Largest number of shards of one node.
pub const SHARD_COUNT_MAX: u16 = 256;
/// Largest number of records in one entry of the metadata log.
pub const ENTRY_RECORD_COUNT_MAX: usize = 1_024;
/// Largest number of moves in one command or record.
pub const MOVE_COUNT_MAX: usize = 4_096;
/// Largest number of changes of tiers in one command or record.
pub const TIER_CHANGE_COUNT_MAX: usize = 1_024;
/// Highest version of a snapshot. A cluster never gets near it, and it leaves room for every change after a restore.
pub const METADATA_VERSION_MAX: ouzel_protocol::MetadataVersion = ouzel_protocol::MetadataVersion(1 << 62);
/// Largest number of gaps that a restored topic remembers. Each partition needs one.
pub const GAP_COUNT_MAX: usize = 10_000;
const _: () = assert!(GAP_COUNT_MAX >= TOPIC_PARTITION_COUNT_MAX as usize);
/// Largest number of deleted topics whose final offsets the metadata keeps.
pub const DELETED_TOPIC_COUNT_MAX: usize = 2_048;
/// Largest number of partitions in those topics.
pub const DELETED_PARTITION_COUNT_MAX: usize = 32_768;
/// Largest number of final offsets in one command or record.
pub const FINAL_OFFSET_COUNT_MAX: usize = 4_096;
/// The most problems of one kind whose texts are stored in a mirror's report.
pub const MIRROR_PROBLEM_COUNT_MAX: usize = 16;
/// The total size of the texts in the reports of all mirrors, beyond which further problems only get a short one.
pub const MIRROR_TEXT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Replica sets for each shard of the cluster at which no further manual assignment gets a set of its own.
pub const SHARD_SET_COUNT_MAX: usize = 64;
/// Largest number of settings in one command or record.
pub const CONFIG_ENTRY_COUNT_MAX: usize = 128;
/// Longest name or value of a setting, in bytes, unless the value is a list.
pub const CONFIG_TEXT_BYTES_MAX: usize = 1_024;
/// Longest list in a setting, in bytes: the longest value that Kafka stores.
pub const CONFIG_LIST_BYTES_MAX: usize = i16::MAX as usize;
/// Largest sum of the lists above [`CONFIG_TEXT_BYTES_MAX`] in all topics, in bytes. Every snapshot holds them.
pub const LONG_LIST_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest part of an unknown name or an illegal value that an error repeats, in characters.
pub(crate) const QUOTED_CHARS_MAX: usize = 100;
/// Longest value of a group key that has no effect, in bytes. It has to fit into the memory that each group is charged.
pub const GROUP_STORED_VALUE_BYTES_MAX: usize = 255;
/// Largest total size of the broker settings that are set at run time, for the cluster and for all nodes, in bytes. One
/// record holds them all, and there is room for both throttles on every node.
pub const BROKER_SETTINGS_BYTES_MAX: usize = 192 * 1024;
pub use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;

/// Upper bound of `ouzel.flush.interval.ms`.
pub const FLUSH_INTERVAL_MS_MAX: u32 = 10_000;
/// Lower bound of `segment.bytes`.
pub const SEGMENT_BYTES_MIN: u64 = 1024 * 1024;
/// Upper bound of `segment.bytes`: the largest value of Kafka's signed 32-bit field.
pub const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;
/// Largest `max.message.bytes` that is obeyed. A higher value counts as this one.
pub const MESSAGE_BYTES_MAX_MAX: u32 = BATCH_BYTES_MAX as u32;

const _: () = assert!(CONFIG_LIST_BYTES_MAX <= ouzel_protocol::kafka::limits::STRING_BYTES_MAX);
const _: () = assert!(TOPIC_PARTITION_COUNT_MAX as usize <= PARTITION_COUNT_MAX);
const _: () = assert!(with_reserve(PARTITION_COUNT_MAX) <= ouzel_protocol::native::limits::PARTITIONS_MAX);
const _: () = assert!(TOPIC_PARTITION_COUNT_DEFAULT >= 1 && REPLICATION_FACTOR_DEFAULT >= 1);

/// Users with passwords.
pub const USER_COUNT_MAX: usize = 10_000;
/// ACLs.
pub const ACL_COUNT_MAX: usize = 40_000;
/// Users and client ids with quotas.
pub const QUOTA_COUNT_MAX: usize = 10_000;
/// Longest name of a user, a client id or a resource in an ACL or a quota, in bytes.
pub const ACCESS_NAME_BYTES_MAX: usize = 512;

// A snapshot has all of them in one list.
const _: () =
    assert!(USER_COUNT_MAX + ACL_COUNT_MAX + QUOTA_COUNT_MAX < ouzel_protocol::native::limits::PARTITIONS_MAX);

/// Returns the sum of a limit for topics and of its reserve. No cluster exceeds it.
pub const fn with_reserve(limit: usize) -> usize {
    limit + limit / TOPIC_RESERVE_RATIO
}
