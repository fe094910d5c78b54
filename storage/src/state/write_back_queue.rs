//! The partitions that are to be written back, in order. Never writes: the write-back tasks do (`write/write_back.rs`).
//! Lives on the owner shard.
//!
//! A partition with enough bytes for a large write is queued immediately. The others are ranked by their writable
//! bytes, and queued when the dirty budget is over half full or a producer has to wait.
//!
//! Partitions with equal traffic become due together, on all their replicas. At full speed, their writes would hold up
//! the commits. So write-backs are *spread*: their rate is a multiple of the journal's.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ouzel_protocol::PartitionId;
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Notify;

use crate::config::WRITE_BACK_BYTES_TARGET;
use crate::state::partition::Partition;
use crate::state::partitions::Partitions;
use crate::state::ranks::WriteBackRanks;

/// The rate of spread write-backs: as a multiple of the journal's rate, and at least.
const SPREAD_FACTOR: f64 = 3.0;
const SPREAD_BYTES_PER_SECOND_MIN: f64 = 32e6;
/// The longest pause between spread write-backs. The journal's rate is also averaged over this time.
const SPREAD_PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct WriteBackQueue {
    queue: RefCell<VecDeque<PartitionId>>,
    queued: RefCell<BTreeSet<PartitionId>>,
    ranks: WriteBackRanks,
    /// The time of the last commit, and the journal's bytes a second then.
    journal_rate: Cell<Option<(Instant, f64)>>,
    /// The time at which the rate of spread write-backs covers all earlier ones.
    spread_until: Cell<Option<Instant>>,
    /// Wakes the write-back tasks, so that they look at the queue again.
    pub(crate) work: Notify,
    /// Signals that a write-back or a compaction of some partition ended, that segments were synced, or that a
    /// partition was dropped.
    pub(crate) ended: Notify,
}

impl WriteBackQueue {
    /// Adds a partition to the queue unless it is in the queue or being written back. A running write-back continues
    /// until nothing is writable, so it will pick up the new bytes.
    pub(crate) fn queue(&self, partition: &Partition) {
        if !partition.is_writing_back && self.queued.borrow_mut().insert(partition.id) {
            self.queue.borrow_mut().push_back(partition.id);
            self.work.notify_all();
        }
    }

    /// Takes the first partition out of the queue.
    pub(crate) fn next(&self) -> Option<PartitionId> {
        let id = self.queue.borrow_mut().pop_front()?;
        self.queued.borrow_mut().remove(&id);
        Some(id)
    }

    /// Adds a commit to the estimate of the journal's throughput, which sets the pace of spread write-backs.
    pub(crate) fn note_commit(&self, now: Instant, bytes: usize) {
        let (before, rate) = self.journal_rate.get().unwrap_or((now, 0.0));
        let kept = (1.0 - (now - before).div_duration_f64(SPREAD_PAUSE_MAX)).max(0.0);
        self.journal_rate.set(Some((now, rate * kept + bytes as f64 / SPREAD_PAUSE_MAX.as_secs_f64())));
    }

    /// Postpones the next spread write-back by the time that this write's `bytes` take at the allowed rate.
    pub(crate) fn note_write(&self, begun: Instant, bytes: u64) {
        let journal_rate = self.journal_rate.get().map_or(0.0, |(_, rate)| rate);
        let seconds = bytes as f64 / (SPREAD_FACTOR * journal_rate).max(SPREAD_BYTES_PER_SECOND_MIN);
        let from = self.spread_until.get().map_or(begun, |until| until.max(begun));
        let until = (from + Duration::from_secs_f64(seconds)).min(begun + SPREAD_PAUSE_MAX);
        self.spread_until.set(Some(until));
    }

    /// Returns the time of the next spread write-back, if it must wait.
    pub(crate) fn pause_end(&self, now: Instant) -> Option<Instant> {
        self.spread_until.get().filter(|until| *until > now)
    }

    /// Queues a partition for write-back if it now has enough writable bytes for a large write. Otherwise ranks it by
    /// those bytes, for `queue_biggest`.
    pub(crate) fn note_grown(&self, partition: &mut Partition) {
        let writable = partition.writable_bytes();
        if writable >= WRITE_BACK_BYTES_TARGET as u64 {
            self.queue(partition);
        } else {
            self.ranks.note(partition.id, &mut partition.ranked, writable);
        }
    }

    /// Queues partitions for write-back, roughly the largest first, because one large write frees as much memory as
    /// hundreds of small ones. Does nothing until the queue is empty, since others may be the largest by then.
    ///
    /// `wanted_bytes` only sizes one round. Another one follows each commit and write-back while the pressure lasts.
    pub(crate) fn queue_biggest(&self, partitions: &Partitions, wanted_bytes: u64) {
        if !self.queue.borrow().is_empty() {
            return;
        }
        // A partition that has grown is in several ranks, but must only count once.
        let mut counted = BTreeSet::new();
        let mut counted_bytes = 0;
        while counted_bytes < wanted_bytes {
            let Some((id, slot)) = self.ranks.pop() else { return };
            let Ok(handle) = partitions.find(id) else { continue };
            let mut partition = handle.borrow_mut();
            let writable = partition.writable_bytes();
            if self.ranks.confirm_or_rerank(id, &mut partition.ranked, slot, writable) && counted.insert(id) {
                self.queue(&partition);
                counted_bytes += writable;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::chunk_ledger;

    use super::*;
    use crate::config::{BLOCK, PartitionConfig};

    #[test]
    fn a_partition_in_several_ranks_counts_once_towards_a_round() {
        let queue = WriteBackQueue::default();
        let partitions = Partitions::default();
        for (id, blocks) in [(0, 8), (1, 1)] {
            let mut partition = Partition::new(PartitionId(id), PartitionConfig::default(), chunk_ledger());
            for _ in 0..blocks {
                partition.appended += BLOCK as u64;
                partition.durable = partition.appended;
                queue.note_grown(&mut partition);
            }
            partitions.add(partition);
        }

        queue.queue_biggest(&partitions, 9 * BLOCK as u64);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.next())), [PartitionId(0), PartitionId(1)]);
    }

    #[test]
    fn write_backs_are_spread_by_the_rate_of_the_journal() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        for (bytes_per_ms, expected_ms) in [(1_000, 1_500), (20_000, 800), (200_000, 80)] {
            let queue = WriteBackQueue::default();
            (0..1_000).for_each(|ms| queue.note_commit(at(ms), bytes_per_ms));

            let ended = (0..100).fold(at(1_000), |begun, _| {
                queue.note_write(begun, 480_000);
                queue.pause_end(begun).expect("a pause")
            });
            assert!((ended - at(1_000)).as_millis().abs_diff(expected_ms) <= 1, "{bytes_per_ms}");
        }
    }
}
