//! The byte formats of storage: one format, one file. Each file owns its layout table, its codec and its tests.
//!
//! Pure functions over byte slices. Nothing here opens a file, awaits or reads a clock, and every length is compared
//! with the available bytes before memory is allocated for it. Bytes from disk are never asserted on, indexed or
//! unwrapped. Bytes that are about to be written are asserted on. Any thread may call these functions.

use ouzel_protocol::crc;

pub mod assignment_epoch;
pub mod check;
pub mod checkpoint;
pub mod commit;
pub mod direct_write;
pub mod history;
pub mod index;
pub mod metadata;
pub mod node_state;
pub mod padding;
pub mod producers;
pub mod replicated_direct_write;
pub mod segment_times;
pub mod sets;
pub mod size_mark;
pub mod sparse_entry;
pub mod witness;

/// Every structure that must be atomic or addressable on disk starts at a multiple of this many bytes.
pub const BLOCK: usize = 4096;

/// Largest segment, in bytes. Side files store positions in a segment as `u32`.
pub const SEGMENT_BYTES_LIMIT: u64 = 2 * 1024 * 1024 * 1024;

/// Bytes that break a rule of their format. Either the disk damaged them, or somebody changed the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: expected {expected:#x}, got {got:#x}")]
pub struct FormatError {
    /// The broken rule.
    pub what: &'static str,
    /// The value that the rule demands, or the limit if the rule is a limit.
    pub expected: u64,
    /// The value in the bytes.
    pub got: u64,
}

impl FormatError {
    /// Returns the error for a broken rule.
    pub fn new(what: &'static str, expected: impl Into<u64>, got: impl Into<u64>) -> Self {
        Self { what, expected: expected.into(), got: got.into() }
    }

    /// Fails unless both values are equal.
    pub(crate) fn equal(what: &'static str, expected: impl Into<u64>, got: impl Into<u64>) -> Result<(), Self> {
        let error = Self::new(what, expected, got);
        if error.expected == error.got { Ok(()) } else { Err(error) }
    }

    /// Fails if the value exceeds the limit.
    pub(crate) fn at_most(what: &'static str, bound: impl Into<u64>, got: impl Into<u64>) -> Result<(), Self> {
        let error = Self::new(what, bound, got);
        if error.got <= error.expected { Ok(()) } else { Err(error) }
    }

    /// Fails if the value is below the limit.
    pub(crate) fn at_least(what: &'static str, bound: impl Into<u64>, got: impl Into<u64>) -> Result<(), Self> {
        let error = Self::new(what, bound, got);
        if error.got >= error.expected { Ok(()) } else { Err(error) }
    }
}

/// Returns `bytes` rounded up to whole blocks.
pub const fn padded_to_block(bytes: usize) -> usize {
    bytes.next_multiple_of(BLOCK)
}

/// Returns the CRC-32C of `bytes`, with the four bytes from `hole` on taken as zero. This is the checksum of a
/// structure that contains its own checksum. Returns `None` if the hole is not inside the bytes.
pub(crate) fn checksum_with_hole(bytes: &[u8], hole: usize) -> Option<u32> {
    let before = bytes.get(..hole)?;
    let after = bytes.get(hole.checked_add(4)?..)?;
    Some(crc::crc32c_append(crc::crc32c_append(crc::crc32c(before), &[0; 4]), after))
}

/// Returns whether every byte is zero, as in space that was never written.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    const ZEROS: [u8; BLOCK] = [0; BLOCK];
    bytes.chunks(BLOCK).all(|chunk| ZEROS.get(..chunk.len()) == Some(chunk))
}

#[cfg(test)]
pub(crate) mod testing {
    //! Helpers for the tests of several formats.

    /// Calls `check` with a copy of `bytes` for every single flipped bit.
    pub(crate) fn for_every_flipped_bit(bytes: &[u8], mut check: impl FnMut(usize, &[u8])) {
        let mut copy = bytes.to_vec();
        for position in 0..copy.len() {
            for bit in 0..8 {
                copy[position] ^= 1 << bit;
                check(position, &copy);
                copy[position] ^= 1 << bit;
            }
        }
        assert_eq!(copy, bytes);
    }
}
