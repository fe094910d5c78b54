//! The result of matching the records of a partition with their copies. Pure.

use std::collections::BTreeMap;

use ouzel_protocol::Offset;

/// The counts and the first fault of one partition.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Records of Kafka whose copies were found.
    pub(crate) copied: u64,
    /// The description of the first record that has no copy.
    pub(crate) loss: Option<String>,
    /// Records without a copy that Kafka's retention may delete at any time.
    pub(crate) expired: u64,
    /// Records that only ouzel has, because Kafka has deleted the start of the partition.
    pub(crate) older: u64,
    /// Other records that only ouzel has.
    pub(crate) extra: u64,
    /// The lowest offset at ouzel of such a record.
    pub(crate) first_extra: Option<Offset>,
    /// The lowest offset at ouzel of a copy.
    pub(crate) first_copy: Option<Offset>,
    /// For the records from each position at Kafka up to the next position: the lowest offset of their copies, or
    /// `None` if one of them has no copy.
    copies: BTreeMap<Offset, Option<Offset>>,
}

impl Outcome {
    /// Creates an outcome that translates these positions of Kafka. `end` is the end of the partition at ouzel.
    pub(crate) fn new(positions: impl IntoIterator<Item = Offset>, end: Offset) -> Outcome {
        Outcome { copies: positions.into_iter().map(|position| (position, Some(end))).collect(), ..Outcome::default() }
    }

    /// Records the offset of the copy of a record, or that the record has no copy.
    pub(crate) fn place(&mut self, original: Offset, copy: Option<Offset>) {
        self.first_copy = self.first_copy.into_iter().chain(copy).min();
        if let Some((_, lowest)) = self.copies.range_mut(..=original).next_back() {
            *lowest = copy.min(*lowest);
        }
    }

    pub(crate) fn add_extra(&mut self, offset: Offset) {
        self.extra += 1;
        self.first_extra = Some(self.first_extra.map_or(offset, |first| first.min(offset)));
    }

    /// Returns the highest offset at ouzel from which a consumer gets all records that follow a position at Kafka.
    /// Returns `None` if one of these records has no copy. The position must have been given to [`Outcome::new`].
    pub(crate) fn translate(&self, position: Offset) -> Option<Offset> {
        self.copies.range(position..).map(|(_, lowest)| *lowest).min().flatten()
    }
}
