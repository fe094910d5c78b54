//! The step from the log to groups. Owns the effect of each record on the state; decides nothing. Lives on the shard
//! that owns the partition.

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::PartitionIndex;

use super::{Group, GroupCoordinator, GroupKind};
use crate::classic::{ClassicGroup, Context};
use crate::effects::Effects;
use crate::error::StoredGroupError;
use crate::ids::{GroupId, TopicName};
use crate::record::{CommittedOffset, GroupRecord};

impl GroupCoordinator {
    /// Applies a record of the log, in the order of the log, before [`GroupCoordinator::start`]. The last record of a
    /// key counts. Limits are not checked, because stored records were accepted. A record that contradicts itself
    /// changes nothing.
    pub fn apply(&mut self, record: GroupRecord) -> Result<(), StoredGroupError> {
        let changed = record.group_id().clone();
        match record {
            GroupRecord::OffsetCommit { group_id, topic, partition, commit } => {
                self.pending.supersede(&group_id, &topic, partition);
                self.set_offset(&group_id, &topic, partition, Some(commit));
            }
            GroupRecord::OffsetTombstone { group_id, topic, partition } => {
                self.pending.remove(&group_id, &topic, partition);
                self.set_offset(&group_id, &topic, partition, None);
            }
            GroupRecord::ClassicGroup { group_id, state } => {
                let kind = GroupKind::Classic(Box::new(ClassicGroup::from_record(group_id.clone(), &state)?));
                self.loaded(&group_id).kind = kind;
            }
            GroupRecord::ClassicGroupTombstone { group_id } => {
                if let Some(group) = self.groups.get_mut(&group_id)
                    && matches!(group.kind, GroupKind::Classic(_))
                {
                    group.kind = Group::new(&group_id, Now::default()).kind;
                    self.settle(group_id.as_str());
                }
            }
            GroupRecord::Consumer { group_id, record } => self.apply_consumer(&group_id, record),
            GroupRecord::Share { group_id, record } => self.apply_share(&group_id, record),
        }
        self.pass_to_caller(changed.as_str());
        Ok(())
    }

    /// Sets or removes a committed offset that the log has.
    pub(super) fn set_offset(
        &mut self,
        group_id: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
        commit: Option<CommittedOffset>,
    ) {
        if let Some(commit) = commit {
            let topic = self.share_name(topic);
            let is_new = self.loaded(group_id).offsets.set(&topic, partition, commit);
            self.offset_count += usize::from(is_new);
        } else if self.groups.get_mut(group_id).is_some_and(|group| group.offsets.remove(topic.as_str(), partition)) {
            self.offset_count -= 1;
            self.settle(group_id.as_str());
        }
    }

    pub(super) fn loaded(&mut self, group_id: &GroupId) -> &mut Group {
        self.groups.entry(group_id.clone()).or_insert_with(|| Group::new(group_id, Now::default()))
    }

    /// Starts all groups after the log was read. Every member has one session timeout to send a heartbeat.
    pub fn start(&mut self, now: Now) -> Effects {
        let mut effects = Effects::new();
        let group_ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for group_id in group_ids {
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.start(Context { now, config: &self.config }, &*self.topics, &mut effects);
            }
            self.settle_members(group_id.as_str());
        }
        // Loaded offsets do not wait for the interval, because a coordinator may not live that long.
        let wait_ms = if self.offset_count > 0 { 0 } else { self.config.offsets_retention_check_interval_ms };
        self.expiry_at = now.monotonic.after(wait_ms);
        effects
    }
}
