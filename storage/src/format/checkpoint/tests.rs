//! The checkpoint's bytes: round trip, every flipped bit, every truncation, golden bytes.

use ouzel_protocol::peer::{LogEntry, Members, Payload, ReplicaState, Write};
use ouzel_protocol::{ReplicaId, SetId};

use super::super::testing::for_every_flipped_bit;
use super::super::{BLOCK, FormatError};
use super::*;

const GOLDEN: &[u8] = include_bytes!("../../../tests/golden/checkpoint-v4.bin");

fn segment(base: u64) -> SegmentCheckpoint {
    SegmentCheckpoint {
        base_offset: Offset(base),
        generation: 3,
        bytes: 8192,
        max_timestamp: -5,
        record_end_offset: Offset(base + 10),
        times: SegmentTimes { oldest_ms: 6, first_append_ms: 7, last_append_ms: 8 },
    }
}

fn sample() -> Checkpoint {
    Checkpoint {
        sets: Default::default(),
        generation: 12,
        journal_id: 0x0102_0304_0506_0708,
        incarnation: Incarnation(9),
        shard: ShardIndex(3),
        replay_sequence: 100,
        replay_previous_checksum: 0xdead_beef,
        replay_file: 7,
        durable_sequence: 120,
        partitions: vec![
            PartitionCheckpoint {
                partition: PartitionId(1),
                assignment_epoch: AssignmentEpoch(2),
                leader_epoch: LeaderEpoch(5),
                log_start: Offset(10),
                end_offset: Offset(40),
                replay_from: 99,
                compacted_to: Offset(30),
                delete_horizon_ms: Some(9),
                segments: vec![segment(10), segment(30)],
                producers: b"producers".to_vec(),
            },
            PartitionCheckpoint {
                partition: PartitionId(0x1_0000_0002),
                assignment_epoch: AssignmentEpoch::FIRST,
                leader_epoch: LeaderEpoch(0),
                log_start: Offset(0),
                end_offset: Offset(0),
                replay_from: 1,
                compacted_to: Offset(0),
                delete_horizon_ms: None,
                segments: Vec::new(),
                producers: Vec::new(),
            },
        ],
    }
}

/// Recomputes the checksum, so that the test reaches the rules that are checked after it.
fn reseal(bytes: &mut [u8]) {
    let checksum = checksum_with_hole(bytes, CHECKSUM_AT).unwrap();
    bytes[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());
}

#[test]
fn a_checkpoint_reads_back_as_it_was_written() {
    let bytes = sample().encode().unwrap();
    assert_eq!(Checkpoint::padded_bytes(&bytes[..CHECKPOINT_HEADER_BYTES]).unwrap(), bytes.len());
    assert_eq!(Checkpoint::decode(&bytes).unwrap(), sample());

    let mut large = sample();
    large.partitions = (0..300)
        .map(|id| PartitionCheckpoint { partition: PartitionId(id), ..sample().partitions[0].clone() })
        .collect();
    let bytes = large.encode().unwrap();
    assert!(bytes.len() > 8 * BLOCK && bytes.len().is_multiple_of(BLOCK));
    assert_eq!(Checkpoint::decode(&bytes).unwrap(), large);
}

#[test]
fn older_longer_content_behind_a_checkpoint_is_ignored() {
    let mut bytes = sample().encode().unwrap();
    bytes.extend_from_slice(&[0xff; BLOCK]);
    assert_eq!(Checkpoint::decode(&bytes).unwrap(), sample());
}

#[test]
fn partitions_are_written_in_order_of_their_ids() {
    let mut reversed = sample();
    reversed.partitions.reverse();
    assert_eq!(reversed.encode().unwrap(), sample().encode().unwrap());
}

#[test]
fn the_bytes_of_version_4_are_the_golden_ones() {
    assert_eq!(sample().encode().unwrap(), GOLDEN);
}

#[test]
fn version_5_has_replica_sets_behind_the_partitions() {
    let mut checkpoint = Checkpoint { partitions: Vec::new(), ..sample() };
    let members = Members { voters: vec![ReplicaId(9)], learners: Vec::new() };
    let state =
        ReplicaState { term: 3, vote: None, commit: 5, applied: 4, applied_term: 2, members, ..Default::default() };
    let set = checkpoint.sets.entry(SetId(7)).or_default();
    set.apply(Write::State { state, is_snapshot: false }, 0);
    set.apply(
        Write::Entry { index: 5, entry: LogEntry { term: 3, is_membership: false, body: Payload::new("ab") } },
        0,
    );
    let golden = b"\x01\0\0\0\x07\0\0\0\x01\x03\0\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\
        \x01\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x05\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\0\x02\0\0\0ab";
    let bytes = checkpoint.encode().unwrap();
    assert_eq!((bytes[4], &bytes[CHECKPOINT_HEADER_BYTES..][..golden.len()]), (5, &golden[..]));
    assert_eq!(Checkpoint::decode(&bytes).unwrap(), checkpoint);
    checkpoint.partitions = sample().partitions;
    let state = ReplicaState { recovery: Some(Default::default()), ..Default::default() };
    checkpoint.sets.entry(SetId(0)).or_default().apply(Write::State { state, is_snapshot: false }, 0);
    let state = ReplicaState { may_owe_entries: true, ..Default::default() };
    checkpoint.sets.entry(SetId(1)).or_default().apply(Write::State { state, is_snapshot: false }, 0);
    assert_eq!(Checkpoint::decode(&checkpoint.encode().unwrap()).unwrap(), checkpoint);
}

#[test]
fn every_flipped_bit_of_a_checkpoint_is_detected() {
    for_every_flipped_bit(&sample().encode().unwrap(), |position, copy| {
        assert!(Checkpoint::decode(copy).is_err(), "flipped bit at byte {position} was not detected");
    });
}

#[test]
fn every_truncated_checkpoint_is_refused() {
    let bytes = sample().encode().unwrap();
    for cut in 0..bytes.len() {
        assert!(Checkpoint::decode(&bytes[..cut]).is_err(), "{cut}");
    }
    assert!(Checkpoint::decode(&[0; BLOCK]).is_err());
}

#[test]
fn every_rule_behind_the_checksum_is_checked() {
    let first = CHECKPOINT_HEADER_BYTES;
    let second = first + PARTITION_BYTES + 2 * SEGMENT_BYTES + 16;
    // (byte, value): each breaks one rule of a checkpoint that is otherwise sealed correctly.
    let broken: &[(usize, u8, &str)] = &[
        (4, 2, "older version"),
        (4, 6, "unknown version"),
        (4, 5, "missing replica sets"),
        (68, 1, "reserved bytes"),
        (56, 1, "a partition too few"),
        (56, 3, "a partition too many"),
        (59, 0xff, "billions of partitions"),
        (60, 0, "length inside a partition"),
        (first + 43, 0xff, "billions of segments"),
        (first + 47, 0xff, "gigabytes of producers"),
        (first + PARTITION_BYTES, 31, "order of segments"),
        (second + 4, 0, "order of partitions"),
        (second - 1, 1, "padding of producers"),
        (BLOCK - 1, 1, "padding of the slot"),
    ];
    for (position, value, rule) in broken {
        let mut bytes = sample().encode().unwrap();
        assert_ne!(bytes[*position], *value, "{rule}");
        bytes[*position] = *value;
        if *rule == "order of partitions" {
            bytes[second] = 1;
        }
        reseal(&mut bytes);
        assert!(Checkpoint::decode(&bytes).is_err(), "{rule}");
    }
}

#[test]
fn an_error_has_the_expected_and_the_found_value() {
    let mut bytes = sample().encode().unwrap();
    bytes[4] = 6;
    reseal(&mut bytes);
    let expected = FormatError { what: "version of checkpoint", expected: 4, got: 6 };
    assert_eq!(Checkpoint::decode(&bytes).unwrap_err(), expected);
    assert_eq!(expected.to_string(), "version of checkpoint: expected 0x4, got 0x6");
}

#[test]
#[should_panic(expected = "stands twice")]
fn a_partition_that_occurs_twice_is_a_bug_of_the_writer() {
    let mut twice = sample();
    twice.partitions[1].partition = twice.partitions[0].partition;
    let _ = twice.encode();
}
