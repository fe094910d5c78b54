//! The settings of the cluster in the image: which source of a value counts, and the checks of a change.
//!
//! A change while the cluster runs comes first, whether it is for one node (`node_overrides.rs`) or for all. The
//! bootstrap node's configuration follows, and then the built-in value. A node whose metadata has no bootstrap node's
//! configuration uses its own instead. A single node never has one.

use std::fmt;
use std::sync::Arc;

use ouzel_protocol::NodeId;

use super::MetadataImage;
use super::record::Record;
use super::setting_levels;
use crate::cluster_settings::{ClusterKey, ClusterSettings, NodeOverrides};
use crate::error::MetadataError;
use crate::kafka_keys::{KafkaKey, UpdateMode};
use crate::limits::BROKER_SETTINGS_BYTES_MAX;
use crate::topic_config::TopicConfig;

/// The overhead that each value adds to the size of the broker settings, in bytes.
const ENTRY_BYTES: usize = 16;

/// The sources of the settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sources {
    /// The changes while the cluster ran.
    pub(super) changed: ClusterSettings,
    /// The changes for individual nodes.
    pub(super) overrides: NodeOverrides,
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
        if self.is_protected_by_node(key) {
            return 0;
        }
        self.overrides.applied.get(key).or(self.changed.get(key)).unwrap_or_else(|| self.configured().value(key))
    }

    /// Returns whether this is `delete.topic.enable`, and the node's own configuration turns it off. That always wins,
    /// because an operator who adds the protection to an existing cluster's files expects it to work.
    fn is_protected_by_node(&self, key: ClusterKey) -> bool {
        key == ClusterKey::DeleteTopics && self.node.value(key) == 0
    }

    /// Returns the value that is in force for a cluster setting or topic default, or `None` for any other name.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.overrides.applied.entries().remove(name).or_else(|| self.default_text(name))
    }

    /// Returns the value that would be in force if no node had its own.
    pub(super) fn default_text(&self, name: &str) -> Option<String> {
        let (_, built_in) = ClusterSettings::defaults().find(|(known, _)| *known == name)?;
        let set = [&self.changed, self.configured()].into_iter().find_map(|source| source.entries().remove(name));
        Some(set.unwrap_or(built_in))
    }

    fn changed_bytes(&self) -> usize {
        let of_nodes = self.overrides.of_nodes.iter().map(|(_, settings)| settings);
        let values = of_nodes.chain([&self.changed]).flat_map(ClusterSettings::declared);
        values.map(|(name, text)| ENTRY_BYTES + name.len() + text.len()).sum()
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

impl DifferingSetting {
    /// Returns whether the node uses its own value anyway, which it only does to protect topics from deletion.
    pub fn is_used_by_node(&self) -> bool {
        self.key == ClusterKey::DeleteTopics.name() && self.of_node == "false"
    }
}

impl fmt::Display for DifferingSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, of_node, of_cluster } = self;
        if self.is_used_by_node() {
            return write!(
                f,
                "{key}=false on this node does not stop other nodes from deleting topics; protect the whole cluster \
                 with `ouzel cluster config {key}=false`"
            );
        }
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

    /// Returns the same, together with the values of individual nodes that the whole cluster uses.
    pub fn changes_in_force(&self) -> ClusterSettings {
        self.settings.changed.overridden_by(&self.settings.overrides.applied)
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
    /// or backups sooner, or lets clients delete topics. An illegal change does not, because it is refused.
    pub fn shortens_retention(&self, name: &str, text: &str) -> bool {
        ClusterKey::named(name).is_none_or(|key| self.is_changeable(key))
            && self.settings.text(name).is_some_and(|current| keeps_less(name, text, &current))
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
    ///
    /// The configuration may use a setting above the node's feature level. The backup then gets that setting's level,
    /// so that an older binary asks for an upgrade instead of reporting damage.
    #[must_use]
    pub fn with_own_settings(&self) -> Self {
        let mut image = self.clone();
        if !self.shares_settings() {
            image.change_settings(|sources| sources.changed = self.settings_in_force());

            let values = image.settings.changed.entries();
            let level =
                setting_levels::highest(values.iter().map(|(name, text)| setting_levels::of_broker(name, text)));
            if level > image.level() {
                image.raised_level = Some(level);
            }
        }
        image
    }

    /// Returns the values in force that are not built in.
    pub(super) fn settings_in_force(&self) -> ClusterSettings {
        let configured = ClusterSettings { stored: Default::default(), ..self.settings.configured().clone() };
        configured.overridden_by(&self.changes_in_force())
    }

    /// Changes a source, and lets all topics and groups follow.
    pub(super) fn change_settings(&mut self, change: impl FnOnce(&mut Sources)) {
        change(Arc::make_mut(&mut self.settings));
        let has_bucket = self.settings.node.topics.rules().tiering.has_bucket;
        let configured = Arc::new(self.settings.configured().topics.clone().with_bucket(has_bucket));
        self.topic_defaults = Arc::new(self.changes_in_force().topics.following(&configured));
        let topics: Vec<_> = self.topics.keys().copied().collect();
        for topic in topics {
            let topic = Arc::make_mut(self.topics.get_mut(&topic).expect("listed just now"));
            topic.config = std::mem::take(&mut topic.config).following(&self.topic_defaults);
        }
        self.refresh_group_rules();
    }

    /// Proposes changes for one node or for all of them, by the names that Kafka's brokers have for the settings.
    pub(super) fn propose_settings(
        &self,
        node: Option<NodeId>,
        configs: &[(String, Option<String>)],
    ) -> Result<Record, MetadataError> {
        // A single node is not a member.
        let nodes: Vec<NodeId> = if self.members.is_empty() {
            self.nodes.keys().copied().collect()
        } else {
            self.members.keys().copied().collect()
        };
        if let Some(node) = node.filter(|node| !nodes.contains(node)) {
            return Err(MetadataError::UnknownNode { node });
        }

        let mut next = Sources::clone(&self.settings);
        for (name, text) in configs {
            match node {
                Some(node) => next.overrides.set(node, name, text.as_deref())?,
                None => next.changed.set(name, text.as_deref())?,
            }
            if text.is_some() && !self.is_dynamic(name, node.is_some()) {
                return Err(MetadataError::fixed_setting(name));
            }
            next.choose_value(name, &nodes)?;
        }

        if ClusterKey::ALL.iter().any(|key| next.value(*key) != self.setting(*key)) {
            check_group_times(&next)?;
        }
        if !configs.is_empty() && next.changed_bytes() > BROKER_SETTINGS_BYTES_MAX {
            let what = "bytes in dynamic broker settings";
            return Err(MetadataError::LimitReached { what, limit: BROKER_SETTINGS_BYTES_MAX });
        }
        Ok(Record::ClusterConfigured { settings: next.changed, overrides: Arc::new(next.overrides) })
    }

    /// Returns whether a key can be set at run time. Kafka decides that, unless it is one of our cluster settings.
    fn is_dynamic(&self, name: &str, is_for_one_node: bool) -> bool {
        if let Some(key) = ClusterKey::named(name) {
            return self.is_changeable(key);
        }
        KafkaKey::broker(name).is_some_and(|key| match key.update_mode {
            UpdateMode::ReadOnly => false,
            UpdateMode::PerBroker => is_for_one_node,
            UpdateMode::ClusterWide => true,
        })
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

/// Returns whether one value of a setting may remove data that the `other` value keeps. An illegal value does not.
pub(super) fn keeps_less(name: &str, text: &str, other: &str) -> bool {
    use ClusterKey::{BackupRetentionMs, DeleteTopics, OffsetsRetentionMinutes, TransactionalIdExpirationMs};

    let with = |text: &str| {
        let mut settings = ClusterSettings::default();
        settings.set(name, Some(text)).ok().map(|()| settings)
    };
    let Some((own, other)) = with(text).zip(with(other)) else { return false };
    let retentions = [BackupRetentionMs, OffsetsRetentionMinutes, TransactionalIdExpirationMs];
    retentions.into_iter().any(|key| own.value(key) < other.value(key))
        || own.value(DeleteTopics) > other.value(DeleteTopics)
        || own.topics.rules().keeps_less_than(other.topics.rules())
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
