//! The settings of a topic, and the rules that follow from them. An unknown name is an error, and so is an illegal
//! value. A legal value that ouzel does not obey gets a warning. The broker and storage act on the rules.
//!
//! A setting has up to four sources: the topic's override, the cluster-wide default, the node's configuration, and the
//! built-in default of the table in `settings.rs`. The first three have the same type: each [`TopicConfig`] follows the
//! next.

mod settings;
mod tiering;
mod value;
mod warnings;

use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};

use ouzel_protocol::{Codec, Durability};

use crate::error::MetadataError;
use crate::limits::{CONFIG_TEXT_BYTES_MAX, QUOTED_CHARS_MAX, SEGMENT_BYTES_MIN};

pub use settings::TopicSetting;
pub use tiering::{LocalRetention, TieringRules};
pub use value::ConfigKind;
pub(crate) use value::{Domain, Value};
pub use warnings::ConfigWarning;

use settings::SETTINGS;
use tiering::LocalLimit;
use warnings::WarningContext;

/// Number of settings that the error for an unknown name suggests.
const SUGGESTION_COUNT: usize = 3;

/// The setting with which an operator gives up records that no replica can repair.
pub(crate) const ACCEPT_LOSS: &str = "ouzel.accept.loss";
/// The setting that selects the durability level. Its default depends on `write.caching`.
const DURABILITY: &str = "ouzel.durability";

/// The rules for the records of a topic, as the broker and storage need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicRules {
    /// Moment at which a producer gets its response (`ouzel.durability`, or else `write.caching`).
    pub durability: Durability,
    /// With `written`, the longest time between the response and the fdatasync, in ms (`ouzel.flush.interval.ms`).
    pub flush_interval_ms: u32,
    /// Size at which a segment ends, in bytes (`segment.bytes`).
    pub segment_bytes: u64,
    /// Age at which a segment ends, in ms (`segment.ms`).
    pub segment_ms: u64,
    /// Longest time by which a segment may end earlier, in ms (`segment.jitter.ms`).
    pub segment_jitter_ms: u64,
    /// Largest batch accepted, in bytes (`max.message.bytes`, up to ouzel's own limit).
    pub message_bytes_max: u32,
    /// Replicas that must have a batch with `acks=all` (`min.insync.replicas`).
    pub in_sync_min: usize,
    /// Whether records get the broker's time instead of keeping their producer's (`message.timestamp.type`).
    pub is_log_append_time: bool,
    /// Longest time by which a record's timestamp may be in the future, in ms (`message.timestamp.after.max.ms`).
    pub timestamp_after_ms_max: i64,
    /// Longest time by which a record's timestamp may be in the past, in ms (`message.timestamp.before.max.ms`).
    pub timestamp_before_ms_max: i64,
    /// Codec of stored batches (`compression.type`); `None` to store them as they were sent.
    pub codec: Option<Codec>,
    /// Level of gzip, on its own scale (`compression.gzip.level`).
    pub gzip_level: i32,
    /// Level of zstd, on its own scale (`compression.zstd.level`).
    pub zstd_level: i32,
    /// Size of a partition above which its oldest segments are deleted, in bytes (`retention.bytes`); `None` for no
    /// bound.
    pub retention_bytes: Option<u64>,
    /// Age of records above which their segment is deleted, in ms (`retention.ms`); `None` for no bound.
    pub retention_ms: Option<u64>,
    /// Whether a repair gives up records of which no replica has sound bytes (`ouzel.accept.loss`).
    pub accepts_loss: bool,
    /// Whether share groups may append dead letters (`errors.deadletterqueue.group.enable`).
    pub takes_dead_letters: bool,
    /// Whether old records are deleted (`cleanup.policy` has `delete`).
    pub is_deleting: bool,
    /// Rules for keeping only the latest record of each key (`cleanup.policy` has `compact`); `None` if all are kept.
    pub compaction: Option<CompactionRules>,
    /// Rules for records in the bucket.
    pub tiering: TieringRules,
    /// The value of `compaction` if the topic is compacted.
    compaction_rules: CompactionRules,
    /// The value of `write.caching`.
    is_write_cached: bool,
}

impl TopicRules {
    /// Returns the codec of stored batches and its level; `None` to store batches as they were sent. The default level
    /// of a codec is `None`.
    pub fn compression(&self) -> Option<(Codec, Option<i32>)> {
        let level = match self.codec? {
            Codec::Gzip => Some(self.gzip_level).filter(|level| *level >= 0),
            Codec::Zstd => Some(self.zstd_level),
            Codec::None | Codec::Snappy | Codec::Lz4 => None,
        };
        self.codec.map(|codec| (codec, level))
    }

    /// Returns the rules for compaction, also if the topic is not compacted.
    pub fn compaction_if_compacted(&self) -> CompactionRules {
        self.compaction_rules
    }

    /// Returns the local retention; `None` if the replicas keep all records that are not deleted.
    pub fn local_retention(&self) -> Option<LocalRetention> {
        let TieringRules { has_bucket, is_enabled, local_bytes, local_ms, .. } = self.tiering;
        let limit = |local, total: Option<u64>| match local {
            LocalLimit::Total => total.filter(|_| self.is_deleting),
            LocalLimit::Own(own) => own,
        };
        (has_bucket && is_enabled && self.compaction.is_none()).then(|| LocalRetention {
            bytes: limit(local_bytes, self.retention_bytes),
            ms: limit(local_ms, self.retention_ms),
        })
    }

    /// Returns the size at which a segment ends. Local retention removes whole segments, so they must fit into it.
    pub fn segment_bytes_max(&self) -> u64 {
        let local_bytes = self.local_retention().and_then(|local| local.bytes);
        local_bytes.map_or(self.segment_bytes, |bytes| self.segment_bytes.min(bytes.max(SEGMENT_BYTES_MIN)))
    }

    /// Returns whether one of these rules may remove a record that `other` keeps. Each rule counts by itself, because a
    /// topic can override the others.
    pub(crate) fn keeps_less_than(&self, other: &Self) -> bool {
        let is_lower = |own: Option<u64>, other: Option<u64>| own.unwrap_or(u64::MAX) < other.unwrap_or(u64::MAX);
        is_lower(self.retention_ms, other.retention_ms)
            || is_lower(self.retention_bytes, other.retention_bytes)
            || self.is_log_append_time != other.is_log_append_time
            || (self.is_deleting && !other.is_deleting)
            || (self.compaction.is_some() && other.compaction.is_none())
            || self.compaction_rules.lag_ms_min < other.compaction_rules.lag_ms_min
            || self.compaction_rules.tombstone_ms < other.compaction_rules.tombstone_ms
    }

    /// Changes the rules for compaction, also if the topic is not compacted.
    fn change_compaction(&mut self, change: impl FnOnce(&mut CompactionRules)) {
        change(&mut self.compaction_rules);
        self.compaction = self.compaction.map(|_| self.compaction_rules);
    }
}

/// The rules for the compaction of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionRules {
    /// Dirty ratio above which a partition is compacted, in millionths (`min.cleanable.dirty.ratio`).
    pub dirty_ratio_min_ppm: u32,
    /// Age below which records are not compacted, in ms (`min.compaction.lag.ms`).
    pub lag_ms_min: u64,
    /// Age at which a partition is compacted regardless of its dirty ratio, in ms (`max.compaction.lag.ms`).
    pub lag_ms_max: u64,
    /// Time for which tombstones are kept, in ms (`delete.retention.ms`).
    pub tombstone_ms: u64,
}

/// The rules that follow from the built-in defaults.
static DEFAULT_RULES: LazyLock<TopicRules> = LazyLock::new(|| {
    let mut rules = TopicRules {
        in_sync_min: 1,
        durability: Durability::Disk,
        flush_interval_ms: 0,
        segment_bytes: 0,
        segment_ms: 0,
        segment_jitter_ms: 0,
        message_bytes_max: 0,
        is_log_append_time: false,
        timestamp_after_ms_max: 0,
        timestamp_before_ms_max: 0,
        codec: None,
        gzip_level: 0,
        zstd_level: 0,
        retention_bytes: None,
        retention_ms: None,
        accepts_loss: false,
        takes_dead_letters: false,
        is_deleting: false,
        compaction: None,
        tiering: TieringRules::default(),
        compaction_rules: CompactionRules { dirty_ratio_min_ppm: 0, lag_ms_min: 0, lag_ms_max: 0, tombstone_ms: 0 },
        is_write_cached: false,
    };
    for setting in SETTINGS {
        (setting.apply)(&mut rules, &setting.parse(setting.default).expect("a default is legal"));
    }
    rules
});

/// The settings of one topic, or the cluster-wide defaults for all topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// The next source; `None` if only the built-in defaults follow.
    defaults: Option<Arc<TopicConfig>>,
    /// Overrides, by position in the table of settings.
    overrides: Vec<(usize, String)>,
    rules: TopicRules,
}

impl Default for TopicConfig {
    fn default() -> Self {
        Self { defaults: None, overrides: Vec::new(), rules: *DEFAULT_RULES }
    }
}

/// The source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOrigin {
    /// The built-in default.
    BuiltIn,
    /// The configuration of the node; in a cluster, that of the bootstrap node.
    Node,
    /// The cluster-wide default.
    Cluster,
    /// The topic's override.
    Topic,
}

/// One setting with its effective value, as shown to people.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConfigEntry {
    pub key: &'static str,
    /// The effective value.
    pub value: String,
    pub origin: ConfigOrigin,
}

impl TopicConfig {
    /// Returns all settings, ordered by name.
    pub fn settings() -> &'static [TopicSetting] {
        SETTINGS
    }

    /// Returns the setting with this name.
    pub fn setting(name: &str) -> Option<&'static TopicSetting> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Returns the topic setting whose cluster-wide default has this name, such as `log.retention.ms`.
    pub fn setting_of_broker(name: &str) -> Option<&'static TopicSetting> {
        SETTINGS.iter().find(|setting| setting.broker_name == Some(name))
    }

    /// Builds settings from pairs of name and value. The last value of a repeated name counts.
    pub fn from_entries<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, MetadataError> {
        let mut config = Self::default();
        for (key, value) in entries {
            config.set(key, Some(value))?;
        }
        Ok(config)
    }

    /// Returns the same overrides on top of other defaults.
    #[must_use]
    pub fn following(mut self, defaults: &Arc<Self>) -> Self {
        let is_empty =
            defaults.overrides.is_empty() && defaults.defaults.is_none() && !defaults.rules.tiering.has_bucket;
        self.defaults = (!is_empty).then(|| Arc::clone(defaults));
        self.derive_rules();
        self
    }

    /// Returns the last source of settings, for a node with or without a bucket. All that follow it inherit that.
    #[must_use]
    pub fn with_bucket(mut self, has_bucket: bool) -> Self {
        self.rules.tiering.has_bucket = has_bucket;
        self
    }

    /// Returns the rules that follow from these settings.
    pub fn rules(&self) -> &TopicRules {
        &self.rules
    }

    /// Sets an override, or removes it with `None`. Removing an override that does not exist succeeds, also under an
    /// unknown name: MirrorMaker removes every setting that its source has at the default. An unknown name or an
    /// illegal value changes nothing.
    pub fn set(&mut self, key: &str, value: Option<&str>) -> Result<(), MetadataError> {
        let Some(position) = SETTINGS.iter().position(|setting| setting.name == key) else {
            let names = SETTINGS.iter().map(|setting| setting.name);
            return if value.is_none() { Ok(()) } else { Err(unknown_setting("topic", key, names)) };
        };
        let slot = self.overrides.binary_search_by_key(&position, |(position, _)| *position);
        let Some(text) = value else {
            if let Ok(slot) = slot {
                self.overrides.remove(slot);
                self.derive_rules();
            }
            return Ok(());
        };
        let setting = &SETTINGS[position];
        let value = setting.parse(text).map_err(|expected| MetadataError::InvalidConfig {
            key: setting.name,
            value: text.chars().take(QUOTED_CHARS_MAX).collect(),
            expected,
        })?;
        (setting.apply)(&mut self.rules, &value);
        match slot {
            Ok(slot) => self.overrides[slot].1 = value.text,
            Err(slot) => self.overrides.insert(slot, (position, value.text)),
        }
        self.derive_durability();
        Ok(())
    }

    fn derive_rules(&mut self) {
        self.rules = self.defaults.as_ref().map_or(*DEFAULT_RULES, |defaults| defaults.rules);
        for (position, text) in &self.overrides {
            let setting = &SETTINGS[*position];
            (setting.apply)(&mut self.rules, &setting.parse(text).expect("a stored value is legal"));
        }
        self.derive_durability();
    }

    /// Sets the durability level, which depends on two settings and on where each of them is set.
    fn derive_durability(&mut self) {
        self.rules.durability = self.durability().0.parse().expect("a stored value is legal");
    }

    /// Returns the effective value of `ouzel.durability`, and its origin.
    fn durability(&self) -> (&str, ConfigOrigin) {
        let setting = Self::setting(DURABILITY).expect("the table has the setting");
        self.values(setting, ConfigOrigin::Topic).next().expect("there is a built-in default")
    }

    /// Returns the settings that describe a topic. Those of older Kafka versions and of its tests appear only if set.
    pub fn listed(&self) -> impl Iterator<Item = &'static TopicSetting> {
        SETTINGS.iter().filter(|setting| {
            setting.is_listed
                || self.values(setting, ConfigOrigin::Topic).any(|(_, origin)| origin != ConfigOrigin::BuiltIn)
        })
    }

    /// Returns the [listed](Self::listed) settings of a topic with their effective values.
    pub fn describe(&self) -> Vec<ConfigEntry> {
        let entry = |setting: &'static TopicSetting| {
            let (value, origin) =
                self.values(setting, ConfigOrigin::Topic).next().expect("there is a built-in default");
            ConfigEntry { key: setting.name, value: value.to_owned(), origin }
        };
        self.listed().map(entry).collect()
    }

    /// Returns the warnings for these settings as the defaults of all topics, by the names that brokers have for them.
    pub fn warnings_as_defaults(&self) -> Vec<ConfigWarning> {
        SETTINGS.iter().filter_map(|setting| self.warning(setting.broker_name?, setting, None)).collect()
    }

    /// Returns the warnings for the effective values of a topic.
    pub(crate) fn warnings(&self, replication_factor: u16) -> Vec<ConfigWarning> {
        SETTINGS.iter().filter_map(|setting| self.warning(setting.name, setting, Some(replication_factor))).collect()
    }

    fn warning(
        &self,
        key: &'static str,
        setting: &'static TopicSetting,
        replication_factor: Option<u16>,
    ) -> Option<ConfigWarning> {
        let (text, origin) = self.values(setting, ConfigOrigin::Topic).next()?;
        let context = WarningContext {
            durability: self.rules.durability,
            has_own_durability: self.durability().1 != ConfigOrigin::BuiltIn,
            lag_ms_min: self.rules.compaction_rules.lag_ms_min,
            replication_factor,
            tiering: self.rules.tiering,
            is_compacted: self.rules.compaction.is_some(),
            is_inherited: origin != ConfigOrigin::Topic,
        };
        let predicate = setting.warning(text, context)?;
        Some(ConfigWarning { key, message: format!("{key} {predicate}") })
    }

    /// Returns the values of a setting: the effective one first, then those that would be effective without it. `own`
    /// is the origin of the overrides in this value.
    pub fn values(
        &self,
        setting: &'static TopicSetting,
        own: ConfigOrigin,
    ) -> impl Iterator<Item = (&str, ConfigOrigin)> {
        let sources = std::iter::successors(Some(self), |config| config.defaults.as_deref());
        let origins = [ConfigOrigin::Topic, ConfigOrigin::Cluster, ConfigOrigin::Node];
        let overrides = origins.into_iter().skip_while(move |origin| *origin != own).zip(sources);
        let overrides = overrides.filter_map(|(origin, config)| Some((config.override_of(setting)?, origin)));
        let is_aliased = self.rules.is_write_cached && setting.name == DURABILITY;
        overrides.chain([(if is_aliased { "replicated" } else { setting.default }, ConfigOrigin::BuiltIn)])
    }

    pub(crate) fn override_of(&self, setting: &TopicSetting) -> Option<&str> {
        let own = self.overrides.iter().find(|(position, _)| SETTINGS[*position].name == setting.name);
        own.map(|(_, text)| text.as_str())
    }

    /// Rejects a topic's own compaction deadline if its own minimum lag makes that impossible to meet. A conflict with
    /// a default only gets a warning, because the default can change at any time.
    pub(crate) fn check_compaction_lags(&self) -> Result<(), MetadataError> {
        let key = "max.compaction.lag.ms";
        let is_own = |key| self.overrides().any(|(name, _)| name == key);
        let CompactionRules { lag_ms_min, lag_ms_max, .. } = self.rules.compaction_rules;
        if lag_ms_max < lag_ms_min && is_own(key) && is_own("min.compaction.lag.ms") {
            let expected = format!("at least min.compaction.lag.ms, which is {lag_ms_min}");
            return Err(MetadataError::InvalidConfig { key, value: lag_ms_max.to_string(), expected });
        }
        Ok(())
    }

    /// Returns the bytes of the overrides that are longer than any number or word.
    pub(crate) fn long_list_bytes(&self) -> usize {
        self.overrides.iter().map(|(_, text)| text.len()).filter(|bytes| *bytes > CONFIG_TEXT_BYTES_MAX).sum()
    }

    /// Returns the overrides, as records store them.
    pub fn overrides(&self) -> impl ExactSizeIterator<Item = (&'static str, &str)> {
        self.overrides.iter().map(|(position, text)| (SETTINGS[*position].name, text.as_str()))
    }
}

/// Builds the error for an unknown name. It suggests the settings that share the most triples of letters with it.
pub(crate) fn unknown_setting(
    subject: &'static str,
    key: &str,
    names: impl Iterator<Item = &'static str>,
) -> MetadataError {
    let key: String = key.chars().take(QUOTED_CHARS_MAX).collect();
    let mut triples = Vec::from_iter(key.as_bytes().windows(3));
    triples.sort_unstable();
    let shared_count = |name: &str| name.as_bytes().windows(3).filter(|own| triples.binary_search(own).is_ok()).count();

    let mut known = Vec::from_iter(names);
    known.sort_by_cached_key(|name| (Reverse(shared_count(name)), name.len()));
    known.truncate(SUGGESTION_COUNT);
    MetadataError::UnknownConfig { subject, key, known: known.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(config: &TopicConfig) -> Vec<(&str, &str)> {
        config.overrides().collect()
    }

    #[test]
    fn every_setting_has_a_sentence_and_a_default_that_is_legal_and_changes_nothing() {
        let defaults = TopicConfig::default();
        assert!(SETTINGS.is_sorted_by_key(|setting| setting.name));
        assert!(defaults.describe().iter().all(|entry| entry.origin == ConfigOrigin::BuiltIn));
        for setting in SETTINGS {
            assert!(setting.about.ends_with('.') && setting.about.len() < 130, "{}", setting.name);
            let mut config = TopicConfig::default();
            config.set(setting.name, Some(setting.default)).expect("a default is a legal value");
            assert_eq!(overrides(&config), [(setting.name, setting.default)]);
            assert_eq!((config.rules(), config.warnings(3)), (defaults.rules(), Vec::new()));
            config.set(setting.name, None).expect("every value can be taken back");
            assert_eq!(config, defaults);
        }
    }

    #[test]
    fn every_setting_changes_a_rule_or_gets_a_warning() {
        let candidates = ["true", "false", "1", "2097152", "compact", "gzip", "LogAppendTime", "written"];
        for setting in SETTINGS {
            let differs = |text: &&str| *text != setting.default && setting.check(text).is_ok();
            let text = candidates.into_iter().find(differs).expect(setting.name);
            let config = TopicConfig::from_entries([(setting.name, text)]).expect("legal");
            let is_obeyed = config.rules() != TopicConfig::default().rules();
            assert!(is_obeyed || !config.warnings(1).is_empty(), "{}={text} is ignored in silence", setting.name);
        }
    }

    #[test]
    fn lags_that_contradict_each_other_get_a_warning() {
        let lags = [("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")];
        let config = TopicConfig::from_entries(lags).expect("legal");
        let keys = |warnings: Vec<ConfigWarning>| warnings.iter().map(|warning| warning.key).collect::<Vec<_>>();
        assert_eq!(keys(config.warnings(1)), ["max.compaction.lag.ms"]);
        assert_eq!(keys(config.warnings_as_defaults()), ["log.cleaner.max.compaction.lag.ms"]);
    }

    #[test]
    fn equal_values_in_different_notations_are_stored_alike() {
        for (key, value, stored) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "9223372036854775807", "9223372036854775807"),
            ("retention.ms", "-1", "-1"),
            ("retention.bytes", "10GiB", "10737418240"),
            ("segment.bytes", "64MiB", "67108864"),
            ("segment.bytes", " 2147483647 ", "2147483647"),
            ("unclean.leader.election.enable", "False", "false"),
            ("cleanup.policy", "delete, delete", "delete"),
            ("cleanup.policy", "compact, delete", "compact,delete"),
            ("min.cleanable.dirty.ratio", "0.01", "0.01"),
            ("flush.messages", "\t+01\0", "1"),
            ("cleanup.policy", " ", ""),
            ("follower.replication.throttled.replicas", "0:1 , 1:1", "0:1,1:1"),
            ("preallocate", "false", "false"),
            ("leader.replication.throttled.replicas", "*", "*"),
        ] {
            let config = TopicConfig::from_entries([(key, value)]).expect("legal");
            assert_eq!(overrides(&config), [(key, stored)]);
        }
    }

    #[test]
    fn unknown_names_and_illegal_values_are_refused() {
        let cases = [
            ("ouzel.durability", "memory"),
            ("ouzel.flush.interval.ms", "0"),
            ("ouzel.flush.interval.ms", "10001"),
            ("ouzel.flush.interval.ms", "ten"),
            ("segment.bytes", "1048575"),
            ("segment.bytes", "2147483648"),
            ("segment.bytes", "-1"),
            ("max.message.bytes", "-1"),
            ("max.message.bytes", "2147483648"),
            ("max.message.bytes", "18446744073709551616"),
            ("max.message.bytes", ""),
            ("cleanup.policy", "compacted"),
            ("cleanup.policy", "delete,"),
            ("compression.type", "brotli"),
            ("min.insync.replicas", "0"),
            ("retention.ms", "-2"),
            ("retention.ms", "a week"),
            ("min.cleanable.dirty.ratio", "1.5"),
            ("unclean.leader.election.enable", "1"),
            ("message.timestamp.type", "Sometimes"),
            ("retention.hours", "1"),
            ("", "1"),
        ];
        for (key, value) in cases {
            let mut config = TopicConfig::default();
            assert!(config.set(key, Some(value)).is_err(), "{key}={value}");
            assert_eq!(config, TopicConfig::default());
        }
        assert_eq!(TopicConfig::default().set("confluent.tier.enable", None), Ok(()), "it was never set");
    }

    #[test]
    fn a_compacted_topic_has_the_same_rules_in_any_order_of_its_settings() {
        let settings =
            [("delete.retention.ms", "1h"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.25")];
        let mut reversed = settings;
        reversed.reverse();
        for settings in [settings, reversed] {
            let config = TopicConfig::from_entries(settings).expect("legal");
            let rules = config.rules();
            let compaction = rules.compaction.expect("compacted");
            assert_eq!((compaction.dirty_ratio_min_ppm, compaction.tombstone_ms), (250_000, 3_600_000));
            assert!(!rules.is_deleting);
        }
        let both = TopicConfig::from_entries([("cleanup.policy", "delete,compact")]).expect("legal");
        assert!(both.rules().is_deleting && both.rules().compaction.is_some());
        assert!(TopicConfig::default().rules().is_deleting && TopicConfig::default().rules().compaction.is_none());
    }

    #[test]
    fn a_refusal_suggests_a_valid_alternative() {
        let refusal = |key, value| TopicConfig::default().set(key, Some(value)).expect_err("illegal").to_string();
        assert_eq!(
            refusal("remote.storage.enable", "yes"),
            "illegal value \"yes\" for config remote.storage.enable: expected true or false"
        );
        assert_eq!(
            refusal("retention.hours", "1"),
            "unknown topic config \"retention.hours\": the closest matches are delete.retention.ms, retention.ms, \
             retention.bytes"
        );
    }

    #[test]
    fn a_topic_follows_the_cluster_in_settings_that_it_does_not_override() {
        let cluster = [("retention.ms", "1000"), ("segment.bytes", "1048576")];
        let cluster = Arc::new(TopicConfig::from_entries(cluster).expect("legal"));
        let topic = TopicConfig::from_entries([("retention.ms", "-1")]).expect("legal").following(&cluster);
        assert_eq!((topic.rules().retention_ms, topic.rules().segment_bytes), (None, 1 << 20));
        let origin = |config: &TopicConfig, key| {
            let entry = config.describe().into_iter().find(|entry| entry.key == key).expect("a setting");
            (entry.value, entry.origin)
        };
        assert_eq!(origin(&topic, "retention.ms"), ("-1".to_owned(), ConfigOrigin::Topic));
        assert_eq!(origin(&topic, "segment.bytes"), ("1048576".to_owned(), ConfigOrigin::Cluster));
        assert_eq!(overrides(&topic), [("retention.ms", "-1")], "the cluster's are not the topic's");
        let mut freed = topic;
        freed.set("retention.ms", None).expect("known");
        assert_eq!(freed.rules().retention_ms, Some(1000));
        assert_eq!(freed.following(&Arc::default()), TopicConfig::default());
    }

    #[test]
    fn a_cluster_follows_the_configuration_of_the_node() {
        let node =
            Arc::new(TopicConfig::from_entries([("retention.ms", "1000"), ("segment.ms", "2000")]).expect("legal"));
        let cluster = TopicConfig::from_entries([("retention.ms", "3000")]).expect("legal").following(&node);
        let topic = TopicConfig::default().following(&Arc::new(cluster.clone()));
        assert_eq!((topic.rules().retention_ms, topic.rules().segment_ms), (Some(3000), 2000));
        let values = |config: &TopicConfig, own| -> Vec<(String, ConfigOrigin)> {
            let setting = TopicConfig::setting("retention.ms").expect("a setting");
            config.values(setting, own).map(|(value, origin)| (value.to_owned(), origin)).collect()
        };
        let expected =
            [("3000", ConfigOrigin::Cluster), ("1000", ConfigOrigin::Node), ("604800000", ConfigOrigin::BuiltIn)];
        let expected = expected.map(|(value, origin)| (value.to_owned(), origin));
        assert_eq!(values(&topic, ConfigOrigin::Topic), expected);
        assert_eq!(values(&cluster, ConfigOrigin::Cluster), expected);
        let unset = Arc::new(TopicConfig::default().following(&node));
        assert_eq!(TopicConfig::default().following(&unset).rules().retention_ms, Some(1000));
    }
}
