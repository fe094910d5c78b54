//! Lag in time, which is the age of the first batch that a group has not read.
//!
//! The timestamp comes from the log, so it stays the same across restarts and leader changes. Disk reads have a budget
//! and their results are cached, so a group that has stopped costs only one read per partition.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Partition;
use ouzel_protocol::{BatchHeader, LeaderEpoch, Offset, PartitionId};
use ouzel_runtime::Instant;

use crate::partitions::log::PartitionLog;
use crate::shard::state::ShardState;

/// Bytes that a shard may read from disk in one period.
const BUDGET_BYTES: usize = 32 * 1024 * 1024;
const BUDGET_PERIOD: Duration = Duration::from_secs(10);
/// The minimum that a read is charged.
const READ_BYTES_MIN: usize = 64 * 1024;
/// The number of batches in each of the cache's two generations.
const KEPT_COUNT_MAX: usize = 8_192;
/// How many consecutive batches to search for one that contains records.
const SEARCH_COUNT_MAX: usize = 16;
/// How far ahead a producer's clock may be for its batches to still count as new.
const CLOCK_SKEW_MS_MAX: i64 = 5_000;

/// A position in a log. After a rescue, an offset may have another record, but only in a new leader epoch.
type Position = (PartitionId, LeaderEpoch, Offset);

#[derive(Clone, Copy)]
enum Batch {
    Records {
        timestamp_ms: i64,
    },
    /// A transaction marker or an empty batch, which no application reads.
    Skipped {
        end: Offset,
    },
}

#[derive(Default)]
pub(super) struct Timestamps {
    newer: RefCell<BTreeMap<Position, Batch>>,
    older: RefCell<BTreeMap<Position, Batch>>,
    spent_bytes: Cell<usize>,
    period_end: Cell<Option<Instant>>,
}

impl Timestamps {
    /// Returns the age of the first unread batch, or 0 without one. Returns `None` if the batch has no timestamp, or
    /// cannot be read within the budget and the deadline.
    pub(super) async fn age_ms(
        &self,
        state: &Rc<ShardState>,
        partition: &Partition,
        mut unread: Range<Offset>,
        deadline: Instant,
    ) -> Option<u64> {
        for _ in 0..SEARCH_COUNT_MAX {
            if unread.is_empty() {
                return Some(0);
            }

            let at = (partition.partition_id, state.topics.resolve(partition).leader_epoch, unread.start);
            match self.batch(state, at, deadline).await? {
                Batch::Skipped { end } => unread.start = end,
                Batch::Records { timestamp_ms } => return age_at(state.shard.wall_ms(), timestamp_ms),
            }
        }
        None
    }

    async fn batch(&self, state: &Rc<ShardState>, at: Position, deadline: Instant) -> Option<Batch> {
        let kept = self.newer.borrow().get(&at).copied().or_else(|| self.older.borrow_mut().remove(&at));
        if let Some(batch) = kept {
            return Some(self.keep(at, batch));
        }

        let (id, _, offset) = at;
        let admits_read = |bytes: usize| self.admits_read(state.shard.now(), bytes.max(READ_BYTES_MIN));
        let peeked = PartitionLog::new(state, id).peek_header(state, offset, deadline, admits_read).await?;
        self.spent_bytes.update(|spent| spent + peeked.unannounced_bytes.saturating_sub(READ_BYTES_MIN));

        let batch = Batch::from_header(&peeked.header);
        Some(if peeked.is_recent { batch } else { self.keep(at, batch) })
    }

    /// Charges a read to the budget, and returns whether any budget was left for it.
    fn admits_read(&self, now: Instant, bytes: usize) -> bool {
        if self.period_end.get().is_none_or(|end| now >= end) {
            self.period_end.set(Some(now + BUDGET_PERIOD));
            self.spent_bytes.set(0);
        }
        self.spent_bytes.replace(self.spent_bytes.get() + bytes) < BUDGET_BYTES
    }

    fn keep(&self, at: Position, batch: Batch) -> Batch {
        self.newer.borrow_mut().insert(at, batch);
        if self.newer.borrow().len() >= KEPT_COUNT_MAX {
            self.older.replace(self.newer.take());
        }
        batch
    }
}

impl Batch {
    fn from_header(header: &BatchHeader) -> Self {
        if header.is_control() || header.record_count == 0 {
            Self::Skipped { end: header.end_offset() }
        } else {
            Self::Records { timestamp_ms: header.max_timestamp }
        }
    }
}

/// Returns the age of a timestamp; `None` if it is absent or lies in the future.
fn age_at(now_ms: i64, timestamp_ms: i64) -> Option<u64> {
    (0..=now_ms + CLOCK_SKEW_MS_MAX).contains(&timestamp_ms).then(|| (now_ms - timestamp_ms).max(0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_in_the_future_has_no_age() {
        assert_eq!([-1, 400, 1_500, 60_000].map(|at| age_at(1_000, at)), [None, Some(600), Some(0), None]);
    }

    #[test]
    fn each_period_admits_a_limited_number_of_reads() {
        let timestamps = Timestamps::default();
        let admitted = |now| (0..1_000).filter(|_| timestamps.admits_read(now, READ_BYTES_MIN)).count();
        let start = Instant::from_nanos(1);
        assert_eq!([start, start + BUDGET_PERIOD / 2, start + BUDGET_PERIOD].map(admitted), [512, 0, 512]);
    }
}
