//! Checksums of the blocks of a log that no segment holds yet. They are computed during the append, while the bytes are
//! in the core's cache. A later change of the bytes, in memory or on their way to the file, is therefore found when the
//! file is read. Owns no bytes. Lives on the owner shard, one for each partition.

use std::collections::VecDeque;

use ouzel_protocol::crc;

use crate::config::BLOCK;

/// CRC-32C of each block from a log position on.
#[derive(Debug, Default)]
pub(crate) struct BlockChecksums {
    /// Log position of the first block; a block boundary.
    first: u64,
    whole: VecDeque<u32>,
    /// Checksum of the block that is not full yet, and the number of its bytes so far.
    open: u32,
    open_bytes: usize,
}

/// A position in the log. It is valid until checksums are forgotten.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChecksumMark {
    whole_count: usize,
    open: u32,
}

impl BlockChecksums {
    /// Returns an empty list for the blocks from log position `first` on.
    pub(crate) fn starting_at(first: u64) -> Self {
        assert!(first.is_multiple_of(BLOCK as u64));
        Self { first, ..Self::default() }
    }

    /// Adds bytes that were appended to the log.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK - self.open_bytes));
            self.open = if self.open_bytes == 0 { crc::crc32c(now) } else { crc::crc32c_append(self.open, now) };
            self.open_bytes += now.len();
            if self.open_bytes == BLOCK {
                self.whole.push_back(std::mem::take(&mut self.open));
                self.open_bytes = 0;
            }
            bytes = later;
        }
    }

    /// Returns the present end, for [`Self::since`].
    pub(crate) fn mark(&self) -> ChecksumMark {
        ChecksumMark { whole_count: self.whole.len(), open: self.open }
    }

    /// Returns the checksum of the `bytes` bytes that were appended since `mark`, without reading them again.
    pub(crate) fn since(&self, mark: ChecksumMark, bytes: usize) -> u32 {
        let blocks = self.whole.range(mark.whole_count..).fold(0, |sum, block| crc::crc32c_combine(sum, *block, BLOCK));
        // Combining is an XOR, so it also removes the bytes of the first block that precede the mark.
        crc::crc32c_combine(mark.open, crc::crc32c_combine(blocks, self.open, self.open_bytes), bytes)
    }

    /// Returns the checksums of the blocks in `from..to`, log positions on block boundaries.
    ///
    /// # Panics
    /// If a checksum in the range is missing.
    pub(crate) fn of(&self, from: u64, to: u64) -> Vec<u32> {
        let at = |position: u64| {
            let bytes = position.checked_sub(self.first).expect("blocks that no segment holds");
            usize::try_from(bytes / BLOCK as u64).expect("the tail fits in memory")
        };
        self.whole.range(at(from)..at(to)).copied().collect()
    }

    /// Forgets the checksums before log position `to`, because a segment holds these blocks.
    pub(crate) fn forget(&mut self, to: u64) {
        while self.first < to && self.whole.pop_front().is_some() {
            self.first += BLOCK as u64;
        }
    }
}

/// Returns the checksums of the whole blocks in `bytes`.
pub(crate) fn of_bytes(bytes: &[u8]) -> Vec<u32> {
    bytes.as_chunks::<BLOCK>().0.iter().map(|block| crc::crc32c(block)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_of_an_append_follows_from_those_of_its_blocks() {
        let bytes: Vec<u8> = (0..3 * BLOCK).map(|at| (at * 7 % 251) as u8).collect();
        let mut checksums = BlockChecksums::default();
        for length in [BLOCK, 0, 1, 100, 2 * BLOCK - 101, 3 * BLOCK - 1, BLOCK + 7] {
            let mark = checksums.mark();
            checksums.append(&bytes[..length]);
            assert_eq!(checksums.since(mark, length), crc::crc32c(&bytes[..length]), "{length}");
        }
    }

    #[test]
    fn blocks_have_their_checksums_however_they_were_appended() {
        let bytes: Vec<u8> = (0..5 * BLOCK + 100).map(|at| (at * 7 % 251) as u8).collect();
        let mut checksums = BlockChecksums::starting_at(BLOCK as u64);
        for piece in bytes.chunks(1000) {
            checksums.append(piece);
        }
        let block = BLOCK as u64;
        assert_eq!(checksums.of(block, 6 * block), of_bytes(&bytes));
        checksums.forget(3 * block);
        assert_eq!(checksums.of(3 * block, 6 * block), of_bytes(&bytes[2 * BLOCK..]));
        checksums.append(&bytes[5 * BLOCK + 100..]);
        checksums.append(&bytes[..BLOCK - 100]);
        let last = [&bytes[5 * BLOCK..], &bytes[..BLOCK - 100]].concat();
        assert_eq!(checksums.of(6 * block, 7 * block), of_bytes(&last));
    }
}
