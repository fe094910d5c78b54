//! The settings on which the nodes of a cluster must agree, including the defaults of topic settings. `table.rs`
//! declares them, and `metadata/settings.rs` decides which source of a value takes precedence.

mod node_overrides;
mod table;

use std::collections::BTreeMap;

use strum::VariantArray;

use crate::error::MetadataError;
use crate::kafka_keys::{KafkaKey, Treatment};
use crate::limits::QUOTED_CHARS_MAX;
use crate::topic_config::{ConfigKind, TopicConfig};

pub use node_overrides::NodeOverrides;
pub use table::ClusterSetting;

/// The limit on the rate at which a node sends the partitions that are being moved.
pub(crate) const SENDING_RATE: &str = "leader.replication.throttled.rate";
/// The limit on the rate at which a node receives them.
pub(crate) const RECEIVING_RATE: &str = "follower.replication.throttled.rate";
const RETENTION: &str = "log.retention.ms";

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
    DeleteTopics,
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
            (Self::AutoCreate | Self::Balance | Self::DeleteTopics, _) => (value > 0).to_string(),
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
    /// Kafka's other broker keys, as text. Apart from the two throttles, they have no effect.
    pub(crate) stored: BTreeMap<String, String>,
}

impl ClusterSettings {
    /// Creates settings with these defaults of topic settings.
    pub fn of_topics(topics: TopicConfig) -> Self {
        Self { topics, ..Self::default() }
    }

    /// Sets a value by the name that Kafka's brokers have for it, or removes it with `None`. Removing a value that does
    /// not exist succeeds, also under an unknown name.
    pub fn set(&mut self, name: &str, text: Option<&str>) -> Result<(), MetadataError> {
        self.stored.remove(name);
        match (ClusterKey::named(name), TopicConfig::setting_of_broker(name), text) {
            (Some(key), _, Some(text)) => _ = self.numbers.insert(key, key.parse(text)?),
            (Some(key), _, None) => _ = self.numbers.remove(&key),
            // Unlike a topic, a Kafka broker takes every negative retention to mean -1.
            (None, Some(setting), Some(text)) if name == RETENTION && matches!(text.parse::<i64>(), Ok(..-1)) => {
                self.topics.set(setting.name, Some("-1"))?;
                self.store(name, text)?;
            }
            (None, Some(setting), _) => self.topics.set(setting.name, text)?,
            (None, None, Some(text)) => self.store(name, text)?,
            (None, None, None) => {}
        }
        Ok(())
    }

    fn store(&mut self, name: &str, text: &str) -> Result<(), MetadataError> {
        let key = KafkaKey::broker(name).ok_or_else(|| MetadataError::fixed_setting(name))?;
        if let Treatment::Rejected(why) = key.treatment {
            return Err(MetadataError::UnsafeSetting { key: key.name, why });
        }
        if key.protects.is_some() {
            let why = "listeners and security can only be changed in a node's own configuration";
            return Err(MetadataError::UnsafeSetting { key: key.name, why });
        }
        self.stored.insert(name.to_owned(), key.parse(text)?.text);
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
        Self { topics: self.topics.clone().with_bucket(has_bucket), numbers, stored: self.stored.clone() }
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

    /// Returns the cluster settings and topic defaults that are set, by the names that Kafka's brokers have for them.
    pub fn entries(&self) -> BTreeMap<&'static str, String> {
        let numbers = self.numbers.iter().map(|(key, value)| (key.name(), key.text(*value)));
        let of_broker = |name| TopicConfig::setting(name)?.broker_name;
        let topics = self.topics.overrides().filter_map(|(name, text)| Some((of_broker(name)?, text.to_owned())));
        numbers.chain(topics).collect()
    }

    /// Returns the values of Kafka's other broker keys.
    pub fn stored(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.stored.iter().map(|(name, text)| (name.as_str(), text.as_str()))
    }

    /// Returns every value that is set, as a tool expects to read it back.
    pub fn declared(&self) -> BTreeMap<String, String> {
        let entries = self.entries().into_iter().map(|(name, text)| (name.to_owned(), text));
        entries.chain(self.stored.clone()).collect()
    }

    /// Returns a warning for each stored value that has no effect, along with the name of its key.
    pub fn stored_warnings(&self) -> impl Iterator<Item = (&str, String)> {
        self.stored().filter_map(|(name, text)| {
            let key = KafkaKey::broker(name)?;
            let predicate = match key.treatment {
                _ if [SENDING_RATE, RECEIVING_RATE, RETENTION].contains(&name) => return None,
                Treatment::Honoured if name == key.name => "has no effect: ouzel only reads it at startup".to_owned(),
                Treatment::Honoured => "has no effect: ouzel cannot set it for a single listener".to_owned(),
                _ => key.warning(text)?,
            };
            Some((name, format!("{name} {predicate}")))
        })
    }

    /// Returns these settings with the values of `stronger` on top.
    pub(crate) fn overridden_by(&self, stronger: &Self) -> Self {
        let of_topics: Vec<_> = self.topics.overrides().chain(stronger.topics.overrides()).collect();
        Self {
            topics: TopicConfig::from_entries(of_topics).expect("each value was accepted before"),
            numbers: self.numbers.clone().into_iter().chain(stronger.numbers.clone()).collect(),
            stored: self.stored.clone().into_iter().chain(stronger.stored.clone()).collect(),
        }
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
        let pairs: Vec<_> = self.declared().iter().map(|(name, text)| format!("{name}={text}")).collect();
        if pairs.is_empty() { f.write_str("none") } else { f.write_str(&pairs.join(", ")) }
    }
}
