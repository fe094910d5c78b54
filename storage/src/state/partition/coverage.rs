//! The journal files that hold a partition's unsynced bytes, and the carry that releases the older ones.

use super::{Partition, Slices};

/// The bytes of a partition that are not synced in segments, to be journaled again.
#[derive(Debug)]
pub(crate) struct Carry {
    /// Byte position in the active segment; a block boundary.
    pub(crate) position: u64,
    /// Bytes before the first batch that starts in the carry.
    pub(crate) first_batch: u64,
    pub(crate) parts: Slices,
}

impl Partition {
    /// Returns the bytes that a carry journals again: all bytes of the active segment that are not synced. Returns
    /// `None` if there are none, or if an earlier segment is not fully synced.
    ///
    /// Appended bytes that are not durable yet belong to it. Their entries precede the carry in the journal, and replay
    /// uses the carry in place of all earlier entries.
    pub(crate) fn carry(&self) -> Option<Carry> {
        let active = self.segments.back()?;
        if self.synced < active.start || self.appended <= self.synced {
            return None;
        }
        let first = self.tail.batches.partition_point(|batch| batch.position < self.synced);
        let first_batch = self.tail.batches.get(first).map_or(self.appended, |batch| batch.position);
        Some(Carry {
            position: self.synced - active.start,
            first_batch: first_batch - self.synced,
            parts: self.tail.slices(self.synced, self.appended),
        })
    }

    /// Returns whether journal file `number` or an older one still holds bytes that no synced segment has.
    pub(crate) fn is_pinned_by(&self, number: u64) -> bool {
        self.coverage.front().is_some_and(|(file, _)| *file <= number)
    }

    /// Returns the number of the oldest journal file that this partition needs.
    pub(crate) fn pinned_by(&self) -> Option<u64> {
        self.coverage.front().map(|(file, _)| *file)
    }

    /// Pins journal file `number`, and with it all later ones, until the log is synced or carried up to position `end`.
    pub(crate) fn cover(&mut self, number: u64, end: u64) {
        while self.coverage.pop_back_if(|(file, _)| *file > number).is_some() {}
        match self.coverage.back_mut() {
            Some((file, position)) if *file == number => *position = (*position).max(end),
            _ => self.coverage.push_back((number, end)),
        }
    }

    /// Notes that a carry in journal file `number` holds all bytes from `synced` to `end`. Older files are not needed
    /// for them any more.
    pub(crate) fn cover_by_carry(&mut self, number: u64, end: u64) {
        self.coverage.retain(|(_, position)| *position > end);
        // A batch that was applied after the carry may refer to an older file. If the segment was ended and synced
        // meanwhile, nothing needs the carry, and no later sync would release its file.
        if end > self.synced && self.pinned_by().is_none_or(|file| file >= number) {
            self.coverage.push_front((number, end));
        }
        assert!(self.coverage.iter().is_sorted(), "files in order of use");
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::PartitionId;

    use super::*;
    use crate::config::PartitionConfig;

    #[test]
    fn a_carry_pins_no_file_if_its_bytes_were_synced_before_its_commit() {
        let mut partition = Partition::new(PartitionId(1), PartitionConfig::default(), ouzel_runtime::chunk_ledger());
        partition.cover_by_carry(3, partition.synced);
        assert_eq!(partition.pinned_by(), None);
    }
}
