//! The groups that have settings (`docs/design/groups.md`). An entry lives from its first value to the removal of its
//! last one, whether or not the group exists. It is charged to the client that has set the first value.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use ouzel_protocol::holders::Holder;

use super::{MetadataImage, Record, Topic};
use crate::error::MetadataError;
use crate::limits::{self, CONFIGURED_GROUP_COUNT_MAX, GROUP_ID_BYTES_MAX};
use crate::{ConfigWarning, ConfiguredGroup, GroupRules, GroupSetting, GroupSettings, Heartbeats, KafkaKey};

impl MetadataImage {
    /// Returns the rules of any group. Every share fetch calls this, so the cluster-wide defaults are merged in when a
    /// setting changes rather than here.
    pub fn group_rules(&self, group: &str) -> &GroupRules {
        self.group_settings(group).rules()
    }

    /// Returns the settings of any group.
    pub fn group_settings(&self, group: &str) -> &GroupSettings {
        self.groups.get(group).map_or(&*self.group_defaults, |group| &group.settings)
    }

    /// Returns the groups that have settings, ordered by id.
    pub fn configured_groups(&self) -> impl Iterator<Item = (&str, &GroupSettings)> {
        self.groups.values().map(|group| (&*group.id, &group.settings))
    }

    /// Returns the topic with this name, if it takes dead letters.
    pub fn dead_letter_topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topic_named(name).filter(|topic| topic.config.rules().takes_dead_letters)
    }

    /// Returns a warning for each setting of a group that ouzel does not obey as written.
    pub fn group_warnings(&self, group: &str) -> Vec<ConfigWarning> {
        let settings = self.group_settings(group);
        let ignored = settings.values().filter_map(|(name, text)| Some((name, KafkaKey::group(name)?.warning(text)?)));
        let topics = settings.rules().dead_letters.iter().map(|rules| &rules.topic);
        let missing = topics.filter(|topic| self.dead_letter_topic(topic).is_none()).map(|topic| {
            let predicate = format!("needs the topic {topic} with errors.deadletterqueue.group.enable=true");
            (GroupSetting::DEAD_LETTER_TOPIC.name, predicate)
        });
        let warning = |(key, predicate)| ConfigWarning { key, message: format!("{key} {predicate}") };
        ignored.chain(missing).map(warning).collect()
    }

    pub(super) fn propose_group_settings(
        &self,
        id: &str,
        changes: &[(String, Option<String>)],
        holder: Holder,
    ) -> Result<Record, MetadataError> {
        if !(1..=GROUP_ID_BYTES_MAX).contains(&id.len()) {
            return Err(MetadataError::InvalidGroupId { got: id.len() });
        }
        let before = self.group_settings(id);
        let settings = before.changed(changes.iter().map(|(name, text)| (name.as_str(), text.as_deref())))?;
        if settings.rules().consumer != before.rules().consumer {
            let own = settings.rules().consumer;
            self.check_heartbeats(own, &GroupSetting::CONSUMER_SESSION, &GroupSetting::CONSUMER_HEARTBEAT)?;
        }
        if settings.rules().share_heartbeats != before.rules().share_heartbeats {
            let own = settings.rules().share_heartbeats;
            self.check_heartbeats(own, &GroupSetting::SHARE_SESSION, &GroupSetting::SHARE_HEARTBEAT)?;
        }

        let holder = self.groups.get(id).map_or(holder, |known| known.holder.clone());
        let group = ConfiguredGroup { id: id.into(), holder, settings };
        if self.is_new(&group) {
            let limit = (CONFIGURED_GROUP_COUNT_MAX, "groups with settings");
            self.shares.check(&group.holder, 1, limit, |share| share.group_count)?;
        }
        Ok(Record::GroupConfigured { group })
    }

    fn check_heartbeats(
        &self,
        own: Heartbeats,
        session: &GroupSetting,
        interval: &GroupSetting,
    ) -> Result<(), MetadataError> {
        let default = |setting: &GroupSetting| self.setting(setting.cluster_key.expect("the cluster has a default"));
        let session_ms = own.session_timeout_ms.map_or(default(session), u64::from);
        let interval_ms = own.interval_ms.map_or(default(interval), u64::from);
        if interval_ms < session_ms {
            return Ok(());
        }
        let expected = format!("less than the session timeout of {session_ms} ms");
        Err(MetadataError::InvalidConfig { key: interval.name, value: interval_ms.to_string(), expected })
    }

    /// Returns whether the group would get an entry that it does not have.
    pub(super) fn is_new(&self, group: &ConfiguredGroup) -> bool {
        !group.settings.is_empty() && !self.groups.contains_key(&group.id)
    }

    pub(super) fn apply_group(&mut self, group: &ConfiguredGroup) -> Result<(), MetadataError> {
        if self.is_new(group) && self.groups.size() >= limits::with_reserve(CONFIGURED_GROUP_COUNT_MAX) {
            return Err(self.does_not_fit("too many groups have settings".to_owned()));
        }

        if let Some(known) = self.groups.get(&group.id) {
            self.shares.remove(&known.holder, known.share());
            self.groups.remove_mut(&group.id);
        }
        if !group.settings.is_empty() {
            let holder = self.shares.interned(&group.holder);
            self.shares.add(&holder, group.share());
            let settings = group.settings.following(|key| self.setting(key));
            self.groups
                .insert_mut(Arc::clone(&group.id), ConfiguredGroup { id: Arc::clone(&group.id), holder, settings });
        }
        Ok(())
    }

    /// Recomputes the rules of all groups if the cluster-wide defaults have changed.
    pub(super) fn refresh_group_rules(&mut self) {
        let defaults = GroupSettings::unset().following(|key| self.setting(key));
        if defaults == *self.group_defaults {
            return;
        }

        self.group_defaults = Arc::new(defaults);
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for id in ids {
            let settings = self.group_settings(&id).following(|key| self.setting(key));
            self.groups.get_mut(&id).expect("listed just now").settings = settings;
        }
    }
}
