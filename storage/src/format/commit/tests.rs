//! The commit's bytes: round trip, every flipped bit, every truncation, golden bytes.

use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};

use super::super::testing::for_every_flipped_bit;
use super::*;
use crate::format::assignment_epoch::AssignmentEpoch;

const GOLDEN: &[u8] = include_bytes!("../../../tests/golden/commit-v1.bin");
const GOLDEN_SYNC_MARKER: &[u8] = include_bytes!("../../../tests/golden/commit-seal-v1.bin");

fn fields() -> CommitHeaderFields {
    CommitHeaderFields {
        journal_id: 0x0102_0304_0506_0708,
        incarnation: Incarnation(9),
        sequence: 77,
        durable_sequence: 75,
        previous_checksum: 0xdead_beef,
        written_at_ms: 1_700_000_000_123,
    }
}

fn entry(kind: EntryKind) -> EntryHeader {
    EntryHeader {
        kind,
        first_fragment: true,
        last_fragment: false,
        partition: PartitionId(0x1111),
        base_offset: Offset(1000),
        end_offset: Offset(1010),
        segment_base: Offset(500),
        position: 0x2_0001,
        assignment_epoch: AssignmentEpoch(3),
        leader_epoch: LeaderEpoch(4),
    }
}

fn log_start_entry() -> EntryHeader {
    EntryHeader { last_fragment: true, base_offset: Offset(1005), end_offset: Offset(0), ..entry(EntryKind::LogStart) }
}

/// Returns a commit with two entries: one with 13 payload bytes in two parts, and one without a payload.
fn sample() -> Vec<u8> {
    let mut buf = vec![0xaa; 2 * BLOCK];
    let mut writer = CommitWriter::new(&mut buf, fields());
    writer.push(&entry(EntryKind::Data), &[b"hello, ", b"ouzel!"]).unwrap();
    writer.push(&log_start_entry(), &[]).unwrap();
    let (padded_bytes, _) = writer.finish();
    buf.truncate(padded_bytes);
    buf
}

fn sync_marker() -> Vec<u8> {
    let mut buf = vec![0xaa; BLOCK];
    assert_eq!(CommitWriter::new(&mut buf, fields()).finish().0, BLOCK);
    buf
}

fn entries(commit: &Commit<'_>) -> Vec<(EntryHeader, Vec<u8>)> {
    commit.entries().map(|entry| entry.unwrap()).map(|(header, payload)| (header, payload.to_vec())).collect()
}

/// Recomputes the checksum, so that the test reaches the checks that come after it.
fn update_checksum(bytes: &mut [u8]) {
    let checksum = checksum_with_hole(bytes, CHECKSUM_AT).unwrap();
    bytes[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());
}

#[test]
fn a_commit_reads_back_as_it_was_written() {
    let bytes = sample();
    assert_eq!(bytes.len(), BLOCK);
    let commit = parse_commit(&bytes).unwrap();
    assert_eq!(commit.header().fields, fields());
    assert!(!commit.header().sync_marker);
    assert_eq!(commit.header().entry_count, 2);
    assert_eq!(commit.header().length, 64 + 56 + 16 + 56);
    let expected = vec![(entry(EntryKind::Data), b"hello, ouzel!".to_vec()), (log_start_entry(), Vec::new())];
    assert_eq!(entries(&commit), expected);
    assert_eq!(peek_header(bytes.first_chunk().unwrap()).unwrap(), *commit.header());
}

#[test]
fn a_commit_without_entries_is_a_sync_marker() {
    let bytes = sync_marker();
    let commit = parse_commit(&bytes).unwrap();
    assert!(commit.header().sync_marker);
    assert_eq!(commit.entries().count(), 0);
}

#[test]
fn the_bytes_of_version_1_are_the_golden_ones() {
    // The second entry of the golden commit has kind 3, which is reserved now.
    let mut bytes = sample();
    bytes[64 + 56 + 16] = 3;
    update_checksum(&mut bytes);
    assert_eq!(bytes, GOLDEN);
    assert_eq!(sync_marker(), GOLDEN_SYNC_MARKER);
}

#[test]
fn every_flipped_bit_of_a_commit_is_detected() {
    for bytes in [sample(), sync_marker()] {
        for_every_flipped_bit(&bytes, |position, copy| {
            assert!(parse_commit(copy).is_err(), "flipped bit at byte {position} was not detected");
        });
    }
}

#[test]
fn a_truncated_commit_asks_for_more_bytes() {
    let mut buf = vec![0; 3 * BLOCK];
    let mut writer = CommitWriter::new(&mut buf, fields());
    let payload = vec![7; 2 * BLOCK];
    writer.push(&entry(EntryKind::Data), &[&payload]).unwrap();
    let (padded_bytes, _) = writer.finish();
    assert_eq!(padded_bytes, 3 * BLOCK);
    for cut in 0..padded_bytes {
        let bytes = if cut < COMMIT_HEADER_BYTES { BLOCK } else { padded_bytes };
        assert_eq!(parse_commit(&buf[..cut]).unwrap_err(), CommitError::NeedMore { bytes });
    }
    assert!(parse_commit(&buf).is_ok());
}

#[test]
fn bytes_after_a_commit_are_ignored() {
    let mut bytes = sample();
    bytes.extend_from_slice(&[0xff; 100]);
    assert_eq!(parse_commit(&bytes).unwrap().padded_bytes(), BLOCK);
}

#[test]
fn blank_and_foreign_blocks_are_distinguished() {
    assert_eq!(parse_commit(&[0; BLOCK]).unwrap_err(), CommitError::Blank);
    let mut foreign = [0; BLOCK];
    foreign[..4].copy_from_slice(b"OZML");
    assert_eq!(parse_commit(&foreign).unwrap_err(), CommitError::NotACommit { got: u32::from_le_bytes(*b"OZML") });
    foreign[0] = 0;
    assert!(matches!(parse_commit(&foreign).unwrap_err(), CommitError::NotACommit { .. }));
}

#[test]
fn an_unknown_version_is_named_only_when_the_checksum_holds() {
    let mut bytes = sample();
    bytes[4] = 5;
    assert!(matches!(parse_commit(&bytes).unwrap_err(), CommitError::Damaged(_)));
    update_checksum(&mut bytes);
    assert_eq!(parse_commit(&bytes).unwrap_err(), CommitError::UnknownVersion { got: 5 });
}

#[test]
fn every_rule_behind_the_checksum_is_checked() {
    // (byte, value): each breaks one rule of a commit that is otherwise valid.
    let broken: &[(usize, u8, &str)] = &[
        (6, 1, "sync marker flag with entries"),
        (6, 2, "unknown flag"),
        (24, 0, "sequence below durable sequence"),
        (32, 77, "durable sequence not below sequence"),
        (48, 200, "length past the last entry"),
        (48, 184, "length before the last entry ends"),
        (52, 1, "one entry too few"),
        (52, 3, "one entry too many"),
        (52, 0, "entries in a sync marker"),
        (64, 0, "entry kind 0"),
        (64, 3, "reserved entry kind 3"),
        (64, 6, "reserved entry kind 6"),
        (64, 13, "entry kind 13"),
        (65, 4, "unknown fragment flag"),
        (66, 1, "reserved byte of entry"),
        (67, 1, "reserved byte of entry"),
        (68, 255, "payload length"),
        (71, 255, "payload length of gigabytes"),
        (64 + 24 + 1, 0, "end offset below base offset"),
        (64 + 56 + 13, 1, "padding of entry"),
        (64 + 56 + 15, 1, "padding of entry"),
        (64 + 56 + 16 + 56, 1, "padding of commit"),
        (BLOCK - 1, 1, "padding of commit"),
    ];
    for (position, value, rule) in broken {
        let mut bytes = sample();
        assert_ne!(bytes[*position], *value, "{rule}");
        bytes[*position] = *value;
        update_checksum(&mut bytes);
        assert!(matches!(parse_commit(&bytes), Err(CommitError::Damaged(_))), "{rule}: {:?}", parse_commit(&bytes));
    }
    let mut first = sample();
    first[24..40].fill(0);
    first[24] = 1;
    update_checksum(&mut first);
    assert!(matches!(parse_commit(&first), Err(CommitError::Damaged(_))), "previous checksum in the first commit");
}

#[test]
fn the_reported_capacity_is_the_largest_payload_that_fits() {
    let mut buf = vec![0; BLOCK];
    let mut writer = CommitWriter::new(&mut buf, fields());
    assert_eq!(writer.capacity(), BLOCK - 64 - 56);
    let payload = vec![1; BLOCK];
    assert_eq!(writer.push(&entry(EntryKind::Data), &[&payload[..writer.capacity() + 1]]), Err(CommitFull));
    assert_eq!(writer.entry_count(), 0);
    let capacity = writer.capacity();
    writer.push(&entry(EntryKind::Data), &[&payload[..capacity]]).unwrap();
    assert_eq!(writer.capacity(), 0);
    assert_eq!(writer.push(&entry(EntryKind::Drop), &[]), Err(CommitFull));
    assert_eq!(writer.finish().0, BLOCK);
    assert_eq!(parse_commit(&buf).unwrap().header().length as usize, BLOCK);
}

#[test]
fn an_entry_without_payload_fits_in_its_header_alone() {
    let mut buf = vec![0; BLOCK];
    let mut writer = CommitWriter::new(&mut buf, fields());
    let payload = vec![1; BLOCK];
    let almost = writer.capacity() - ENTRY_HEADER_BYTES;
    writer.push(&entry(EntryKind::Carry), &[&payload[..almost - 3]]).unwrap();
    assert_eq!(writer.capacity(), 0);
    writer.push(&entry(EntryKind::Drop), &[]).unwrap();
    let (padded_bytes, _) = writer.finish();
    assert_eq!(entries(&parse_commit(&buf[..padded_bytes]).unwrap()).len(), 2);
}

#[test]
fn the_checksum_returned_is_the_one_in_the_header() {
    let mut buf = vec![0; BLOCK];
    let (_, checksum) = CommitWriter::new(&mut buf, fields()).finish();
    assert_eq!(parse_commit(&buf).unwrap().header().checksum, checksum);
}
