//! The settings on which the nodes of a cluster must agree: the defaults of topic settings, and all others.
//! Owns their names and legal values. `metadata/settings.rs` decides which source of a value counts.

use std::collections::BTreeMap;

use strum::VariantArray;

use crate::error::MetadataError;
use crate::limits;
use crate::topic_config::{ConfigKind, Domain, QUOTED_CHARS_MAX, TopicConfig};

const INT_MAX: i64 = i32::MAX as i64;
const HALF_AN_HOUR_MS: i64 = 30 * 60 * 1_000;
const TEN_YEARS_MS: i64 = 3_650 * 86_400_000;

/// A setting of the cluster that is not the default of a topic setting. Its value is a number; a switch has 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
#[expect(missing_docs, reason = "the broker's table of settings explains each one")]
pub enum ClusterKey {
    AutoCreate,
    /// 0 switches the schedule off.
    BackupIntervalMs,
    BackupRetentionMs,
    Balance,
    BalanceRate,
    BalanceWindowMs,
    ChunkBytes,
    ConsumerHeartbeatMs,
    ConsumerSessionMs,
    DeleteIntervalMs,
    GroupSizeMax,
    OffsetsRetentionMinutes,
    Partitions,
    RebalanceDelayMs,
    /// 0 stands for `auto`.
    ReplicationFactor,
    RetentionCheckMs,
    SessionMsMax,
    SessionMsMin,
    TransactionTimeoutMsMax,
    TransactionalIdExpirationMs,
    UploadIntervalMs,
}

impl ClusterKey {
    /// All keys.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the key with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|key| key.name() == name)
    }

    /// Returns the name in configuration files and in Kafka's requests.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the built-in value.
    pub fn default_value(self) -> u64 {
        self.row().1
    }

    /// Returns the type of the values.
    pub fn kind(self) -> ConfigKind {
        self.row().2.kind()
    }

    /// Returns whether the setting has an effect only with a bucket.
    pub fn is_of_bucket(self) -> bool {
        matches!(self, Self::BackupIntervalMs | Self::BackupRetentionMs)
            || matches!(self, Self::ChunkBytes | Self::DeleteIntervalMs | Self::UploadIntervalMs)
    }

    /// Formats a value for people.
    pub fn text(self, value: u64) -> String {
        match (self, value) {
            (Self::AutoCreate | Self::Balance, _) => (value > 0).to_string(),
            (Self::ReplicationFactor, 0) => "auto".to_owned(),
            _ => value.to_string(),
        }
    }

    /// Parses a value.
    pub fn parse(self, text: &str) -> Result<u64, MetadataError> {
        let domain = self.row().2;
        if text == self.text(self.default_value()) {
            return Ok(self.default_value());
        }
        domain.parse(text).map(|value| value.count()).ok_or_else(|| MetadataError::InvalidConfig {
            key: self.name(),
            value: text.chars().take(QUOTED_CHARS_MAX).collect(),
            expected: domain.expected(),
        })
    }

    fn row(self) -> (&'static str, u64, Domain) {
        let partitions = Domain::Number(1, limits::TOPIC_PARTITION_COUNT_MAX.into());
        let short_time = |least| Domain::Time(least, HALF_AN_HOUR_MS);
        let time = Domain::Time(1, INT_MAX);
        match self {
            Self::AutoCreate => ("auto.create.topics.enable", 1, Domain::Switch),
            Self::BackupIntervalMs => ("backup.interval.ms", 300_000, Domain::Time(0, INT_MAX)),
            Self::BackupRetentionMs => ("backup.retention.ms", 86_400_000, Domain::Time(1, TEN_YEARS_MS)),
            Self::Balance => ("balance.enable", 1, Domain::Switch),
            Self::BalanceRate => ("balance.bytes.per.second", 100 << 20, Domain::Bytes(1_024, i64::MAX)),
            Self::BalanceWindowMs => ("balance.window.ms", 300_000, Domain::Time(1_000, INT_MAX)),
            Self::ChunkBytes => ("remote.storage.chunk.bytes", 4 << 20, Domain::Bytes(1_024, 16 << 20)),
            Self::ConsumerHeartbeatMs => ("group.consumer.heartbeat.interval.ms", 5_000, short_time(1)),
            Self::ConsumerSessionMs => ("group.consumer.session.timeout.ms", 45_000, short_time(1)),
            Self::DeleteIntervalMs => ("remote.storage.delete.interval.ms", 3_600_000, Domain::Time(100, INT_MAX)),
            Self::GroupSizeMax => ("group.max.size", 1_000, Domain::Number(1, 10_000)),
            Self::OffsetsRetentionMinutes => ("offsets.retention.minutes", 10_080, Domain::Number(1, INT_MAX)),
            Self::Partitions => ("num.partitions", limits::TOPIC_PARTITION_COUNT_DEFAULT.into(), partitions),
            Self::RebalanceDelayMs => ("group.initial.rebalance.delay.ms", 3_000, short_time(0)),
            Self::ReplicationFactor => ("default.replication.factor", 0, Domain::Number(1, 5)),
            Self::RetentionCheckMs => ("log.retention.check.interval.ms", 300_000, time),
            Self::SessionMsMax => ("group.max.session.timeout.ms", 1_800_000, time),
            Self::SessionMsMin => ("group.min.session.timeout.ms", 6_000, time),
            Self::TransactionTimeoutMsMax => ("transaction.max.timeout.ms", 900_000, time),
            Self::TransactionalIdExpirationMs => ("transactional.id.expiration.ms", 604_800_000, time),
            Self::UploadIntervalMs => ("remote.storage.upload.interval.ms", 10_000, Domain::Time(50, INT_MAX)),
        }
    }
}

/// The values that one source has set: a configuration, or the changes while the cluster ran. All values are legal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings {
    pub(crate) topics: TopicConfig,
    pub(crate) numbers: BTreeMap<ClusterKey, u64>,
}

impl ClusterSettings {
    /// Creates settings with these defaults of topic settings.
    pub fn of_topics(topics: TopicConfig) -> Self {
        Self { topics, numbers: BTreeMap::new() }
    }

    /// Sets a value by the name that Kafka's brokers have for it, or removes it with `None`. Removing a value that does
    /// not exist succeeds, also under an unknown name.
    pub fn set(&mut self, name: &str, text: Option<&str>) -> Result<(), MetadataError> {
        match (ClusterKey::named(name), TopicConfig::setting_of_broker(name), text) {
            (Some(key), _, Some(text)) => _ = self.numbers.insert(key, key.parse(text)?),
            (Some(key), _, None) => _ = self.numbers.remove(&key),
            (None, Some(setting), _) => self.topics.set(setting.name, text)?,
            (None, None, Some(_)) => return Err(MetadataError::FixedSetting { key: name.to_owned() }),
            (None, None, None) => {}
        }
        Ok(())
    }

    /// Returns the value of a key, if this source has set it.
    pub fn get(&self, key: ClusterKey) -> Option<u64> {
        self.numbers.get(&key).copied()
    }

    /// Returns the values that are set, by the names that Kafka's brokers have for them.
    pub fn entries(&self) -> BTreeMap<&'static str, String> {
        let numbers = self.numbers.iter().map(|(key, value)| (key.name(), key.text(*value)));
        let of_broker = |name| TopicConfig::setting(name)?.broker_name;
        let topics = self.topics.overrides().filter_map(|(name, text)| Some((of_broker(name)?, text.to_owned())));
        numbers.chain(topics).collect()
    }

    /// Returns the names of all settings, each with its built-in value.
    pub fn defaults() -> impl Iterator<Item = (&'static str, String)> {
        let numbers = ClusterKey::ALL.iter().map(|key| (key.name(), key.text(key.default_value())));
        let topics = TopicConfig::settings().iter();
        numbers.chain(topics.filter_map(|setting| Some((setting.broker_name?, setting.default.to_owned()))))
    }
}

impl std::fmt::Display for ClusterSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pairs: Vec<_> = self.entries().iter().map(|(name, text)| format!("{name}={text}")).collect();
        if pairs.is_empty() { f.write_str("none") } else { f.write_str(&pairs.join(", ")) }
    }
}
