//! The epochs in which a member got its partitions (KIP-1251). A member may commit a partition with any epoch since
//! then, so that a commit can cross the heartbeat that raises the member's epoch. Plain values, any core.

use std::sync::Arc;

use crate::ids::Generation;
use crate::partition_set::TopicPartition;

/// The partitions that a member got before its present epoch, each with the epoch in which it got them. Clones share
/// the memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignmentEpochs(Arc<[(TopicPartition, Generation)]>);

impl AssignmentEpochs {
    /// Keeps those of `epochs` that are before the member's epoch `present`.
    pub fn before(present: Generation, epochs: impl Iterator<Item = (TopicPartition, Generation)>) -> Self {
        let mut earlier: Vec<_> = epochs.filter(|(_, epoch)| *epoch < present).collect();
        earlier.sort_unstable();
        Self(earlier.into())
    }

    /// Returns the epoch in which the member got a partition, if that was before its present epoch.
    #[must_use]
    pub fn get(&self, partition: TopicPartition) -> Option<Generation> {
        self.0.binary_search_by_key(&partition, |(known, _)| *known).ok().map(|index| self.0[index].1)
    }

    /// Returns whether the member got all of its partitions in its present epoch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
