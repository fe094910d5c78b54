//! The stored state of a share group's partitions, and the count of its memory. Decides nothing.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ouzel_protocol::share::{LOCK_COUNT_MAX, StoredShare, UnfinishedRun};
use ouzel_protocol::{PartitionIndex, TopicId};

use super::pages::{Page, Pages};
use super::progress::StoredProgress;
use super::record::ShareTopic;
use crate::limits::TIGHT_UNFINISHED_COUNT_MAX;
use crate::partition_set::TopicPartition;

/// Memory of the first node in each map.
const MAPS_BYTES: usize = 1_024;
/// Memory of a partition without its runs: its state, its entries in both maps, and its place in an assignment.
const PARTITION_BYTES: usize = 384;
/// Memory of a run, with its part of a small page and of that page's entries in two maps.
const RUN_BYTES: usize = size_of::<UnfinishedRun>() + 16;

#[derive(Clone, Debug, Default)]
pub(super) struct ShareTable {
    topics: BTreeMap<TopicId, ShareTopic>,
    partitions: BTreeMap<TopicPartition, Arc<StoredShare>>,
    pages: BTreeMap<TopicPartition, Arc<Pages>>,
    partition_bytes: usize,
}

impl ShareTable {
    /// The most that one store usually adds.
    pub(super) const GROWTH_BYTES_MAX: usize = LOCK_COUNT_MAX as usize * RUN_BYTES;
    /// The memory of a partition without unfinished records.
    pub(super) const EMPTY_BYTES: usize = PARTITION_BYTES + TIGHT_UNFINISHED_COUNT_MAX as usize * RUN_BYTES;

    /// Returns the memory of a partition with `run_count` runs, of which it only looks at the first few. Each record
    /// within the tight limit counts as a run, so no work on these records adds memory (rule S13).
    pub(super) fn bytes_of<'a>(runs: impl Iterator<Item = &'a UnfinishedRun>, run_count: usize) -> usize {
        let mut record_count = 0;
        let prepaid = runs.take_while(|run| {
            record_count += u64::from(run.record_count);
            record_count <= u64::from(TIGHT_UNFINISHED_COUNT_MAX)
        });
        Self::EMPTY_BYTES + (run_count - prepaid.count()) * RUN_BYTES
    }

    /// Returns the memory of a partition, or 0 if it has no main record.
    pub(super) fn bytes_at(&self, at: TopicPartition) -> usize {
        self.progress(at).map_or(0, |progress| Self::bytes_of(progress.runs(), progress.run_count()))
    }

    pub(super) fn bytes(&self) -> usize {
        MAPS_BYTES + self.partition_bytes
    }

    /// Returns the number of partitions.
    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn get(&self, at: TopicPartition) -> Option<&Arc<StoredShare>> {
        self.partitions.get(&at)
    }

    pub(super) fn progress(&self, at: TopicPartition) -> Option<StoredProgress> {
        Some(StoredProgress { main: Arc::clone(self.get(at)?), pages: self.pages.get(&at).cloned(), gaps: Vec::new() })
    }

    /// Returns the partitions that have pages, or should have some.
    pub(super) fn paged_partitions(&self) -> Vec<TopicPartition> {
        let indexed =
            self.partitions.iter().filter(|(at, main)| !main.pages.numbers.is_empty() && !self.pages.contains_key(at));
        indexed.map(|(at, _)| at).chain(self.pages.keys()).copied().collect()
    }

    /// Returns the numbers of a partition's pages that its main record does not list.
    pub(super) fn unused_pages(&self, at: TopicPartition) -> Vec<u16> {
        let numbers = self.pages.get(&at).into_iter().flat_map(|pages| pages.by_number().keys().copied());
        let main = self.get(at);
        numbers.filter(|number| main.is_none_or(|main| !main.pages.has(*number))).collect()
    }

    /// Returns the pages after `last`, or all of them.
    pub(super) fn pages_after(
        &self,
        last: Option<(TopicPartition, u16)>,
    ) -> impl Iterator<Item = (TopicPartition, u16, &Page)> {
        let from = last.map_or(Bound::Unbounded, |(at, _)| Bound::Included(at));
        self.pages.range((from, Bound::Unbounded)).flat_map(move |(&at, pages)| {
            let from =
                last.filter(|(last, _)| *last == at).map_or(Bound::Unbounded, |(_, number)| Bound::Excluded(number));
            pages.by_number().range((from, Bound::Unbounded)).map(move |(number, page)| (at, *number, page))
        })
    }

    pub(super) fn first_count(&self, topic_id: TopicId) -> Option<u32> {
        self.topic(topic_id).map(|topic| topic.first_count)
    }

    pub(super) fn topic(&self, topic_id: TopicId) -> Option<ShareTopic> {
        self.topics.get(&topic_id).copied()
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (TopicId, ShareTopic)> {
        self.topics.iter().map(|(topic_id, topic)| (*topic_id, *topic))
    }

    /// Returns the partitions of a topic that have a state, in ascending order.
    pub(super) fn partitions_of(&self, topic_id: TopicId) -> impl Iterator<Item = TopicPartition> {
        let at = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        self.partitions.range(at(0)..=at(u32::MAX)).map(|(at, _)| *at)
    }

    /// Returns the partitions behind `last`, or all of them.
    pub(super) fn partitions_after(
        &self,
        last: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &Arc<StoredShare>)> {
        let range = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.partitions.range(range).map(|(at, stored)| (*at, stored))
    }

    pub(super) fn set_topic(&mut self, topic_id: TopicId, topic: Option<ShareTopic>) {
        match topic {
            Some(topic) => self.topics.insert(topic_id, topic),
            None => self.topics.remove(&topic_id),
        };
    }

    pub(super) fn set(&mut self, at: TopicPartition, stored: Option<Arc<StoredShare>>) {
        self.partition_bytes -= self.bytes_at(at);
        if let Some(stored) = stored {
            // If the log has lost the record of the topic, no partition counts as added later.
            self.topics.entry(at.topic_id).or_insert(ShareTopic { first_count: u32::MAX, is_copied: false });
            self.partitions.insert(at, stored);
        } else {
            self.partitions.remove(&at);
        }
        self.partition_bytes += self.bytes_at(at);
    }

    pub(super) fn set_page(&mut self, at: TopicPartition, number: u16, page: Option<Page>) {
        self.partition_bytes -= self.bytes_at(at);
        let pages = Arc::make_mut(self.pages.entry(at).or_default());
        pages.set(number, page);
        if pages.is_empty() {
            self.pages.remove(&at);
        }
        self.partition_bytes += self.bytes_at(at);
    }

    pub(super) fn assert_counted(&self) {
        let bytes: usize = self.partitions.keys().map(|at| self.bytes_at(*at)).sum();
        assert_eq!(self.partition_bytes, bytes, "the memory of share partitions is counted");
    }
}
