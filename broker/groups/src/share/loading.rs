//! The step from records to a share group, and back. Lives on the shard that owns the group.

use std::ops::Bound;
use std::sync::Arc;

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::share::{ShareState, StoredShare};

use super::record::ShareRecord;
use super::{Member, ShareGroup};
use crate::effects::Effects;
use crate::ids::{Generation, MemberId};
use crate::partition_set::{PartitionSet, TopicPartition};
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
            ShareRecord::Topic(topic_id, topic) => self.table.set_topic(topic_id, topic),
            ShareRecord::Partition(at, stored) => self.table.set(at, stored),
            ShareRecord::Page(at, number, page) => self.table.set_page(at, number, page),
        }
    }

    /// Ends a load. The members have the assignment of an earlier coordinator, so a new epoch begins.
    pub(crate) fn start(&mut self, effects: &mut Effects) {
        self.members.values_mut().for_each(|member| member.epoch = self.epoch);
        if !self.is_vacant() {
            self.bump(effects);
        }
        self.table.paged_partitions().into_iter().for_each(|at| self.check_pages(at, effects));
    }

    /// Removes the pages of a store that did not finish. If a damaged log has lost a page, we no longer know which
    /// records are unfinished, so the partition starts again at its start offset (rule S1).
    fn check_pages(&mut self, at: TopicPartition, effects: &mut Effects) {
        self.remove_unused_pages(at, effects);
        let Some(progress) = self.table.progress(at) else { return };
        let pages = progress.pages.as_deref().cloned().unwrap_or_default();
        if pages.match_index(&progress.main.pages) && progress.to_state().is_valid() {
            return;
        }

        let StoredShare { loader_epoch, state, pages: index, .. } = &*progress.main;
        let next_offset = index.start_offset.min(state.start_offset());
        let state = ShareState { next_offset, unfinished: Vec::new(), ..*state };
        self.commit_partition(
            at,
            Some(StoredShare { loader_epoch: *loader_epoch, state, ..Default::default() }),
            effects,
        );
    }

    /// Returns the records from which the group can be loaded: all, or those behind the key of `last`. Their order is
    /// members, partitions, pages, topics, and the group itself.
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
        let pages = match last {
            None | Some(ShareRecord::Member(..) | ShareRecord::Partition(..)) => Some(self.table.pages_after(None)),
            Some(ShareRecord::Page(at, number, _)) => Some(self.table.pages_after(Some((*at, *number)))),
            Some(_) => None,
        };
        let topics = self.table.topics().filter(move |(topic_id, _)| match last {
            Some(ShareRecord::Topic(last, _)) => topic_id > last,
            last => !matches!(last, Some(ShareRecord::Group(_))),
        });
        let own = (!matches!(last, Some(ShareRecord::Group(_)))).then_some(ShareRecord::Group(Some(self.epoch)));

        let members = members.into_iter().flatten();
        let partitions = partitions.into_iter().flatten();
        let pages = pages.into_iter().flatten();
        members
            .map(|(member_id, member)| ShareRecord::Member(member_id.clone(), Some(Arc::clone(&member.subscription))))
            .chain(partitions.map(|(at, stored)| ShareRecord::Partition(at, Some(Arc::clone(stored)))))
            .chain(pages.map(|(at, number, page)| ShareRecord::Page(at, number, Some(Arc::clone(page)))))
            .chain(topics.map(|(topic_id, topic)| ShareRecord::Topic(topic_id, Some(topic))))
            .chain(own)
    }

    /// Writes a tombstone for each key of the group.
    pub(crate) fn write_tombstones(&self, effects: &mut Effects) {
        for record in self.records_after(None).map(ShareRecord::into_tombstone) {
            effects.record(GroupRecord::Share { group_id: self.group_id.clone(), record });
        }
    }
}
