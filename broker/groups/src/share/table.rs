//! The stored state of a share group's partitions, and the count of its memory. Decides nothing.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ouzel_protocol::share::{ShareState, StoredShare, UNFINISHED_COUNT_MAX, UnfinishedRun};
use ouzel_protocol::{PartitionIndex, TopicId};

use crate::limits::TIGHT_LOCK_COUNT_MAX;
use crate::partition_set::TopicPartition;

/// Memory of the first node in each map.
const MAPS_BYTES: usize = 1_024;
/// Memory of a partition without its runs: its state, its entries in both maps, and its place in an assignment.
const PARTITION_BYTES: usize = 384;

#[derive(Clone, Debug, Default)]
pub(super) struct ShareTable {
    /// The number of partitions that each topic had when the group began to read it.
    first_counts: BTreeMap<TopicId, u32>,
    partitions: BTreeMap<TopicPartition, Arc<StoredShare>>,
    partition_bytes: usize,
}

impl ShareTable {
    /// The most that one store can add.
    pub(super) const GROWTH_BYTES_MAX: usize = UNFINISHED_COUNT_MAX as usize * size_of::<UnfinishedRun>();

    /// Returns the memory of a partition with this state. Each record within the tight lock limit counts as a run, so
    /// no work on these records adds memory (rule S13).
    pub(super) fn bytes_of(state: &ShareState) -> usize {
        let mut record_count = 0;
        let later = state.unfinished.iter().skip_while(|run| {
            record_count += u64::from(run.record_count);
            record_count <= u64::from(TIGHT_LOCK_COUNT_MAX)
        });
        PARTITION_BYTES + (TIGHT_LOCK_COUNT_MAX as usize + later.count()) * size_of::<UnfinishedRun>()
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

    pub(super) fn first_count(&self, topic_id: TopicId) -> Option<u32> {
        self.first_counts.get(&topic_id).copied()
    }

    /// Returns the topics with their first numbers of partitions.
    pub(super) fn topics(&self) -> impl Iterator<Item = (TopicId, u32)> {
        self.first_counts.iter().map(|(topic_id, count)| (*topic_id, *count))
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

    pub(super) fn set_topic(&mut self, topic_id: TopicId, first_count: Option<u32>) {
        match first_count {
            Some(count) => self.first_counts.insert(topic_id, count),
            None => self.first_counts.remove(&topic_id),
        };
    }

    pub(super) fn set(&mut self, at: TopicPartition, stored: Option<Arc<StoredShare>>) {
        let replaced = match stored {
            Some(stored) => {
                // If the log has lost the record of the topic, no partition counts as added later.
                self.first_counts.entry(at.topic_id).or_insert(u32::MAX);
                self.partition_bytes += Self::bytes_of(&stored.state);
                self.partitions.insert(at, stored)
            }
            None => self.partitions.remove(&at),
        };
        self.partition_bytes -= replaced.map_or(0, |stored| Self::bytes_of(&stored.state));
    }

    pub(super) fn assert_counted(&self) {
        let bytes: usize = self.partitions.values().map(|stored| Self::bytes_of(&stored.state)).sum();
        assert_eq!(self.partition_bytes, bytes, "the memory of share partitions is counted");
    }
}
