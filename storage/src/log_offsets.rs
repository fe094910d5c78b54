//! The bounds of a partition for its readers. Plain values, any core.

use std::ops::Range;

use ouzel_protocol::Offset;

/// The bounds of a partition's log at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOffsets {
    /// The offset of the first record that the partition keeps.
    pub log_start: Offset,
    /// The offset after the last durable record. Readers never see beyond it, at either durability level (rule J10). A
    /// replicated record is durable once a majority has it.
    pub high_watermark: Offset,
}

impl LogOffsets {
    /// Returns the offsets that readers see.
    pub fn visible(self) -> Range<Offset> {
        self.log_start..self.high_watermark
    }
}
