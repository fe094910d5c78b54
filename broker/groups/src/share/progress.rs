//! The stored state of a share group in one partition, as its coordinator and the reports see it.

use std::ops::Range;
use std::sync::Arc;

use ouzel_protocol::native::OffsetGap;
use ouzel_protocol::share::{ShareState, ShareTotals, StoredShare, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset};

use super::pages::{Pages, Totals};

/// A main record with its pages. Clones share their memory. The default is the state of a partition that the group
/// will read from its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredProgress {
    pub(super) main: Arc<StoredShare>,
    pub(super) pages: Option<Arc<Pages>>,
    /// The offsets that restores have skipped, which have no jobs. Only reports need them.
    pub(super) gaps: Vec<OffsetGap>,
}

impl StoredProgress {
    /// Returns the unfinished records below [`Self::next_offset`], in ascending order.
    pub fn runs(&self) -> impl Iterator<Item = &UnfinishedRun> {
        let paged = self.pages.iter().flat_map(|pages| pages.iter()).flat_map(|(_, page)| page.iter());
        paged.chain(&self.main.state.unfinished)
    }

    /// Returns the number of those runs.
    pub fn run_count(&self) -> usize {
        self.sums().run_count
    }

    /// Returns the offset from which no record has a history.
    pub fn next_offset(&self) -> Offset {
        self.main.state.next_offset
    }

    /// Returns the first unfinished offset.
    pub fn start_offset(&self) -> Offset {
        self.runs().next().map_or(self.next_offset(), |run| run.first_offset)
    }

    /// Returns the epoch of the log that the offsets refer to.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.main.state.leader_epoch
    }

    /// Returns the records that have finished without being accepted.
    pub fn totals(&self) -> ShareTotals {
        self.main.state.totals
    }

    /// Returns the number of unfinished offsets in a range. This reads all runs, so a shard may have to yield after it.
    pub fn unfinished_count(&self, range: &Range<Offset>) -> u64 {
        let delivered = self.runs().map(|run| overlap(run.first_offset..run.end_offset(), range));
        let unread = self.next_offset().max(range.start)..range.end;
        let skipped: u64 = self.gaps.iter().map(|gap| overlap(gap.start..gap.end, &unread)).sum();
        delivered.sum::<u64>() + overlap(unread, range).saturating_sub(skipped)
    }

    /// Returns the number of unfinished offsets in a range that have had a failed delivery, and will get another.
    pub fn retried_count(&self, range: &Range<Offset>) -> u64 {
        let retried = self.runs().filter(|run| run.history.failure_count > 0 && run.archiving.is_none());
        retried.map(|run| overlap(run.first_offset..run.end_offset(), range)).sum()
    }

    /// Returns whether any records are waiting for their dead letters.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.sums().archiving_count > 0
    }

    /// Returns the whole state, for a leader.
    pub(super) fn to_state(&self) -> ShareState {
        ShareState { unfinished: self.runs().copied().collect(), ..self.main.state }
    }

    fn sums(&self) -> Totals {
        self.pages.as_deref().map(Pages::totals).unwrap_or_default().with(&self.main.state.unfinished)
    }
}

fn overlap(offsets: Range<Offset>, range: &Range<Offset>) -> u64 {
    offsets.end.0.min(range.end.0).saturating_sub(offsets.start.0.max(range.start.0))
}
