//! The offsets of a share partition whose changes the coordinator has not confirmed yet (rule S3).

use std::collections::BTreeMap;
use std::ops::Range;

use ouzel_protocol::Offset;

/// A set of changed offsets.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The end of each range by its start. Ranges neither overlap nor touch.
    ranges: BTreeMap<Offset, Offset>,
    /// The records that have failed and will be delivered again. They count as locked until that is stored (rule S8).
    pub(super) failed_count: u64,
}

impl Changes {
    pub(super) fn add(&mut self, offsets: Range<Offset>) {
        let Range { mut start, mut end } = offsets;
        while let Some((&first, &last_end)) = self.ranges.range(..=end).next_back()
            && last_end >= start
        {
            self.ranges.remove(&first);
            start = start.min(first);
            end = end.max(last_end);
        }
        self.ranges.insert(start, end);
    }

    pub(super) fn merge(&mut self, other: Self) {
        other.iter().for_each(|offsets| self.add(offsets));
        self.failed_count += other.failed_count;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Range<Offset>> {
        self.ranges.iter().map(|(start, end)| *start..*end)
    }
}
