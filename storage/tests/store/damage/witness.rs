//! The witness of a journal: the commits that it proves, its cost, and its own loss.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_protocol::batch::parse_header;
use ouzel_protocol::{Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::SimDisk;
use ouzel_storage::format::witness::{FILE_BYTES, FILE_NAME, Witness};
use ouzel_storage::{StorageError, Store, StoreConfig};

use super::fixture::{batch, files, partition_config, recovered, run};
use super::losses::zero;
use super::{BLOCK, DATA, JOURNAL, start_with_losses};

const ID: PartitionId = PartitionId(0);
/// The commits of a fixture. Each takes one block, and has two records.
const COMMITS: usize = 50;
/// The time after each commit, which is too short for a quiet journal.
const PAUSE: Duration = Duration::from_millis(50);
const IDLE: Duration = Duration::from_millis(200);

/// Writes the commits, runs `then`, and cuts the power.
fn fixture(then: impl AsyncFnOnce(&Shard, &Store, &SimDisk)) -> SimDisk {
    let disk = SimDisk::new(1);
    run(&disk, async |shard| {
        let config = StoreConfig::for_shard(8 << 20, 32 << 20);
        let store = Store::create(shard, Path::new(DATA), ShardIndex(0), Incarnation(1), 7, config, Vec::new());
        let store = store.await.expect("created");
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        store.begin();
        store.open_partition(ID, partition_config());
        for batch in (0..COMMITS as u32).map(|sequence| batch(1, sequence, 10)) {
            let permit = store.reserve(batch.len()).await.expect("reserved");
            let header = parse_header(&batch).expect("own batch");
            store.append(permit, ID, LeaderEpoch(1), &header, &batch).expect("appended").ack.await.expect("durable");
            shard.sleep(PAUSE).await;
        }
        then(shard, &store, &disk).await;
    });
    disk.cut_power();
    disk
}

fn idle_fixture() -> SimDisk {
    fixture(async |shard, _, _| shard.sleep(IDLE).await)
}

fn file(name: &str) -> PathBuf {
    Path::new(JOURNAL).join(name)
}

/// Returns the journal file with the commits.
fn used_file(disk: &SimDisk) -> PathBuf {
    let is_used = |path: &PathBuf| disk.read_file(path).expect("there").starts_with(b"OZJC");
    files(disk).into_iter().find(is_used).expect("a commit was written")
}

fn witness(disk: &SimDisk) -> Witness {
    Witness::decode(&disk.read_file(&file(FILE_NAME)).expect("there"), None).0.expect("a valid slot")
}

/// Zeroes the commits behind the first `kept`, and expects a refusal that names the place.
fn assert_refused_without_the_end(disk: &SimDisk, kept: usize) {
    let journal = used_file(disk);
    zero(disk, &journal, kept * BLOCK..(COMMITS + 1) * BLOCK);
    let Err(StorageError::Corrupt { path, position, .. }) = run(disk, recovered) else { panic!("no refusal") };
    assert_eq!(position as usize, kept * BLOCK);
    // Without any commit, nothing shows which file was in use.
    assert!(path == journal || kept == 0, "{path:?}");
}

#[test]
fn a_lost_end_of_a_quiet_journal_is_refused_until_the_loss_is_accepted() {
    for kept in [0, COMMITS - 10, COMMITS - 1] {
        let disk = idle_fixture();
        assert_refused_without_the_end(&disk, kept);
        let (_, report) = run(&disk, start_with_losses).expect("the loss is accepted");
        assert!(report.lost.iter().any(|lost| (lost.partition, lost.from) == (ID, Offset(2 * kept as u64))));
    }
}

#[test]
fn a_busy_journal_is_witnessed_once_a_second() {
    let disk = fixture(async |_, _, _| {});
    assert!((2..=4).contains(&witness(&disk).generation), "{:?}", witness(&disk));
    assert_refused_without_the_end(&disk, COMMITS - 21);
}

#[test]
fn an_idle_store_leaves_its_disk_alone() {
    fixture(async |shard, _, disk| {
        shard.sleep(IDLE).await;
        let before = disk.stats();
        shard.sleep(Duration::from_secs(60)).await;
        assert_eq!(disk.stats(), before);
    });
}

#[test]
fn the_witness_needs_no_space() {
    let disk = fixture(async |shard, store, disk| {
        disk.fill_at_nth(1);
        store.advance_log_start(ID, Offset(2)).await.expect("deleted");
        shard.sleep(IDLE).await;
    });
    assert_eq!(witness(&disk).durable_sequence, COMMITS as u64 + 1);
}

#[test]
fn a_flipped_bit_in_the_last_commit_is_repaired() {
    let sound = idle_fixture();
    // The magic, the sequence, the checksum, the length and a record.
    for byte in [0, 24, 44, 48, 190] {
        let disk = sound.snapshot();
        disk.corrupt(&used_file(&disk), ((COMMITS - 1) * BLOCK + byte) as u64, 4).expect("inside the file");
        let found = run(&disk, recovered).expect("repaired");
        assert_eq!((found.report.repaired.len(), found.partitions[&ID].end_offset.0), (1, 2 * COMMITS as u64));
    }
}

#[test]
fn a_damaged_or_missing_witness_costs_no_record_and_one_slot_still_proves_commits() {
    for zeroed in [Some(0..BLOCK), Some(BLOCK..FILE_BYTES), Some(0..FILE_BYTES), None] {
        let disk = idle_fixture();
        match zeroed.clone() {
            Some(range) => zero(&disk, &file(FILE_NAME), range),
            None => run(&disk, async |shard| shard.fs().remove_file(&file(FILE_NAME)).await).expect("there"),
        }
        assert_eq!(run(&disk, recovered).expect("a start").partitions[&ID].end_offset.0, 2 * COMMITS as u64);
        if zeroed.is_some_and(|range| range.len() == BLOCK) {
            assert_refused_without_the_end(&disk, COMMITS / 2);
        }
    }
}
