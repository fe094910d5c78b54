//! *Padding* completes a block of a segment between two batches. A block is written only when it is whole, so padding
//! lets a quiet partition give its last bytes to its segment. It has no offset, and never leaves the store.
//!
//! | Bytes | Field | Meaning |
//! |---|---|---|
//! | 0..8 | magic `OZFILLER` | |
//! | 8..12 | length, big-endian | the bytes after this field, as in a batch. The padding ends with its block |
//! | 12..16 | checksum, little-endian | CRC-32C of bytes 0..12 |
//! | 16 | `0xff` | no batch has this value as its magic |
//! | 17.. | zeros | |
//!
//! Padding is at least as long as the header of a batch, and shorter than a block.

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, parse_header};
use ouzel_protocol::crc::crc32c;

use super::BLOCK;

const MAGIC: [u8; 8] = *b"OZFILLER";
const LENGTH_COUNTS_FROM: usize = 12;
const NO_BATCH_AT: usize = 16;
const NO_BATCH: u8 = 0xff;
const HEADER_BYTES: usize = NO_BATCH_AT + 1;

/// Returns the padding for a block whose batches end at `position`; `None` if the block has no room for one.
#[must_use]
pub fn after(position: u64) -> Option<Vec<u8>> {
    let length = (position.next_multiple_of(BLOCK as u64) - position) as usize;
    (length >= BATCH_HEADER_BYTES).then(|| [&header(length)[..], &[0; BLOCK][HEADER_BYTES..length]].concat())
}

fn header(length: usize) -> [u8; HEADER_BYTES] {
    let mut header = [NO_BATCH; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&((length - LENGTH_COUNTS_FROM) as u32).to_be_bytes());
    let checksum = crc32c(&header[..12]);
    header[12..16].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// Returns the length of the padding with which `bytes` begin; 0 if they begin with anything else.
#[must_use]
#[inline]
pub fn length(bytes: &[u8]) -> usize {
    let Some(found @ [.., NO_BATCH]) = bytes.first_chunk::<HEADER_BYTES>() else { return 0 };
    let length = u32::from_be_bytes([found[8], found[9], found[10], found[11]]) as usize + LENGTH_COUNTS_FROM;
    if (BATCH_HEADER_BYTES..BLOCK).contains(&length) && *found == header(length) { length } else { 0 }
}

/// Returns whether `bytes` begin with padding that may be damaged.
#[must_use]
pub fn resembles(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC) || bytes.get(NO_BATCH_AT) == Some(&NO_BATCH)
}

/// Resets everything after the padding's header to zeros. Does nothing unless `bytes` start with padding.
pub fn restore_zeros(bytes: &mut [u8]) {
    let end = length(bytes).min(bytes.len());
    bytes.get_mut(HEADER_BYTES..end).unwrap_or_default().fill(0);
}

/// Returns the position and the header of each batch in `bytes`, and skips padding. Ends with an error if anything else
/// follows, or if the last batch or padding is not whole.
pub fn batches(bytes: &[u8]) -> impl Iterator<Item = Result<(usize, BatchHeader), BatchError>> {
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let end = next.take()?;
        let at = end + bytes.get(end..).map_or(0, length);
        if at == bytes.len() {
            return None;
        }
        let rest = bytes.get(at..).unwrap_or_default();
        let found = parse_header(rest).and_then(|header| match header.total_bytes() {
            needed if needed > rest.len() => Err(BatchError::Truncated { needed, got: rest.len() }),
            _ => Ok((at, header)),
        });
        next = found.as_ref().ok().map(|(_, header)| at + header.total_bytes());
        Some(found)
    })
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn padding_ends_with_its_block_and_is_no_batch() {
        for position in 0..2 * BLOCK {
            let left = position.next_multiple_of(BLOCK) - position;
            let padding = after(position as u64).unwrap_or_default();
            assert_eq!(padding.len(), if left < BATCH_HEADER_BYTES { 0 } else { left });
            assert!(length(&padding) == padding.len() && parse_header(&padding).is_err());
        }
    }

    #[test]
    fn padding_with_a_flipped_bit_in_its_header_only_resembles_one() {
        for bit in 0..8 * HEADER_BYTES {
            let mut padding = after(100).expect("there is room");
            padding[bit / 8] ^= 1 << (bit % 8);
            assert!(length(&padding) == 0 && resembles(&padding), "bit {bit}");
        }
    }

    #[test]
    fn batches_are_found_between_whole_padding() {
        let batch = BatchHeader::placeholder(Offset(0), Offset(1), LeaderEpoch(0)).to_bytes();
        let padding = after(batch.len() as u64).expect("there is room");
        let bytes = [&batch[..], &padding, &batch, &padding].concat();
        let positions = |bytes| batches(bytes).map(|found| found.ok().map(|(at, _)| at)).collect::<Vec<_>>();
        assert_eq!(positions(&bytes), [Some(0), Some(BLOCK)]);
        assert_eq!(positions(&bytes[..bytes.len() - 1]), [Some(0), Some(BLOCK), None]);
    }
}
