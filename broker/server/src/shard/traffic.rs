//! Counts the bytes that this shard receives and sends for each partition. `services/moves/measuring.rs` collects the
//! counts at the end of each period.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_broker_core::traffic::{BUSIEST_COUNT_MAX, ByteCounts};
use ouzel_protocol::{PartitionIndex, TopicId};

use crate::requests::partition_requests::PartitionRef;

/// Partitions that a shard counts at one time. With one more, it forgets all but the busiest.
const COUNTED_COUNT_MAX: usize = 8 * BUSIEST_COUNT_MAX;

type Key = (TopicId, PartitionIndex);

/// See the module.
#[derive(Default)]
pub(crate) struct TrafficCounters {
    /// Set from the first period on. A node without a cluster counts nothing.
    is_counting: Cell<bool>,
    counts: RefCell<BTreeMap<Key, ByteCounts>>,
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
    pub(crate) fn begin_period(&self) -> Vec<(Key, ByteCounts)> {
        self.is_counting.set(true);
        busiest(self.counts.take())
    }

    fn count(&self, at: PartitionRef, add: impl FnOnce(&mut ByteCounts)) {
        if !self.is_counting.get() {
            return;
        }

        let mut all = self.counts.borrow_mut();
        add(all.entry((at.topic_id, at.partition)).or_default());
        if all.len() > COUNTED_COUNT_MAX {
            *all = BTreeMap::from_iter(busiest(std::mem::take(&mut all)));
        }
    }
}

/// Returns the partitions with the most bytes, in no order.
fn busiest(counts: BTreeMap<Key, ByteCounts>) -> Vec<(Key, ByteCounts)> {
    let mut busiest = Vec::from_iter(counts);
    if busiest.len() > BUSIEST_COUNT_MAX {
        busiest.select_nth_unstable_by_key(BUSIEST_COUNT_MAX, |(_, counts)| Reverse(counts.produced + counts.fetched));
        busiest.truncate(BUSIEST_COUNT_MAX);
    }
    busiest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_uses_many_partitions_does_not_hide_a_busy_one() {
        let at = |index| PartitionRef { topic_id: TopicId(1), partition: PartitionIndex(index) };
        let counters = TrafficCounters::default();
        counters.begin_period();

        for _ in 0..3 {
            (1..20_000).for_each(|index| counters.count_fetched(at(index), 1));
            counters.count_produced(at(0), 70);
            assert!(counters.counts.borrow().len() <= COUNTED_COUNT_MAX);
        }

        let busy = ((TopicId(1), PartitionIndex(0)), ByteCounts { produced: 210, fetched: 0 });
        assert!(counters.begin_period().contains(&busy));
    }
}
