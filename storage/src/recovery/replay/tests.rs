//! Tests of entries that share a commit. They are built by hand, because random runs rarely produce them.

use std::collections::BTreeMap;
use std::path::Path;

use ouzel_protocol::{BatchHeader, Durability, Incarnation, LeaderEpoch, Offset, ShardIndex};
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

use super::*;
use crate::config::BLOCK;
use crate::format::assignment_epoch::AssignmentEpoch;
use crate::format::checkpoint::PartitionCheckpoint;
use crate::format::commit::{CommitHeaderFields, CommitWriter, carried_prefix};

const PARTITION: PartitionId = PartitionId(1);
const SEQUENCE: u64 = 5;

fn entry(kind: EntryKind, end_offset: u64, segment_base: u64, position: u64) -> EntryHeader {
    EntryHeader {
        kind,
        first_fragment: true,
        last_fragment: true,
        partition: PARTITION,
        base_offset: Offset(end_offset),
        end_offset: Offset(end_offset),
        segment_base: Offset(segment_base),
        position,
        assignment_epoch: AssignmentEpoch::FIRST,
        leader_epoch: LeaderEpoch(0),
    }
}

/// Returns a checkpoint from which replay begins at commit [`SEQUENCE`].
fn checkpoint() -> Checkpoint {
    let partition = PartitionCheckpoint {
        partition: PARTITION,
        assignment_epoch: AssignmentEpoch::FIRST,
        leader_epoch: LeaderEpoch(0),
        log_start: Offset(0),
        end_offset: Offset(0),
        replay_from: SEQUENCE,
        compacted_to: Offset(0),
        delete_horizon_ms: None,
        segments: Vec::new(),
        producers: Vec::new(),
    };
    Checkpoint {
        sets: Default::default(),
        generation: 1,
        journal_id: 1,
        incarnation: Incarnation(1),
        shard: ShardIndex(0),
        replay_sequence: SEQUENCE,
        replay_previous_checksum: 1,
        replay_file: 1,
        durable_sequence: SEQUENCE,
        partitions: vec![partition],
    }
}

/// Replays one commit with these entries and their payloads.
fn replay(entries: &[(EntryHeader, &[&[u8]])], gap: Option<u64>) -> ReplayedJournal {
    let mut bytes = vec![0; BLOCK];
    let fields = CommitHeaderFields {
        journal_id: 1,
        incarnation: Incarnation(1),
        sequence: SEQUENCE,
        durable_sequence: SEQUENCE - 1,
        previous_checksum: 1,
        written_at_ms: 0,
    };
    let mut writer = CommitWriter::new(&mut bytes, fields);
    for (header, payload) in entries {
        writer.push(header, payload).expect("fits");
    }
    writer.finish();

    let config = PartitionConfig {
        durability: Durability::Disk,
        flush_interval_ms: 5,
        segment_bytes: 1024 * 1024,
        batch_bytes_max: 1024 * 1024,
        is_repairable: false,
    };
    let live = BTreeMap::from([(PARTITION, config)]);
    let drops = entries.iter().filter(|(header, _)| header.kind == EntryKind::Drop);
    let drops: Vec<_> = drops.map(|_| (SEQUENCE, PARTITION)).collect();

    let outcome = run_sim(1, SimDisk::new(1), |shard| async move {
        let assigned = AssignedIds { next: PartitionId(2) };
        let data_dir = Path::new("/data");
        let store = StoreConfig::default();
        let mut replay = Replay::new(&shard, data_dir, &store, &checkpoint(), &live, assigned, &drops)?;
        if let Some(gap) = gap {
            replay.note_gap(gap);
        }
        let commit = CommitRef::new(0, 0, &parse_commit(&bytes).expect("whole"));
        replay.apply_commit(&bytes, &commit, Path::new("/data/journal")).await.expect("applied");
        Ok::<_, FormatError>(replay.finish(crate::LossPolicy::Refuse).await.expect("finished"))
    });
    let SimOutcome::Done(Ok(replayed)) = outcome else { panic!("the run ends well") };
    replayed
}

#[test]
fn a_drop_also_removes_a_carry_before_it_in_the_same_commit() {
    let carried = [&carried_prefix(0)[..], &[1; 100]];
    let entries = [(entry(EntryKind::Carry, 70, 50, 4096), &carried[..]), (entry(EntryKind::Drop, 0, 0, 0), &[])];
    let partitions = replay(&entries, None).partitions;
    let [found] = partitions.as_slice() else { panic!("{partitions:?}") };
    assert_eq!((found.end_offset, found.tail.len()), (Offset(0), 0));
}

#[test]
fn a_later_assignment_has_nothing_of_an_earlier_one_whose_drop_is_lost() {
    let carried = [&carried_prefix(0)[..], &BatchHeader::placeholder(Offset(0), Offset(7), LeaderEpoch(0)).to_bytes()];
    let begun = EntryHeader { assignment_epoch: AssignmentEpoch(0x100), ..entry(EntryKind::LogStart, 0, 0, 0) };
    let partitions = replay(&[(entry(EntryKind::Carry, 7, 0, 0), &carried[..]), (begun, &[])], None).partitions;
    assert_eq!(
        partitions,
        [RecoveredPartition { assignment_epoch: begun.assignment_epoch, ..RecoveredPartition::empty(PARTITION) }]
    );
}

#[test]
fn a_carry_after_a_gap_restores_the_lost_batches_and_their_producers() {
    let batch = BatchHeader::placeholder(Offset(0), Offset(7), LeaderEpoch(0));
    let batch = BatchHeader { producer_id: 1, producer_epoch: 0, base_sequence: 0, ..batch };
    let carried = [&carried_prefix(0)[..], &batch.to_bytes()];
    let replayed = replay(&[(entry(EntryKind::Carry, 7, 0, 0), &carried)], Some(SEQUENCE - 1));
    let [found] = replayed.partitions.as_slice() else { panic!("{:?}", replayed.partitions) };
    assert_eq!((found.end_offset, found.producers.end_offset()), (Offset(7), Offset(7)));
    assert_eq!(replayed.lost, []);
}
