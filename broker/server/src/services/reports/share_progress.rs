//! Counts jobs in the stored state of a share partition. Together with the log's offsets, that gives the size of a
//! queue even while it has no workers. One count reads all runs of a partition, so a shard may have to yield after each.

use std::ops::Range;

use ouzel_groups::StoredProgress;
use ouzel_protocol::Offset;
use ouzel_protocol::share::UnfinishedRun;

/// The progress of a share group in one partition.
#[derive(Clone, Debug)]
pub enum ShareProgress {
    /// The state at a coordinator of this node.
    Stored(StoredProgress),
    /// The lag that the coordinator on another node has counted.
    Lag(u64),
}

impl ShareProgress {
    pub(super) fn state(&self) -> Option<&StoredProgress> {
        match self {
            Self::Stored(stored) => Some(stored),
            Self::Lag(_) => None,
        }
    }

    /// Returns the unfinished offsets that a log still has.
    pub(super) fn lag(&self, log: &Range<Offset>) -> u64 {
        match self {
            Self::Stored(stored) => unfinished_count(stored, log),
            Self::Lag(lag) => (*lag).min(overlap(0..u64::MAX, log)),
        }
    }
}

/// Returns the number of unfinished offsets in a range.
pub(super) fn unfinished_count(state: &StoredProgress, range: &Range<Offset>) -> u64 {
    let delivered = state.runs().map(|run| overlap(offsets(run), range));
    delivered.sum::<u64>() + overlap(state.next_offset().0..u64::MAX, range)
}

/// Returns the number of unfinished offsets in a range that have had a failed delivery, and will get another.
pub(super) fn retried_count(state: &StoredProgress, range: &Range<Offset>) -> u64 {
    let retried = state.runs().filter(|run| run.history.failure_count > 0 && run.archiving.is_none());
    retried.map(|run| overlap(offsets(run), range)).sum()
}

fn offsets(run: &UnfinishedRun) -> Range<u64> {
    run.first_offset.0..run.first_offset.0 + u64::from(run.record_count)
}

fn overlap(offsets: Range<u64>, range: &Range<Offset>) -> u64 {
    offsets.end.min(range.end.0).saturating_sub(offsets.start.max(range.start.0))
}
