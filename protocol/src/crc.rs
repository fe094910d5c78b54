//! CRC-32C (Castagnoli), the checksum of all stored and sent data. Owns the choice between two libraries; keeps no
//! state. Any core.
//!
//! Measured here: over 16 KiB, `crc-fast` (carry-less multiplication, AVX-512 if available) takes 0.012 s per gigabyte,
//! and `crc32c` (the CRC instruction) 0.055 s. Over a few dozen bytes they are equally fast, and `crc32c` has less to
//! set up.

use crc_fast::{CrcAlgorithm, Digest};

/// The length from which the setup of `crc-fast` pays off.
const LONG_BYTES_MIN: usize = 256;

/// Returns the checksum of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    if bytes.len() < LONG_BYTES_MIN {
        return crc32c::crc32c(bytes);
    }
    low(crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes))
}

/// Returns the checksum of earlier bytes followed by `bytes`. `crc` is the checksum of the earlier bytes.
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < LONG_BYTES_MIN {
        return crc32c::crc32c_append(crc, bytes);
    }
    // The register holds the complement of the checksum.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    low(digest.finalize())
}

/// Returns the checksum of two consecutive runs of bytes, given the checksum of each. `second` is the checksum of the
/// last `second_bytes` bytes. Takes less than a microsecond for any length.
#[must_use]
pub fn crc32c_combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    let mut shifted = first;
    let mut rest = second_bytes;
    for powers in &POWERS {
        match rest % 64 {
            _ if rest == 0 || shifted == 0 => break,
            0 => {}
            digit => shifted = multiply(shifted, powers[digit]),
        }
        rest /= 64;
    }
    shifted ^ second
}

/// Castagnoli's polynomial, reflected: the highest power is bit 0.
const POLYNOMIAL: u32 = 0x82F6_3B78;
/// The polynomial 1.
const ONE: u32 = 1 << 31;

/// x to the power of the bits in `digit * 64^place` bytes, by place and digit.
static POWERS: [[u32; 64]; 11] = {
    let mut powers = [[ONE; 64]; 11];
    let mut place = 0;
    let mut unit = ONE >> 8;
    while place < powers.len() {
        let mut digit = 1;
        while digit < 64 {
            powers[place][digit] = multiply(powers[place][digit - 1], unit);
            digit += 1;
        }
        (place, unit) = (place + 1, multiply(powers[place][63], unit));
    }
    powers
};

/// Returns the product of two polynomials, modulo [`POLYNOMIAL`].
const fn multiply(a: u32, b: u32) -> u32 {
    // An integer product has no carries between the bits that count if only every fourth bit of the factors is set.
    const EVERY_FOURTH: u64 = 0x1111_1111_1111_1111;
    #[inline(always)]
    const fn row(a: u32, b: u32, i: u32) -> u64 {
        cell(a, b, i, 0) ^ cell(a, b, i, 1) ^ cell(a, b, i, 2) ^ cell(a, b, i, 3)
    }
    #[inline(always)]
    const fn cell(a: u32, b: u32, i: u32, j: u32) -> u64 {
        let a = a as u64 & (EVERY_FOURTH << i);
        let b = b as u64 & (EVERY_FOURTH << j);
        a.wrapping_mul(b) & (EVERY_FOURTH << ((i + j) % 4))
    }
    /// Reduces the highest eight powers.
    const fn reduce(product: u64) -> u64 {
        (product >> 8) ^ STEPS[product as u8 as usize] as u64
    }
    let product = (row(a, b, 0) ^ row(a, b, 1) ^ row(a, b, 2) ^ row(a, b, 3)) << 1;
    reduce(reduce(reduce(reduce(product)))) as u32
}

/// Finds the one flipped bit that explains why the checksum of `bytes` bytes differs by `difference` (expected XOR
/// got). Returns the index of the byte and the mask of the bit. Two flipped bits, or a changed sector, look like one
/// flipped bit with a chance of one in `2^32 / (8 * bytes)`.
#[must_use]
pub fn flipped_bit(bytes: usize, difference: u32) -> Option<(usize, u8)> {
    let mut difference = difference;
    for at in (0..bytes).rev() {
        // `difference` belongs to the bytes up to this one. If no earlier byte is changed, it is the checksum of the
        // change.
        let change = CHANGES.get((difference >> 24) as usize).copied()?;
        let rest = difference ^ STEPS.get(usize::from(change)).copied()?;
        if rest == 0 && change.is_power_of_two() {
            return Some((at, change));
        }
        difference = (rest << 8) | u32::from(change);
    }
    None
}

/// The register after one byte, by the value of the byte. The register is empty before.
const STEPS: [u32; 256] = {
    let mut steps = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut register = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            register = (register >> 1) ^ (POLYNOMIAL & 0_u32.wrapping_sub(register & 1));
            bit += 1;
        }
        steps[byte] = register;
        byte += 1;
    }
    steps
};

/// The byte of each entry in [`STEPS`], by the highest byte of the entry. No two entries have the same highest byte.
const CHANGES: [u8; 256] = {
    let mut changes = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        changes[(STEPS[byte] >> 24) as usize] = byte as u8;
        byte += 1;
    }
    changes
};

/// Returns the lowest 32 bits of a checksum. The library returns the width of the widest CRC that it knows.
fn low(checksum: u64) -> u32 {
    u32::try_from(checksum).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn checksums_match_the_published_check_value_and_the_other_library() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(&[0; 1024]), crc32c::crc32c(&[0; 1024]));
        for bytes in [1, 4096, 1 << 30] {
            assert_eq!(crc32c_combine(7, 9, bytes), crc32c::crc32c_combine(7, 9, bytes), "{bytes}");
        }
    }

    #[test]
    fn one_flipped_bit_is_found_by_the_checksum_and_two_are_not() {
        let bytes: Vec<u8> = (0..300_u32).map(|at| (at * 7) as u8).collect();
        let sound = crc32c(&bytes);
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                assert_eq!(flipped_bit(bytes.len(), sound ^ crc32c(&flipped)), Some((at, 1 << bit)));
                flipped[(at + 100) % 300] ^= 1;
                assert_eq!(flipped_bit(bytes.len(), sound ^ crc32c(&flipped)), None);
            }
        }
        assert_eq!((flipped_bit(300, 0), flipped_bit(0, 1)), (None, None));
    }

    proptest! {
        #[test]
        fn both_libraries_agree_however_the_bytes_are_cut(
            bytes in proptest::collection::vec(any::<u8>(), 0..3000),
            at in any::<prop::sample::Index>(),
        ) {
            let (head, tail) = bytes.split_at(at.index(bytes.len() + 1));
            let expected = crc32c::crc32c(&bytes);
            prop_assert_eq!(crc32c(&bytes), expected);
            prop_assert_eq!(crc32c_append(crc32c(head), tail), expected);
            prop_assert_eq!(crc32c_combine(crc32c(head), crc32c(tail), tail.len()), expected);
        }
    }
}
