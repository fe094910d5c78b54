//! The transactions of one partition by their offsets: the ongoing transactions, and the aborted index. Pure. Lives
//! inside the producer state, which tells it about every first batch and every marker.
//!
//! It describes the end of the log. Every entry has its offsets, so it also gives the state at the high watermark.
//!
//! Memory limits the aborted index. If its oldest entries are forgotten, `read/aborted.rs` finds them in the log.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, Outcome, ProducerId};

use crate::format::producers::{AbortedTransaction, TransactionSnapshot};

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The producer of each ongoing transaction, by the range's first offset.
    pub(super) open: BTreeMap<Offset, ProducerId>,
    /// The ranges whose markers are not durable yet, from the first batch to the marker, in the order of the markers.
    closing: VecDeque<Range<Offset>>,
    /// In the order of the markers.
    pub(super) aborted: VecDeque<AbortedTransaction>,
    /// As [`TransactionSnapshot::listed_from`].
    listed_from: Offset,
}

impl Transactions {
    /// Returns the state of a snapshot, without the ongoing transactions, which the producers have.
    pub(super) fn from_snapshot(TransactionSnapshot { listed_from, aborted }: TransactionSnapshot) -> Self {
        Self { aborted: aborted.into(), listed_from, ..Self::default() }
    }

    /// Returns the state as of `end`.
    pub(super) fn snapshot(&self, end: Offset) -> TransactionSnapshot {
        let is_saved = |one: &AbortedTransaction| one.marker_offset < end && !Mutation::AbortedListNotSaved.is_active();
        TransactionSnapshot {
            listed_from: self.listed_from.min(end),
            aborted: self.aborted.iter().copied().take_while(is_saved).collect(),
        }
    }

    /// Returns the first offset of the oldest range that is open as of `end`, or else `end`. That must not be below the
    /// durable end.
    pub fn last_stable(&self, end: Offset) -> Offset {
        let is_open = |range: &&Range<Offset>| range.end >= end && !Mutation::StableFromStagedEnd.is_active();
        let closing = self.closing.iter().rev().take_while(is_open).map(|range| range.start);
        closing.chain(self.open.keys().next().copied()).fold(end, Offset::min)
    }

    /// Returns the producers of the ongoing transactions, oldest first.
    pub fn open(&self) -> impl ExactSizeIterator<Item = ProducerId> {
        self.open.values().copied()
    }

    /// Returns the number of entries in the aborted index.
    pub fn aborted_count(&self) -> usize {
        self.aborted.len()
    }

    /// Returns the offset of the last entry's marker.
    pub fn last_abort(&self) -> Option<Offset> {
        self.aborted.back().map(|one| one.marker_offset)
    }

    /// Returns the offset from which on the list has the entry of every abort marker.
    pub fn listed_from(&self) -> Offset {
        self.listed_from
    }

    /// Returns the entries whose markers are not before `offsets`, and whose first batches are not behind them.
    pub fn aborted(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let first = self.aborted.partition_point(|one| one.marker_offset < offsets.start);
        let mut found = Vec::new();
        for one in self.aborted.range(first..) {
            found.extend((one.first_offset < offsets.end).then_some(*one));
            if one.stable_after >= offsets.end {
                break;
            }
        }
        found
    }

    /// Closes the range that begins at `first_offset`.
    pub(super) fn close(&mut self, first_offset: Offset, marker_offset: Offset, outcome: Outcome) {
        let producer = self.open.remove(&first_offset).expect("an open range is listed");
        self.closing.push_back(first_offset..marker_offset);
        if outcome == Outcome::Abort {
            let stable_after = self.open.keys().next().copied().unwrap_or(marker_offset.next());
            self.aborted.push_back(AbortedTransaction { producer, first_offset, marker_offset, stable_after });
        }
    }

    /// Notes that the markers below `durable_end` are durable.
    pub(super) fn settle(&mut self, durable_end: Offset) {
        while self.closing.pop_front_if(|range| range.end < durable_end).is_some() {}
    }

    /// Forgets the markers from `end` on. Returns their aborted entries. The caller lists the ongoing transactions
    /// anew.
    pub(super) fn cut(&mut self, end: Offset) -> VecDeque<AbortedTransaction> {
        self.closing.retain(|range| range.end < end);
        self.listed_from = self.listed_from.min(end);
        self.aborted.split_off(self.aborted.partition_point(|one| one.marker_offset < end))
    }

    /// Removes the entries whose markers are below `end`, because the log has none of their batches any more.
    pub fn remove_below(&mut self, end: Offset) {
        while self.aborted.pop_front_if(|one| one.marker_offset < end).is_some() {}
        if self.aborted.capacity() > 4 * self.aborted.len() {
            self.aborted.shrink_to_fit();
        }
    }

    /// Forgets the entries whose markers are below `end`, although the log may have their batches.
    pub fn unlist_below(&mut self, end: Offset) {
        self.remove_below(end);
        self.listed_from = self.listed_from.max(end);
    }

    /// Forgets the oldest entry, as [`Self::unlist_below`] does.
    pub fn unlist_oldest(&mut self) {
        if let Some(oldest) = self.aborted.front() {
            self.unlist_below(oldest.marker_offset.next());
        }
    }
}
