//! Repairs one flipped bit of a commit. Pure functions over bytes; any thread may call them.
//!
//! A commit holds acknowledged records of many partitions that exist nowhere else. Its checksum, which the next commit
//! repeats, shows which bit was flipped, if it was only one. For each bit that a repair may change, other damage passes
//! for a flipped bit with a chance of one in `2^32`. So batches that match their own checksums are excluded, and the
//! rest must be small: see [`SUSPECT_BYTES_MAX`].
//!
//! Use it only on a commit that is known to have been durable. A torn commit was never complete.

use ouzel_protocol::{check_batch, crc};

use super::{CHECKSUM_AT, COMMIT_BYTES_MAX, COMMIT_HEADER_BYTES, checksum_with_hole, parse_commit};
use crate::format::padded_to_block;

/// Most bytes of a repaired commit that no batch checksum proves. With this size, other damage to them passes for a
/// flipped bit once in 8,192 times.
const SUSPECT_BYTES_MAX: usize = 64 * 1024;

const LENGTH_AT: usize = 48;

/// A repaired commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedCommit {
    /// The whole padded commit.
    pub commit: Vec<u8>,
    /// Byte of the commit in which a bit was flipped.
    pub byte: usize,
}

/// Repairs the commit that starts at the first byte. `checksum` is the previous checksum in the next commit, if that
/// one exists. Ignores bytes after the commit. Returns `None` if the damage is more than one flipped bit.
pub fn mend(bytes: &[u8], checksum: Option<u32>) -> Option<RepairedCommit> {
    let field = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let length = field(LENGTH_AT)?;
    let stored = field(CHECKSUM_AT)?;
    // The last commit has no next one, and the flipped bit may be in its own checksum.
    let computed = || checksum_with_hole(&commit_of(bytes, length)?, CHECKSUM_AT);
    let checksum = checksum.or_else(|| computed().filter(|sum| (sum ^ stored).is_power_of_two())).unwrap_or(stored);
    // If the length is damaged, the checksum may cover another number of bytes, or the length may be invalid. So each
    // bit of the length is tried first.
    let mut of_length = (0..u32::BITS).filter_map(|bit| {
        let right = length ^ (1 << bit);
        let mut commit = commit_of(bytes, right)?;
        commit[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&right.to_le_bytes());
        Some(RepairedCommit { commit, byte: LENGTH_AT + bit as usize / 8 })
    });
    let by_length = of_length.find(|mended| checksum_with_hole(&mended.commit, CHECKSUM_AT) == Some(checksum));
    by_length.or_else(|| by_checksum(commit_of(bytes, length)?, checksum)).and_then(|mut mended| {
        mended.commit[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());
        (suspect_bytes(&mended)? <= SUSPECT_BYTES_MAX).then_some(mended)
    })
}

/// Returns the padded commit, if its length is possible.
fn commit_of(bytes: &[u8], length: u32) -> Option<Vec<u8>> {
    let length = length as usize;
    let is_possible = (COMMIT_HEADER_BYTES..=COMMIT_BYTES_MAX).contains(&length);
    bytes.get(..padded_to_block(length)).filter(|_| is_possible).map(<[u8]>::to_vec)
}

fn by_checksum(mut commit: Vec<u8>, checksum: u32) -> Option<RepairedCommit> {
    let difference = checksum_with_hole(&commit, CHECKSUM_AT)? ^ checksum;
    if difference == 0 {
        // Only the checksum itself is damaged.
        return Some(RepairedCommit { commit, byte: CHECKSUM_AT });
    }
    let (byte, mask) = crc::flipped_bit(commit.len(), difference)?;
    *commit.get_mut(byte)? ^= mask;
    Some(RepairedCommit { commit, byte })
}

/// Returns the number of bytes that only the checksum of the commit proves, or `None` if the bytes are no commit.
fn suspect_bytes(mended: &RepairedCommit) -> Option<usize> {
    let commit = parse_commit(&mended.commit).ok()?;
    let mut suspect = mended.commit.len();
    for (_, payload) in commit.entries().flatten() {
        let at = payload.as_ptr().addr() - mended.commit.as_ptr().addr();
        let is_touched = (at..at + payload.len()).contains(&mended.byte);
        if !is_touched && check_batch(payload).is_ok() {
            suspect -= payload.len();
        }
    }
    Some(suspect)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::records::{BatchBuilder, Dialect};
    use ouzel_protocol::{Codec, Incarnation, LeaderEpoch, Offset, PartitionId};

    use super::super::*;
    use super::*;
    use crate::format::assignment_epoch::AssignmentEpoch;

    /// Returns a commit with one batch for each of these value sizes.
    fn commit(batches: &[usize]) -> Vec<u8> {
        let mut buf = vec![0; padded_to_block(batches.iter().sum::<usize>() + 4096)];
        let fields = CommitHeaderFields {
            journal_id: 5,
            incarnation: Incarnation(7),
            sequence: 12,
            durable_sequence: 11,
            previous_checksum: 0xfeed_beef,
            written_at_ms: 0,
        };
        let mut writer = CommitWriter::new(&mut buf, fields);
        for (index, bytes) in batches.iter().enumerate() {
            let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
            builder.push(5, None, Some(&vec![index as u8 + 1; *bytes]), &[]);
            let header = EntryHeader {
                kind: EntryKind::Data,
                first_fragment: true,
                last_fragment: true,
                partition: PartitionId(3),
                base_offset: Offset(0),
                end_offset: Offset(1),
                segment_base: Offset(0),
                position: 0,
                assignment_epoch: AssignmentEpoch::FIRST,
                leader_epoch: LeaderEpoch(0),
            };
            writer.push(&header, &[&builder.build().expect("small")]).expect("fits");
        }
        let (bytes, _) = writer.finish();
        buf.truncate(bytes);
        buf
    }

    #[test]
    fn every_flipped_bit_is_repaired() {
        // The second one is a sync marker, the shortest commit. One bit less, and its length is invalid.
        for sound in [commit(&[100, 3000, 2000]), commit(&[])] {
            let checksum = parse_commit(&sound).expect("whole").header().checksum;
            let mut file = sound.clone();
            file.extend([9; BLOCK]);
            let header = (0..COMMIT_HEADER_BYTES).flat_map(|at| (0..8).map(move |bit| (at, 1 << bit)));
            let behind = (COMMIT_HEADER_BYTES..sound.len()).filter(|at| *at < 300 || at % 7 == 0);
            for (at, mask) in header.chain(behind.map(|at| (at, 1 << (at % 8)))) {
                file[at] ^= mask;
                let mended = mend(&file, Some(checksum)).unwrap_or_else(|| panic!("byte {at}, bits {mask:#x}"));
                assert!(mended.commit == sound, "byte {at}");
                let is_checksum = (CHECKSUM_AT..CHECKSUM_AT + 4).contains(&at);
                assert_eq!(mended.byte, if is_checksum { CHECKSUM_AT } else { at });
                assert_eq!(mend(&file, None), Some(mended), "byte {at}, without a next commit");
                file[at] ^= mask;
            }
        }
    }

    #[test]
    fn other_damage_and_a_flipped_bit_in_too_many_bytes_are_not_repaired() {
        let sound = commit(&[100, 3000]);
        let mut torn = sound.clone();
        torn[1024..1536].fill(0);
        assert_eq!(mend(&torn, None), None);
        assert_eq!(mend(&sound[..BLOCK / 2], None), None);
        for (batches, is_mended) in [(vec![30_000; 4], true), (vec![70_000], false)] {
            let mut large = commit(&batches);
            large[2_000] ^= 4;
            assert_eq!(mend(&large, None).is_some(), is_mended, "{batches:?}");
        }
    }
}
