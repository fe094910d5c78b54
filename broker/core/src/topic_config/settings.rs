//! The table of topic settings. A new setting takes one row here, the code for its effect, and a feature level in
//! `metadata/setting_levels.rs`.
//!
//! Kafka's own settings get their range from `kafka_keys`, which also says why some of them have no effect. Every other
//! row has a rule. Constants only.

use ouzel_protocol::Codec;

use super::tiering::LocalLimit;
use super::value::{ConfigKind, Domain, Value};
use super::warnings::{self, Obeyed, WarningContext};
use super::{ACCEPT_LOSS, DURABILITY, TopicRules};
use crate::kafka_keys::{KafkaKey, Treatment};
use crate::limits;

/// One setting of topics.
#[derive(Debug)]
pub struct TopicSetting {
    /// Name of the setting.
    pub name: &'static str,
    /// The name of its cluster-wide default, such as `log.retention.ms`.
    pub broker_name: Option<&'static str>,
    /// The built-in default.
    pub default: &'static str,
    /// Its effect, in a sentence.
    pub about: &'static str,
    pub(crate) domain: Domain,
    obeyed: Obeyed,
    /// Whether the setting is described even if nobody has set it.
    pub(super) is_listed: bool,
    /// Applies the value to the rules of the topic.
    pub(super) apply: fn(&mut TopicRules, &Value),
}

impl TopicSetting {
    /// Returns the type of its values.
    pub fn kind(&self) -> ConfigKind {
        self.domain.kind()
    }

    /// Checks a value. The error has the legal values.
    pub fn check(&self, text: &str) -> Result<(), String> {
        self.parse(text).map(drop)
    }

    /// Describes the legal values.
    pub fn expected(&self) -> String {
        self.domain.expected()
    }

    /// Returns whether the setting is only stored, whatever its value.
    pub fn has_no_effect(&self) -> bool {
        matches!(self.obeyed, Obeyed::Never(_))
    }

    /// Parses a value. The error has the legal values.
    pub(super) fn parse(&self, text: &str) -> Result<Value, String> {
        self.domain.parse(text).ok_or_else(|| self.expected())
    }

    /// Returns the predicate of a warning if ouzel does not obey a stored value. The default never gets a warning.
    pub(super) fn warning(&self, text: &str, circumstances: WarningContext) -> Option<String> {
        match self.obeyed {
            _ if text == self.default => None,
            Obeyed::Always => None,
            Obeyed::Never(why) => Some(format!("has no effect: {why}")),
            Obeyed::Unless(warning) => warning(&self.parse(text).expect("a stored value is legal"), circumstances),
        }
    }

    const fn new(name: &'static str, default: &'static str, domain: Domain) -> Self {
        let obeyed = Obeyed::Always;
        Self { name, broker_name: None, default, about: "", domain, obeyed, is_listed: true, apply: |_, _| {} }
    }

    const fn of_kafka(name: &'static str, default: &'static str) -> Self {
        let key = KafkaKey::topic(name);
        let obeyed = match key.treatment {
            Treatment::Honoured => Obeyed::Always,
            Treatment::NoEffect { why, .. } => Obeyed::Never(why),
            Treatment::Rejected(_) => panic!("no topic setting is rejected"),
        };
        Self { obeyed, ..Self::new(name, default, key.domain) }
    }

    const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    const fn of_broker(self, name: &'static str) -> Self {
        Self { broker_name: Some(name), ..self }
    }

    const fn warns(self, warning: fn(&Value, WarningContext) -> Option<String>) -> Self {
        Self { obeyed: Obeyed::Unless(warning), ..self }
    }

    const fn unlisted(self) -> Self {
        Self { is_listed: false, ..self }
    }

    const fn does(self, apply: fn(&mut TopicRules, &Value)) -> Self {
        Self { apply, ..self }
    }
}

/// The largest 64-bit value. Kafka uses it for "no bound".
const FOR_EVER: &str = "9223372036854775807";

/// All settings, ordered by name.
pub(super) static SETTINGS: &[TopicSetting] = &[
    TopicSetting::of_kafka("cleanup.policy", "delete")
        .about(
            "delete removes old records by age and size, and compact keeps the latest record for each key. With \
             neither, all records are kept.",
        )
        .of_broker("log.cleanup.policy")
        .does(|rules, value| {
            let has = |policy| value.text.split(',').any(|part| part == policy);
            rules.is_deleting = has("delete");
            rules.compaction = has("compact").then_some(rules.compaction_rules);
        }),
    TopicSetting::of_kafka("compression.gzip.level", "-1")
        .about("Compression level to use if compression.type is gzip.")
        .of_broker("compression.gzip.level")
        .does(|rules, value| rules.gzip_level = value.number as i32),
    TopicSetting::of_kafka("compression.lz4.level", "9")
        .about("Compression level to use if compression.type is lz4.")
        .of_broker("compression.lz4.level"),
    TopicSetting::of_kafka("compression.type", "producer")
    .about("How batches are compressed: producer stores them as they were sent, and any other value recompresses them.")
    .of_broker("compression.type")
    .does(|rules, value| {
        rules.codec = match &*value.text {
            "uncompressed" => Some(Codec::None),
            "gzip" => Some(Codec::Gzip),
            "snappy" => Some(Codec::Snappy),
            "lz4" => Some(Codec::Lz4),
            "zstd" => Some(Codec::Zstd),
            _ => None,
        };
    }),
    TopicSetting::of_kafka("compression.zstd.level", "3")
        .about("Compression level to use if compression.type is zstd.")
        .of_broker("compression.zstd.level")
        .does(|rules, value| rules.zstd_level = value.number as i32),
    TopicSetting::of_kafka("delete.retention.ms", "86400000")
        .about("How long a compacted topic keeps tombstones and transaction markers, in milliseconds.")
        .of_broker("log.cleaner.delete.retention.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.tombstone_ms = value.count())),
    TopicSetting::of_kafka("errors.deadletterqueue.group.enable", "false")
        .about("Whether share groups may use the topic as a dead-letter queue.")
        .does(|rules, value| rules.takes_dead_letters = value.number == 1),
    TopicSetting::of_kafka("file.delete.delay.ms", "60000")
        .about("Delay before Kafka deletes a segment file, in milliseconds.")
        .of_broker("log.segment.delete.delay.ms"),
    TopicSetting::of_kafka("flush.messages", FOR_EVER)
        .about("Number of records between fsyncs in Kafka. Use ouzel.durability instead.")
        .of_broker("log.flush.interval.messages"),
    TopicSetting::of_kafka("flush.ms", FOR_EVER)
        .about("Time between fsyncs in Kafka, in milliseconds. Use ouzel.durability instead.")
        .of_broker("log.flush.interval.ms"),
    TopicSetting::of_kafka("follower.replication.throttled.replicas", "")
        .about("Replicas whose replication Kafka throttles on followers."),
    TopicSetting::of_kafka("index.interval.bytes", "4096")
        .about("Bytes between index entries in Kafka.")
        .of_broker("log.index.interval.bytes"),
    TopicSetting::of_kafka("internal.segment.bytes", "1073741824")
        .about("Size of a segment in Kafka's own tests, in bytes.")
        .unlisted(),
    TopicSetting::of_kafka("leader.replication.throttled.replicas", "")
        .about("Replicas whose replication Kafka throttles on leaders."),
    TopicSetting::of_kafka("local.retention.bytes", "-2")
        .about("How much of a tiered partition is kept on local disk, in bytes; -2 for retention.bytes.")
        .does(|rules, value| rules.tiering.local_bytes = LocalLimit::of(value))
        .warns(warnings::without_enabled_tiers)
        .of_broker("log.local.retention.bytes"),
    TopicSetting::of_kafka("local.retention.ms", "-2")
        .about("How long a tiered topic keeps records on local disk, in milliseconds; -2 for retention.ms.")
        .does(|rules, value| rules.tiering.local_ms = LocalLimit::of(value))
        .warns(warnings::without_enabled_tiers)
        .of_broker("log.local.retention.ms"),
    TopicSetting::of_kafka("max.compaction.lag.ms", FOR_EVER)
        .about("Maximum time that a record in a compacted topic stays uncompacted, in milliseconds.")
        .of_broker("log.cleaner.max.compaction.lag.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.lag_ms_max = value.count()))
        .warns(warnings::below_shortest_lag),
    TopicSetting::of_kafka("max.decompressed.message.bytes", "2147483639")
        .about("Largest record after decompression in Kafka, in bytes. ouzel limits each batch to 128 MiB.")
        .of_broker("max.decompressed.message.bytes"),
    TopicSetting::of_kafka("max.message.bytes", "1048588")
        .about("The largest batch that is accepted, in bytes.")
        .of_broker("message.max.bytes")
        .does(|rules, value| rules.message_bytes_max = (value.number as u32).min(limits::MESSAGE_BYTES_MAX_MAX))
        .warns(warnings::above_largest_batch),
    TopicSetting::of_kafka("message.downconversion.enable", "true")
        .about("Whether Kafka 3 converts records for old consumers.")
        .of_broker("log.message.downconversion.enable")
        .unlisted(),
    TopicSetting::of_kafka("message.format.version", "3.0-IV1")
        .about("Format in which Kafka 2 stores records.")
        .unlisted(),
    TopicSetting::of_kafka("message.timestamp.after.max.ms", "3600000")
        .about("How far the timestamp of a record may be in the future, in milliseconds.")
        .of_broker("log.message.timestamp.after.max.ms")
        .does(|rules, value| rules.timestamp_after_ms_max = value.number),
    TopicSetting::of_kafka("message.timestamp.before.max.ms", FOR_EVER)
        .about("How far the timestamp of a record may be in the past, in milliseconds.")
        .of_broker("log.message.timestamp.before.max.ms")
        .does(|rules, value| rules.timestamp_before_ms_max = value.number),
    TopicSetting::of_kafka("message.timestamp.difference.max.ms", FOR_EVER)
        .about("How far the timestamp of a record may be from the clock in Kafka 3, in milliseconds.")
        .unlisted(),
    TopicSetting::of_kafka("message.timestamp.type", "CreateTime")
        .about("Source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime).")
        .of_broker("log.message.timestamp.type")
        .does(|rules, value| rules.is_log_append_time = value.text == "LogAppendTime"),
    TopicSetting::of_kafka("min.cleanable.dirty.ratio", "0.5")
        .about("Fraction of a log that must be uncompacted before compaction starts.")
        .of_broker("log.cleaner.min.cleanable.ratio")
        .does(|rules, value| rules.change_compaction(|rules| rules.dirty_ratio_min_ppm = value.number as u32)),
    TopicSetting::of_kafka("min.compaction.lag.ms", "0")
        .about("Minimum time that a record in a compacted topic stays uncompacted, in milliseconds.")
        .of_broker("log.cleaner.min.compaction.lag.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.lag_ms_min = value.count())),
    TopicSetting::of_kafka("min.insync.replicas", "1")
        .about("How many replicas must have a batch for acks=all. A majority is always required.")
        .of_broker("min.insync.replicas")
        .does(|rules, value| rules.in_sync_min = value.count() as usize)
        .warns(warnings::above_replication_factor),
    TopicSetting::new(ACCEPT_LOSS, "false", Domain::Switch)
        .about("Whether a repair may discard records that are damaged on all replicas.")
        .does(|rules, value| rules.accepts_loss = value.number == 1)
        .unlisted(),
    TopicSetting::new("ouzel.backup.enable", "true", Domain::Switch)
        .about("Whether backups include the topic's records.")
        .does(|rules, value| rules.tiering.is_backed_up = value.number == 1)
        .unlisted(),
    TopicSetting::new(DURABILITY, "disk", Domain::Word(&["disk", "replicated", "written"]))
        .about("When a batch is acknowledged: after the fsync (disk), in all replicas' memory (replicated), or after the write (written).")
        .warns(warnings::unreachable_durability),
    TopicSetting::new("ouzel.flush.interval.ms", "10", Domain::Time(1, limits::FLUSH_INTERVAL_MS_MAX as i64))
        .about("Maximum time from acknowledgement to fsync with ouzel.durability=written, in milliseconds.")
        .does(|rules, value| rules.flush_interval_ms = value.number as u32)
        .warns(warnings::written_with_replicas),
    TopicSetting::of_kafka("preallocate", "false")
        .about("Whether Kafka preallocates whole segment files.")
        .of_broker("log.preallocate"),
    TopicSetting::of_kafka("remote.copy.lag.bytes", "-1")
        .about("Bytes that stay local before they are copied to remote storage.")
        .of_broker("log.remote.copy.lag.bytes"),
    TopicSetting::of_kafka("remote.copy.lag.ms", "0")
        .about("Time that records stay local before they are copied to remote storage, in milliseconds.")
        .of_broker("log.remote.copy.lag.ms"),
    TopicSetting::of_kafka("remote.log.copy.disable", "false")
        .about("Whether copying to remote storage is disabled.")
        .does(|rules, value| rules.tiering.is_copy_disabled = value.number == 1)
        .warns(warnings::without_enabled_tiers),
    TopicSetting::of_kafka("remote.log.delete.on.disable", "false")
        .about("Whether remote records are deleted when remote storage is disabled.")
        .does(|rules, value| rules.tiering.deletes_on_disable = value.number == 1)
        .warns(warnings::without_tiers),
    TopicSetting::of_kafka("remote.storage.enable", "false")
        .about("Whether old records move to remote storage.")
        .does(|rules, value| rules.tiering.is_enabled = value.number == 1)
        .warns(warnings::without_tiers),
    TopicSetting::of_kafka("retention.bytes", "-1")
        .about("How large a partition can grow before old segments are deleted, in bytes; -1 for no limit.")
        .of_broker("log.retention.bytes")
        .does(|rules, value| rules.retention_bytes = value.bound()),
    TopicSetting::of_kafka("retention.ms", "604800000")
        .about("How long records are kept before their segment is deleted, in milliseconds; -1 for no limit.")
        .of_broker("log.retention.ms")
        .does(|rules, value| rules.retention_ms = value.bound()),
    TopicSetting::of_kafka("segment.bytes", "1073741824")
    .about("Size at which a new segment file is started, in bytes. Retention deletes whole segments.")
    .of_broker("log.segment.bytes")
    .does(|rules, value| rules.segment_bytes = value.count()),
    TopicSetting::of_kafka("segment.index.bytes", "10485760")
        .about("Size of Kafka's index file, in bytes.")
        .of_broker("log.index.size.max.bytes"),
    TopicSetting::of_kafka("segment.jitter.ms", "0")
        .about("Maximum jitter subtracted from segment.ms so that segments do not all roll at once, in milliseconds.")
        .of_broker("log.roll.jitter.ms")
        .does(|rules, value| rules.segment_jitter_ms = value.count()),
    TopicSetting::of_kafka("segment.ms", "604800000")
        .about("Age at which a segment is rolled, full or not, so that retention can delete it, in milliseconds.")
        .of_broker("log.roll.ms")
        .does(|rules, value| rules.segment_ms = value.count()),
    TopicSetting::of_kafka("unclean.leader.election.enable", "false")
        .about("Whether a replica that is missing acknowledged records may become the leader.")
        .of_broker("unclean.leader.election.enable"),
    TopicSetting::new("write.caching", "false", Domain::Switch)
        .about("Redpanda's name for ouzel.durability=replicated. It only applies if ouzel.durability is not set.")
        .does(|rules, value| rules.is_write_cached = value.number == 1)
        .warns(warnings::unused_write_caching)
        .unlisted(),
];
