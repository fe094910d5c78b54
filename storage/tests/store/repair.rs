//! Tests of the repair of a replicated partition: each kind of damage to each segment, with a power cut at any moment.
//! A list of batches stands for the other replicas.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    BatchHeader, Codec, Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex, batches, parse_header,
};
use ouzel_runtime::sim::{Fault, OpClass, SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{OpenMode, Shard};
use ouzel_storage::{
    AssignedIds, CommittedStart, Compaction, PartitionConfig, ProvenRange, RepairOutcome, StorageError, Store,
    StoreConfig, recover,
};

const KIB: usize = 1024;
const DATA: &str = "/data";
const DIRECTORY: &str = "/data/partitions/0000000000000000";
const ID: PartitionId = PartitionId(0);
/// Batches before the damage, and after a crash that follows them. The last segment has some of each.
const OLD_COUNT: u64 = 230;
const ALL_COUNT: u64 = 320;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Bit,
    Block,
    Short,
    Missing,
    MissingSideFile,
    MissingDirectory,
}

fn config() -> StoreConfig {
    let sizes = StoreConfig::for_shard(8 << 20, 32 << 20);
    StoreConfig { direct_write_bytes_min: usize::MAX, commits_in_flight: Some(1), ..sizes }
}

fn partition_config() -> PartitionConfig {
    PartitionConfig { segment_bytes: 100 * KIB as u64, is_repairable: true, ..PartitionConfig::default() }
}

/// Returns the batch at an offset as every replica stores it. Every second record has the same key.
fn batch(offset: u64) -> Vec<u8> {
    batch_with_time(offset, 1_000 + offset as i64)
}

fn batch_with_time(offset: u64, timestamp: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    let key = if offset.is_multiple_of(2) { offset } else { u64::MAX };
    builder.push(timestamp, Some(&key.to_le_bytes()), Some(&[offset as u8 | 1; KIB]), &[]);
    let mut batch = builder.build().expect("a small batch");
    let header = parse_header(&batch).expect("own batch");
    let header = BatchHeader { base_offset: Offset(offset), leader_epoch: LeaderEpoch(1), ..header }.to_bytes();
    batch[..header.len()].copy_from_slice(&header);
    batch
}

async fn copy(offsets: Range<Offset>) -> Option<ProvenRange> {
    let end = offsets.end.min(Offset(offsets.start.0 + 20));
    Some(ProvenRange { batches: (offsets.start.0..end.0).flat_map(batch).collect(), end })
}

fn run<T>(disk: &SimDisk, main: impl AsyncFnOnce(&Shard) -> T) -> Option<T> {
    match run_sim(7, disk.clone(), |shard| async move { main(&shard).await }) {
        SimOutcome::Done(value) => Some(value),
        SimOutcome::PowerCut => None,
        _ => panic!("the run ends"),
    }
}

/// Starts the store for the `number`th time.
async fn start(shard: &Shard, number: u64) -> Store {
    let committed = (number > 1).then(|| CommittedStart { incarnation: Incarnation(number - 1), shards: 1 });
    let live = BTreeMap::from([(ID, partition_config())]);
    let recovered =
        recover(shard, Path::new(DATA), &config(), committed, &live, AssignedIds { next: PartitionId(1) }).await;
    let partitions = recovered.expect("damage ends no start").partitions.into_values();
    let partitions: Vec<_> = partitions.map(|found| (found, partition_config())).collect();
    let store = Store::create(shard, Path::new(DATA), ShardIndex(0), Incarnation(number), number, config(), partitions);
    let store = store.await.expect("created");
    store.begin();
    store
}

async fn apply(shard: &Shard, store: &Store, offsets: Range<u64>) {
    for batch in offsets.map(batch) {
        store.apply(ID, &parse_header(&batch).expect("own batch"), &batch, None).await.expect("applied");
    }
    shard.sleep(Duration::from_secs(1)).await;
}

/// Returns a disk after two starts. Its journal has batches that replay must write behind those of the last segment.
fn sound_disk() -> SimDisk {
    let disk = SimDisk::new(1);
    run(&disk, async |shard| {
        let store = start(shard, 1).await;
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        apply(shard, &store, 0..OLD_COUNT).await;
        store.close().await.expect("closed");
    });
    run(&disk, async |shard| apply(shard, &start(shard, 2).await, OLD_COUNT..ALL_COUNT).await);
    disk
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.read_dir(Path::new(DIRECTORY)).expect("the directory exists").into_iter();
    names.filter(|name| name.ends_with(".segment")).map(|name| Path::new(DIRECTORY).join(name)).collect()
}

async fn inflict(shard: &Shard, disk: &SimDisk, damage: Damage, segment: &Path) {
    let fs = shard.fs();
    let done = match damage {
        Damage::Bit => disk.corrupt(segment, 9_000, 4),
        Damage::Block => {
            let bytes = disk.read_file(segment).expect("the file exists");
            (8 * KIB..12 * KIB).try_for_each(|at| disk.corrupt(segment, at as u64, bytes[at]))
        }
        Damage::Short => fs.open(segment, OpenMode::ReadWrite).await.expect("the file exists").truncate(9_000).await,
        Damage::Missing => fs.remove_file(segment).await,
        Damage::MissingSideFile => fs.remove_file(&segment.with_extension("check")).await,
        Damage::MissingDirectory => fs.remove_dir_all(Path::new(DIRECTORY)).await,
    };
    done.expect("the damage is possible");
}

async fn scrub(store: &Store) {
    let mut from = Offset::ZERO;
    while let Some(next) = store.scrub(ID, from, 64 * KIB).await.expect("damage ends no scrub") {
        from = next;
    }
}

/// Repairs all known damage. Returns the bytes that were copied.
async fn repair(store: &Store) -> u64 {
    let mut copied = 0;
    for damage in store.damaged_ranges() {
        let outcome = store.repair(&damage, copy).await.expect("the disk works");
        let RepairOutcome::Repaired { copied_bytes } = outcome else { panic!("{damage:?}: {outcome:?}") };
        copied += copied_bytes;
    }
    assert_eq!(store.damaged_ranges(), []);
    copied
}

/// Returns the offsets of all batches, after it has compared their bytes.
async fn offsets(store: &Store) -> Vec<u64> {
    let end = store.end_offset(ID).expect("open");
    let mut from = store.log_start(ID).expect("open");
    let mut found = Vec::new();
    while from < end {
        let proven = store.read_proven(ID, from..end, 64 * KIB, true).await.expect("no damage is left");
        for (header, bytes) in batches(&proven.batches).flatten() {
            assert!(bytes == batch(header.base_offset.0), "offset {}", header.base_offset);
            found.push(header.base_offset.0);
        }
        from = proven.end;
    }
    found
}

#[test]
fn the_missing_file_of_an_only_replica_is_listed_as_damage() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        let store = start(shard, 3).await;
        store.set_config(ID, PartitionConfig { is_repairable: false, ..partition_config() }).expect("open");
        inflict(shard, &disk, Damage::Missing, &segments(&disk)[0]).await;
        assert!(store.scrub(ID, Offset::ZERO, 64 * KIB).await.is_err());
        assert_eq!(store.damaged_ranges().len(), 1);
    });
}

#[test]
fn every_kind_of_damage_to_a_sealed_or_an_active_segment_is_repaired_for_good() {
    use Damage::*;
    let sound = sound_disk();
    for damage in [Bit, Block, Short, Missing, MissingSideFile, MissingDirectory] {
        for segment in &segments(&sound)[..3] {
            let disk = sound.snapshot();
            run(&disk, async |shard| {
                inflict(shard, &disk, damage, segment).await;
                let store = start(shard, 3).await;
                shard.sleep(Duration::from_secs(1)).await;
                // The start finds missing bytes without a read.
                assert_eq!(store.damaged_ranges().is_empty(), [Bit, Block].contains(&damage), "{damage:?} {segment:?}");
                scrub(&store).await;
                let copied = repair(&store).await;
                let expected = match damage {
                    MissingSideFile => 0..1,
                    Bit | Block => 1..6 * KIB as u64,
                    _ => 1..u64::MAX,
                };
                assert!(expected.contains(&copied), "{damage:?} in {segment:?}: {copied} bytes were copied");
                apply(shard, &store, ALL_COUNT..ALL_COUNT + 5).await;
            });
            disk.cut_power();
            let found = run(&disk, async |shard| offsets(&start(shard, 4).await).await).expect("no power cut");
            assert!(found.into_iter().eq(0..ALL_COUNT + 5), "{damage:?} in {segment:?}");
        }
    }
}

/// Such a file comes from the wrong partition of a backup. Its index is built anew, and must take further batches.
#[test]
fn an_active_segment_with_foreign_batches_from_a_later_time_ends_no_start() {
    const COUNT: u64 = 70;
    let disk = SimDisk::new(1);
    run(&disk, async |shard| {
        let store = start(shard, 1).await;
        apply(shard, &store, 0..COUNT).await;
        store.close().await.expect("closed");
    });
    run(&disk, async |shard| {
        let segment = &segments(&disk)[0];
        let bytes = disk.read_file(segment).expect("the file exists");
        let foreign = (0..COUNT).flat_map(|offset| batch_with_time(offset, 1_000_000));
        for (at, (new, old)) in foreign.zip(bytes).enumerate() {
            disk.corrupt(segment, at as u64, new ^ old).expect("the file exists");
        }
        for side in ["check", "index"] {
            _ = shard.fs().remove_file(&segment.with_extension(side)).await;
        }
        let store = start(shard, 2).await;
        apply(shard, &store, COUNT..2 * COUNT).await;
        store.close().await.expect("closed");
    });
}

#[test]
fn a_power_cut_at_any_moment_of_a_repair_loses_nothing() {
    let sound = sound_disk();
    for events in 1.. {
        let disk = sound.snapshot();
        disk.reseed(events);
        let has_ended = run(&disk, async |shard| {
            let store = start(shard, 3).await;
            inflict(shard, &disk, Damage::Bit, segments(&disk).last().expect("the active segment")).await;
            scrub(&store).await;
            apply(shard, &store, ALL_COUNT..ALL_COUNT + 5).await;
            disk.cut_power_after(events);
            assert!(repair(&store).await > 0);
            disk.spare();
        });
        let found = run(&disk, async |shard| {
            let store = start(shard, 4).await;
            scrub(&store).await;
            repair(&store).await;
            offsets(&store).await
        });
        assert!(found.expect("no power cut").into_iter().eq(0..ALL_COUNT + 5), "after {events} events");
        if has_ended.is_some() {
            return assert!(events > 10, "a repair takes more than {events} events");
        }
    }
}

#[test]
fn a_running_store_survives_the_loss_of_its_directory_and_an_unreadable_block() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        let store = start(shard, 3).await;
        scrub(&store).await;
        inflict(shard, &disk, Damage::MissingDirectory, Path::new("")).await;
        apply(shard, &store, ALL_COUNT..2 * ALL_COUNT).await;
        store.check_files(ID).await.expect("checked");
        assert_eq!(repair(&store).await, 0, "the open files have all records");

        scrub(&store).await;
        disk.fail_nth(OpClass::Read, 1, Fault::Eio);
        let read = store.read_proven(ID, Offset(5)..Offset(6), KIB, true).await;
        assert!(read.is_ok() || !store.damaged_ranges().is_empty(), "{read:?}");
        repair(&store).await;
        store.close().await.expect("closed");
    });
    let found = run(&disk, async |shard| offsets(&start(shard, 4).await).await).expect("no power cut");
    assert!(found.into_iter().eq(0..2 * ALL_COUNT));
}

#[test]
fn a_check_of_the_files_mends_the_side_file_of_an_open_segment() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        let store = start(shard, 3).await;
        scrub(&store).await;
        disk.corrupt(&segments(&disk)[0].with_extension("check"), 20, 4).expect("the file exists");
        store.check_files(ID).await.expect("checked");
        store.close().await.expect("closed");
    });
    run(&disk, async |shard| {
        let store = start(shard, 4).await;
        scrub(&store).await;
        assert_eq!(store.damaged_ranges(), []);
    });
}

#[test]
fn the_witness_keeps_damage_until_a_repair_a_deletion_or_a_restored_file_ends_it() {
    let damaged = sound_disk();
    for number in 3..=5 {
        run(&damaged, async |shard| {
            let store = start(shard, number).await;
            if number == 3 {
                inflict(shard, &damaged, Damage::Bit, &segments(&damaged)[0]).await;
                scrub(&store).await;
            }
            assert_eq!(store.damaged_ranges()[0].offsets, Offset(8)..Offset(9));
            // The power fails at once in the start between the others.
            shard.sleep(Duration::from_secs(number % 2)).await;
        });
        damaged.cut_power();
    }

    for remedy in ["repair", "deletion", "restored file"] {
        let disk = damaged.snapshot();
        run(&disk, async |shard| {
            if remedy == "restored file" {
                inflict(shard, &disk, Damage::Bit, &segments(&disk)[0]).await;
            }
            let store = start(shard, 6).await;
            assert_eq!(store.damaged_ranges().len(), 1);
            match remedy {
                "repair" => _ = repair(&store).await,
                "deletion" => _ = store.advance_log_start(ID, Offset(9)).await.expect("deleted"),
                _ => {}
            }
            shard.sleep(Duration::from_secs(1)).await;
            assert_eq!(store.damaged_ranges(), [], "{remedy}");
        });
        disk.cut_power();
        run(&disk, async |shard| assert_eq!(start(shard, 7).await.damaged_ranges(), [], "{remedy}"));
    }
}

#[test]
fn the_scrub_reads_the_files_of_batches_that_the_cache_has_too() {
    let disk = SimDisk::new(1);
    run(&disk, async |shard| {
        let store = start(shard, 1).await;
        // The journal wraps, so the first segments are synced.
        for round in 0..10 {
            apply(shard, &store, round * 1_000..(round + 1) * 1_000).await;
        }
        assert!(!store.plan_read(ID, Offset(8), KIB, true).expect("the offset exists").needs_disk());
        inflict(shard, &disk, Damage::Bit, &segments(&disk)[0]).await;
        scrub(&store).await;
        assert_eq!(store.damaged_ranges().len(), 1);
    });
}

#[test]
fn a_repair_without_a_copy_changes_nothing_and_lookups_wait_for_it() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        inflict(shard, &disk, Damage::Bit, &segments(&disk)[0]).await;
        let store = start(shard, 3).await;
        let before = segments(&disk);
        assert!(matches!(store.offset_for_timestamp(ID, 1_008).await, Err(StorageError::AwaitsRepair { .. })));
        assert!(matches!(store.header_at(ID, Offset(8)).await, Err(StorageError::AwaitsRepair { .. })));
        let outcome = store.repair(&store.damaged_ranges()[0], async |_| None).await.expect("the disk works");
        assert_eq!((outcome, segments(&disk)), (RepairOutcome::Lacking(Offset(8)..Offset(9)), before));
        assert_eq!(store.damaged_ranges()[0].lacking, Some(Offset(8)..Offset(9)));

        store.advance_log_start(ID, Offset(9)).await.expect("deleted");
        repair(&store).await;
        assert_eq!(store.offset_for_timestamp(ID, 1_010).await.expect("found"), Some((Offset(10), 1_010)));
    });
}

#[test]
fn distrusted_batches_are_not_sent_and_are_replaced() {
    run(&sound_disk(), async |shard| {
        let store = start(shard, 3).await;
        store.distrust(ID, Offset(85)..Offset(100)).expect("open");
        let read = async |from| store.read_proven(ID, Offset(from)..Offset(200), 64 * KIB, true).await;
        assert_eq!(read(80).await.expect("sound").end, Offset(85));
        assert!(read(99).await.is_err() && read(100).await.is_ok());
        assert_eq!(repair(&store).await, 15 * batch(0).len() as u64);
        assert!(offsets(&store).await.into_iter().eq(0..ALL_COUNT));
    });
}

#[test]
fn old_values_from_a_replica_that_has_compacted_less_are_compacted_again() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        let store = start(shard, 3).await;
        store.compact(ID, Compaction::EAGER).await.expect("compacted");
        store.remove_replaced().await.expect("removed");
        let compacted = offsets(&store).await;
        for damage in [Damage::Block, Damage::Short] {
            inflict(shard, &disk, damage, &segments(&disk)[0]).await;
            scrub(&store).await;
            assert!(repair(&store).await > 0 && offsets(&store).await.len() > compacted.len(), "{damage:?}");
            store.compact(ID, Compaction::EAGER).await.expect("compacted");
            store.remove_replaced().await.expect("removed");
            assert_eq!(offsets(&store).await, compacted, "{damage:?}");
        }
    });
}

#[test]
fn damage_that_stops_a_compaction_is_repaired() {
    let disk = sound_disk();
    run(&disk, async |shard| {
        let store = start(shard, 3).await;
        inflict(shard, &disk, Damage::Bit, &segments(&disk)[1]).await;
        assert!(store.compact(ID, Compaction::EAGER).await.is_err_and(|error| error.is_damage()));
        assert!(repair(&store).await > 0);
        assert!(store.compact(ID, Compaction::EAGER).await.expect("compacted").records_removed > 0);
    });
}
