//! Counts the bytes of each partition that pass this shard in one period. `cluster/moves/measuring.rs` collects them.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_broker_core::traffic::{BUSIEST_COUNT_MAX, ByteCounts};
use ouzel_protocol::{PartitionIndex, TopicId};

use crate::requests::partition_requests::PartitionRef;

/// Partitions that a shard counts in one period: the busiest of the period before, and then the first to be used.
const COUNTED_COUNT_MAX: usize = 8 * BUSIEST_COUNT_MAX;

/// See the module.
#[derive(Default)]
pub(crate) struct TrafficCounters {
    /// Set from the first period on. A node without a cluster counts nothing.
    is_counting: Cell<bool>,
    counts: RefCell<BTreeMap<(TopicId, PartitionIndex), ByteCounts>>,
}

impl TrafficCounters {
    pub(crate) fn count_produced(&self, at: PartitionRef, bytes: usize) {
        self.count(at, |counts| counts.produced += bytes as u64);
    }

    pub(crate) fn count_fetched(&self, at: PartitionRef, bytes: usize) {
        if bytes > 0 {
            self.count(at, |counts| counts.fetched += bytes as u64);
        }
    }

    /// Begins a period. Returns the busiest partitions of the one before.
    pub(crate) fn begin_period(&self) -> Vec<((TopicId, PartitionIndex), ByteCounts)> {
        let mut busiest = Vec::from_iter(self.counts.take());
        busiest.retain(|(_, counts)| *counts != ByteCounts::default());
        busiest.sort_unstable_by_key(|(_, counts)| Reverse(counts.produced + counts.fetched));
        busiest.truncate(BUSIEST_COUNT_MAX);

        self.counts.replace(busiest.iter().map(|(key, _)| (*key, ByteCounts::default())).collect());
        self.is_counting.set(true);
        busiest
    }

    fn count(&self, at: PartitionRef, add: impl FnOnce(&mut ByteCounts)) {
        let key = (at.topic_id, at.partition);
        let mut all = self.counts.borrow_mut();
        if let Some(counts) = all.get_mut(&key) {
            add(counts);
        } else if self.is_counting.get() && all.len() < COUNTED_COUNT_MAX {
            add(all.entry(key).or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_counters_still_count_a_partition_that_was_busy() {
        let at = |index| PartitionRef { topic_id: TopicId(1), partition: PartitionIndex(index) };
        let counters = TrafficCounters::default();
        counters.begin_period();
        counters.count_produced(at(0), 100);
        counters.begin_period();

        (1..20_000).for_each(|index| counters.count_fetched(at(index), 1));
        counters.count_produced(at(0), 70);
        assert_eq!(counters.counts.borrow().len(), COUNTED_COUNT_MAX);
        assert_eq!(counters.begin_period()[0].1, ByteCounts { produced: 70, fetched: 0 });
    }
}
