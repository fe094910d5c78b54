//! The partitions that have producers in the pool of their shard, by the time from which each can forget its oldest
//! one. An append does not update that time. The search in `core/producer_pool.rs` corrects it.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::PartitionId;

/// See the module. Times are milliseconds since 1970.
#[derive(Default)]
pub(crate) struct EvictionOrder {
    times: BTreeMap<PartitionId, i64>,
    by_time: BTreeSet<(i64, PartitionId)>,
}

impl EvictionOrder {
    pub(crate) fn first(&self) -> Option<(i64, PartitionId)> {
        self.by_time.first().copied()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.times.keys().copied()
    }

    pub(crate) fn set(&mut self, id: PartitionId, from_ms: i64) {
        self.remove(id);
        self.times.insert(id, from_ms);
        self.by_time.insert((from_ms, id));
    }

    pub(crate) fn remove(&mut self, id: PartitionId) {
        if let Some(from_ms) = self.times.remove(&id) {
            self.by_time.remove(&(from_ms, id));
        }
    }
}
