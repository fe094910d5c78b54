//! Seeds of the store's files: a commit with every kind of entry, a journal of several commits after its checkpoint,
//! side files, and a metadata log with a snapshot, entries and a sync marker.

use ouzel_protocol::native::Field;
use ouzel_protocol::{BatchBuilder, Codec, Dialect, LeaderEpoch, Offset, PartitionId, SetId, ShardIndex};
use ouzel_storage::AssignmentEpoch;
use ouzel_storage::StoredSet;
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::check::{CheckMap, CheckSlot};
use ouzel_storage::format::checkpoint::{Checkpoint, PartitionCheckpoint, SegmentCheckpoint};
use ouzel_storage::format::commit::{CommitHeaderFields, CommitWriter, EntryHeader, EntryKind};
use ouzel_storage::format::index::{IndexMap, IndexSlot};
use ouzel_storage::format::metadata::{MetadataHeader, MetadataKind, encode_metadata_entry, metadata_padded_bytes};
use ouzel_storage::format::segment_times::SegmentTimes;

use crate::targets::{INCARNATION, SEGMENT};

const JOURNAL_ID: u64 = 0x0102_0304_0506_0708;

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "journal-commit" => vec![commit(7, 0xdead_beef, &every_entry()).0, commit(1, 0, &[]).0],
        "journal" => vec![
            [encoded(&checkpoint(Vec::new())), journal()].concat(),
            [encoded(&checkpoint(vec![partition(1), partition(2)])), commit(1, 0, &after_checkpoint()).0].concat(),
            [encoded(&checkpoint(vec![partition(0)])), vec![0; BLOCK]].concat(),
            [encoded(&checkpoint_with_sets()), commit(1, 0, &set_entries()).0].concat(),
            [encoded(&checkpoint_with_sets()), commit(1, 0, &replicated_direct_write_entries()).0].concat(),
            [encoded(&checkpoint_with_sets()), commit(1, 0, &sparse_entries()).0].concat(),
        ],
        "checkpoint" => vec![
            encoded(&checkpoint(Vec::new())),
            encoded(&checkpoint(vec![partition(1), partition(2), partition(u64::MAX)])),
            encoded(&checkpoint_with_sets()),
        ],
        // The target pads the slot and corrects its CRC.
        "node-state" => vec![[b"OUZLNODE\x01\0\0\0".as_slice(), &[1; 74]].concat()],
        "segment-check" => vec![check_file(&[]), check_file(&[4096, 65_536, 8192])],
        "segment-index" => vec![index_file(0), index_file(5)],
        "metadata-entry" => vec![
            metadata_entry(MetadataKind::Snapshot, 0, 0, b"").0,
            metadata_entry(MetadataKind::Entry, 17, 0xdead_beef, &[7; 100]).0,
            metadata_entry(MetadataKind::SyncMarker, 17, 0xdead_beef, b"").0,
        ],
        "metadata-log" => vec![metadata_log(0, false), metadata_log(2, true), metadata_log(3, false)],
        _ => return None,
    })
}

fn encoded(checkpoint: &Checkpoint) -> Vec<u8> {
    checkpoint.encode().expect("it is small")
}

fn checkpoint(partitions: Vec<PartitionCheckpoint>) -> Checkpoint {
    Checkpoint {
        sets: Default::default(),
        generation: 1,
        journal_id: JOURNAL_ID,
        incarnation: INCARNATION,
        shard: ShardIndex(0),
        replay_sequence: 1,
        replay_previous_checksum: 0,
        replay_file: 1,
        durable_sequence: 0,
        partitions,
    }
}

fn checkpoint_with_sets() -> Checkpoint {
    let set = StoredSet { state: Some(super::peers::state()), entries: [(5, (0, super::peers::entry()))].into() };
    Checkpoint { sets: [(SetId(1), set), (SetId(2), StoredSet::default())].into(), ..checkpoint(vec![partition(2)]) }
}

/// Returns the entries of a replica set: one for its log, the batch that is applied from there, and its state.
fn set_entries() -> Vec<(EntryHeader, Vec<u8>)> {
    let mut origin = Vec::new();
    let mut state = Vec::new();
    ((SetId(1), 6u64), (13usize, stored(20).len())).write(&mut origin);
    super::peers::state().write(&mut state);
    vec![
        (entry(EntryKind::SetEntry, 1, 6, 6, 0), super::peers::entry().body.bytes().to_vec()),
        (EntryHeader { segment_base: Offset(10), ..entry(EntryKind::Applied, 2, 20, 21, 4096) }, origin),
        (entry(EntryKind::SetState, 1, 0, 0, 0), state),
    ]
}

/// Returns a replicated direct write, and the entry that applies its batch.
fn replicated_direct_write_entries() -> Vec<(EntryHeader, Vec<u8>)> {
    let mut batch = stored(20);
    let mut reference = Vec::new();
    let mut origin = Vec::new();
    // The length field makes the batch one block and 12 bytes long.
    batch[8..12].copy_from_slice(&(BLOCK as u32).to_be_bytes());
    ((2u64, 10u64), BLOCK).write(&mut reference);
    reference.extend(batch[..61].iter().chain(&[7; 4 + 12]));
    ((SetId(1), 6u64), (13usize, BLOCK + 12)).write(&mut origin);
    vec![
        (entry(EntryKind::ReplicatedDirectWrite, 1, 6, 6, 0), reference),
        (EntryHeader { segment_base: Offset(10), ..entry(EntryKind::Applied, 2, 20, 21, 4096) }, origin),
    ]
}

/// Returns the same with the reference as a part of a sparse set entry.
fn sparse_entries() -> Vec<(EntryHeader, Vec<u8>)> {
    let mut entries = replicated_direct_write_entries();
    let (header, payload) = &mut entries[0];
    header.kind = EntryKind::SparseSetEntry;
    *payload = [&[1][..], &(payload.len() as u32).to_le_bytes(), payload].concat();
    entries
}

fn partition(id: u64) -> PartitionCheckpoint {
    let segment = |base: u64, bytes| SegmentCheckpoint {
        base_offset: Offset(base),
        generation: 1,
        bytes,
        max_timestamp: 5,
        record_end_offset: Offset(base + 10),
        times: SegmentTimes { oldest_ms: 4, first_append_ms: 6, last_append_ms: 7 },
    };
    PartitionCheckpoint {
        partition: PartitionId(id),
        assignment_epoch: AssignmentEpoch(2),
        leader_epoch: LeaderEpoch(5),
        log_start: Offset(0),
        end_offset: Offset(20),
        replay_from: 1,
        compacted_to: Offset(10),
        delete_horizon_ms: Some(8),
        segments: vec![segment(0, 8192), segment(10, 4096)],
        producers: Vec::new(),
    }
}

fn entry(kind: EntryKind, partition: u64, base: u64, end: u64, position: u64) -> EntryHeader {
    EntryHeader {
        kind,
        first_fragment: true,
        last_fragment: true,
        partition: PartitionId(partition),
        base_offset: Offset(base),
        end_offset: Offset(end),
        segment_base: Offset(0),
        position,
        assignment_epoch: AssignmentEpoch::FIRST,
        leader_epoch: LeaderEpoch(0),
    }
}

fn every_entry() -> Vec<(EntryHeader, Vec<u8>)> {
    [EntryKind::Carry, EntryKind::LogStart, EntryKind::Drop]
        .into_iter()
        .map(|kind| (entry(kind, 1, 0, 0, 0), Vec::new()))
        .chain([(entry(EntryKind::Data, 2, 20, 21, 4096), b"thirteen byte".to_vec())])
        .collect()
}

/// Returns entries for partitions that a checkpoint knows: an append, a direct write, a log start and a drop.
fn after_checkpoint() -> Vec<(EntryHeader, Vec<u8>)> {
    let batch = stored(20);
    let append = EntryHeader { segment_base: Offset(10), ..entry(EntryKind::Data, 2, 20, 21, 4096) };
    let count = 4096 / batch.len() as u64;
    let bytes = batch.len() as u64;
    let mut reference = (count as u32).to_le_bytes().to_vec();
    reference.extend((21..21 + count).flat_map(|offset| stored(offset).into_iter().take(61)));
    reference.resize(reference.len() + 4 + ((count + 1) * bytes % 4096) as usize, 7);
    let direct =
        EntryHeader { segment_base: Offset(10), ..entry(EntryKind::DirectWrite, 2, 21, 21 + count, 4096 + bytes) };
    vec![
        (append, batch),
        (direct, reference),
        (entry(EntryKind::LogStart, 2, 10, 0, 0), Vec::new()),
        (entry(EntryKind::Drop, 1, 0, 0, 0), Vec::new()),
    ]
}

/// Returns the stored bytes of a batch with one record at `offset`.
pub(super) fn stored(offset: u64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(offset as i64, Some(b"key"), Some(b"value"), &[]);
    let mut batch = builder.build().expect("one small record");
    batch[..8].copy_from_slice(&offset.to_be_bytes());
    batch
}

/// Returns commits 1 to 5: appends to two partitions, a batch in two fragments, a log start and a sync marker.
fn journal() -> Vec<u8> {
    let batch = stored(0);
    let bytes = batch.len() as u64;
    let (half, rest) = batch.split_at(40);
    let data = |partition, offset: u64| entry(EntryKind::Data, partition, offset, offset + 1, offset * bytes);
    let fragment = |first, at: u64| EntryHeader {
        first_fragment: first,
        last_fragment: !first,
        position: bytes + at,
        ..data(1, 1)
    };
    let second = stored(1);
    let commits = [
        vec![(data(1, 0), batch.clone()), (data(2, 0), batch.clone())],
        vec![(fragment(true, 0), second[..40].to_vec()), (data(2, 1), second.clone())],
        vec![(fragment(false, half.len() as u64), second[40..].to_vec())],
        vec![(entry(EntryKind::LogStart, 2, 1, 0, 0), Vec::new())],
        vec![],
    ];
    assert_eq!(half.len() + rest.len(), second.len());
    let mut file = Vec::new();
    let mut previous = 0;
    for (sequence, entries) in (1..).zip(commits) {
        let (bytes, checksum) = commit(sequence, previous, &entries);
        previous = checksum;
        file.extend(bytes);
    }
    file
}

fn commit(sequence: u64, previous_checksum: u32, entries: &[(EntryHeader, Vec<u8>)]) -> (Vec<u8>, u32) {
    let mut buf = vec![0; 2 * BLOCK];
    let fields = CommitHeaderFields {
        journal_id: JOURNAL_ID,
        incarnation: INCARNATION,
        sequence,
        durable_sequence: sequence - 1,
        previous_checksum,
        written_at_ms: 1_700_000_000_123,
    };
    let mut writer = CommitWriter::new(&mut buf, fields);
    for (header, payload) in entries {
        writer.push(header, &[payload]).expect("a few small entries fit");
    }
    let (padded, checksum) = writer.finish();
    buf.truncate(padded);
    (buf, checksum)
}

/// Returns the number of valid bytes in the segment, and then its side file.
fn check_file(lengths: &[u32]) -> Vec<u8> {
    let mut map = CheckMap::new(SEGMENT);
    for (length, crc) in lengths.iter().zip(1..) {
        map.push(CheckSlot { position: map.covered_bytes() as u32, length: *length, crc });
    }
    [&(map.covered_bytes() as u32).to_le_bytes()[..], &map.to_bytes()].concat()
}

/// Returns the number of valid bytes in the segment, and then its index.
fn index_file(slots: u64) -> Vec<u8> {
    let mut map = IndexMap::new(SEGMENT);
    for slot in 0..slots {
        let max_timestamp_before = if slot == 0 { i64::MIN } else { slot as i64 };
        map.push(IndexSlot { offset: Offset(1000 + slot), position: slot * 40_000, max_timestamp_before });
    }
    [&1_000_000_u32.to_le_bytes()[..], &map.to_bytes()].concat()
}

fn metadata_entry(kind: MetadataKind, index: u64, previous_checksum: u32, payload: &[u8]) -> (Vec<u8>, u32) {
    let durable_index = if kind == MetadataKind::Entry { index - 1 } else { index };
    let header = MetadataHeader { kind, generation: 1, index, term: 0, previous_checksum, durable_index };
    let mut out = vec![0; metadata_padded_bytes(payload.len())];
    let checksum = encode_metadata_entry(&mut out, &header, payload);
    (out, checksum)
}

fn metadata_log(entries: u64, sync_marker: bool) -> Vec<u8> {
    let (mut file, mut previous) = metadata_entry(MetadataKind::Snapshot, 0, 0, b"");
    for index in 1..=entries {
        let (bytes, checksum) = metadata_entry(MetadataKind::Entry, index, previous, &[index as u8; 100]);
        previous = checksum;
        file.extend(bytes);
    }
    if sync_marker {
        file.extend(metadata_entry(MetadataKind::SyncMarker, entries, previous, b"").0);
    }
    file
}
