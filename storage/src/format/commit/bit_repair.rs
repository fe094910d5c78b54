//! Repairs a commit in which a single bit has flipped. These are pure functions, which any thread may call.
//!
//! A commit may hold the only copy of acknowledged records, so it is worth repairing. If exactly one bit has flipped,
//! the difference between the expected and the actual CRC tells us which one. The risk is that other damage looks like
//! a flipped bit, with a chance of one in `2^32` for each bit that we consider. To keep that risk low, we only accept a
//! repair if few bytes depend on it, not counting batches that match their own checksums ([`SUSPECT_BYTES_MAX`]).
//!
//! Only use this on a commit that is known to have been durable, because a torn commit was never complete.

use ouzel_protocol::{check_batch, crc};

use super::{CHECKSUM_AT, COMMIT_BYTES_MAX, COMMIT_HEADER_BYTES, checksum_with_hole, parse_commit};
use crate::format::padded_to_block;

/// The most bytes in a repaired commit that no batch checksum confirms. At this size, we mistake other damage for a
/// flipped bit once in 8,192 times.
const SUSPECT_BYTES_MAX: usize = 64 * 1024;

const LENGTH_AT: usize = 48;

/// A repaired commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedCommit {
    /// The whole padded commit.
    pub commit: Vec<u8>,
    /// The position in the commit of the byte that had the flipped bit.
    pub byte: usize,
}

/// Repairs the commit at the start of `bytes`, or returns `None` if the damage is more than one flipped bit.
/// `chained_checksum` is the copy of its checksum in the next commit, if there is a next commit.
pub fn repair_flipped_bit(bytes: &[u8], chained_checksum: Option<u32>) -> Option<RepairedCommit> {
    let length = read_u32(bytes, LENGTH_AT)?;
    let stored_checksum = read_u32(bytes, CHECKSUM_AT)?;
    let checksum = chained_checksum.unwrap_or_else(|| infer_checksum(bytes, length, stored_checksum));

    // The length decides which bytes the checksum covers, so we have to rule out a flip in the length first.
    let mut repaired = match repair_length(bytes, length, checksum) {
        Some(repaired) => repaired,
        None => repair_by_checksum(copy_commit(bytes, length)?, checksum)?,
    };
    repaired.commit[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());

    if suspect_bytes(&repaired)? > SUSPECT_BYTES_MAX {
        return None;
    }
    Some(repaired)
}

/// Works out the original checksum of a commit that has no successor to repeat it. That is the stored checksum, unless
/// it differs from the computed one in a single bit, in which case the flip is in the checksum field itself.
fn infer_checksum(bytes: &[u8], length: u32, stored: u32) -> u32 {
    if let Some(commit) = copy_commit(bytes, length)
        && let Some(computed) = checksum_with_hole(&commit, CHECKSUM_AT)
        && (computed ^ stored).is_power_of_two()
    {
        return computed;
    }
    stored
}

/// Flips each bit of the length field in turn, and returns the first commit that matches `checksum`.
fn repair_length(bytes: &[u8], length: u32, checksum: u32) -> Option<RepairedCommit> {
    for bit in 0..u32::BITS {
        let candidate = length ^ (1 << bit);
        let Some(mut commit) = copy_commit(bytes, candidate) else { continue };
        commit[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&candidate.to_le_bytes());
        if checksum_with_hole(&commit, CHECKSUM_AT) == Some(checksum) {
            return Some(RepairedCommit { commit, byte: LENGTH_AT + bit as usize / 8 });
        }
    }
    None
}

/// Locates the flipped bit from the difference between the commit's actual checksum and `checksum`, and flips it back.
fn repair_by_checksum(mut commit: Vec<u8>, checksum: u32) -> Option<RepairedCommit> {
    let difference = checksum_with_hole(&commit, CHECKSUM_AT)? ^ checksum;
    if difference == 0 {
        // Only the checksum field is damaged, and the caller overwrites it.
        return Some(RepairedCommit { commit, byte: CHECKSUM_AT });
    }

    let (byte, mask) = crc::flipped_bit(commit.len(), difference)?;
    *commit.get_mut(byte)? ^= mask;
    Some(RepairedCommit { commit, byte })
}

/// Counts the bytes that only the commit's checksum confirms, which excludes intact batches that the repair did not
/// touch. Returns `None` if the repair did not produce a valid commit.
fn suspect_bytes(repaired: &RepairedCommit) -> Option<usize> {
    let commit = parse_commit(&repaired.commit).ok()?;
    let mut suspect = repaired.commit.len();
    for (_, payload) in commit.entries().flatten() {
        let at = payload.as_ptr().addr() - repaired.commit.as_ptr().addr();
        let is_touched = (at..at + payload.len()).contains(&repaired.byte);
        if !is_touched && check_batch(payload).is_ok() {
            suspect -= payload.len();
        }
    }
    Some(suspect)
}

/// Copies the padded commit out of `bytes`, assuming that it has this length. Returns `None` if it cannot have it.
fn copy_commit(bytes: &[u8], length: u32) -> Option<Vec<u8>> {
    let length = length as usize;
    if !(COMMIT_HEADER_BYTES..=COMMIT_BYTES_MAX).contains(&length) {
        return None;
    }
    bytes.get(..padded_to_block(length)).map(<[u8]>::to_vec)
}

fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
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
        for intact in [commit(&[100, 3000, 2000]), commit(&[])] {
            let checksum = parse_commit(&intact).expect("whole").header().checksum;
            let mut file = intact.clone();
            file.extend([9; BLOCK]);
            let header = (0..COMMIT_HEADER_BYTES).flat_map(|at| (0..8).map(move |bit| (at, 1 << bit)));
            let body = (COMMIT_HEADER_BYTES..intact.len()).filter(|at| *at < 300 || at % 7 == 0);
            for (at, mask) in header.chain(body.map(|at| (at, 1 << (at % 8)))) {
                file[at] ^= mask;
                let repaired =
                    repair_flipped_bit(&file, Some(checksum)).unwrap_or_else(|| panic!("byte {at}, bits {mask:#x}"));
                assert!(repaired.commit == intact, "byte {at}");
                let is_checksum = (CHECKSUM_AT..CHECKSUM_AT + 4).contains(&at);
                assert_eq!(repaired.byte, if is_checksum { CHECKSUM_AT } else { at });
                assert_eq!(repair_flipped_bit(&file, None), Some(repaired), "byte {at}, without a next commit");
                file[at] ^= mask;
            }
        }
    }

    #[test]
    fn other_damage_and_a_flipped_bit_in_too_many_bytes_are_not_repaired() {
        let intact = commit(&[100, 3000]);
        let mut torn = intact.clone();
        torn[1024..1536].fill(0);
        assert_eq!(repair_flipped_bit(&torn, None), None);
        assert_eq!(repair_flipped_bit(&intact[..BLOCK / 2], None), None);
        for (batches, is_repaired) in [(vec![30_000; 4], true), (vec![70_000], false)] {
            let mut large = commit(&batches);
            large[2_000] ^= 4;
            assert_eq!(repair_flipped_bit(&large, None).is_some(), is_repaired, "{batches:?}");
        }
    }
}
