//! The topic, group and quota keys of Kafka 4.4. All of them can be changed at run time.

use super::Treatment::Honoured;
use super::reasons::*;
use super::{CODECS, INT_MAX, INT_MIN, KafkaKey, POLICIES, TIMESTAMPS, int, key, long};
use crate::limits::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::topic_config::Domain::{self, Bytes, Double, List, Number, Ratio, Switch, Text, Time, Word};

/// Times and sizes also take units here, such as `7d`, because `TopicSetting` parses values with these domains.
pub(super) static TOPIC: &[KafkaKey] = &[
    key("cleanup.policy", POLICIES, Honoured),
    key("compression.gzip.level", Number(-1, 9), Honoured),
    key("compression.lz4.level", Number(1, 17), LZ4_LEVEL),
    key("compression.type", CODECS, Honoured),
    key("compression.zstd.level", Number(-131_072, 22), Honoured),
    key("delete.retention.ms", Time(0, i64::MAX), Honoured),
    key("errors.deadletterqueue.group.enable", Switch, Honoured),
    key("file.delete.delay.ms", Time(0, i64::MAX), FILE_DELAY),
    key("flush.messages", Number(1, i64::MAX), FLUSHES),
    key("flush.ms", Time(0, i64::MAX), FLUSHES),
    key("follower.replication.throttled.replicas", List, THROTTLED_REPLICAS),
    key("index.interval.bytes", Bytes(0, INT_MAX), INDEX),
    key("internal.segment.bytes", Bytes(INT_MIN, INT_MAX), TEST_SEGMENTS),
    key("leader.replication.throttled.replicas", List, THROTTLED_REPLICAS),
    key("local.retention.bytes", Bytes(-2, i64::MAX), Honoured),
    key("local.retention.ms", Time(-2, i64::MAX), Honoured),
    key("max.compaction.lag.ms", Time(1, i64::MAX), Honoured),
    key("max.decompressed.message.bytes", Bytes(1, 2_147_483_639), RECORD_SIZE),
    key("max.message.bytes", Bytes(0, INT_MAX), Honoured),
    key("message.timestamp.after.max.ms", Time(0, i64::MAX), Honoured),
    key("message.timestamp.before.max.ms", Time(0, i64::MAX), Honoured),
    key("message.timestamp.type", TIMESTAMPS, Honoured),
    key("min.cleanable.dirty.ratio", Ratio, Honoured),
    key("min.compaction.lag.ms", Time(0, i64::MAX), Honoured),
    key("min.insync.replicas", Number(1, INT_MAX), Honoured),
    key("preallocate", Switch, PREALLOCATION),
    key("remote.copy.lag.bytes", Bytes(-1, i64::MAX), COPY_LAG),
    key("remote.copy.lag.ms", Time(-1, i64::MAX), COPY_LAG),
    key("remote.log.copy.disable", Switch, Honoured),
    key("remote.log.delete.on.disable", Switch, Honoured),
    key("remote.storage.enable", Switch, Honoured),
    key("retention.bytes", Bytes(i64::MIN, i64::MAX), Honoured),
    key("retention.ms", Time(-1, i64::MAX), Honoured),
    key("segment.bytes", Bytes(SEGMENT_BYTES_MIN as i64, SEGMENT_BYTES_MAX as i64), Honoured),
    key("segment.index.bytes", Bytes(4, INT_MAX), INDEX),
    key("segment.jitter.ms", Time(0, i64::MAX), Honoured),
    key("segment.ms", Time(1, i64::MAX), Honoured),
    key("unclean.leader.election.enable", Switch, UNCLEAN),
    // Kafka has removed these, but older tools still set them.
    key("message.downconversion.enable", Switch, CONVERSION),
    key("message.format.version", Text, CONVERSION),
    key("message.timestamp.difference.max.ms", Time(0, i64::MAX), TIMESTAMP_DIFFERENCE),
];

/// Kafka narrows the range of the honoured numbers with broker settings such as `group.share.max.session.timeout.ms`.
/// These are the ranges with its defaults, and those of `GroupSetting` are wider.
pub(super) static GROUP: &[KafkaKey] = &[
    key("consumer.assignment.interval.ms", int(0), OWN_SCHEDULE),
    key("consumer.assignor.offload.enable", Switch, OWN_SCHEDULE),
    key("consumer.heartbeat.interval.ms", Number(5000, 15_000), Honoured),
    key("consumer.session.timeout.ms", Number(45_000, 60_000), Honoured),
    key("errors.deadletterqueue.copy.record.enable", Switch, Honoured),
    key("errors.deadletterqueue.topic.name", Text, Honoured),
    key("share.assignment.interval.ms", int(0), OWN_SCHEDULE),
    key("share.assignor.offload.enable", Switch, OWN_SCHEDULE),
    key("share.auto.offset.reset", Text, Honoured),
    key("share.delivery.count.limit", Number(2, 10), Honoured),
    key("share.heartbeat.interval.ms", Number(5000, 15_000), Honoured),
    key("share.isolation.level", Word(&["read_committed", "read_uncommitted"]), Honoured),
    key("share.partition.max.record.locks", Number(100, 4000), Honoured),
    key("share.record.lock.duration.ms", Number(15_000, 60_000), Honoured),
    key("share.renew.acknowledge.enable", Switch, Honoured),
    key("share.session.timeout.ms", Number(45_000, 60_000), Honoured),
    key("streams.acceptable.recovery.lag", long(0), STREAMS),
    key("streams.assignment.interval.ms", int(0), STREAMS),
    key("streams.assignor.name", Text, STREAMS),
    key("streams.assignor.offload.enable", Switch, STREAMS),
    key("streams.heartbeat.interval.ms", int(1), STREAMS),
    key("streams.initial.rebalance.delay.ms", int(0), STREAMS),
    key("streams.num.standby.replicas", int(0), STREAMS),
    key("streams.num.warmup.replicas", int(0), STREAMS),
    key("streams.rack.aware.assignment.tags", List, STREAMS),
    key("streams.session.timeout.ms", int(1), STREAMS),
    key("streams.task.offset.interval.ms", int(1), STREAMS),
];

/// Any number above zero.
const POSITIVE: Domain = Double(f64::from_bits(1), f64::MAX);

/// The quotas of users and client ids.
pub(super) static CLIENT_QUOTA: &[KafkaKey] = &[
    key("consumer_byte_rate", long(1), Honoured),
    key("controller_mutation_rate", POSITIVE, BYTE_RATES_ONLY),
    key("producer_byte_rate", long(1), Honoured),
    key("request_percentage", POSITIVE, BYTE_RATES_ONLY),
];

pub(super) static IP_QUOTA: &[KafkaKey] = &[key("connection_creation_rate", int(1), CONNECTIONS)];
