//! The feature level of each setting and value that the metadata can store.
//!
//! A node parses every setting that it reads from the metadata, and stops if it finds a name or a value that it does
//! not know. So whatever a release adds has to wait until the operator has raised the feature level, which proves that
//! no older node is left. [`ADDITIONS`] lists those settings and values, and all others belong to the oldest level.

#[cfg(test)]
mod tests;

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::access::QuotaKey;
use strum::VariantArray;

use crate::cluster_settings::ClusterSetting;
use crate::group_settings::GroupSetting;
use crate::kafka_keys::KafkaKey;
use crate::topic_config::{Domain, TopicConfig};

/// The settings that were added or widened after the oldest level, ordered by level.
const ADDITIONS: &[Addition] = &[];

/// A new setting, or new legal values of an existing one.
struct Addition {
    level: FeatureLevel,
    table: SettingTable,
    name: &'static str,
    /// The values that were legal below `level`, or `None` if the whole setting is new.
    before: Option<Domain>,
}

/// A table that declares settings. One name can be in several tables, with different legal values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
enum SettingTable {
    Topic,
    Cluster,
    Group,
    /// The quotas that are enforced, which are stored by their [`QuotaKey`] rather than by name.
    Quota,
    KafkaBroker,
    KafkaGroup,
    KafkaQuota,
}

/// Returns the level that a topic needs to store this value.
pub(super) fn of_topic(name: &str, text: &str) -> FeatureLevel {
    SettingTable::Topic.level(name, Some(text))
}

/// Returns the level that a group needs to store this value.
pub(super) fn of_group(name: &str, text: &str) -> FeatureLevel {
    SettingTable::Group.level(name, Some(text)).max(SettingTable::KafkaGroup.level(name, Some(text)))
}

/// Returns the level that the cluster, or one of its nodes, needs to store this value.
pub(super) fn of_broker(name: &str, text: &str) -> FeatureLevel {
    let mut level = SettingTable::Cluster.level(name, Some(text));
    if let Some(setting) = TopicConfig::setting_of_broker(name) {
        level = level.max(of_topic(setting.name, text));
    }
    // The key's own name does not have the prefix of a listener.
    if let Some(key) = KafkaKey::broker(name) {
        level = level.max(SettingTable::KafkaBroker.level(key.name, Some(text)));
    }
    level
}

/// Returns the level that is needed to change these quotas. Unlike for other settings, a removal counts too, because
/// the record contains the change itself instead of its result.
pub(super) fn of_quotas(rates: &[(QuotaKey, Option<u64>)], stored: &[(String, Option<String>)]) -> FeatureLevel {
    let rates = rates.iter().map(|(key, rate)| {
        let text = rate.map(|rate| rate.to_string());
        SettingTable::Quota.level((*key).into(), text.as_deref())
    });
    let stored = stored.iter().map(|(name, text)| SettingTable::KafkaQuota.level(name, text.as_deref()));
    highest(rates.chain(stored))
}

/// Returns the highest of some levels, or the oldest level if there are none.
pub(super) fn highest(levels: impl Iterator<Item = FeatureLevel>) -> FeatureLevel {
    levels.max().unwrap_or(FeatureLevel::OLDEST)
}

impl SettingTable {
    /// Returns the level that introduced a value, or the setting itself if `text` is `None`.
    fn level(self, name: &str, text: Option<&str>) -> FeatureLevel {
        let needed = self.additions_to(name).filter(|addition| match (addition.before, text) {
            (None, _) => true,
            // No upgrade would help with an illegal value, so we leave that to the error that lists the legal ones.
            (Some(before), Some(text)) => before.parse(text).is_none() && self.accepts(name, text),
            (Some(_), None) => false,
        });
        highest(needed.map(|addition| addition.level))
    }

    fn additions_to(self, name: &str) -> impl Iterator<Item = &'static Addition> {
        additions().iter().filter(move |addition| addition.table == self && addition.name == name)
    }

    fn accepts(self, name: &str, text: &str) -> bool {
        self.settings().into_iter().any(|(known, domain)| known == name && domain.parse(text).is_some())
    }

    /// Returns the name and the legal values of each setting that the metadata can store.
    fn settings(self) -> Vec<(&'static str, Domain)> {
        match self {
            Self::Topic => TopicConfig::settings().iter().map(|row| (row.name, row.domain)).collect(),
            Self::Cluster => ClusterSetting::ALL.iter().map(|row| (row.name, row.domain)).collect(),
            Self::Group => GroupSetting::ALL.iter().map(|row| (row.name, row.domain)).collect(),
            Self::Quota => QuotaKey::VARIANTS.iter().map(|key| ((*key).into(), Domain::Number(1, i64::MAX))).collect(),
            Self::KafkaBroker => KafkaKey::storable_broker_keys().map(|key| (key.name, key.domain)).collect(),
            Self::KafkaGroup => KafkaKey::of_groups().iter().map(|key| (key.name, key.domain)).collect(),
            Self::KafkaQuota => KafkaKey::of_quotas().map(|key| (key.name, key.domain)).collect(),
        }
    }
}

/// Returns [`ADDITIONS`], unless a unit test pretends that there are others.
fn additions() -> &'static [Addition] {
    #[cfg(test)]
    if let Some(pretended) = tests::PRETENDED.get() {
        return pretended;
    }
    ADDITIONS
}
