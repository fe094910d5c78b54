//! The limits of groups, and the relations between them. Owns constants only.

use ouzel_broker_core::limits::TOPIC_PARTITION_COUNT_MAX;
use ouzel_protocol::limits::BATCH_BYTES_MAX;

pub use ouzel_broker_core::limits::GROUP_ID_BYTES_MAX;

/// Longest member id, instance id, client id, protocol type or protocol name, in bytes.
pub const NAME_BYTES_MAX: usize = 4_096;
/// Largest number of members in one group that an operator may allow.
pub const MEMBER_COUNT_MAX: usize = 10_000;
/// Default for the largest number of members in one group. Kafka has no bound by default.
pub const MEMBER_COUNT_DEFAULT: usize = 1_000;
/// Largest number of member ids in one group that were assigned and have not joined yet.
pub const PENDING_COUNT_MAX: usize = 10_000;
/// Largest number of protocols that one member may offer.
pub const PROTOCOL_COUNT_MAX: usize = 32;
/// Largest metadata of one member, for all of its protocols together, in bytes.
pub const MEMBER_METADATA_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Largest metadata of all members of one group, for all of their protocols together, in bytes.
pub const GROUP_METADATA_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest assignment of all members of one group together, in bytes.
pub const GROUP_ASSIGNMENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest text with a committed offset. Despite its name, Kafka's `offset.metadata.max.bytes` counts UTF-16 code
/// units, so the text can take three times as many bytes.
pub const OFFSET_METADATA_CHARS_MAX: usize = 4_096;
/// Largest number of groups in one partition of `__consumer_offsets`.
pub const GROUP_COUNT_MAX: usize = 262_144;
/// Largest number of committed offsets in one partition of `__consumer_offsets`: about 400 MiB of them.
pub const OFFSET_COUNT_MAX: usize = 8_388_608;
/// Memory of a member apart from its texts and partitions: its entries in the group's maps, and a request that waits.
pub const MEMBER_BYTES: usize = 1_024;
/// Memory of the first node in each map of a group that has members.
pub const MEMBER_MAPS_BYTES: usize = 3_072;
/// Number of committed offsets that a search checks before other work continues.
pub const SWEEP_OFFSETS_MAX: usize = 32_768;
/// Number of committed offsets that one batch removes.
pub const SWEEP_TOMBSTONES_MAX: usize = 8_192;
/// Number of groups and tombstones after which a slice of a purge ends.
pub const PURGE_SLICE_COUNT: usize = 512;
/// Largest number of deleted topics whose offsets wait to be removed.
pub const SWEEP_COUNT_MAX: usize = 65_536;
/// Shortest session timeout, in ms: Kafka's `group.min.session.timeout.ms`.
pub const SESSION_TIMEOUT_MS_MIN: u32 = 6_000;
/// Longest session timeout, in ms: Kafka's `group.max.session.timeout.ms`.
pub const SESSION_TIMEOUT_MS_MAX: u32 = 1_800_000;
/// Longest wait of a new member in its first join, in ms. If it waits longer, its client is gone (Kafka's
/// `NewMemberJoinTimeoutMs`).
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: u32 = 300_000;
/// Default time for which the first members of a group wait for others, in ms: Kafka's
/// `group.initial.rebalance.delay.ms`.
pub const INITIAL_REBALANCE_DELAY_MS_DEFAULT: u32 = 3_000;
/// Default time for which offsets are kept after their last use, in ms: Kafka's `offsets.retention.minutes` of 7 days.
pub const OFFSETS_RETENTION_MS_DEFAULT: u64 = 7 * 24 * 60 * 60 * 1000;
/// Default interval between two searches for expired offsets, in ms: Kafka's `offsets.retention.check.interval.ms`.
pub const OFFSETS_RETENTION_CHECK_INTERVAL_MS_DEFAULT: u32 = 600_000;
/// Default time without a heartbeat after which a member of a KIP-848 group expires, in ms: Kafka's
/// `group.consumer.session.timeout.ms`.
pub const CONSUMER_SESSION_TIMEOUT_MS_DEFAULT: u32 = 45_000;
/// Default of the longest heartbeat interval in KIP-848 groups, in ms: Kafka's `group.consumer.heartbeat.interval.ms`.
pub const CONSUMER_HEARTBEAT_INTERVAL_MS_DEFAULT: u32 = 5_000;
/// Heartbeat interval in KIP-848 groups while there are few members, in ms.
pub const HEARTBEAT_INTERVAL_MS_MIN: u32 = 1_000;
/// Heartbeats per second of one shard above which members get a longer interval.
pub const HEARTBEATS_PER_S: u32 = 1_000;
/// Largest number of different patterns of topic names in one group.
pub const PATTERN_COUNT_MAX: usize = 64;
/// Shortest time between two matches of a pattern against new metadata, in ms. People notice Kafka's interval of 10 s.
pub const PATTERN_REFRESH_INTERVAL_MS: u32 = 1_000;
/// Largest sum, over the members of a group, of the topics that their patterns match.
pub const PATTERN_MATCH_COUNT_MAX: usize = 4_194_304;
/// Longest pattern of topic names, in bytes.
pub const PATTERN_BYTES_MAX: usize = 4_096;
/// Largest size of one compiled pattern, in bytes.
pub const PATTERN_PROGRAM_BYTES_MAX: usize = 256 * 1024;
/// Memory of the automaton that is built while names are matched against a pattern, in bytes.
pub const PATTERN_CACHE_BYTES: usize = 2 * 1024 * 1024;
/// Times that this memory may fill for one list of names. This bounds the time of a pattern.
pub const PATTERN_CACHE_FILL_COUNT_MAX: usize = 8;
/// Largest nesting depth of a pattern.
pub const PATTERN_DEPTH_MAX: u32 = 64;
/// Subscribed topics of all members together, above which a KIP-848 group is assigned outside of its events.
pub const INLINE_SUBSCRIBED_COUNT_MAX: usize = 4_096;
/// The same for the partitions of the group.
pub const INLINE_PARTITION_COUNT_MAX: usize = 10_000;
/// The same for the product of both, if the subscriptions differ. It bounds the search for an even assignment.
pub const INLINE_SEARCH_STEP_COUNT_MAX: usize = 262_144;
/// Steps after which that search ends in any group. The assignment is then valid, but may be less even.
pub const SEARCH_STEP_COUNT_MAX: usize = 268_435_456;
/// Memory of the decoded subscriptions and assignments of a classic group that becomes a KIP-848 group, in bytes.
pub const UPGRADE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest number of partitions in which one share group has a state.
pub const SHARE_PARTITION_COUNT_MAX: usize = 10_000;
/// Largest sum, over the members of a share group, of the topics that they subscribe to.
pub const SHARE_SUBSCRIBED_COUNT_MAX: usize = 8_192;
/// Number of partitions whose starts one heartbeat of a share group looks up.
pub const SHARE_LOOKUP_COUNT_MAX: usize = 512;
/// The unfinished records that a share partition works on while its coordinator or its leader is short of memory
/// (rule S13).
pub const TIGHT_UNFINISHED_COUNT_MAX: u32 = 32;
/// The partitions of one topic that each member of a share group gets, unless the group needs more to cover the topic.
pub const SHARE_MEMBER_PARTITION_COUNT_MAX: usize = 64;
/// The number of assigned partitions over all members of a share group, above which each member gets fewer.
pub const SHARE_ASSIGNED_COUNT_MAX: usize = 4 * SHARE_SUBSCRIBED_COUNT_MAX;

// The record of a group has the metadata of all members for one protocol, and their assignments. It must fit one batch.
const _: () = assert!(GROUP_METADATA_BYTES_MAX + GROUP_ASSIGNMENT_BYTES_MAX < BATCH_BYTES_MAX);
const _: () = assert!(MEMBER_METADATA_BYTES_MAX <= GROUP_METADATA_BYTES_MAX);
const _: () = assert!(MEMBER_COUNT_DEFAULT <= MEMBER_COUNT_MAX);
// A share group can read any one topic, and is always assigned within an event.
const _: () = assert!(TOPIC_PARTITION_COUNT_MAX as usize <= SHARE_PARTITION_COUNT_MAX);
const _: () = assert!(SHARE_PARTITION_COUNT_MAX <= INLINE_PARTITION_COUNT_MAX);
const _: () = assert!(SESSION_TIMEOUT_MS_MIN < SESSION_TIMEOUT_MS_MAX);
const _: () = assert!(CONSUMER_HEARTBEAT_INTERVAL_MS_DEFAULT < CONSUMER_SESSION_TIMEOUT_MS_DEFAULT);
