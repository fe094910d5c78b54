//! Restores a group's positions in a topic that is being restored (rule K19).
//!
//! Unlike a reset, this works while the group has members. That is safe because the topic is hidden from them, so none
//! of them can read it or commit an offset in it yet.

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::TopicId;
use ouzel_protocol::native::RestoreGroupRequest;

use super::committing::check_metadata;
use super::{GroupCoordinator, GroupKind, check_group_id, find_or_create};
use crate::classic::Context;
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::TopicName;
use crate::partition_set::TopicPartition;
use crate::record::CommittedOffset;
use crate::room::MemoryRequester;

impl GroupCoordinator {
    /// Sets the positions of a group, which need not exist. Returns whether a member may still hold partitions of an
    /// earlier topic with the same name.
    pub fn restore_group(&mut self, now: Now, request: &RestoreGroupRequest) -> (Result<bool, GroupError>, Effects) {
        let name = match self.check_restore(request) {
            Ok(name) => name,
            Err(error) => return (Err(error), Effects::new()),
        };

        let (outcome, effects) = if request.shares.is_empty() {
            self.restore_consumer_group(now, &name, request)
        } else {
            self.restore_share_group(now, request)
        };
        (outcome.map(|()| self.has_old_assignment(now, &request.group, name.as_str())), effects)
    }

    /// Returns the restored topics for which a group takes no commits until it has assigned them again.
    pub fn revoked_topics(&self, group_id: &str) -> &[TopicId] {
        match self.groups.get(group_id).map(|group| &group.kind) {
            Some(GroupKind::Classic(group)) => group.revoked(),
            _ => &[],
        }
    }

    /// Returns the name of the request's topic.
    fn check_restore(&self, request: &RestoreGroupRequest) -> Result<TopicName, GroupError> {
        let invalid = |reason| Err(GroupError::InvalidRequest { reason });
        let Some((name, partition_count)) = self.topics.restoring(request.topic_id) else {
            return invalid("the topic is not being restored");
        };
        if !request.offsets.is_empty() && !request.shares.is_empty() {
            return invalid("a group has either committed offsets or the state of a queue");
        }

        let of_offsets = request.offsets.iter().map(|restored| restored.partition);
        let mut partitions = of_offsets.chain(request.shares.iter().map(|(partition, _)| *partition));
        if partitions.any(|partition| partition.0 >= partition_count) {
            return invalid("the topic has no such partition");
        }
        if !request.shares.iter().all(|(_, state)| state.is_valid()) {
            return invalid("the state of the queue is inconsistent");
        }
        Ok(name.into())
    }

    fn restore_share_group(&mut self, now: Now, request: &RestoreGroupRequest) -> (Result<(), GroupError>, Effects) {
        let RestoreGroupRequest { topic_id, group: group_id, shares, .. } = request;
        let is_new = self.share_group(group_id).is_none();
        let restored = self
            .change_share(now, group_id, is_new, |group, ctx, effects| group.restore(ctx, *topic_id, shares, effects));
        for (partition, _) in shares {
            self.note_dead_letters(group_id, TopicPartition { topic_id: *topic_id, partition: *partition });
        }
        restored
    }

    fn restore_consumer_group(
        &mut self,
        now: Now,
        name: &TopicName,
        request: &RestoreGroupRequest,
    ) -> (Result<(), GroupError>, Effects) {
        let group_id = request.group.as_str();
        let mut effects = Effects::new();
        self.charge_group(group_id, false);
        let outcome =
            if request.offsets.is_empty() { Ok(()) } else { self.restore_offsets(now, name, request, &mut effects) };

        // A poll does this too, because the group may have moved to another coordinator meanwhile.
        if let Some(GroupKind::Classic(group)) = self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            group.revoke(Context { now, config: &self.config }, name.as_str(), request.topic_id, &mut effects);
        }
        self.settle_members(group_id);
        (outcome, effects)
    }

    fn restore_offsets(
        &mut self,
        now: Now,
        name: &TopicName,
        request: &RestoreGroupRequest,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        let group_id = request.group.as_str();
        check_group_id(group_id, 0)?;
        if let GroupKind::Share(_) = find_or_create(&mut self.groups, &self.ledgers, &self.room, group_id, now)?.kind {
            return Err(GroupError::OtherKind { expected: "consumer" });
        }

        let key = self.groups.get_key_value(group_id).expect("it was found or created").0.clone();
        let count_max = self.offset_count_max(&self.holder(group_id), request.offsets.len());
        for restored in &request.offsets {
            let commit = CommittedOffset {
                offset: restored.offset.0.cast_signed(),
                leader_epoch: None,
                metadata: restored.metadata.as_str().into(),
                committed_at: now.wall,
                expires_at: None,
                topic_id: Some(request.topic_id),
                is_copied: false,
            };
            check_metadata(&commit)?;
            self.check_count(count_max, &key, name, restored.partition)?;
            self.commit_one(&key, MemoryRequester::Resident, name, restored.partition, commit, effects)?;
        }
        Ok(())
    }

    fn has_old_assignment(&self, now: Now, group_id: &str, name: &str) -> bool {
        match self.groups.get(group_id).map(|group| &group.kind) {
            Some(GroupKind::Classic(group)) => group.may_hold(now.monotonic, name),
            Some(GroupKind::Consumer(group)) => group.holds_deleted_topic(&*self.topics),
            // The workers of a queue have no positions of their own.
            Some(GroupKind::Share(_)) | None => false,
        }
    }
}
