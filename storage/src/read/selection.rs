//! The batches that a read has chosen from the bytes of a segment. Padding may lie between them. Plain values.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

#[derive(Default)]
pub(super) struct Selection {
    /// Adjacent batches share one range.
    ranges: SmallVec<Range<usize>, 1>,
    bytes: usize,
}

impl Selection {
    /// Adds a batch behind all others.
    pub(super) fn add(&mut self, batch: Range<usize>) {
        self.bytes += batch.len();
        match self.ranges.last_mut() {
            Some(last) if last.end == batch.start => last.end = batch.end,
            _ => self.ranges.push(batch),
        }
    }

    /// Returns the size of all chosen batches.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the chosen parts of `bytes`, without a copy.
    pub(super) fn parts(self, bytes: &Bytes) -> impl Iterator<Item = Bytes> {
        self.ranges.into_iter().map(|range| bytes.slice(range))
    }
}
