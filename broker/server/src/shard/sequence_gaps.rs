//! Collects the gaps in producers' sequences that a crash may have caused. The produce path adds them, and
//! `services/losses.rs` finds out whether they mean that acknowledged records were lost.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ouzel_protocol::{LeaderEpoch, ProducerId, Sequence};
use ouzel_runtime::sync::Notify;

use crate::requests::partition_requests::PartitionRef;

/// The gaps that have not been checked yet, at most one for each partition.
#[derive(Default)]
pub(crate) struct SequenceGaps {
    unchecked: RefCell<BTreeMap<PartitionRef, SequenceGap>>,
    added: Notify,
}

/// Records that a producer has sent, going by its sequence, but that the partition does not have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SequenceGap {
    /// The epoch of the leader that found the gap.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) producer: ProducerId,
    pub(crate) expected: Sequence,
    pub(crate) got: Sequence,
}

impl SequenceGaps {
    pub(crate) fn add(&self, at: PartitionRef, gap: SequenceGap) {
        self.unchecked.borrow_mut().entry(at).or_insert(gap);
        self.added.notify_all();
    }

    /// Waits until there is a gap, and takes all of them. Cancel-safe.
    pub(crate) async fn take(&self) -> BTreeMap<PartitionRef, SequenceGap> {
        while self.unchecked.borrow().is_empty() {
            self.added.notified().await;
        }
        self.unchecked.take()
    }
}

impl SequenceGap {
    /// Returns the number of missing records, allowing for sequences that wrap around.
    pub(crate) fn record_count(&self) -> u32 {
        self.got.0.wrapping_sub(self.expected.0) & Sequence::MAX.0
    }
}
