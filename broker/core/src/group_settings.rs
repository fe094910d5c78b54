//! The settings of a group, and the rules that follow from them (`docs/design/groups.md`). An unknown name is an error,
//! and so is an illegal value. Never knows whether the group exists, or its kind. Pure.

mod rules;
mod start;
mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use ouzel_protocol::holders::Holder;

use crate::cluster_settings::ClusterKey;
use crate::error::MetadataError;
use crate::kafka_keys::KafkaKey;
use crate::limits::{GROUP_STORED_VALUE_BYTES_MAX, QUOTED_CHARS_MAX};
use crate::topic_config::{Value, unknown_setting};

pub use rules::{DeadLetterRules, GroupRules, Heartbeats, ShareRules};
pub use start::ShareStart;
pub use table::GroupSetting;

/// The settings of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    values: Values,
    rules: GroupRules,
}

/// The entry of a group in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConfiguredGroup {
    pub id: Arc<str>,
    pub holder: Holder,
    pub settings: GroupSettings,
}

/// The values that somebody has set, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Values(BTreeMap<&'static str, Value>);

impl GroupSettings {
    /// Returns the settings of a group for which nobody has set a value.
    pub fn unset() -> &'static Self {
        static UNSET: LazyLock<GroupSettings> = LazyLock::new(|| GroupSettings::of(Values::default()));
        &UNSET
    }

    /// Returns the settings after some changes. `None` removes a value, and succeeds for any name, as for topics. The
    /// result uses the built-in defaults until the metadata stores it and applies the cluster's.
    pub fn changed<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, MetadataError> {
        let mut values = self.values.clone();
        for (name, text) in changes {
            match text {
                Some(text) => values.set(name, text)?,
                None => _ = values.0.remove(name),
            }
        }
        Ok(Self::of(values))
    }

    /// Returns the same settings, with rules that fall back to the cluster-wide defaults in `cluster`.
    pub(crate) fn following(&self, cluster: impl Fn(ClusterKey) -> u64) -> Self {
        Self { rules: GroupRules::of(&self.values, cluster), values: self.values.clone() }
    }

    /// Returns the rules that follow from these settings.
    pub fn rules(&self) -> &GroupRules {
        &self.rules
    }

    /// Returns a value, if somebody has set it.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.0.get(name).map(|value| value.text.as_str())
    }

    /// Returns the values that somebody has set, ordered by name.
    pub fn values(&self) -> impl ExactSizeIterator<Item = (&'static str, &str)> {
        self.values.0.iter().map(|(name, value)| (*name, value.text.as_str()))
    }

    /// Returns whether no value is set.
    pub fn is_empty(&self) -> bool {
        self.values.0.is_empty()
    }

    fn of(values: Values) -> Self {
        Self { rules: GroupRules::of(&values, ClusterKey::default_value), values }
    }
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self::unset().clone()
    }
}

impl fmt::Display for GroupSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.values().map(|(name, text)| format!("{name}={text}")).collect();
        if pairs.is_empty() { formatter.write_str("none") } else { formatter.write_str(&pairs.join(", ")) }
    }
}

impl Values {
    fn set(&mut self, name: &str, text: &str) -> Result<(), MetadataError> {
        let Some(setting) = GroupSetting::named(name) else { return self.store(name, text) };
        let value = setting.domain.parse(text).ok_or_else(|| MetadataError::InvalidConfig {
            key: setting.name,
            value: text.chars().take(QUOTED_CHARS_MAX).collect(),
            expected: setting.expected(),
        })?;
        self.0.insert(setting.name, value);
        Ok(())
    }

    /// Stores one of Kafka's keys that has no effect here.
    fn store(&mut self, name: &str, text: &str) -> Result<(), MetadataError> {
        let names = GroupSetting::ALL.iter().map(|setting| setting.name);
        let key = KafkaKey::group(name).ok_or_else(|| unknown_setting("group", name, names))?;
        if text.len() > GROUP_STORED_VALUE_BYTES_MAX {
            let value = text.chars().take(QUOTED_CHARS_MAX).collect();
            let expected = format!("at most {GROUP_STORED_VALUE_BYTES_MAX} bytes");
            return Err(MetadataError::InvalidConfig { key: key.name, value, expected });
        }
        self.0.insert(key.name, key.parse(text)?);
        Ok(())
    }

    /// Returns the value of a setting, or its built-in default.
    fn effective(&self, setting: &GroupSetting) -> Value {
        let own = self.0.get(setting.name).cloned();
        own.or_else(|| setting.domain.parse(setting.default)).expect("a default is legal")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, text: &str) -> Result<GroupSettings, MetadataError> {
        GroupSettings::unset().changed([(name, Some(text))])
    }

    #[test]
    fn every_setting_has_a_legal_default_and_changes_a_rule() {
        assert!(GroupSetting::ALL.is_sorted_by_key(|setting| setting.name));
        let before = with(GroupSetting::DEAD_LETTER_TOPIC.name, "dlq.a").unwrap();
        let candidates = ["true", "false", "3", "3000", "earliest", "read_committed", "key", "dlq.b"];
        for GroupSetting { name, default, about, .. } in GroupSetting::ALL {
            assert!(about.ends_with('.') && about.len() < 130, "{name}");
            assert_eq!(with(name, default).unwrap().get(name), Some(*default));

            let mut others = candidates.into_iter().filter(|text| text != default);
            let after = others.find_map(|text| before.changed([(*name, Some(text))]).ok()).expect(name);
            assert_ne!(after.rules(), before.rules(), "{name}");
        }
    }

    #[test]
    fn a_share_setting_has_the_same_name_default_and_range_as_its_cluster_setting() {
        for setting in GroupSetting::ALL.iter().filter(|setting| setting.name.starts_with("share.")) {
            assert_eq!(setting.cluster_key, ClusterKey::named(&format!("group.{}", setting.name)));
            let Some(key) = setting.cluster_key else { continue };

            assert_eq!(key.text(key.default_value()), setting.default);
            let refusal = key.parse("-1").unwrap_err().to_string();
            assert!(refusal.contains(&setting.expected()), "{refusal}");
        }
    }

    #[test]
    fn unknown_names_and_illegal_values_are_refused() {
        for (name, text) in [
            ("share.record.lock.duration.ms", "999"),
            ("share.record.lock.duration.ms", "13h"),
            ("share.delivery.count.limit", "1"),
            ("share.delivery.count.limit", "101"),
            ("share.partition.max.record.locks", "4001"),
            ("share.auto.offset.reset", "none"),
            ("errors.deadletterqueue.topic.name", "__consumer_offsets"),
            ("errors.deadletterqueue.topic.name", "dlq.a/b"),
            ("retention.ms", "1"),
        ] {
            assert!(with(name, text).is_err(), "{name}={text}");
        }
    }

    #[test]
    fn the_longest_backoff_is_never_below_the_first() {
        let rules = with("ouzel.share.retry.backoff.ms", "2h").unwrap().rules().share;
        assert_eq!((rules.backoff_ms, rules.backoff_ms_max), (7_200_000, 7_200_000));
    }
}
