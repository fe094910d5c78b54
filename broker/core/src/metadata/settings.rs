//! The settings of the cluster in the image: which source of a value counts, and the checks of a change.
//!
//! A change while the cluster runs comes first. The bootstrap node's configuration follows, and then the built-in
//! value. A node whose metadata has no bootstrap node's configuration uses its own instead. A single node never has
//! one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ouzel_protocol::NodeId;

use super::MetadataImage;
use super::record::Record;
use crate::cluster_settings::{ClusterKey, ClusterSettings};
use crate::error::MetadataError;
use crate::topic_config::TopicConfig;

/// The sources of the settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sources {
    /// The changes while the cluster ran.
    pub(super) changed: ClusterSettings,
    /// The configuration of the bootstrap node.
    pub(super) bootstrapped: Option<ClusterSettings>,
    /// The configuration of this node. No record contains it.
    node: ClusterSettings,
}

impl Sources {
    fn configured(&self) -> &ClusterSettings {
        self.bootstrapped.as_ref().unwrap_or(&self.node)
    }

    fn value(&self, key: ClusterKey) -> u64 {
        self.changed.get(key).unwrap_or_else(|| self.configured().value(key))
    }
}

/// A setting for which the configuration of this node has another value than the one in force.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct DifferingSetting {
    pub key: &'static str,
    pub of_node: String,
    pub of_cluster: String,
}

impl fmt::Display for DifferingSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, of_node, of_cluster } = self;
        write!(
            f,
            "{key}={of_node} on this node has no effect: the cluster uses {of_cluster}; set the same value on the \
             node, or change the cluster's with `ouzel cluster config`"
        )
    }
}

impl MetadataImage {
    /// Returns the value of a setting that is in force.
    pub fn setting(&self, key: ClusterKey) -> u64 {
        self.settings.value(key)
    }

    /// Returns the cluster-wide defaults of topic settings.
    pub fn topic_defaults(&self) -> &Arc<TopicConfig> {
        &self.topic_defaults
    }

    /// Returns the settings that were changed while the cluster ran.
    pub fn changed_settings(&self) -> &ClusterSettings {
        &self.settings.changed
    }

    /// Returns the configuration that those changes hide: the bootstrap node's, or else this node's.
    pub fn configured_settings(&self) -> &ClusterSettings {
        self.settings.configured()
    }

    /// Returns whether the metadata has the bootstrap node's configuration, so that no node obeys its own.
    pub fn shares_settings(&self) -> bool {
        self.settings.bootstrapped.is_some()
    }

    /// Returns whether a setting can be changed at run time. A single node reads most of them from its configuration,
    /// unless a recovery has kept their values.
    pub fn is_changeable(&self, key: ClusterKey) -> bool {
        use ClusterKey::{Partitions, TransactionTimeoutMsMax, TransactionalIdExpirationMs};
        self.shares_settings()
            || key.is_of_bucket()
            || key.is_of_share_groups()
            || self.settings.changed.get(key).is_some()
            || matches!(key, Partitions | TransactionTimeoutMsMax | TransactionalIdExpirationMs)
    }

    /// Returns whether a new value of a setting lets the cluster remove records, committed offsets, transactional ids
    /// or backups sooner. An illegal change does not, because it is refused.
    pub fn shortens_retention(&self, name: &str, text: &str) -> bool {
        if let Some(key) = ClusterKey::named(name) {
            use ClusterKey::{BackupRetentionMs, OffsetsRetentionMinutes, TransactionalIdExpirationMs};
            let is_retention = matches!(key, BackupRetentionMs | OffsetsRetentionMinutes | TransactionalIdExpirationMs);
            let is_lower = key.parse(text).is_ok_and(|value| value < self.setting(key));
            return is_retention && is_lower && self.is_changeable(key);
        }
        let mut next = TopicConfig::clone(&self.topic_defaults);
        TopicConfig::setting_of_broker(name).is_some_and(|setting| next.set(setting.name, Some(text)).is_ok())
            && next.rules().keeps_less_than(self.topic_defaults.rules())
    }

    /// Returns whether the configuration of `node` would become that of the cluster. The first one stays, unless its
    /// node is still alone.
    pub fn takes_settings_of(&self, node: NodeId) -> bool {
        self.members.contains_key(&node) && (!self.shares_settings() || self.members.len() == 1)
    }

    /// Returns the settings in which this node's configuration is not obeyed. A change at run time does not contradict
    /// a configuration that leaves the setting out.
    pub fn differing_settings(&self) -> Vec<DifferingSetting> {
        let own = self.settings.node.entries();
        let changed = self.settings.changed.entries();
        let configured = self.settings.configured().entries();
        let differing = ClusterSettings::defaults().filter_map(|(key, default)| {
            let of_node = own.get(key).or_else(|| (!changed.contains_key(key)).then_some(&default))?;
            let of_cluster = changed.get(key).or_else(|| configured.get(key)).unwrap_or(&default);
            (of_node != of_cluster).then(|| DifferingSetting {
                key,
                of_node: of_node.clone(),
                of_cluster: of_cluster.clone(),
            })
        });
        differing.collect()
    }

    /// Returns the configuration of this node.
    pub fn node_settings(&self) -> &ClusterSettings {
        &self.settings.node
    }

    /// Sets the configuration of this node.
    pub fn set_node_settings(&mut self, settings: ClusterSettings) {
        self.change_settings(|sources| sources.node = settings);
    }

    /// Returns the image for a backup. No snapshot has the configuration of a single node, so that becomes a change.
    #[must_use]
    pub fn with_own_settings(&self) -> Self {
        let mut image = self.clone();
        if !self.shares_settings() {
            image.change_settings(|sources| sources.changed = self.settings_in_force());
        }
        image
    }

    /// Returns the values in force that are not built in.
    pub(super) fn settings_in_force(&self) -> ClusterSettings {
        let sources = [self.settings.configured(), &self.settings.changed];
        let of_topics: BTreeMap<_, _> = sources.iter().flat_map(|settings| settings.topics.overrides()).collect();
        ClusterSettings {
            topics: TopicConfig::from_entries(of_topics).expect("each value was accepted before"),
            numbers: sources.iter().flat_map(|settings| settings.numbers.clone()).collect(),
        }
    }

    /// Changes a source, and lets all topics and groups follow.
    pub(super) fn change_settings(&mut self, change: impl FnOnce(&mut Sources)) {
        change(Arc::make_mut(&mut self.settings));
        let has_bucket = self.settings.node.topics.rules().tiering.has_bucket;
        let configured = Arc::new(self.settings.configured().topics.clone().with_bucket(has_bucket));
        self.topic_defaults = Arc::new(self.settings.changed.topics.clone().following(&configured));
        let topics: Vec<_> = self.topics.keys().copied().collect();
        for topic in topics {
            let topic = Arc::make_mut(self.topics.get_mut(&topic).expect("listed just now"));
            topic.config = std::mem::take(&mut topic.config).following(&self.topic_defaults);
        }
        self.refresh_group_rules();
    }

    /// Proposes changes, by the names that Kafka's brokers have for the settings.
    pub(super) fn propose_settings(&self, configs: &[(String, Option<String>)]) -> Result<Record, MetadataError> {
        let mut next = Sources::clone(&self.settings);
        for (name, text) in configs {
            if text.is_some() && ClusterKey::named(name).is_some_and(|key| !self.is_changeable(key)) {
                return Err(MetadataError::FixedSetting { key: name.clone() });
            }
            next.changed.set(name, text.as_deref())?;
        }
        if next.changed.numbers != self.settings.changed.numbers {
            check_group_times(&next)?;
        }
        Ok(Record::ClusterConfigured { settings: next.changed })
    }

    /// Proposes the configuration of `node` as that of the cluster. If that is settled, the record changes nothing.
    pub(super) fn propose_bootstrapped(
        &self,
        node: NodeId,
        configs: &[(String, String)],
    ) -> Result<Record, MetadataError> {
        if !self.takes_settings_of(node) {
            let settings = self.settings.bootstrapped.clone().ok_or(MetadataError::NoNode)?;
            return Ok(Record::SettingsBootstrapped { settings });
        }
        let mut settings = ClusterSettings::default();
        configs.iter().try_for_each(|(name, text)| settings.set(name, Some(text)))?;
        Ok(Record::SettingsBootstrapped { settings })
    }
}

/// Refuses times with which no member could stay in a group.
fn check_group_times(sources: &Sources) -> Result<(), MetadataError> {
    for (lower, upper, gap) in [
        (ClusterKey::SessionMsMin, ClusterKey::SessionMsMax, 0),
        (ClusterKey::ConsumerHeartbeatMs, ClusterKey::ConsumerSessionMs, 1),
        (ClusterKey::ShareHeartbeatMs, ClusterKey::ShareSessionMs, 1),
    ] {
        let value = sources.value(lower);
        let bound = sources.value(upper);
        if value + gap > bound {
            let expected = format!("at most {}, because {} is {bound}", bound - gap, upper.name());
            return Err(MetadataError::InvalidConfig { key: lower.name(), value: value.to_string(), expected });
        }
    }
    Ok(())
}
