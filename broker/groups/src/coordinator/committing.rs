//! Commits and deletions of offsets, and deletions of groups. Owns the checks that are the same for every kind of
//! group. Lives on the shard that owns the partition.

use ouzel_broker_core::allowance::Share;
use ouzel_broker_core::coordination::{Now, Waiter, WallMs};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{PartitionIndex, ProducerId};

use super::pending::PendingOffsets;
use super::{GroupCoordinator, GroupKind, check_group_id, find_or_create};
use crate::effects::{Effects, PartitionOutcome, Response, TopicOutcomes};
use crate::error::GroupError;
use crate::ids::{GroupId, TopicName};
use crate::limits::{OFFSET_COUNT_MAX, OFFSET_METADATA_CHARS_MAX};
use crate::record::{CommittedOffset, GroupRecord};
use crate::request::{DeleteTopicOffsets, OffsetCommitRequest};
use crate::room::MemoryRequester;

impl GroupCoordinator {
    /// Commits offsets. In a group with members, only members may commit, in their generation. In a group without
    /// members, any caller without a generation may. A commit renews the session of a member of a classic group.
    pub fn commit_offsets(
        &mut self,
        now: Now,
        waiter: Waiter,
        group_id: &str,
        request: OffsetCommitRequest<'_>,
    ) -> Effects {
        self.commit_as(None, now, waiter, group_id, request)
    }

    /// Commits offsets as [`Self::commit_offsets`] does. With a `producer`, they stay pending until
    /// [`Self::end_transaction`], and the caller writes the records as a batch of that producer's transaction.
    pub fn commit_as(
        &mut self,
        producer: Option<ProducerId>,
        now: Now,
        waiter: Waiter,
        group_id: &str,
        request: OffsetCommitRequest<'_>,
    ) -> Effects {
        let mut effects = Effects::new();
        let may_pass = self.charge_group(group_id, true);
        let claimant =
            if self.groups.contains_key(group_id) { MemoryRequester::Resident } else { MemoryRequester::Newcomer };
        if let Err(error) = self.check_commit(now, group_id, &request, producer.is_some()) {
            effects.respond(waiter, Response::OffsetCommit(Err(error)));
            self.settle(group_id);
            return effects;
        }
        let key = self.groups.get_key_value(group_id).expect("a commit that may be finds its group").0.clone();
        let holder = if may_pass { self.room.caller.clone() } else { self.holder(group_id) };
        let count_max = self.offset_count_max(&holder, request.topics.iter().map(|topic| topic.partitions.len()).sum());
        let expires_at = request.retention_ms.map(|ms| WallMs(now.wall.0.saturating_add_unsigned(ms)));
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let name = self.names.get(topic.topic).cloned().unwrap_or_else(|| topic.topic.into());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for requested in &topic.partitions {
                let commit = CommittedOffset {
                    offset: requested.offset,
                    leader_epoch: requested.leader_epoch,
                    metadata: requested.metadata.into(),
                    committed_at: now.wall,
                    expires_at,
                    topic_id: topic.topic_id,
                    is_copied: false,
                };
                let partition = requested.partition;
                let checked =
                    check_metadata(&commit).and_then(|()| self.check_count(count_max, &key, &name, partition));
                let outcome = checked.and_then(|()| match producer {
                    Some(producer) => {
                        let bytes = PendingOffsets::growth(&key, &name, Some(&commit));
                        let offsets = &self.groups[&key].offsets;
                        if Some(&commit).is_some_and(|commit| offsets.growth(&name, partition, commit) > 0) {
                            self.room.grow_group(claimant, bytes)?;
                        } else {
                            self.room.grow_pending(bytes)?;
                        }
                        self.pending.add(producer, &holder, &key, (name.clone(), partition), Some(commit.clone()));
                        let topic = name.clone();
                        effects.record(GroupRecord::OffsetCommit { group_id: key.clone(), topic, partition, commit });
                        Ok(())
                    }
                    None => self.commit_one(&key, claimant, &name, partition, commit, &mut effects),
                });
                partitions.push(PartitionOutcome { partition, outcome });
            }
            results.push(TopicOutcomes { topic: name, partitions });
        }
        if may_pass && !effects.records.is_empty() {
            self.pass_to_caller(group_id);
        }
        effects.respond(waiter, Response::OffsetCommit(Ok(results)));
        self.settle(group_id);
        effects
    }

    fn check_commit(
        &mut self,
        now: Now,
        group_id: &str,
        request: &OffsetCommitRequest<'_>,
        is_transactional: bool,
    ) -> Result<(), GroupError> {
        let caller = request.caller;
        check_group_id(group_id, 0)?;
        if caller.generation.0 >= 0 && !self.groups.contains_key(group_id) {
            return Err(GroupError::UnknownGroup);
        }
        // Producers from before KIP-447 name no member. Others may commit between a join and its sync.
        let is_nameless = caller.generation.0 < 0 && caller.member_id.is_empty() && caller.instance_id.is_none();
        match &mut find_or_create(&mut self.groups, &self.ledgers, &self.room, group_id, now)?.kind {
            GroupKind::Share(_) => Err(GroupError::OtherKind { expected: "consumer" }),
            _ if is_transactional && is_nameless => Ok(()),
            GroupKind::Classic(group) => match group.check_commit(caller, now) {
                Err(GroupError::RebalanceInProgress) if is_transactional => Ok(()),
                checked => checked,
            },
            GroupKind::Consumer(group) => group.check_commit(caller.member_id, caller.generation, &request.topics),
        }
    }

    /// Returns the number of offsets up to which a request may fill the coordinator.
    pub(super) fn offset_count_max(&self, holder: &Holder, requested_count: usize) -> usize {
        if self.offset_count + requested_count <= OFFSET_COUNT_MAX {
            return OFFSET_COUNT_MAX;
        }
        let share = Share::of(&self.ledgers.offset_counts, holder);
        self.offset_count + share.room(MemoryRequester::Resident, self.offset_count, OFFSET_COUNT_MAX)
    }

    pub(super) fn check_count(
        &self,
        count_max: usize,
        group_id: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> Result<(), GroupError> {
        // A commit that replaces an earlier one always has room: a consumer that reads on must be able to commit.
        if self.offset_count >= count_max && !self.groups[group_id].offsets.has(topic, partition) {
            return Err(GroupError::LimitReached { what: "committed offsets", limit: OFFSET_COUNT_MAX });
        }
        Ok(())
    }

    pub(super) fn commit_one(
        &mut self,
        group_id: &GroupId,
        claimant: MemoryRequester,
        topic: &TopicName,
        partition: PartitionIndex,
        commit: CommittedOffset,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        let offsets = &self.groups[group_id].offsets;
        self.room.grow_group(claimant, offsets.growth(topic, partition, &commit))?;
        self.pending.supersede(group_id, topic, partition);
        let topic = self.share_name(topic);
        let offsets = &mut self.groups.get_mut(group_id).expect("it was found").offsets;
        self.offset_count += usize::from(offsets.set(&topic, partition, commit.clone()));
        effects.record(GroupRecord::OffsetCommit { group_id: group_id.clone(), topic, partition, commit });
        Ok(())
    }

    /// Removes the committed offset of one partition, if there is one.
    fn uncommit_one(
        &mut self,
        group_id: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
        effects: &mut Effects,
    ) {
        let offsets = &mut self.groups.get_mut(group_id).expect("it was found").offsets;
        let was_committed = offsets.remove(topic.as_str(), partition);
        self.offset_count -= usize::from(was_committed);
        if self.pending.remove(group_id, topic, partition) || was_committed {
            effects.record(GroupRecord::OffsetTombstone {
                group_id: group_id.clone(),
                topic: topic.clone(),
                partition,
            });
        }
    }

    /// Deletes offsets of topics that no member subscribes to. Deleting an offset that does not exist succeeds.
    pub fn delete_offsets(&mut self, waiter: Waiter, group_id: &str, topics: &[DeleteTopicOffsets<'_>]) -> Effects {
        let mut effects = Effects::new();
        let checked = match self.groups.get_key_value(group_id) {
            None => Err(GroupError::UnknownGroup),
            Some((key, group)) => match &group.kind {
                GroupKind::Classic(group) => group.check_offset_delete().map(|()| key.clone()),
                GroupKind::Consumer(_) => Ok(key.clone()),
                GroupKind::Share(_) => Err(GroupError::OtherKind { expected: "consumer" }),
            },
        };
        let key = match checked {
            Ok(key) => key,
            Err(error) => {
                effects.respond(waiter, Response::OffsetDelete(Err(error)));
                return effects;
            }
        };
        let mut results = Vec::with_capacity(topics.len());
        for requested in topics {
            let group = self.groups.get_mut(&key).expect("it was found");
            let topic = group.offsets.known_name(requested.topic).cloned().unwrap_or_else(|| requested.topic.into());
            let is_used = group.is_subscribed_to(requested.topic);
            let mut partitions = Vec::with_capacity(requested.partitions.len());
            for partition in requested.partitions.iter().copied() {
                let outcome = if is_used { Err(GroupError::SubscribedToTopic) } else { Ok(()) };
                if !is_used {
                    self.uncommit_one(&key, &topic, partition, &mut effects);
                }
                partitions.push(PartitionOutcome { partition, outcome });
            }
            results.push(TopicOutcomes { topic, partitions });
        }
        effects.respond(waiter, Response::OffsetDelete(Ok(results)));
        // A group that has lost its last offset is left to the next sweep, because a tool may delete it next.
        self.recount(group_id);
        effects
    }

    /// Deletes a group without members, and its offsets.
    pub fn delete_group(&mut self, waiter: Waiter, group_id: &str) -> Effects {
        let mut effects = Effects::new();
        let outcome = match self.groups.get_key_value(group_id) {
            None => Err(GroupError::UnknownGroup),
            Some((_, group)) if !group.has_no_member() => Err(GroupError::NonEmptyGroup),
            Some((key, _)) => {
                let key = key.clone();
                for (topic, partition) in self.pending.partitions(&key) {
                    self.uncommit_one(&key, &topic, partition, &mut effects);
                }
                self.remove_group(&key, &mut effects);
                Ok(())
            }
        };
        effects.respond(waiter, Response::DeleteGroup(outcome));
        effects
    }

    /// Removes a group, and writes tombstones for it and its offsets.
    pub(super) fn remove_group(&mut self, group_id: &GroupId, effects: &mut Effects) {
        let group = self.take_group(group_id);
        for (topic, partition, _) in group.offsets.iter() {
            let group_id = group_id.clone();
            let topic = topic.clone();
            effects.record(GroupRecord::OffsetTombstone { group_id, topic, partition });
        }
        if group.is_stored() {
            group.write_tombstones(group_id, effects);
        }
    }
}

pub(super) fn check_metadata(commit: &CommittedOffset) -> Result<(), GroupError> {
    let got = commit.metadata.encode_utf16().count();
    let max = OFFSET_METADATA_CHARS_MAX;
    if got > max { Err(GroupError::OffsetMetadataTooLarge { got, max }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::GroupConfig;
    use crate::ids::Generation;
    use crate::request::{Caller, CommitPartition, CommitTopic};

    #[test]
    fn at_the_limit_of_offsets_existing_offsets_can_still_be_committed() {
        let mut groups = GroupCoordinator::new(GroupConfig::default());
        let mut commit = |offset_count: usize, partition: u32, offset: i64| {
            groups.offset_count = offset_count;
            let partition = PartitionIndex(partition);
            let commit_partition = CommitPartition { partition, offset, leader_epoch: None, metadata: "" };
            let topics = vec![CommitTopic { topic: "orders", topic_id: None, partitions: vec![commit_partition] }];
            let caller = Caller { member_id: "", instance_id: None, generation: Generation::NONE };
            let request = OffsetCommitRequest { caller, retention_ms: None, topics };
            let mut effects = groups.commit_offsets(Now::default(), Waiter(0), "g", request);
            let found = groups.group("g").and_then(|group| group.offsets().get("orders", partition));
            match effects.responses.pop() {
                Some((_, Response::OffsetCommit(Ok(results)))) => {
                    (results[0].partitions[0].outcome.clone(), found.map(|commit| commit.offset), effects.records.len())
                }
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(commit(0, 0, 7), (Ok(()), Some(7), 1));
        let limit = GroupError::LimitReached { what: "committed offsets", limit: OFFSET_COUNT_MAX };
        assert_eq!(commit(OFFSET_COUNT_MAX, 1, 8), (Err(limit), None, 0));
        assert_eq!(commit(OFFSET_COUNT_MAX, 0, 9), (Ok(()), Some(9), 1));
        assert_eq!(commit(OFFSET_COUNT_MAX, 0, -2), (Ok(()), Some(-2), 1));
        assert_eq!(groups.offset_count, OFFSET_COUNT_MAX);
    }

    #[test]
    fn at_the_limit_of_offsets_only_the_largest_holder_is_refused() {
        let mut groups = GroupCoordinator::new(GroupConfig::default());
        groups.offset_count = OFFSET_COUNT_MAX;
        groups.ledgers.offset_counts.add(&Holder::user("tenant"), OFFSET_COUNT_MAX as u64);
        let record_counts = ["tenant", "shop"].map(|user| {
            let row = CommitPartition { partition: PartitionIndex(0), offset: 7, leader_epoch: None, metadata: "" };
            let topics = vec![CommitTopic { topic: "orders", topic_id: None, partitions: vec![row] }];
            let caller = Caller { member_id: "", instance_id: None, generation: Generation::NONE };
            let request = OffsetCommitRequest { caller, retention_ms: None, topics };
            groups.used_by(&Holder::user(user)).commit_offsets(Now::default(), Waiter(0), user, request).records.len()
        });
        assert_eq!(record_counts, [0, 1]);
    }
}
