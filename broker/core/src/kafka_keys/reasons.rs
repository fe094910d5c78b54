//! The reasons why ouzel does not honour a key. Users see them in warnings and errors.

use super::Treatment::{self, Rejected};

/// Describes a key that tunes a part of Kafka which ouzel does not have, so nobody will miss it.
const fn not_needed(why: &'static str) -> Treatment {
    Treatment::NoEffect { why, is_noticeable: false }
}

/// Describes a key whose absence is harmless, but which clients or operators may notice.
const fn differs(why: &'static str) -> Treatment {
    Treatment::NoEffect { why, is_noticeable: true }
}

pub(super) const CHECKPOINTS: Treatment =
    not_needed("ouzel decides when to write checkpoints, and ouzel.durability controls fsyncs");
pub(super) const COMPACTION: Treatment = not_needed("compaction needs no tuning");
pub(super) const GROUP_TUNING: Treatment = not_needed("the group coordinator needs no tuning");
pub(super) const INTERNAL_TOPICS: Treatment =
    not_needed("ouzel sizes its internal topics itself, and gives them three replicas once there are three nodes");
pub(super) const METADATA: Treatment = not_needed("ouzel manages its own metadata, which needs no tuning");
pub(super) const METRICS: Treatment = not_needed("Prometheus metrics are served on the admin port");
pub(super) const NETWORK: Treatment =
    not_needed("the kernel sizes socket buffers, and `memory.bytes.max` limits requests");
pub(super) const NODE_LOGIN: Treatment = not_needed("nodes authenticate to each other with the cluster token");
pub(super) const OLD_FORMAT: Treatment = not_needed("records are always stored in the current format");
pub(super) const ONE_DIRECTORY: Treatment = not_needed("a node has only one data directory");
pub(super) const OWN_SCHEDULE: Treatment = not_needed("ouzel decides when and on which thread to compute assignments");
pub(super) const PROTOCOL_VERSION: Treatment =
    not_needed("nodes agree on a feature level instead; see `ouzel cluster upgrade`");
pub(super) const QUOTA_WINDOWS: Treatment = not_needed("rates are limited with token buckets, which have no windows");
pub(super) const RACKS: Treatment =
    not_needed("consumers always fetch from a replica in their own rack if there is one");
pub(super) const REPLICATION: Treatment = not_needed("replication needs no tuning");
pub(super) const SECURITY_TUNING: Treatment = not_needed("TLS and SASL need no tuning");
pub(super) const SHARE_TUNING: Treatment = not_needed("share groups need no tuning");
pub(super) const STARTUP: Treatment = not_needed("startup needs no tuning");
pub(super) const THREADS: Treatment = not_needed("`shards` sets the number of threads");
pub(super) const TIERING: Treatment =
    not_needed("tiered storage is built in, and is configured with `remote.storage.url`");
pub(super) const TRANSACTION_TUNING: Treatment = not_needed("the transaction coordinator needs no tuning");
pub(super) const UNSTABLE: Treatment = not_needed("ouzel has no unstable APIs or features");
pub(super) const ZOOKEEPER: Treatment = not_needed("nodes find each other with `peer` and `join`");

pub(super) const ALWAYS_COMPACTS: Treatment = differs("topics with the cleanup policy `compact` are always compacted");
pub(super) const ALWAYS_SHARES: Treatment = differs("share groups are always enabled; use ACLs to restrict them");
pub(super) const ASSIGNORS: Treatment = differs("ouzel always offers its own assignors");
pub(super) const BYTE_RATES_ONLY: Treatment = differs("ouzel only enforces producer_byte_rate and consumer_byte_rate");
pub(super) const CONNECTIONS: Treatment =
    differs("use `connections.max` and `connections.per.source.max` to limit connections");
pub(super) const CONVERSION: Treatment =
    differs("as in Kafka 4.0 and later, records are not converted to older formats");
pub(super) const COPY_LAG: Treatment =
    differs("remote.storage.chunk.bytes and the local retention decide when records are uploaded");
pub(super) const CORDON: Treatment = differs("use `ouzel cluster drain` to keep partitions off a node");
pub(super) const DEAD_LETTERS: Treatment =
    differs("a dead-letter topic has to exist, and its name has to begin with `dlq.`");
pub(super) const DELEGATION: Treatment = differs("ouzel does not issue delegation tokens");
pub(super) const FILE_DELAY: Treatment =
    differs("ouzel deletes segment files immediately; reads in progress still complete");
pub(super) const FIXED_LIMIT: Treatment =
    differs("the metadata of a committed offset is always limited to 4,096 bytes");
pub(super) const FLUSHES: Treatment =
    differs("ouzel.durability controls when the log is fsynced, which by default is before every acknowledgement");
pub(super) const GROUP_BOUNDS: Treatment =
    differs("the allowed ranges of group settings are fixed, so a group may set a value outside this bound");
pub(super) const GROUP_MIGRATION: Treatment =
    differs("a running group can always switch between the classic and the consumer protocol");
pub(super) const GROUP_PROTOCOLS: Treatment =
    differs("classic, consumer and share groups are always enabled, and Streams groups never are");
pub(super) const GROUP_SIZE: Treatment = differs("`group.max.size` limits consumer groups of both protocols");
pub(super) const INDEX: Treatment = differs("ouzel sizes the index of each segment itself");
pub(super) const JWT_STRICT: Treatment = differs("the issuer and the audience of a token are always verified");
pub(super) const KERBEROS: Treatment = differs("ouzel does not support Kerberos");
pub(super) const LEADER_BALANCE: Treatment = differs("the cluster still moves leaders; see `balance.enable`");
pub(super) const LZ4_LEVEL: Treatment = differs("ouzel's lz4 has only one level");
pub(super) const MEMORY_LIMIT: Treatment =
    differs("requests, responses and fetch sessions are limited by `memory.bytes.max`");
pub(super) const OLD_ADDRESS: Treatment = differs("set the address in `listeners` and `advertised.listeners`");
pub(super) const PREALLOCATION: Treatment = differs("ouzel preallocates segment files incrementally");
pub(super) const PRODUCER_EXPIRY: Treatment = differs("ouzel decides for itself how long to remember an idle producer");
pub(super) const PROVIDERS: Treatment =
    differs("ouzel does not load Java classes, so placeholders in other values are not replaced");
pub(super) const QUOTA_PLUGIN: Treatment = differs("ouzel does not load Java classes; use `ouzel quota` to set quotas");
pub(super) const RECORD_SIZE: Treatment =
    differs("ouzel limits each decompressed batch to 128 MiB, and has no per-record limit");
pub(super) const SHARE_SESSIONS: Treatment =
    differs("share groups and their sessions are limited by memory, not by count");
pub(super) const SHARE_STATE: Treatment = differs("the state of share groups is always stored in `__consumer_offsets`");
pub(super) const STREAMS: Treatment =
    differs("ouzel does not support Streams groups, so Kafka Streams has to use the classic protocol");
pub(super) const TEST_SEGMENTS: Treatment = differs("use segment.bytes to set the segment size");
pub(super) const THROTTLED_REPLICAS: Treatment = differs("this version does not throttle individual replicas");
pub(super) const TIERING_RATES: Treatment = differs("traffic to and from the bucket is not throttled");
pub(super) const TIERING_SWITCH: Treatment = differs("set `remote.storage.url` to turn on tiered storage");
pub(super) const TIMESTAMP_DIFFERENCE: Treatment =
    differs("set message.timestamp.before.max.ms and message.timestamp.after.max.ms instead");
pub(super) const TWO_PHASE: Treatment = differs("ouzel does not support two-phase commit");
pub(super) const UNCLEAN: Treatment =
    differs("acknowledged records are never discarded; a partition waits for a majority of its replicas");
pub(super) const VERIFICATION: Treatment = differs("transactional writes are always verified with their coordinator");

pub(super) const INLINE_PEM: Treatment =
    Rejected("ouzel reads keys and certificates from files, so it would use different ones");
pub(super) const JWT_CHECKS: Treatment =
    Rejected("ouzel would accept different tokens, or map them to different users");
pub(super) const LOGIN_PLUGIN: Treatment = Rejected("ouzel cannot load the Java class that decides who a client is");
pub(super) const POLICY: Treatment =
    Rejected("ouzel cannot load the Java class, so it would allow changes that the policy forbids; use ACLs instead");
pub(super) const TLS_POLICY: Treatment = Rejected("ouzel would still offer its own TLS versions and ciphers");
