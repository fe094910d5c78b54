//! A block: the whole batches of a chunk that one request reads and one checksum covers. A block and its entry are
//! enough to serve a consumer at either isolation level.

use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::{AbortedRange, BatchHeader, LeaderEpoch, Offset, batches};

use super::error::{ChunkFault, ensure};

/// Largest block with more than one batch. Kafka's consumers fetch as much of a partition at once.
pub const BLOCK_BYTES_MAX: usize = 1024 * 1024;

/// The description of a block, in a footer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockEntry {
    /// The offsets from the end of the block before to the end of the last batch.
    pub offsets: Range<Offset>,
    /// The size of the batches.
    pub bytes: u32,
    /// The highest timestamp of the batches.
    pub max_timestamp: i64,
    /// The highest leader epoch of the chunk up to here. Placeholder batches do not count.
    pub last_epoch: LeaderEpoch,
    pub(super) position: u32,
    pub(super) checksum: u32,
    /// The aborted transactions by their first offset in this block, each with that of its last batch or its marker.
    pub(super) aborted: Vec<(AbortedRange, Offset)>,
}

/// The checked batches of a block.
#[derive(Debug)]
pub struct Block {
    entry: BlockEntry,
    bytes: Bytes,
}

impl BlockEntry {
    /// Returns the positions of the block in its chunk.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.bytes)
    }

    /// Returns the memory of the entry.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.aborted.as_slice())
    }
}

impl Block {
    /// Checks the bytes of a block.
    ///
    /// # Errors
    /// They are not those of the entry.
    pub fn new(entry: BlockEntry, bytes: Bytes) -> Result<Self, ChunkFault> {
        if crc32c(&bytes) != entry.checksum {
            return Err(ChunkFault::Checksum { position: entry.position });
        }

        let mut end = Offset::ZERO;
        let mut batch_bytes = 0;
        for (header, batch) in batches(&bytes).map_while(Result::ok) {
            let follows = header.base_offset >= end && header.end_offset() > entry.offsets.start;
            ensure(follows, "the batches in a block are out of order")?;
            end = header.end_offset();
            batch_bytes += batch.len();
        }
        ensure(batch_bytes == bytes.len() && end == entry.offsets.end, "the batches do not fill their block")?;
        Ok(Self { entry, bytes })
    }

    /// Returns the description of the block.
    pub fn entry(&self) -> &BlockEntry {
        &self.entry
    }

    /// Returns the first batch that ends after `from` and is wanted. Leaves out placeholder batches.
    pub fn find(&self, from: Offset, mut is_wanted: impl FnMut(&BatchHeader) -> bool) -> Option<(BatchHeader, Bytes)> {
        let (header, range) = self.batches(from).find(|(header, _)| !header.is_placeholder() && is_wanted(header))?;
        Some((header, self.bytes.slice(range)))
    }

    /// Returns the first batches of `offsets` that fit into `bytes_max`, and the offset after them. With
    /// `at_least_one`, the first batch may be larger.
    pub fn read(&self, offsets: Range<Offset>, bytes_max: usize, at_least_one: bool) -> (Bytes, Offset) {
        let mut taken = 0..0;
        let mut end = offsets.start;
        for (header, range) in self.batches(offsets.start) {
            let fits = taken.len() + range.len() <= bytes_max || (at_least_one && taken.is_empty());
            if !fits || header.end_offset() > offsets.end {
                break;
            }
            taken = range.start - taken.len()..range.end;
            end = header.end_offset();
        }
        (self.bytes.slice(taken), end)
    }

    /// Returns the aborted transactions that reach into `offsets`, by their first offsets.
    pub fn aborted(&self, offsets: Range<Offset>) -> Vec<AbortedRange> {
        let all = self.entry.aborted.iter();
        let within = all.filter(|(range, last)| range.first_offset.max(offsets.start) < last.next().min(offsets.end));
        within.map(|(range, _)| *range).collect()
    }

    /// Returns the batches that end after `from`, with their positions.
    fn batches(&self, from: Offset) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
        let placed = batches(&self.bytes).flatten().scan(0, |end, (header, batch)| {
            *end += batch.len();
            Some((header, *end - batch.len()..*end))
        });
        placed.skip_while(move |(header, _)| header.end_offset() <= from)
    }
}
