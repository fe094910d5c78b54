//! The sums over the stored state of a share partition. With the offsets of the log, they give the jobs of a queue,
//! also while it has no workers. Pure.

use std::ops::Range;

use ouzel_protocol::Offset;
use ouzel_protocol::share::{ShareState, ShareTotals};

/// The progress of a share group in one partition.
#[derive(Clone, Debug, Default)]
pub struct ShareProgress {
    /// From the first unfinished offset to the first one that `unfinished_count` does not cover.
    counted: Range<Offset>,
    unfinished_count: u64,
    /// Unfinished records with a failed delivery.
    pub(super) retried_count: u64,
    pub(super) totals: ShareTotals,
}

impl ShareProgress {
    /// Returns the progress in a partition whose coordinator has counted all unfinished records.
    pub fn with_lag(start: Offset, lag: u64) -> Self {
        Self { counted: start..Offset::MAX, unfinished_count: lag, ..Self::default() }
    }

    pub(super) fn of(state: &ShareState) -> Self {
        let retried = state.unfinished.iter().filter(|run| run.delivery_count > 0 && run.archiving.is_none());
        Self {
            counted: state.start_offset()..state.next_offset,
            unfinished_count: state.unfinished_count(),
            retried_count: retried.map(|run| u64::from(run.record_count)).sum(),
            totals: state.totals,
        }
    }

    /// Returns the unfinished offsets that a log still has.
    pub(super) fn lag(&self, log: Range<Offset>) -> u64 {
        let kept_count = self.counted.end.min(log.end).0.saturating_sub(log.start.0);
        self.unfinished_count.min(kept_count) + log.end.0.saturating_sub(self.counted.end.max(log.start).0)
    }

    /// Returns the unfinished offsets that are deleted, and that no leader has added to the totals yet. The result is a
    /// lower bound, but never 0 after a loss.
    pub(super) fn newly_expired_count(&self, log_start: Offset) -> u64 {
        let below = (self.unfinished_count + log_start.0).saturating_sub(self.counted.end.0);
        below.max((self.counted.start < log_start).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_below_the_log_start_move_from_the_lag_to_the_expired_ones() {
        // The offsets 3, 8 and 9 are unfinished, and all from 10 on.
        let progress = ShareProgress { counted: Offset(3)..Offset(10), unfinished_count: 3, ..Default::default() };
        for (start, expected) in [(0, (8, 0)), (3, (8, 0)), (4, (8, 1)), (9, (6, 2)), (12, (3, 5)), (15, (0, 8))] {
            let found = (progress.lag(Offset(start)..Offset(15)), progress.newly_expired_count(Offset(start)));
            assert_eq!(found, expected, "log start {start}");
        }
        assert_eq!(ShareProgress::with_lag(Offset(3), 8).lag(Offset(0)..Offset(15)), 8);
    }
}
