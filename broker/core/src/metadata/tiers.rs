//! The tiers of all partitions in the image: their queries and changes. They stand beside the topics, so that a
//! change of a tier makes no shard visit the partitions of its topic.

use std::collections::BTreeMap;

use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;

use super::tier::{Tier, TierChange, TierStep};
use super::{Command, MetadataImage, Record, Topic};
use crate::cluster_settings::ClusterKey;
use crate::error::MetadataError;
use crate::limits::TIER_CHANGE_COUNT_MAX;
use crate::topic_config::TopicConfig;

impl MetadataImage {
    /// Returns the tier of a partition; `None` if it has never had one.
    pub fn tier(&self, id: PartitionId) -> Option<&Tier> {
        self.tiers.get(&id)
    }

    /// Returns the tier of a partition, or an empty one.
    pub fn tier_or_default(&self, id: PartitionId) -> Tier {
        self.tier(id).copied().unwrap_or_default()
    }

    /// Returns all tiers, ordered by partition.
    pub fn tiers(&self) -> impl Iterator<Item = (PartitionId, &Tier)> {
        self.tiers.iter().map(|(id, tier)| (*id, tier))
    }

    /// Returns whether the tier of a partition has records.
    pub fn has_chunks(&self, id: PartitionId) -> bool {
        self.tier(id).is_some_and(|tier| !tier.is_empty())
    }

    /// Returns whether the partitions of a topic may get chunks, now or after a change of its settings for tiers.
    fn admits_chunks(&self, topic: &Topic) -> bool {
        !topic.is_internal() && topic.config.rules().compaction.is_none()
    }

    /// Returns whether leaders with a bucket upload the records of a topic, for its own sake or for backups.
    pub fn uploads(&self, topic: &Topic) -> bool {
        let tiering = topic.config.rules().tiering;
        let is_wanted = if tiering.is_enabled {
            !tiering.is_copy_disabled
        } else {
            tiering.is_backed_up && self.setting(ClusterKey::BackupIntervalMs) > 0
        };
        is_wanted && self.admits_chunks(topic)
    }

    /// Returns whether the records of a partition are deleted in its tier first (rule B8). With a bucket, that also
    /// holds before the first chunk, which may be on its way.
    pub fn deletes_in_tier(&self, topic: &Topic, id: PartitionId) -> bool {
        self.tier(id).is_some() || (topic.config.rules().tiering.has_bucket && self.admits_chunks(topic))
    }

    /// Proposes the changes that still fit, in their order. The others have no effect.
    pub(super) fn propose_tiers(&self, changes: &[TierChange]) -> Result<Record, MetadataError> {
        if changes.len() > TIER_CHANGE_COUNT_MAX {
            return Err(MetadataError::LimitReached { what: "tiers in one change", limit: TIER_CHANGE_COUNT_MAX });
        }

        let mut tiers = BTreeMap::new();
        for change in changes.iter().filter(|change| self.admits_change(change)) {
            let id = change.partition;
            let before = tiers.get(&id).copied().unwrap_or_else(|| self.tier_or_default(id));
            tiers.extend(before.after(change.step).filter(|after| *after != before).map(|after| (id, after)));
        }
        Ok(Record::TiersChanged { tiers: tiers.into_iter().collect() })
    }

    /// Returns whether the partition still has the history and the cleanup policy for which a change was made.
    pub(crate) fn admits_change(&self, change: &TierChange) -> bool {
        let Some((topic, _, partition)) = self.locate(change.partition) else { return false };
        let fits_topic = match change.step {
            TierStep::Extend { .. } => self.admits_chunks(topic),
            // Local retention may have raised a log start since the sender has looked (rule B16).
            TierStep::Discard { .. } => !self.admits_chunks(topic) || !topic.config.rules().tiering.is_enabled,
            TierStep::Expire { .. } | TierStep::Delete { .. } => true,
        };
        fits_topic && (change.first_epoch == partition.leader_epoch || Mutation::TierWithoutCompare.is_active())
    }

    /// Refuses new settings that would give up records in the bucket without being asked to.
    pub(super) fn check_tiering(&self, topic: &Topic, config: &TopicConfig) -> Result<(), MetadataError> {
        let old = topic.config.rules();
        let new = config.rules();
        if !old.tiering.is_enabled || !topic.partition_ids().any(|id| self.has_chunks(id)) {
            return Ok(());
        }

        let (key, value, expected) = if !new.tiering.is_enabled && !new.tiering.deletes_on_disable {
            let expected = "true, because the topic has records in the bucket; set remote.log.copy.disable=true to \
                            keep them and stop the uploads, or add remote.log.delete.on.disable=true to delete them";
            ("remote.storage.enable", "false", expected)
        } else if new.tiering.is_enabled && new.compaction.is_some() && old.compaction.is_none() {
            let expected =
                "delete, because the topic has records in the bucket; switch remote.storage.enable off first";
            ("cleanup.policy", "compact", expected)
        } else {
            return Ok(());
        };
        Err(MetadataError::InvalidConfig { key, value: value.to_owned(), expected: expected.to_owned() })
    }

    /// Returns the topic whose chunks a command would discard, because it switches `remote.storage.enable` off.
    pub fn switched_off_by(&self, command: &Command) -> Option<&Topic> {
        let Command::AlterTopic { name, configs, .. } = command else { return None };
        let topic = self.topic_named(name).filter(|topic| topic.config.rules().tiering.is_enabled)?;
        let mut config = topic.config.clone();
        for (key, value) in configs {
            config.set(key, value.as_deref()).ok()?;
        }
        self.check_tiering(topic, &config).ok()?;
        (!config.rules().tiering.is_enabled && topic.partition_ids().any(|id| self.has_chunks(id))).then_some(topic)
    }

    pub(super) fn apply_tiers(&mut self, tiers: &[(PartitionId, Tier)]) -> Result<(), MetadataError> {
        let fits = |id, tier: &Tier| self.locate(id).is_some() && tier.is_valid();
        if let Some((id, _)) = tiers.iter().find(|(id, tier)| !fits(*id, tier)) {
            return Err(self.does_not_fit(format!("partition {id} cannot have this tier")));
        }

        for (id, tier) in tiers {
            self.tiers.insert_mut(*id, *tier);
        }
        Ok(())
    }

    /// Discards the tiers of a topic if its next settings switch them off.
    pub(super) fn apply_tiering(&mut self, topic: &Topic, next: &TopicConfig) {
        if !topic.config.rules().tiering.is_enabled || next.rules().tiering.is_enabled {
            return;
        }

        for id in topic.partition_ids() {
            if let Some(tier) = self.tiers.get_mut(&id) {
                *tier = tier.discarded();
            }
        }
    }
}

#[cfg(test)]
mod tests;
