//! Finds a partition by its storage id. Ids are assigned in runs, so the index has one entry for each run.

use ouzel_protocol::{PartitionId, PartitionIndex, TopicId};
use rpds::RedBlackTreeMapSync;

/// The place of the first partition of each run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index(RedBlackTreeMapSync<PartitionId, (TopicId, PartitionIndex)>);

impl Index {
    /// Adds all partitions of a topic, in their order. It may have some of them already.
    pub(super) fn add(&mut self, topic_id: TopicId, ids: impl Iterator<Item = PartitionId>) {
        runs(ids).for_each(|(id, index)| self.0.insert_mut(id, (topic_id, index)));
    }

    pub(super) fn remove(&mut self, ids: impl Iterator<Item = PartitionId>) {
        runs(ids).for_each(|(id, _)| _ = self.0.remove_mut(&id));
    }

    /// Returns the only place at which the partition can be.
    pub(super) fn find(&self, id: PartitionId) -> Option<(TopicId, PartitionIndex)> {
        let (first, (topic_id, index)) = self.0.range(..=id).next_back()?;
        Some((*topic_id, PartitionIndex(index.0.checked_add(u32::try_from(id.0 - first.0).ok()?)?)))
    }
}

fn runs(ids: impl Iterator<Item = PartitionId>) -> impl Iterator<Item = (PartitionId, PartitionIndex)> {
    let mut next = None;
    ids.zip((0..).map(PartitionIndex)).filter(move |(id, _)| next.replace(id.0 + 1) != Some(id.0))
}
