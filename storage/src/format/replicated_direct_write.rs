//! The reference to a *replicated direct write*: a batch in an entry of a replica set, whose inner blocks are durable
//! in a segment already (rule J15). Any thread may call these functions.
//!
//! | Bytes | Field | Why here |
//! |---|---|---|
//! | 8, 8, 4 | partition, base of the segment, position of the batch in it | |
//! | 61 | header of the batch | replay rebuilds the index and the producers from it |
//! | up to 4,095 | the bytes before the first block boundary | that block is shared with earlier batches |
//! | 4 each | CRC-32C of each inner block | |
//! | up to 4,095 | the bytes behind the last block boundary | that block is shared with later batches |
//! | 0 or 4 | CRC-32C of the first shared block, if the write has covered it | it need not be written again |
//!
//! References are parts of a sparse entry (`sparse_entry.rs`).

use std::ops::Range;

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, parse_header};
use ouzel_protocol::peer::write_batch;
use ouzel_protocol::{Offset, PartitionId, crc};

use super::assignment_epoch::Arrival;
use super::check::SegmentId;
use super::direct_write::DirectWriteRef;
use super::{BLOCK, FormatError, SEGMENT_BYTES_LIMIT};

const LOCATION_BYTES: usize = 20;
const FIXED_BYTES: usize = LOCATION_BYTES + BATCH_HEADER_BYTES;

/// The location of a batch in a segment that was never compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct BatchLocation {
    pub partition: PartitionId,
    pub segment_base: Offset,
    pub position: u64,
    pub bytes: usize,
}

impl BatchLocation {
    pub(crate) fn segment(&self, arrival: Arrival) -> SegmentId {
        SegmentId { partition: self.partition, arrival, base: self.segment_base, generation: 0 }
    }

    pub(crate) fn end(&self) -> u64 {
        self.position + self.bytes as u64
    }

    /// Returns the positions of the blocks that the batch shares with no other. The range is empty if there are none.
    pub fn inner(&self) -> Range<u64> {
        let from = self.position.next_multiple_of(BLOCK as u64);
        from..from.max(self.end() / BLOCK as u64 * BLOCK as u64)
    }

    /// Returns the size of the inner blocks.
    pub(crate) fn inner_bytes(&self) -> usize {
        (self.inner().end - self.inner().start) as usize
    }

    /// Returns the size of the reference to a batch at this location, without the checksum of a shared block.
    pub(crate) fn reference_bytes(&self) -> usize {
        FIXED_BYTES + self.bytes - self.inner_bytes() + 4 * (self.inner_bytes() / BLOCK)
    }

    /// Returns whether the batch begins at the end of `other`.
    pub(crate) fn follows(&self, other: &Self) -> bool {
        (self.partition, self.segment_base, self.position) == (other.partition, other.segment_base, other.end())
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        (self.partition, self.segment_base) == (other.partition, other.segment_base)
            && self.position < other.end()
            && other.position < self.end()
    }

    /// Splits the batch into the bytes before its inner blocks, these blocks, and the bytes behind them.
    ///
    /// # Panics
    /// If the batch is shorter than its location, or contains no block boundary.
    pub(crate) fn split<'a>(&self, batch: &'a [u8]) -> [&'a [u8]; 3] {
        let (head, rest) = batch.split_at((self.inner().start - self.position) as usize);
        let (inner, remainder) = rest.split_at(self.inner_bytes());
        [head, inner, remainder]
    }
}

/// A reference to a batch whose inner blocks are in its segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicatedDirectWriteRef {
    /// The location that the batch has, or will have when it is applied.
    pub location: BatchLocation,
    /// The header of the batch.
    pub batch: BatchHeader,
    pub(crate) head: Vec<u8>,
    /// Checksums of the inner blocks. There is at least one.
    pub checksums: Vec<u32>,
    pub(crate) remainder: Vec<u8>,
    /// The checksum of the block before the inner ones, if that block was written with the end of the previous batch.
    pub shared_checksum: Option<u32>,
}

impl ReplicatedDirectWriteRef {
    /// Returns the reference to the batch in `bytes`. `shared` is the block before its inner ones, if that is written.
    pub(crate) fn new(location: BatchLocation, batch: BatchHeader, bytes: &[u8], shared: Option<&[u8]>) -> Self {
        let [head, inner, remainder] = location.split(bytes);
        let checksums = inner.chunks(BLOCK).map(crc::crc32c).collect();
        let shared_checksum = shared.map(crc::crc32c);
        Self { location, batch, head: head.to_vec(), checksums, remainder: remainder.to_vec(), shared_checksum }
    }

    /// Returns the header of the batch in an encoded reference.
    pub(crate) fn batch_of(payload: &[u8]) -> Option<BatchHeader> {
        parse_header(payload.get(LOCATION_BYTES..FIXED_BYTES)?).ok()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.location.reference_bytes() + size_of::<u32>());
        out.extend([self.location.partition.0, self.location.segment_base.0].map(u64::to_le_bytes).as_flattened());
        out.extend(u32::try_from(self.location.position).expect("segments are addressed by 32 bits").to_le_bytes());
        out.extend(self.batch.to_bytes());
        out.extend_from_slice(&self.head);
        out.extend(self.checksums.iter().flat_map(|checksum| checksum.to_le_bytes()));
        out.extend_from_slice(&self.remainder);
        out.extend(self.shared_checksum.into_iter().flat_map(u32::to_le_bytes));
        out
    }

    /// Decodes a reference.
    ///
    /// # Errors
    /// If the payload has no batch header, or its size does not follow from the header and the position.
    pub fn decode(payload: &[u8]) -> Result<Self, FormatError> {
        let wrong =
            |needed: usize| FormatError::new("bytes of a replicated direct write", needed as u64, payload.len() as u64);
        let fixed = || {
            let (partition, rest) = payload.split_first_chunk()?;
            let (segment_base, rest) = rest.split_first_chunk()?;
            let (position, rest) = rest.split_first_chunk()?;
            let (header, rest) = rest.split_at_checked(BATCH_HEADER_BYTES)?;
            let batch = parse_header(header).ok()?;
            let location = BatchLocation {
                partition: PartitionId(u64::from_le_bytes(*partition)),
                segment_base: Offset(u64::from_le_bytes(*segment_base)),
                position: u32::from_le_bytes(*position).into(),
                bytes: batch.total_bytes(),
            };
            Some((location, batch, rest))
        };
        let (location, batch, rest) = fixed().ok_or(wrong(FIXED_BYTES))?;
        FormatError::at_most(
            "position of a replicated direct write (at most)",
            SEGMENT_BYTES_LIMIT,
            location.position,
        )?;
        FormatError::at_most("end of a replicated direct write (at most)", u32::MAX, location.end())?;
        FormatError::at_least(
            "inner bytes of a replicated direct write (at least)",
            BLOCK as u64,
            location.inner_bytes() as u64,
        )?;
        let bytes = location.reference_bytes();
        let (rest, shared) = rest.split_at_checked(bytes - FIXED_BYTES).ok_or(wrong(bytes))?;
        let shared_checksum = match shared.try_into() {
            Ok(checksum) if location.position < location.inner().start => Some(u32::from_le_bytes(checksum)),
            _ if shared.is_empty() => None,
            _ => return Err(wrong(bytes)),
        };

        let parts = || {
            let (head, rest) = rest.split_at_checked((location.inner().start - location.position) as usize)?;
            Some((head, rest.split_at_checked(4 * (location.inner_bytes() / BLOCK))?))
        };
        let (head, (checksums, remainder)) = parts().ok_or(wrong(bytes))?;
        let checksums = checksums.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        Ok(Self { location, batch, head: head.to_vec(), checksums, remainder: remainder.to_vec(), shared_checksum })
    }

    /// Returns the operation with the batch; `None` if `inner` is not the content of the inner blocks.
    pub(crate) fn operation(&self, inner: &[u8]) -> Option<Vec<u8>> {
        let is_valid = inner.len() == self.location.inner_bytes()
            && inner.chunks(BLOCK).map(crc::crc32c).eq(self.checksums.iter().copied());
        is_valid.then(|| {
            let mut body = Vec::new();
            write_batch(
                self.location.partition,
                &self.batch,
                &[&self.head, inner, &self.remainder].concat(),
                &mut body,
            );
            body
        })
    }

    /// Returns the first bytes of the batch that the segment lacks, and the rest as a direct write. `before` has the
    /// partition's bytes in the batch's first block. The segment has that block only if they are the expected ones.
    pub(crate) fn into_direct_write(mut self, before: &[u8]) -> (Vec<u8>, DirectWriteRef) {
        if let Some(checksum) = self.shared_checksum
            && checksum == crc::crc32c(&[before, &self.head].concat())
        {
            self.checksums.insert(0, checksum);
            self.head.clear();
        }
        (self.head, DirectWriteRef { batches: vec![self.batch], checksums: self.checksums, remainder: self.remainder })
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchBuilder, Codec, Dialect};

    use super::super::testing::for_every_flipped_bit;
    use super::*;

    #[test]
    fn a_reference_and_the_inner_blocks_give_the_entry_back() {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.push(0, None, Some(&[7; 2 * BLOCK]), &[]);
        let bytes = builder.build().expect("a batch");
        let batch = parse_header(&bytes).expect("a header");
        let mut body = Vec::new();
        write_batch(PartitionId(3), &batch, &bytes, &mut body);
        for position in [0, BLOCK - 10, 3 * BLOCK - bytes.len()].map(|position| position as u64) {
            let location =
                BatchLocation { partition: PartitionId(3), segment_base: Offset(0), position, bytes: bytes.len() };
            let [_, inner, _] = location.split(&bytes);
            let reference = ReplicatedDirectWriteRef::new(location, batch, &bytes, None);
            let encoded = reference.encode();
            assert_eq!(encoded[..20], [&3u64.to_le_bytes()[..], &[0; 8], &(position as u32).to_le_bytes()].concat());
            assert_eq!(ReplicatedDirectWriteRef::decode(&encoded).as_ref(), Ok(&reference));
            assert_eq!(reference.operation(inner).as_ref(), Some(&body));
            assert_eq!(
                (reference.operation(&inner[BLOCK..]), reference.operation(&vec![0; inner.len()])),
                (None, None)
            );
            assert!((0..encoded.len()).all(|cut| ReplicatedDirectWriteRef::decode(&encoded[..cut]).is_err()));
            for_every_flipped_bit(&encoded, |_, bytes| {
                assert_ne!(ReplicatedDirectWriteRef::decode(bytes).as_ref(), Ok(&reference))
            });
        }
    }
}
