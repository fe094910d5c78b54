//! The settings on which the nodes of a cluster must agree, including the defaults of topic settings. `table.rs`
//! declares them, and `metadata/settings.rs` decides which source of a value takes precedence.

mod table;

use std::collections::BTreeMap;

use strum::VariantArray;

use crate::error::MetadataError;
use crate::topic_config::{ConfigKind, QUOTED_CHARS_MAX, TopicConfig};

pub use table::ClusterSetting;

/// A setting of the cluster that is not the default of a topic setting. Its value is a number; a switch has 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
#[expect(missing_docs, reason = "`ClusterSetting::ALL` explains each one")]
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
    ShareDeliveryCountMax,
    ShareGroupSizeMax,
    ShareHeartbeatMs,
    ShareLockCountMax,
    ShareLockDurationMs,
    ShareSessionMs,
    TransactionTimeoutMsMax,
    TransactionalIdExpirationMs,
    UploadIntervalMs,
}

impl ClusterKey {
    /// All keys.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the key with this name.
    pub fn named(name: &str) -> Option<Self> {
        ClusterSetting::ALL.iter().find(|setting| setting.name == name).map(|setting| setting.key)
    }

    /// Returns the name in configuration files and in Kafka's requests.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the built-in value.
    pub fn default_value(self) -> u64 {
        self.row().default
    }

    /// Returns the type of the values.
    pub fn kind(self) -> ConfigKind {
        self.row().domain.kind()
    }

    /// Returns whether the setting has an effect only with a bucket.
    pub fn is_of_bucket(self) -> bool {
        self.row().needs_bucket
    }

    /// Returns whether this is one of the `group.share.*` settings.
    pub fn is_of_share_groups(self) -> bool {
        self.name().starts_with("group.share.")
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
        let domain = self.row().domain;
        if text == self.text(self.default_value()) {
            return Ok(self.default_value());
        }
        domain.parse(text).map(|value| value.count()).ok_or_else(|| MetadataError::InvalidConfig {
            key: self.name(),
            value: text.chars().take(QUOTED_CHARS_MAX).collect(),
            expected: domain.expected(),
        })
    }

    fn row(self) -> &'static ClusterSetting {
        ClusterSetting::ALL.iter().find(|setting| setting.key == self).expect("every key has a row")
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

    /// Sets a value that is fixed in code, such as that of a test. A switch takes 0 or 1.
    ///
    /// # Panics
    /// If the value is outside the range of the setting.
    pub fn set_number(&mut self, key: ClusterKey, value: u64) {
        self.numbers.insert(key, key.parse(&key.text(value)).expect("the value is in range"));
    }

    /// Returns these settings as the configuration of a node. Numbers that equal their built-in value are left out,
    /// because spelling out a default means the same as not setting it.
    #[must_use]
    pub fn for_node(&self, has_bucket: bool) -> Self {
        let mut numbers = self.numbers.clone();
        numbers.retain(|key, value| *value != key.default_value());
        Self { topics: self.topics.clone().with_bucket(has_bucket), numbers }
    }

    /// Returns the defaults of topic settings.
    pub fn topics(&self) -> &TopicConfig {
        &self.topics
    }

    /// Returns the value that this source has set for a key, or else the built-in one.
    pub fn value(&self, key: ClusterKey) -> u64 {
        self.get(key).unwrap_or_else(|| key.default_value())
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
