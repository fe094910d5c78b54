//! The state of a topic that is being restored from a backup, or that was (rules K16 and K17).
//!
//! It is a field of the topic rather than a setting, because Kafka's AlterConfigs removes every setting that it leaves
//! out. Only the commands in this file change it.

use std::ops::Range;
use std::sync::Arc;

use ouzel_protocol::access::{AclBinding, Operation, Permission, ResourceType, USER_PREFIX, WILDCARD};
use ouzel_protocol::native::{OffsetGap, ReplacedTopic, RestorePlan, RestoreStatus, TopicState};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionIndex, TopicId, check_topic_name};

use super::{MetadataImage, Record, Restore, RestoreStart, Topic, internal};
use crate::access::AccessChange;
use crate::error::MetadataError;
use crate::limits;

impl Topic {
    /// Returns whether the topic is being restored, so that only imports may touch its partitions.
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.status.is_finished)
    }

    /// Returns the state that is reported to clients.
    pub fn state(&self) -> TopicState {
        if self.is_restoring() {
            TopicState::Restoring
        } else if self.is_mirror() {
            TopicState::Mirror
        } else {
            TopicState::Active
        }
    }

    /// Returns the offsets of a partition that restores have skipped, in ascending order.
    pub fn gaps(&self, partition: PartitionIndex) -> &[OffsetGap] {
        let Some(restore) = &self.restore else { return &[] };
        let rest = &restore.gaps[restore.gaps.partition_point(|gap| gap.partition < partition)..];
        &rest[..rest.partition_point(|gap| gap.partition == partition)]
    }

    /// Returns how many of these offsets of a partition were skipped by restores, and so never had a record.
    pub fn gap_offsets(&self, partition: PartitionIndex, offsets: Range<Offset>) -> u64 {
        let overlap = |gap: &OffsetGap| gap.end.min(offsets.end).0.saturating_sub(gap.start.max(offsets.start).0);
        self.gaps(partition).iter().map(overlap).sum()
    }

    /// Returns the offset at which a leader epoch from before the restore ends, or `None` for a later epoch. The
    /// restored batches have new epochs, so a search of the log would send a client back to its start (rule K18).
    pub fn end_of_earlier_epoch(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> Option<Offset> {
        if epoch >= self.restore.as_ref()?.first_epoch {
            return None;
        }
        self.gaps(partition).last().map(|gap| gap.end)
    }

    /// Returns whether a list of gaps is in order, within its limit, and only names partitions of this topic.
    pub(super) fn admits_gaps(&self, gaps: &[OffsetGap]) -> bool {
        gaps.len() <= limits::GAP_COUNT_MAX
            && gaps.iter().all(|gap| gap.start <= gap.end && self.partition(gap.partition).is_some())
            && gaps.is_sorted_by(|gap, next| (gap.partition, gap.end) <= (next.partition, next.start))
    }
}

impl MetadataImage {
    /// Returns the record that begins or continues a restore. `create` proposes an ordinary topic to an image.
    pub(super) fn propose_restore(
        &self,
        name: &str,
        start: RestoreStart,
        create: impl FnOnce(&Self) -> Result<Record, MetadataError>,
    ) -> Result<Record, MetadataError> {
        if internal::is_internal(name) {
            return Err(MetadataError::InternalTopic { name: name.to_owned() });
        }
        if start.plan.source.len() > limits::CONFIG_TEXT_BYTES_MAX {
            return Err(MetadataError::InvalidRestore { detail: "the name of the backup is too long" });
        }
        if let Some(topic) = self.topic_named(name).filter(|topic| topic.is_restoring()) {
            return continued(topic, &start.plan);
        }

        let mut vacated = self.clone();
        vacated.make_way(name, &start)?;
        let mut record = create(&vacated)?;
        if let Record::TopicCreated { leader_epoch, restore, .. } = &mut record {
            // Restored queues have the epoch 0, which must count as an earlier one.
            *leader_epoch = LeaderEpoch(1).max(*leader_epoch);
            *restore = Some(start);
        }
        Ok(record)
    }

    /// Returns the record that makes a restored topic visible.
    pub(super) fn propose_restored(&self, topic_id: TopicId, gaps: Vec<OffsetGap>) -> Result<Record, MetadataError> {
        let topic = self.topic(topic_id).ok_or(MetadataError::UnknownTopicId { topic_id })?;
        let Some(restore) = &topic.restore else {
            return Err(MetadataError::InvalidRestore { detail: "the topic is not being restored" });
        };
        if restore.status.is_finished {
            return Ok(Record::RestoreChanged { topic_id, restore: Arc::clone(restore) });
        }

        if !topic.admits_gaps(&gaps) {
            return Err(MetadataError::InvalidRestore { detail: "the gaps are too many, or do not fit the topic" });
        }

        let status = RestoreStatus { is_finished: true, ..restore.status.clone() };
        let first_epoch = topic.partitions.iter().map(|partition| partition.leader_epoch).min().unwrap_or_default();
        Ok(Record::RestoreChanged { topic_id, restore: Arc::new(Restore { status, first_epoch, gaps }) })
    }

    pub(super) fn apply_restore(&mut self, topic_id: TopicId, restore: &Arc<Restore>) -> Result<(), MetadataError> {
        let missing = self.unknown(topic_id);
        let topic = Arc::make_mut(self.topics.get_mut(&topic_id).ok_or(missing)?);
        self.shares.remove(&topic.holder, topic.share());
        topic.restore = Some(Arc::clone(restore));
        self.shares.add(&topic.holder, topic.share());
        Ok(())
    }

    /// Gives the topic that a restore replaces another name and id. Its records stay where they are, until
    /// someone deletes it.
    pub(super) fn make_way(&mut self, name: &str, start: &RestoreStart) -> Result<(), MetadataError> {
        let Some(ReplacedTopic { topic_id, kept_name }) = &start.plan.replaces else { return Ok(()) };
        let Some(old) = self.topic_named(name).filter(|topic| topic.topic_id == *topic_id).cloned() else {
            return Err(MetadataError::InvalidRestore { detail: "the topic to replace has been deleted meanwhile" });
        };
        if old.is_mirror() {
            return Err(MetadataError::InvalidRestore { detail: "the topic to replace is a mirror; promote it first" });
        }
        if let Err(refusal) = check_topic_name(kept_name) {
            return Err(MetadataError::IllegalTopicName { name: kept_name.clone(), detail: refusal.to_string() });
        }
        if internal::is_internal(kept_name) || self.topic_named(kept_name).is_some() {
            return Err(MetadataError::TopicExists { name: kept_name.clone() });
        }
        if self.topic(start.kept_id).is_some() {
            return Err(MetadataError::TopicIdTaken { topic_id: start.kept_id });
        }

        // A retention that is too short may be the very mistake that the restore undoes.
        let mut config = old.config.clone();
        config.set("retention.ms", Some("-1"))?;
        config.set("retention.bytes", Some("-1"))?;

        self.deny_to_everyone(kept_name)?;
        self.remove_topic(&old);
        let name = kept_name.clone();
        self.insert_topic(Topic { topic_id: start.kept_id, name, config, mirror: None, ..Topic::clone(&old) });
        Ok(())
    }

    /// Closes a topic to everyone but superusers. ACLs go by name, so the new name of a replaced topic could otherwise
    /// match someone's prefix or wildcard, or be open to all because it has no ACL.
    fn deny_to_everyone(&mut self, name: &str) -> Result<(), MetadataError> {
        // Without any ACL, all names have the same permissions.
        if self.access.acl_count() == 0 {
            return Ok(());
        }

        let everyone = format!("{USER_PREFIX}{WILDCARD}");
        let allowed = AclBinding::allow(&everyone, Operation::All, ResourceType::Topic, name);
        let acl = AclBinding { permission: Permission::Deny, ..allowed };
        Arc::make_mut(&mut self.access).apply(&AccessChange::AddAcl { acl })?;
        Ok(())
    }
}

/// Returns the record that continues an interrupted restore.
fn continued(topic: &Topic, plan: &RestorePlan) -> Result<Record, MetadataError> {
    let mut restore = Restore::clone(topic.restore.as_ref().expect("the topic is being restored"));
    if restore.status.source != plan.source {
        return Err(MetadataError::InvalidRestore { detail: "the topic is being restored from another backup" });
    }
    restore.status.accepts_loss |= plan.accepts_loss;
    Ok(Record::RestoreChanged { topic_id: topic.topic_id, restore: Arc::new(restore) })
}

#[cfg(test)]
mod tests;
