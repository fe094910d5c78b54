//! The offsets that bound what consumers can read from a partition. Plain values that any thread may use.

use std::ops::Range;

use ouzel_protocol::{IsolationLevel, Offset};

/// The bounds of a partition's log at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOffsets {
    /// The offset of the first record that the partition keeps.
    pub log_start: Offset,
    /// The first offset of the oldest transaction whose marker is not visible, or else the high watermark. It is never
    /// below the log start.
    pub last_stable: Offset,
    /// The offset after the last durable record. Readers never see beyond it, at either durability level (rule J10). A
    /// replicated record is durable once a majority has it.
    pub high_watermark: Offset,
}

impl LogOffsets {
    /// Returns the offset after the last record that a consumer may get.
    pub fn end(self, isolation: IsolationLevel) -> Offset {
        match isolation {
            IsolationLevel::ReadUncommitted => self.high_watermark,
            IsolationLevel::ReadCommitted => self.last_stable,
        }
    }

    /// Returns the offsets that readers see.
    pub fn visible(self) -> Range<Offset> {
        self.log_start..self.high_watermark
    }
}
