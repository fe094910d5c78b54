//! The mark of a clean stop: one small file with the incarnation of the start that ended properly. It is only used in
//! reports. Recovery reads and checks the same bytes with or without it.
//!
//! Little-endian:
//!
//! | Bytes | Field |
//! |---|---|
//! | 0..8 | magic `OUZCLEAN` |
//! | 8..12 | version, 1 |
//! | 12..20 | incarnation of the start that ended |
//! | 20..24 | CRC-32C of bytes 0..20 |
//!
//! Pure functions over bytes, as in all of `format/`. A mark with another incarnation than the last committed one has
//! no meaning, so a stale mark need not be removed.

use ouzel_protocol::Incarnation;
use ouzel_protocol::crc;

use super::FormatError;

/// First bytes of the file.
const MAGIC: [u8; 8] = *b"OUZCLEAN";
const VERSION: u32 = 1;
/// Size of the file.
pub const CLEAN_MARK_BYTES: usize = 24;
const CRC_AT: usize = 20;

/// Returns the content of the file for the start that ends.
pub fn encode(incarnation: Incarnation) -> [u8; CLEAN_MARK_BYTES] {
    let mut bytes = [0; CLEAN_MARK_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
    bytes[12..CRC_AT].copy_from_slice(&incarnation.0.to_le_bytes());
    let crc = crc::crc32c(&bytes[..CRC_AT]);
    bytes[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Returns the incarnation in a mark.
///
/// # Errors
/// The rule that the bytes break. Either the disk damaged them, or somebody changed the file.
pub fn decode(bytes: &[u8]) -> Result<Incarnation, FormatError> {
    let Ok(mark) = <&[u8; CLEAN_MARK_BYTES]>::try_from(bytes) else {
        return Err(FormatError::new("length of a clean mark", CLEAN_MARK_BYTES as u64, bytes.len() as u64));
    };
    let (covered, crc) = mark.split_at(CRC_AT);
    let number = |from: usize, to: usize| mark.get(from..to).into_iter().flatten().rev();
    let value = |from, to| number(from, to).fold(0u64, |value, byte| value << 8 | u64::from(*byte));
    FormatError::equal("magic of a clean mark", u64::from_le_bytes(MAGIC), value(0, 8))?;
    FormatError::equal("version of a clean mark", VERSION, value(8, 12))?;
    let got = crc.iter().rev().fold(0u64, |value, byte| value << 8 | u64::from(*byte));
    FormatError::equal("CRC of a clean mark", crc::crc32c(covered), got)?;
    Ok(Incarnation(value(12, CRC_AT)))
}

#[cfg(test)]
mod tests {
    use super::super::testing::for_every_flipped_bit;
    use super::*;

    #[test]
    fn a_mark_reads_back_and_its_bytes_never_change() {
        let bytes = encode(Incarnation(0x0102_0304));
        assert_eq!(decode(&bytes), Ok(Incarnation(0x0102_0304)));
        assert_eq!(&bytes[..CRC_AT], b"OUZCLEAN\x01\0\0\0\x04\x03\x02\x01\0\0\0\0");
    }

    #[test]
    fn a_mark_with_a_flipped_bit_or_a_wrong_length_is_refused() {
        let bytes = encode(Incarnation(7));
        for_every_flipped_bit(&bytes, |_, damaged| assert!(decode(damaged).is_err()));
        assert!(decode(&bytes[..23]).is_err() && decode(&[]).is_err());
    }
}
