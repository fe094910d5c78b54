//! The table of topic settings. A new setting takes one row here and the code for its effect.
//!
//! The table has all topic settings of Kafka 4.4. A row refuses a value only if ouzel would not keep it, and gives the
//! reason. Rows without a rule have no effect: ouzel behaves the same for each of their values. Constants only.

use ouzel_protocol::{Codec, Durability};

use super::TopicRules;
use super::value::{ConfigKind, Domain, Value};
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
    pub(super) domain: Domain,
    /// The only values that ouzel keeps, and the reason why it refuses the others; `None` if it keeps all.
    kept: Option<(&'static [&'static str], &'static str)>,
    /// Applies the value to the rules of the topic.
    pub(super) apply: fn(&mut TopicRules, &Value),
}

impl TopicSetting {
    /// Returns the type of its values.
    pub fn kind(&self) -> ConfigKind {
        self.domain.kind()
    }

    /// Parses a value. The error has the legal values, and the reason for a refusal.
    pub(super) fn parse(&self, text: &str) -> Result<Value, String> {
        let value = self.domain.parse(text).ok_or_else(|| self.expected())?;
        match self.kept {
            Some((kept, why)) if !kept.contains(&&*value.text) => Err(format!("{}: {why}", kept.join(" or "))),
            _ => Ok(value),
        }
    }

    /// Checks a value. The error has the legal values, and the reason for a refusal.
    pub fn check(&self, text: &str) -> Result<(), String> {
        self.parse(text).map(drop)
    }

    /// Describes the legal values.
    pub fn expected(&self) -> String {
        self.kept.map_or_else(|| self.domain.expected(), |(kept, why)| format!("{}: {why}", kept.join(" or ")))
    }

    const fn new(name: &'static str, default: &'static str, domain: Domain) -> Self {
        Self { name, broker_name: None, default, about: "", domain, kept: None, apply: |_, _| {} }
    }

    const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    const fn of_broker(self, name: &'static str) -> Self {
        Self { broker_name: Some(name), ..self }
    }

    const fn keeps_only(self, values: &'static [&'static str], why: &'static str) -> Self {
        Self { kept: Some((values, why)), ..self }
    }

    const fn does(self, apply: fn(&mut TopicRules, &Value)) -> Self {
        Self { apply, ..self }
    }
}

const INT_MAX: i64 = i32::MAX as i64;
const DECOMPRESSED_MAX: i64 = ouzel_protocol::limits::DECOMPRESSED_BYTES_MAX as i64;
const LONG_MAX: i64 = i64::MAX;
/// The largest 64-bit value. Kafka uses it for "no bound".
const FOR_EVER: &str = "9223372036854775807";

const NO_TIERS: &str = "this version has no remote storage";

/// All settings, ordered by name.
pub(super) static SETTINGS: &[TopicSetting] = &[
    TopicSetting::new("cleanup.policy", "delete", Domain::List(&["delete", "compact"]))
        .about("Policy for old records: delete removes them by age and size, compact keeps the latest of each key.")
        .of_broker("log.cleanup.policy")
        .does(|rules, value| {
            let has = |policy| value.text.split(',').any(|part| part == policy);
            rules.is_deleting = has("delete");
            rules.compaction = has("compact").then_some(rules.compaction_rules);
        }),
    TopicSetting::new("compression.gzip.level", "-1", Domain::Number(-1, 9))
        .about("Level of gzip if compression.type is gzip.")
        .of_broker("compression.gzip.level")
        .does(|rules, value| rules.gzip_level = value.number as i32),
    TopicSetting::new("compression.lz4.level", "9", Domain::Number(1, 17))
        .about("Level of lz4 if compression.type is lz4. Has no effect: ouzel's lz4 has only one level.")
        .of_broker("compression.lz4.level"),
    TopicSetting::new(
        "compression.type",
        "producer",
        Domain::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    )
    .about("How batches are compressed: producer stores them as they were sent, the others compress them again.")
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
    TopicSetting::new("compression.zstd.level", "3", Domain::Number(-131_072, 22))
        .about("Level of zstd if compression.type is zstd.")
        .of_broker("compression.zstd.level")
        .does(|rules, value| rules.zstd_level = value.number as i32),
    TopicSetting::new("delete.retention.ms", "86400000", Domain::Time(0, LONG_MAX))
        .about("How long tombstones stay in a compacted topic, in milliseconds.")
        .of_broker("log.cleaner.delete.retention.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.tombstone_ms = value.count())),
    TopicSetting::new("errors.deadletterqueue.group.enable", "false", Domain::Switch)
        .about("Whether share groups may use the topic as a dead-letter queue. Has no effect without share groups."),
    TopicSetting::new("file.delete.delay.ms", "60000", Domain::Time(0, LONG_MAX))
        .about("Delay before segment files are deleted. ouzel deletes them at once; reads in progress still complete.")
        .of_broker("log.segment.delete.delay.ms"),
    TopicSetting::new("flush.messages", FOR_EVER, Domain::Number(1, LONG_MAX))
        .about("Number of records between two fsyncs. Has no effect: ouzel.durability decides when the log is synced.")
        .of_broker("log.flush.interval.messages"),
    TopicSetting::new("flush.ms", FOR_EVER, Domain::Time(0, LONG_MAX))
        .about("Time between two fsyncs. Has no effect: ouzel.durability decides when the log is synced.")
        .of_broker("log.flush.interval.ms"),
    TopicSetting::new("follower.replication.throttled.replicas", "", Domain::Text)
        .about("Replicas whose replication is throttled on followers. Has no effect without a throttle rate."),
    TopicSetting::new("index.interval.bytes", "4096", Domain::Bytes(0, INT_MAX))
        .about("Bytes between two entries of Kafka's index. ouzel's index uses its own interval.")
        .of_broker("log.index.interval.bytes"),
    TopicSetting::new("leader.replication.throttled.replicas", "", Domain::Text)
        .about("Replicas whose replication is throttled on leaders. Has no effect without a throttle rate."),
    TopicSetting::new("local.retention.bytes", "-2", Domain::Bytes(-2, LONG_MAX))
        .about("Size of the local log of a topic with remote storage, in bytes.")
        .of_broker("log.local.retention.bytes"),
    TopicSetting::new("local.retention.ms", "-2", Domain::Time(-2, LONG_MAX))
        .about("Age of local records of a topic with remote storage, in milliseconds.")
        .of_broker("log.local.retention.ms"),
    TopicSetting::new("max.compaction.lag.ms", FOR_EVER, Domain::Time(1, LONG_MAX))
        .about("Longest time that a record of a compacted topic may stay uncompacted, in milliseconds.")
        .of_broker("log.cleaner.max.compaction.lag.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.lag_ms_max = value.count())),
    TopicSetting::new("max.decompressed.message.bytes", "2147483639", Domain::Bytes(DECOMPRESSED_MAX, INT_MAX))
        .about("Largest record after decompression. ouzel limits each batch to 128 MiB and keeps no lower limit."),
    TopicSetting::new(
        "max.message.bytes",
        "1048588",
        Domain::Bytes(limits::MESSAGE_BYTES_MAX_MIN as i64, limits::MESSAGE_BYTES_MAX_MAX as i64),
    )
    .about("The largest batch that is accepted, in bytes.")
    .of_broker("message.max.bytes")
    .does(|rules, value| rules.message_bytes_max = value.number as u32),
    TopicSetting::new("message.downconversion.enable", "true", Domain::Switch)
        .about("Has no effect, as in Kafka since 4.0: records are not converted to older formats.")
        .of_broker("log.message.downconversion.enable"),
    TopicSetting::new("message.timestamp.after.max.ms", "3600000", Domain::Time(0, LONG_MAX))
        .about("How far the timestamp of a record may be in the future, in milliseconds.")
        .of_broker("log.message.timestamp.after.max.ms")
        .does(|rules, value| rules.timestamp_after_ms_max = value.number),
    TopicSetting::new("message.timestamp.before.max.ms", FOR_EVER, Domain::Time(0, LONG_MAX))
        .about("How far the timestamp of a record may be in the past, in milliseconds.")
        .of_broker("log.message.timestamp.before.max.ms")
        .does(|rules, value| rules.timestamp_before_ms_max = value.number),
    TopicSetting::new("message.timestamp.type", "CreateTime", Domain::Word(&["CreateTime", "LogAppendTime"]))
        .about("Source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime).")
        .of_broker("log.message.timestamp.type")
        .does(|rules, value| rules.is_log_append_time = value.text == "LogAppendTime"),
    TopicSetting::new("min.cleanable.dirty.ratio", "0.5", Domain::Ratio)
        .about("Minimum uncompacted share of a log at which compaction starts.")
        .of_broker("log.cleaner.min.cleanable.ratio")
        .does(|rules, value| rules.change_compaction(|rules| rules.dirty_ratio_min_ppm = value.number as u32)),
    TopicSetting::new("min.compaction.lag.ms", "0", Domain::Time(0, LONG_MAX))
        .about("Shortest time that a record of a compacted topic stays uncompacted, in milliseconds.")
        .of_broker("log.cleaner.min.compaction.lag.ms")
        .does(|rules, value| rules.change_compaction(|rules| rules.lag_ms_min = value.count())),
    TopicSetting::new("min.insync.replicas", "1", Domain::Number(1, INT_MAX))
        .about("Replicas that must have a batch before acks=all is acknowledged. A majority always must.")
        .of_broker("min.insync.replicas")
        .does(|rules, value| rules.in_sync_min = value.count() as usize),
    TopicSetting::new("ouzel.durability", "disk", Domain::Word(&["disk", "written"]))
        .about("When a batch is acknowledged: after the fsync (disk) or after the write (written).")
        .does(|rules, value| {
            rules.durability = if value.text == "written" { Durability::Written } else { Durability::Disk };
        }),
    TopicSetting::new("ouzel.flush.interval.ms", "10", Domain::Time(1, limits::FLUSH_INTERVAL_MS_MAX as i64))
        .about("With ouzel.durability=written: the longest time from the response to the fsync, in milliseconds.")
        .does(|rules, value| rules.flush_interval_ms = value.number as u32),
    TopicSetting::new("preallocate", "false", Domain::Switch)
        .about("Whether segment files are allocated in full. ouzel allocates them in steps, ahead of the records.")
        .of_broker("log.preallocate"),
    TopicSetting::new("remote.copy.lag.bytes", "0", Domain::Bytes(-1, LONG_MAX))
        .about("Bytes that stay local before they are copied to remote storage.")
        .of_broker("log.remote.copy.lag.bytes"),
    TopicSetting::new("remote.copy.lag.ms", "0", Domain::Time(-1, LONG_MAX))
        .about("Time that records stay local before they are copied to remote storage, in milliseconds.")
        .of_broker("log.remote.copy.lag.ms"),
    TopicSetting::new("remote.log.copy.disable", "false", Domain::Switch)
        .about("Whether copying to remote storage is disabled."),
    TopicSetting::new("remote.log.delete.on.disable", "false", Domain::Switch)
        .about("Whether remote records are deleted when remote storage is disabled."),
    TopicSetting::new("remote.storage.enable", "false", Domain::Switch)
        .about("Whether old records move to remote storage.")
        .keeps_only(&["false"], NO_TIERS),
    TopicSetting::new("retention.bytes", "-1", Domain::Bytes(-1, LONG_MAX))
        .about("Size of a partition beyond which its oldest segments are deleted, in bytes; -1 for no limit.")
        .of_broker("log.retention.bytes")
        .does(|rules, value| rules.retention_bytes = value.bound()),
    TopicSetting::new("retention.ms", "604800000", Domain::Time(-1, LONG_MAX))
        .about("Age of records beyond which their segment is deleted, in milliseconds; -1 for no limit.")
        .of_broker("log.retention.ms")
        .does(|rules, value| rules.retention_ms = value.bound()),
    TopicSetting::new(
        "segment.bytes",
        "1073741824",
        Domain::Bytes(limits::SEGMENT_BYTES_MIN as i64, limits::SEGMENT_BYTES_MAX as i64),
    )
    .about("Size at which a new segment file is started, in bytes. Retention deletes whole segments.")
    .of_broker("log.segment.bytes")
    .does(|rules, value| rules.segment_bytes = value.count()),
    TopicSetting::new("segment.index.bytes", "10485760", Domain::Bytes(4, INT_MAX))
        .about("Size of Kafka's index file. ouzel's index grows with its segment.")
        .of_broker("log.index.size.max.bytes"),
    TopicSetting::new("segment.jitter.ms", "0", Domain::Time(0, LONG_MAX))
        .about("Maximum jitter subtracted from segment.ms so that segments do not all roll at once, in milliseconds.")
        .of_broker("log.roll.jitter.ms")
        .does(|rules, value| rules.segment_jitter_ms = value.count()),
    TopicSetting::new("segment.ms", "604800000", Domain::Time(1, LONG_MAX))
        .about("Age at which a segment is rolled, full or not, so that retention can delete it, in milliseconds.")
        .of_broker("log.roll.ms")
        .does(|rules, value| rules.segment_ms = value.count()),
    TopicSetting::new("unclean.leader.election.enable", "false", Domain::Switch)
        .about("Whether a replica that lacks acknowledged records may lead.")
        .of_broker("unclean.leader.election.enable")
        .keeps_only(&["false"], "acknowledged records are never discarded"),
];
