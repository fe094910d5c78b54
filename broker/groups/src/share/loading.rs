//! The step from records to a share group, and back. Decides nothing. Lives on the shard that owns the group.

use std::ops::Bound;
use std::sync::Arc;

use ouzel_broker_core::coordination::MonotonicMs;

use super::record::ShareRecord;
use super::{Member, ShareGroup};
use crate::effects::Effects;
use crate::ids::{Generation, MemberId};
use crate::partition_set::PartitionSet;
use crate::record::GroupRecord;

impl ShareGroup {
    /// Applies a record. After a compaction, the keys of a group come in any order.
    pub(crate) fn apply(&mut self, record: ShareRecord) {
        match record {
            ShareRecord::Group(epoch) => {
                self.epoch = epoch.unwrap_or_default();
                self.assigned = None;
            }
            ShareRecord::Member(member_id, Some(subscription)) => {
                let member = self.members.entry(member_id).or_insert_with(|| Member {
                    subscription: Arc::clone(&subscription),
                    epoch: Generation(0),
                    partitions: PartitionSet::default(),
                    lacks_partitions: false,
                    has_all_old_topics: false,
                    session_ends: MonotonicMs::NEVER,
                });
                member.subscription = subscription;
            }
            ShareRecord::Member(member_id, None) => drop(self.members.remove(&member_id)),
            ShareRecord::Topic(topic_id, first_count) => self.table.set_topic(topic_id, first_count),
            ShareRecord::Partition(at, stored) => self.table.set(at, stored),
        }
    }

    /// Ends a load. The members have the assignment of an earlier coordinator, so a new epoch begins.
    pub(crate) fn start(&mut self, effects: &mut Effects) {
        self.members.values_mut().for_each(|member| member.epoch = self.epoch);
        if !self.is_vacant() {
            self.bump(effects);
        }
    }

    /// Returns the records from which the group can be loaded: all, or those behind the key of `last`. Their order is
    /// members, partitions, topics, and the group itself.
    pub(crate) fn records_after(&self, last: Option<&ShareRecord>) -> impl Iterator<Item = ShareRecord> {
        let members_from = match last {
            None => Some(Bound::Unbounded),
            Some(ShareRecord::Member(member_id, _)) => Some(Bound::Excluded(member_id)),
            Some(_) => None,
        };
        let members = members_from.map(|from| self.members.range::<MemberId, _>((from, Bound::Unbounded)));
        let partitions = match last {
            None | Some(ShareRecord::Member(..)) => Some(self.table.partitions_after(None)),
            Some(ShareRecord::Partition(at, _)) => Some(self.table.partitions_after(Some(*at))),
            Some(_) => None,
        };
        let topics = self.table.topics().filter(move |(topic_id, _)| match last {
            Some(ShareRecord::Topic(last, _)) => topic_id > last,
            last => !matches!(last, Some(ShareRecord::Group(_))),
        });
        let own = (!matches!(last, Some(ShareRecord::Group(_)))).then_some(ShareRecord::Group(Some(self.epoch)));

        let members = members.into_iter().flatten();
        let partitions = partitions.into_iter().flatten();
        members
            .map(|(member_id, member)| ShareRecord::Member(member_id.clone(), Some(Arc::clone(&member.subscription))))
            .chain(partitions.map(|(at, stored)| ShareRecord::Partition(at, Some(Arc::clone(stored)))))
            .chain(topics.map(|(topic_id, first_count)| ShareRecord::Topic(topic_id, Some(first_count))))
            .chain(own)
    }

    /// Writes a tombstone for each key of the group.
    pub(crate) fn write_tombstones(&self, effects: &mut Effects) {
        for record in self.records_after(None).map(ShareRecord::into_tombstone) {
            effects.record(GroupRecord::Share { group_id: self.group_id.clone(), record });
        }
    }
}
