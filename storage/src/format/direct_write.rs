//! The payload of a journal entry that refers to a *direct write*: consecutive batches of one partition whose whole
//! blocks are durable in their segment already (rule J12). Any thread may call these functions.
//!
//! | Bytes | Field | Why here |
//! |---|---|---|
//! | 4 | number of batches, little-endian | |
//! | 61 each | header of each batch | replay rebuilds the index and the producers, and never reads the segment |
//! | 4 each | CRC-32C of each block that the direct write completes | the side file is written later |
//! | the rest | the bytes behind the last whole block | a segment takes only whole blocks |
//!
//! The entry's header has the position of the first batch. The other sizes follow from the headers of the batches.

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, parse_header};

use super::{BLOCK, FormatError, SEGMENT_BYTES_LIMIT};

/// A reference to a direct write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectWriteRef {
    pub(crate) batches: Vec<BatchHeader>,
    /// Checksums from the block in which the first batch begins on. There is at least one.
    pub checksums: Vec<u32>,
    pub(crate) remainder: Vec<u8>,
}

impl DirectWriteRef {
    /// Returns the largest encoded size for a direct write of `count` batches and `bytes` bytes.
    pub(crate) fn bytes_max(count: usize, bytes: usize) -> usize {
        4 + count * BATCH_HEADER_BYTES + 4 * bytes.div_ceil(BLOCK) + BLOCK
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.batches.len() as u32).to_le_bytes().to_vec();
        bytes.extend(self.batches.iter().flat_map(BatchHeader::to_bytes));
        bytes.extend(self.checksums.iter().flat_map(|checksum| checksum.to_le_bytes()));
        bytes.extend_from_slice(&self.remainder);
        bytes
    }

    /// Decodes the reference to a direct write that begins at byte `position` of its segment.
    ///
    /// # Errors
    /// If the headers are no consecutive batches, or the size of the payload does not follow from them.
    pub fn decode(payload: &[u8], position: u64) -> Result<Self, FormatError> {
        let short = |needed: usize| {
            FormatError::new("bytes of a direct write's reference", needed as u64, payload.len() as u64)
        };
        FormatError::at_most("position of a direct write (at most)", SEGMENT_BYTES_LIMIT, position)?;
        let (count, rest) = payload.split_first_chunk().ok_or(short(4))?;
        let header_bytes = u32::from_le_bytes(*count) as usize * BATCH_HEADER_BYTES;
        let (headers, rest) = rest.split_at_checked(header_bytes).ok_or(short(4 + header_bytes))?;
        let batches: Vec<_> = headers.chunks(BATCH_HEADER_BYTES).map_while(|bytes| parse_header(bytes).ok()).collect();
        FormatError::equal("batches of a direct write", u32::from_le_bytes(*count), batches.len() as u64)?;
        for (batch, next) in batches.iter().zip(batches.iter().skip(1)) {
            FormatError::equal("offset in a direct write", batch.end_offset().0, next.base_offset.0)?;
        }
        let end = position as usize + batches.iter().map(BatchHeader::total_bytes).sum::<usize>();
        FormatError::at_most("end of a direct write (at most)", u32::MAX, end as u64)?;
        let blocks = end / BLOCK - position as usize / BLOCK;
        FormatError::at_least("blocks of a direct write (at least)", 1u8, blocks as u64)?;
        let (checksums, remainder) = rest.split_at_checked(4 * blocks).ok_or(short(4 + header_bytes + 4 * blocks))?;
        FormatError::equal("remainder of a direct write", (end % BLOCK) as u64, remainder.len() as u64)?;
        let checksums = checksums.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        Ok(Self { batches, checksums, remainder: remainder.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{LeaderEpoch, Offset};

    use super::super::testing::for_every_flipped_bit;
    use super::*;

    #[test]
    fn a_reference_is_read_back_and_no_change_of_its_bytes_goes_unseen() {
        let batches =
            [(0, 3), (3, 4)].map(|(from, to)| BatchHeader::placeholder(Offset(from), Offset(to), LeaderEpoch(1)));
        let reference =
            DirectWriteRef { batches: batches.to_vec(), checksums: vec![0x0102_0304], remainder: vec![8, 9] };
        let bytes = reference.encode();
        let position = BLOCK as u64 - 120;
        assert_eq!(
            bytes,
            [&[2, 0, 0, 0][..], &batches[0].to_bytes(), &batches[1].to_bytes(), &[4, 3, 2, 1, 8, 9]].concat()
        );
        assert_eq!(DirectWriteRef::decode(&bytes, position).as_ref(), Ok(&reference));
        assert!((0..bytes.len()).all(|cut| DirectWriteRef::decode(&bytes[..cut], position).is_err()));
        assert!([0, position + 1, u64::MAX].iter().all(|wrong| DirectWriteRef::decode(&bytes, *wrong).is_err()));
        for_every_flipped_bit(&bytes, |_, bytes| {
            assert_ne!(DirectWriteRef::decode(bytes, position).as_ref(), Ok(&reference))
        });
    }
}
