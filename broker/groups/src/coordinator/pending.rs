//! The offsets of open transactions (KIP-447). They become committed offsets with the marker of their producer. Lives
//! on the shard that owns the partition.
//!
//! The offset that was written last wins, in any order of the markers, because compaction keeps that one. So a
//! plain commit replaces the pending offsets of its partition, and so does a later pending offset when it commits. As
//! in Kafka, they stay pending all the same. A deletion drops them.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::allowance::Ledger;
use ouzel_broker_core::heap_bytes;
use ouzel_protocol::holders::{Holder, Holdings};
use ouzel_protocol::{Outcome, PartitionIndex, ProducerId};

use super::GroupCoordinator;
use crate::ids::{GroupId, TopicName};
use crate::record::{CommittedOffset, GroupRecord};

/// Memory of a pending offset without its texts, in two trees whose nodes may be half empty.
const OFFSET_BYTES: usize = 512;

type TopicPartition = (TopicName, PartitionIndex);
/// The pending offsets of one partition, in the order of the log.
type Writes = Vec<Write>;

#[derive(Clone, Debug)]
struct Write {
    producer: ProducerId,
    /// The holder of the group at that time.
    holder: Holder,
    /// `None` deletes the committed offset. Only logs of earlier versions have that in a transaction.
    commit: Option<CommittedOffset>,
    /// Set if a later offset is committed.
    is_replaced: bool,
}

/// The part of an open transaction in this coordinator.
#[derive(Clone, Debug, Default)]
struct Transaction {
    written: BTreeSet<(GroupId, TopicPartition)>,
    /// The memory that was counted for it.
    bytes: Holdings,
}

#[derive(Clone, Debug, Default)]
pub(super) struct PendingOffsets {
    groups: BTreeMap<GroupId, BTreeMap<TopicPartition, Writes>>,
    producers: BTreeMap<ProducerId, Transaction>,
    /// The memory of all transactions.
    pub(super) ledger: Ledger,
}

impl PendingOffsets {
    /// Returns the holder of one of a group's pending offsets.
    pub(super) fn holder(&self, group_id: &str) -> Option<&Holder> {
        Some(&self.groups.get(group_id)?.values().next()?.last()?.holder)
    }

    /// Returns the memory of one more pending offset.
    pub(super) fn growth(group_id: &GroupId, topic: &TopicName, commit: Option<&CommittedOffset>) -> usize {
        let metadata_bytes = commit.map_or(0, |commit| commit.metadata.len());
        OFFSET_BYTES + heap_bytes(group_id.as_str().len() + topic.as_str().len() + metadata_bytes)
    }

    pub(super) fn has_group(&self, group_id: &GroupId) -> bool {
        self.groups.contains_key(group_id)
    }

    /// Returns whether a group has a pending offset in any partition of a topic.
    pub(super) fn has_topic(&self, group_id: &str, topic: &TopicName) -> bool {
        let at = |index| (topic.clone(), PartitionIndex(index));
        self.groups.get(group_id).is_some_and(|group| group.range(at(0)..=at(u32::MAX)).next().is_some())
    }

    /// Returns the partitions for which a group has pending offsets.
    pub(super) fn partitions(&self, group_id: &GroupId) -> Vec<TopicPartition> {
        self.groups.get(group_id).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    pub(super) fn add(
        &mut self,
        producer: ProducerId,
        holder: &Holder,
        group_id: &GroupId,
        at: TopicPartition,
        commit: Option<CommittedOffset>,
    ) {
        let growth = Self::growth(group_id, &at.0, commit.as_ref());
        let writes = self.groups.entry(group_id.clone()).or_default().entry(at.clone()).or_default();
        let replaced = writes.extract_if(.., |write| write.producer == producer).next();
        let growth =
            growth.saturating_sub(replaced.map_or(0, |old| Self::growth(group_id, &at.0, old.commit.as_ref())));
        writes.reserve_exact(1);
        writes.push(Write { producer, holder: holder.clone(), commit, is_replaced: false });
        let Transaction { written, bytes } = self.producers.entry(producer).or_default();
        written.insert((group_id.clone(), at));
        bytes.add(holder, growth as u64);
        self.ledger.replace(holder, 0, growth);
    }

    /// Notes that a plain commit follows the pending offsets of a partition.
    pub(super) fn supersede(&mut self, group_id: &GroupId, topic: &TopicName, partition: PartitionIndex) {
        if self.has_group(group_id) {
            self.change(group_id, &(topic.clone(), partition), |writes| replace(writes));
        }
    }

    /// Drops the pending offsets of a partition, because a tombstone follows them. Returns whether there were any.
    pub(super) fn remove(&mut self, group_id: &GroupId, topic: &TopicName, partition: PartitionIndex) -> bool {
        self.has_group(group_id) && self.change(group_id, &(topic.clone(), partition), Vec::clear).is_some()
    }

    /// Changes the pending offsets of a partition, if it has any.
    fn change<R>(
        &mut self,
        group_id: &GroupId,
        at: &TopicPartition,
        change: impl FnOnce(&mut Writes) -> R,
    ) -> Option<R> {
        let group = self.groups.get_mut(group_id)?;
        let writes = group.get_mut(at)?;
        let changed = change(writes);
        if writes.is_empty() {
            group.remove(at);
        }
        if group.is_empty() {
            self.groups.remove(group_id);
        }
        Some(changed)
    }
}

fn replace(writes: &mut [Write]) {
    writes.iter_mut().for_each(|write| write.is_replaced = true);
}

impl GroupCoordinator {
    /// Returns whether an open transaction has an offset for a partition.
    pub fn is_pending(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        self.pending.groups.get(group_id).is_some_and(|group| group.contains_key(&(topic.into(), partition)))
    }

    /// Applies a record of a transaction in the log, as [`GroupCoordinator::apply`] does. Returns false for a record
    /// that is not about an offset.
    pub fn apply_pending(&mut self, producer: ProducerId, record: GroupRecord) -> bool {
        self.pass_to_caller(record.group_id().as_str());
        match record {
            GroupRecord::OffsetCommit { group_id, topic, partition, commit } => {
                self.pending.add(producer, &self.room.caller, &group_id, (topic, partition), Some(commit));
            }
            GroupRecord::OffsetTombstone { group_id, topic, partition } => {
                self.pending.add(producer, &self.room.caller, &group_id, (topic, partition), None);
            }
            _ => return false,
        }
        true
    }

    /// Commits or drops the pending offsets of a producer. The caller writes the marker, or has read it.
    pub fn end_transaction(&mut self, producer: ProducerId, outcome: Outcome) {
        let Some(Transaction { written, bytes }) = self.pending.producers.remove(&producer) else { return };
        bytes.iter().for_each(|(holder, bytes)| self.pending.ledger.replace(holder, bytes as usize, 0));
        for (group_id, at) in written {
            let take_own = |writes: &mut Writes| {
                let own = writes.iter().position(|write| write.producer == producer)?;
                if outcome == Outcome::Commit {
                    replace(&mut writes[..own]);
                }
                Some(writes.remove(own))
            };
            let Some(Write { holder, commit, is_replaced, .. }) =
                self.pending.change(&group_id, &at, take_own).flatten()
            else {
                continue;
            };
            if outcome == Outcome::Commit && !is_replaced {
                if !self.groups.contains_key(&group_id) {
                    self.loaded(&group_id).holder = holder;
                }
                self.set_offset(&group_id, &at.0, at.1, commit);
                self.settle(group_id.as_str());
            }
        }
    }
}
