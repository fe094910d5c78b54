//! The file with the history of a cluster's member. The broker owns the content. The file has two slots with the same
//! content, except while it is written. Pure functions over bytes.
//!
//! A slot, little-endian, followed by any bytes:
//!
//! | Bytes | Field |
//! |---|---|
//! | 0..8 | magic `OUZLHIST` |
//! | 8..12 | version, 1 |
//! | 12..16 | CRC-32C of header and content, with these four bytes as zeros |
//! | 16..20 | length of the content |
//! | 20.. | content |
//!
//! Later versions must keep this header, because it lets an older binary tell their slots from damaged ones.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{BLOCK, FormatError, checksum_with_hole, is_blank};

/// Name of the file in a data directory.
pub const FILE_NAME: &str = "history";
/// Size of a slot.
pub const SLOT_BYTES: usize = 9 * BLOCK;
/// Largest content.
pub const CONTENT_BYTES_MAX: usize = SLOT_BYTES - size_of::<Header>();
/// The `what` of the error for a slot that is intact, but has an unsupported format version.
pub(crate) const VERSION_RULE: &str = "version of the history";

const MAGIC: u64 = u64::from_le_bytes(*b"OUZLHIST");
const VERSION: u32 = 1;
const CRC_AT: usize = std::mem::offset_of!(Header, crc);

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Header {
    magic: U64,
    version: U32,
    crc: U32,
    length: U32,
}

/// Returns the used bytes of a slot.
pub fn encode(content: &[u8]) -> Vec<u8> {
    assert!(content.len() <= CONTENT_BYTES_MAX, "a history fits its slot");
    let length = U32::new(content.len() as u32);
    let header = Header { magic: MAGIC.into(), version: VERSION.into(), crc: U32::ZERO, length };
    let mut slot = [header.as_bytes(), content].concat();
    let crc = checksum_with_hole(&slot, CRC_AT).expect("the checksum is inside the header");
    slot[CRC_AT..][..4].copy_from_slice(&crc.to_le_bytes());
    slot
}

/// Returns the content of both slots of a file of any length. A slot that was never written has none.
pub fn decode(file: &[u8]) -> [Result<Option<&[u8]>, FormatError>; 2] {
    [0, 1].map(|index| decode_slot(file.chunks(SLOT_BYTES).nth(index).unwrap_or_default()))
}

fn decode_slot(slot: &[u8]) -> Result<Option<&[u8]>, FormatError> {
    if is_blank(slot) {
        return Ok(None);
    }
    let short = |expected: usize| FormatError::new("length of the history", expected as u64, slot.len() as u64);
    let (header, _) = Header::read_from_prefix(slot).map_err(|_| short(size_of::<Header>()))?;
    FormatError::equal("magic of the history", MAGIC, header.magic.get())?;
    let end = size_of::<Header>() + header.length.get() as usize;
    let used = slot.get(..end).ok_or_else(|| short(end))?;
    FormatError::equal("CRC of the history", checksum_with_hole(used, CRC_AT).unwrap_or_default(), header.crc.get())?;
    // We check the version last, so that damage to it is not mistaken for a newer format.
    FormatError::equal(VERSION_RULE, VERSION, header.version.get())?;
    Ok(used.get(size_of::<Header>()..))
}

#[cfg(test)]
mod tests {
    use super::super::testing::for_every_flipped_bit;
    use super::*;

    #[test]
    fn a_slot_reads_back_and_every_flipped_bit_is_noticed() {
        let slot = encode(b"abc");
        assert!(slot.starts_with(b"OUZLHIST\x01\0\0\0") && slot.ends_with(b"\x03\0\0\0abc"));
        assert_eq!(decode(&slot), [Ok(Some(&b"abc"[..])), Ok(None)]);
        for_every_flipped_bit(&slot, |position, damaged| {
            assert!(decode(damaged)[0].is_err_and(|error| error.what != VERSION_RULE), "byte {position}");
        });
    }
}
