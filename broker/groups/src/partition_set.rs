//! Sets of partitions of many topics, such as the assignment of a member. Owns their order and operations. Plain
//! values, any core.

use std::fmt;
use std::sync::Arc;

use ouzel_protocol::{PartitionIndex, TopicId};

/// A partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct TopicPartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

/// A set of partitions in ascending order. Clones share the memory.
#[derive(Clone, PartialEq, Eq)]
pub struct PartitionSet(Arc<[TopicPartition]>);

impl PartitionSet {
    /// Returns the number of partitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the set has this partition.
    #[must_use]
    pub fn contains(&self, partition: TopicPartition) -> bool {
        self.0.binary_search(&partition).is_ok()
    }

    /// Returns the partitions in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = TopicPartition> + '_ {
        self.0.iter().copied()
    }

    /// Returns the partitions by topic, both in ascending order.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, &[TopicPartition])> {
        self.0.chunk_by(|a, b| a.topic_id == b.topic_id).map(|chunk| (chunk[0].topic_id, chunk))
    }

    /// Returns the partitions that are in both sets.
    #[must_use]
    pub fn and(&self, other: &PartitionSet) -> PartitionSet {
        self.filter(|partition| other.contains(partition))
    }

    /// Returns the partitions that are not in `other`.
    #[must_use]
    pub fn minus(&self, other: &PartitionSet) -> PartitionSet {
        self.filter(|partition| !other.contains(partition))
    }

    /// Returns the partitions that are in at least one of the sets.
    #[must_use]
    pub fn or(&self, other: &PartitionSet) -> PartitionSet {
        if other.is_empty() { self.clone() } else { self.iter().chain(other.iter()).collect() }
    }

    /// Returns the partitions for which `wanted` returns `true`.
    #[must_use]
    pub fn filter(&self, mut wanted: impl FnMut(TopicPartition) -> bool) -> PartitionSet {
        PartitionSet(self.iter().filter(|partition| wanted(*partition)).collect())
    }
}

impl Default for PartitionSet {
    fn default() -> Self {
        PartitionSet(Arc::from([]))
    }
}

impl FromIterator<TopicPartition> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = TopicPartition>>(partitions: I) -> Self {
        let mut list: Vec<TopicPartition> = partitions.into_iter().collect();
        if !list.is_sorted_by(|a, b| a < b) {
            list.sort_unstable();
            list.dedup();
        }
        PartitionSet(list.into())
    }
}

impl fmt::Debug for PartitionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to_text = |partition: TopicPartition| format!("{:x}-{}", partition.topic_id.0, partition.partition);
        f.debug_set().entries(self.iter().map(to_text)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(partitions: &[(u128, u32)]) -> PartitionSet {
        let to_partition =
            |&(topic, partition)| TopicPartition { topic_id: TopicId(topic), partition: PartitionIndex(partition) };
        partitions.iter().map(to_partition).collect()
    }

    #[test]
    fn a_set_ignores_order_and_repetitions() {
        assert_eq!(set(&[(2, 0), (1, 5), (2, 0), (1, 3)]), set(&[(1, 3), (1, 5), (2, 0)]));
        assert_eq!(set(&[]), PartitionSet::default());
    }

    #[test]
    fn partition_sets_follow_set_algebra() {
        let a = set(&[(1, 0), (1, 1), (2, 0)]);
        let b = set(&[(1, 1), (3, 0)]);
        assert_eq!(a.and(&b), set(&[(1, 1)]));
        assert_eq!(a.minus(&b), set(&[(1, 0), (2, 0)]));
        assert_eq!(a.or(&b), set(&[(1, 0), (1, 1), (2, 0), (3, 0)]));
        assert!(a.contains(TopicPartition { topic_id: TopicId(2), partition: PartitionIndex(0) }));
        assert!(!b.contains(TopicPartition { topic_id: TopicId(2), partition: PartitionIndex(0) }));
    }

    #[test]
    fn partitions_are_grouped_by_topic() {
        let topics: Vec<_> =
            set(&[(2, 7), (1, 0), (1, 1)]).topics().map(|(topic, partitions)| (topic.0, partitions.len())).collect();
        assert_eq!(topics, [(1, 2), (2, 1)]);
    }
}
