//! Entries that share a commit, built by hand, because a random run produces them too rarely.

use std::collections::BTreeMap;
use std::path::Path;

use ouzel_protocol::{BatchHeader, Durability, Incarnation, LeaderEpoch, ShardIndex};
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

use super::*;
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
        ownership_epoch: 0,
        leader_epoch: LeaderEpoch(0),
    }
}

/// Returns a checkpoint from which replay begins at commit [`SEQUENCE`].
fn checkpoint() -> Checkpoint {
    let partition = PartitionCheckpoint {
        partition: PARTITION,
        ownership_epoch: 0,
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

/// Replays one commit with these entries and their payloads. `last_drop` is the commit of the partition's last drop.
fn replay(entries: &[(EntryHeader, &[&[u8]])], last_drop: u64, gap: Option<u64>) -> ReplayedJournal {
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
        is_replicated: false,
    };
    let live = BTreeMap::from([(PARTITION, config)]);
    let last_drops = BTreeMap::from([(PARTITION, last_drop)]);
    let outcome = run_sim(1, SimDisk::new(1), |shard| async move {
        let assigned = AssignedIds { next: PartitionId(2) };
        let data_dir = Path::new("/data");
        let store = StoreConfig::default();
        let mut replay = Replay::new(&shard, data_dir, &store, &checkpoint(), &live, assigned, &last_drops)?;
        gap.into_iter().for_each(|gap| replay.note_gap(gap));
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
    let partitions = replay(&entries, SEQUENCE, None).partitions;
    let [found] = partitions.as_slice() else { panic!("{partitions:?}") };
    assert_eq!((found.end_offset, found.tail.len()), (Offset(0), 0));
}

#[test]
fn a_carry_after_a_gap_restores_the_lost_batches_and_their_producers() {
    let batch = BatchHeader::placeholder(Offset(0), Offset(7), LeaderEpoch(0));
    let batch = BatchHeader { producer_id: 1, producer_epoch: 0, base_sequence: 0, ..batch };
    let carried = [&carried_prefix(0)[..], &batch.to_bytes()];
    let replayed = replay(&[(entry(EntryKind::Carry, 7, 0, 0), &carried)], 0, Some(SEQUENCE - 1));
    let [found] = replayed.partitions.as_slice() else { panic!("{:?}", replayed.partitions) };
    assert_eq!((found.end_offset, found.producers.end_offset()), (Offset(7), Offset(7)));
    assert_eq!(replayed.lost, []);
}
