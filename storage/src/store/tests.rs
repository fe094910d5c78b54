//! Counts the disk work of a store: large batches are written once, extents are read once, files are reused, commits
//! overlap.

mod replicated_direct_writes;
mod resident_reads;

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use ouzel_protocol::Codec;
use ouzel_protocol::batch::{batches, parse_header};
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_runtime::sim::{Fault, SimDisk, SimOutcome, run_sim};

use super::*;
use crate::both::both;
use crate::format::assignment_epoch::{Arrival, partition_dir};
use crate::{Ack, AssignedIds, CommittedStart, LossPolicy, RecoveryProgress, recover_with_policy};

const MIB: usize = 1024 * 1024;
const ID: PartitionId = PartitionId(0);

fn config() -> StoreConfig {
    StoreConfig::for_shard(8 * MIB as u64, 32 * MIB)
}

/// Runs one start of a store with one partition, and cuts the power afterwards.
fn with_store<T>(disk: &SimDisk, start: u64, config: StoreConfig, work: impl AsyncFnOnce(&Store) -> T) -> T {
    let SimOutcome::Done(result) = run_start(disk, start, config, work) else { panic!("the work did not end") };
    result
}

fn run_start<T>(disk: &SimDisk, start: u64, config: StoreConfig, work: impl AsyncFnOnce(&Store) -> T) -> SimOutcome<T> {
    let outcome = run_sim(start, disk.clone(), async |shard| {
        let dir = Path::new("/data");
        let rules = PartitionConfig { segment_bytes: 8 * MIB as u64, ..Default::default() };
        shard.fs().create_dir_all(dir).await.expect("created");
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        let committed = (start > 1).then(|| CommittedStart { incarnation: Incarnation(start - 1), shards: 1 });
        let live = [(ID, rules.clone())].into();
        let assigned = AssignedIds { next: PartitionId(1) };
        let progress = RecoveryProgress::default();
        let found =
            recover_with_policy(&shard, dir, &config, committed, &live, assigned, LossPolicy::Accept, &progress)
                .await
                .expect("recovered");
        let found: Vec<_> = found.partitions.into_values().map(|partition| (partition, rules.clone())).collect();
        let store = Store::create(&shard, dir, ShardIndex(0), Incarnation(start), start, config, found);
        let store = store.await.expect("created");
        store.begin();
        work(&store).await
    });
    disk.cut_power();
    outcome
}

/// Returns the next batch of the partition, with one value of `bytes` bytes.
fn next_batch(store: &Store, bytes: usize) -> (BatchHeader, Vec<u8>) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    let base_offset = store.end_offset(ID).expect("open");
    builder.push(1, None, Some(&vec![base_offset.0 as u8; bytes]), &[]);
    let batch = builder.build().expect("a batch").to_vec();
    (BatchHeader { base_offset, leader_epoch: LeaderEpoch(1), ..parse_header(&batch).expect("own") }, batch)
}

async fn append(store: &Store, bytes: usize) -> Ack {
    let (header, batch) = next_batch(store, bytes);
    let reservation = store.reserve(batch.len()).await.expect("reserved");
    store.append(reservation, ID, LeaderEpoch(1), &header, &batch).expect("appended").ack
}

/// Appends megabytes of ten records each, one megabyte for each commit.
async fn fill(store: &Store, megabytes: usize) {
    for _ in 0..megabytes {
        for _ in 0..9 {
            drop(append(store, 100_000).await);
        }
        append(store, 100_000).await.await.expect("durable");
    }
}

/// Fetches the records of a range of offsets, and checks their values.
async fn consume(store: &Store, mut offsets: std::ops::Range<u64>) {
    while !offsets.is_empty() {
        let bytes = store.fetch(ID, Offset(offsets.start), MIB, true).await.expect("readable").concat();
        assert!(!bytes.is_empty());
        for (header, stored) in batches(&bytes).map(|batch| batch.expect("whole")) {
            assert_eq!((header.base_offset.0, stored[1000]), (offsets.start, offsets.start as u8));
            offsets.start += 1;
        }
    }
}

#[test]
fn direct_writes_are_written_once_and_readers_share_reads() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| {
        // Until the journal has its files, a lack of capacity splits the commits.
        store.0.shard.sleep(Duration::from_secs(1)).await;
        fill(store, 40).await;
        let stats = store.stats();
        assert!(stats.journal_bytes + stats.segment_bytes < 42_000_000 && stats.checkpoints > 3, "{stats:?}");
    });
    with_store(&disk, 2, config(), async |store| {
        store.0.shard.sleep(Duration::from_secs(1)).await;
        both(consume(store, 0..30), consume(store, 0..30)).await;
        assert!(store.0.reads.unread_bytes() > 0, "sequential readers get a read-ahead");
        consume(store, 30..400).await;
        let read_bytes = store.stats().read_bytes;
        assert!(read_bytes < 46_000_000, "{read_bytes}");
        assert!(store.0.cache.live_bytes() <= config().cache_bytes_max);
    });
}

#[test]
fn records_that_a_follower_copies_are_written_once() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| {
        for _ in 0..100 {
            let (header, batch) = next_batch(store, 100_000);
            store.import(ID, &header, &batch, Some(0)).await.expect("imported");
        }
        store.0.shard.sleep(Duration::from_secs(1)).await;
        let stats = store.stats();
        assert!(stats.journal_bytes + stats.segment_bytes < 11_500_000, "{stats:?}");
    });
    with_store(&disk, 2, config(), async |store| consume(store, 0..100).await);
}

#[test]
fn the_journal_frees_its_queue_after_a_burst_of_small_batches() {
    with_store(&SimDisk::new(1), 1, config(), async |store| {
        store.0.shard.sleep(Duration::from_secs(1)).await;
        let mut largest = 0;
        for _ in 0..20_000 {
            let (header, batch) = next_batch(store, 1);
            store.import(ID, &header, &batch, Some(0)).await.expect("imported");
            largest = largest.max(store.0.journal.queue_capacity());
        }
        append(store, 1).await.await.expect("durable");
        assert!(store.0.journal.queue_capacity() < largest, "the queue still has room for {largest} entries");
    });
}

#[test]
fn a_follower_remembers_only_the_producers_that_its_source_remembers() {
    const IDLE_MS: u64 = 5_000;
    let remembered =
        |store: &Store| -> Vec<u64> { store.producers(ID).expect("open").iter().map(|(id, _)| id.0).collect() };
    for live in [vec![3], vec![]] {
        let disk = SimDisk::new(1);
        // Each new producer would displace the last one.
        let mut config = config();
        config.producers.partition_producers_max = 1;
        with_store(&disk, 1, config.clone(), async |store| {
            for producer in 0..10 {
                let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
                builder.set_producer(producer, 0, 0);
                builder.push(1, None, Some(b"value"), &[]);
                let batch = builder.build().expect("a batch");
                let base_offset = store.end_offset(ID).expect("open");
                let header = BatchHeader { base_offset, ..parse_header(&batch).expect("own") };
                let idle_ms = live.contains(&producer.cast_unsigned()).then_some(IDLE_MS);
                store.import(ID, &header, &batch, idle_ms).await.expect("imported");
            }
            assert_eq!(remembered(store), live);
            store.save_producers().await.expect("saved");
        });
        with_store(&disk, 2, config, async |store| assert_eq!(remembered(store), live, "after a power cut"));
    }
}

#[test]
fn a_replica_gets_its_reservation_before_producers_that_have_waited_longer() {
    with_store(&SimDisk::new(1), 1, config(), async |store| {
        store.0.shard.sleep(Duration::from_secs(1)).await;
        let (header, batch) = next_batch(store, 100_000);
        let mut permits = Vec::new();
        while let Some(permit) = store.reserve(batch.len()).now_or_never() {
            permits.push(permit.expect("reserved"));
        }
        let mut producer = pin!(store.reserve(10 * batch.len()));
        let mut replica = pin!(store.apply(ID, &header, &batch, None));
        assert!(producer.as_mut().now_or_never().is_none() && replica.as_mut().now_or_never().is_none());
        permits.truncate(permits.len() - 2);
        assert!(matches!(replica.now_or_never(), Some(Ok(()))) && producer.now_or_never().is_none());
    });
}

#[test]
fn a_flipped_bit_in_a_direct_write_that_no_checkpoint_covers_costs_one_batch() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| fill(store, 2).await);
    let path = partition_dir(Path::new("/data"), ID, Arrival::FIRST).join("0000000000000000.segment");
    disk.corrupt(&path, 550_000, 1).expect("there");
    with_store(&disk, 2, config(), async |store| {
        consume(store, 0..5).await;
        let error = store.fetch(ID, Offset(5), MIB, true).await.expect_err("damaged");
        assert!(matches!(error, StorageError::DamagedRecords { from: Offset(5), end: Offset(6), .. }), "{error}");
        consume(store, 6..20).await;
    });
}

#[test]
fn a_spare_is_deleted_even_if_opening_or_unlinking_it_fails_once() {
    for failing_op in [1, 2] {
        let disk = SimDisk::new(1);
        with_store(&disk, 1, config(), async |store| {
            let core = &store.0;
            let path = store.data_dir().join("0000000000000000.spare");
            core.shard.fs().open(&path, ouzel_runtime::OpenMode::Create).await.expect("created");
            // Let the work of the start end, so that the fault hits the spare.
            core.shard.sleep(Duration::from_secs(10)).await;

            core.segments.spares.add(crate::segment::Spare { partition: ID, path: path.clone(), bytes: 1 });
            disk.fail_op(failing_op, Fault::Eio);
            remove_spares(core).await;
            assert_eq!(disk.stats().faults, 1);
            core.shard.sleep(Duration::from_secs(1)).await;
            assert!(disk.read_file(&path).is_err(), "the spare is left after operation {failing_op} failed");
        });
    }
}

#[test]
fn an_expired_file_is_reused_while_direct_writes_arrive_and_is_freed_when_they_end() {
    let disk = SimDisk::new(1);
    let spares = || {
        let names = disk.read_dir(&partition_dir(Path::new("/data"), ID, Arrival::FIRST)).expect("listed");
        names.iter().filter(|name| name.ends_with(".spare")).count()
    };
    with_store(&disk, 1, config(), async |store| {
        fill(store, 20).await;
        sync_segments(&store.0).await.expect("synced");
        store.advance_log_start(ID, Offset(190)).await.expect("moved");
        assert_eq!(spares(), 2);
        fill(store, 6).await;
        assert_eq!(spares(), 1);
        store.0.shard.sleep(Duration::from_secs(3)).await;
        assert_eq!(spares(), 0);
        let last = *store.segment_bases(ID).expect("open").last().expect("a segment");
        store.0.end_segment(&mut store.find(ID).expect("open").0.borrow_mut());
        write_back_partition(&store.0, ID).await.expect("written back");
        store.0.shard.sleep(Duration::from_secs(1)).await;
        let path = partition_dir(store.data_dir(), ID, Arrival::FIRST).join(format!("{:016x}.segment", last.0));
        assert!(disk.read_file(&path).expect("there").len() < 3 * MIB, "the unused part of the file is freed");
    });
    with_store(&disk, 2, config(), async |store| consume(store, 190..260).await);
}

#[test]
fn a_batch_does_not_wait_for_the_commit_in_flight_if_commits_overlap() {
    let median_wait = |commits| {
        with_store(&SimDisk::new(1), 1, StoreConfig { commits_in_flight: Some(commits), ..config() }, async |store| {
            let shard = &store.0.shard;
            let mut waits = Vec::new();
            for _ in 0..200 {
                drop(append(store, 100).await);
                shard.sleep(Duration::from_micros(1)).await;
                let begun = shard.now();
                append(store, 100).await.await.expect("durable");
                waits.push(shard.now() - begun);
            }
            waits.sort_unstable();
            waits[100]
        })
    };
    let one = median_wait(1);
    let four = median_wait(4);
    assert!(four < one * 3 / 4, "{four:?} against {one:?}");
}

#[test]
fn the_tail_is_busy_while_a_commit_is_in_flight_however_old_the_last_one_is() {
    with_store(&SimDisk::new(1), 1, config(), async |store| {
        let Core { shard, background, .. } = &*store.0;
        for bytes in [100, 1_000_000] {
            shard.sleep(Duration::from_secs(1)).await;
            assert!(!background.has_recent_appends());
            let ack = append(store, bytes).await;
            shard.sleep(Duration::from_micros(1)).await;
            assert!(background.has_recent_appends(), "{bytes} bytes");
            ack.await.expect("durable");
        }
    });
}

#[test]
fn a_lost_commit_leaves_no_half_batch_in_the_log() {
    let disk = SimDisk::new(1);
    let journal = with_store(&disk, 1, config(), async |store| {
        // Once the journal has grown, one commit takes all batches.
        store.0.shard.sleep(Duration::from_secs(1)).await;
        fill(store, 1).await;
        assert_eq!(store.stats().journal_commits, 1);
        store.close().await.expect("closed");
        store.0.journal.directory.clone()
    });
    for name in disk.read_dir(&journal).expect("listed").iter().filter(|name| name.ends_with(".journal")) {
        let _ = disk.corrupt(&journal.join(name), 200, 0xff);
    }
    with_store(&disk, 2, config(), async |store| {
        assert_eq!(store.end_offset(ID).expect("open"), Offset(9));
        fill(store, 1).await;
    });
    with_store(&disk, 3, config(), async |store| consume(store, 0..19).await);
}

#[test]
fn a_start_is_refused_if_the_file_of_a_direct_write_is_missing() {
    with_store(&SimDisk::new(1), 1, config(), async |store| {
        fill(store, 1).await;
        let shard = &store.0.shard;
        let dir = store.data_dir();
        shard.sleep(Duration::from_secs(1)).await;
        shard
            .fs()
            .remove_file(&partition_dir(dir, ID, Arrival::FIRST).join("0000000000000000.segment"))
            .await
            .expect("removed");
        let committed = Some(CommittedStart { incarnation: Incarnation(1), shards: 1 });
        let found = crate::recover(shard, dir, &config(), committed, &[].into(), AssignedIds { next: ID }).await;
        assert!(found.expect_err("refused").to_string().contains("is missing records"));
    });
}

/// Runs a store whose cache is smaller than a batch of [`LARGE_BYTES`]. The store shares the lines with the test.
fn with_small_cache(work: impl AsyncFnOnce(&Store, &ExcessLines)) {
    with_store(&SimDisk::new(1), 1, StoreConfig::for_shard(64 * MIB as u64, 4 * MIB), async |store| {
        let lines = ExcessLines::default();
        store.share_excess(&lines);
        let rules = PartitionConfig { batch_bytes_max: u32::MAX, ..PartitionConfig::default() };
        store.0.partitions.find(ID).expect("open").borrow_mut().config = rules;
        work(store, &lines).await;
    });
}

const LARGE_BYTES: usize = 3 * MIB;

/// Returns whether `work` ends within a few seconds.
async fn ends<T>(store: &Store, work: impl Future<Output = T>) -> bool {
    let shard = &store.0.shard;
    ouzel_runtime::timeout_at(shard, shard.now() + Duration::from_secs(5), work).await.is_ok()
}

#[test]
fn a_batch_that_exceeds_the_cache_waits_for_its_turn_and_leaves_memory_without_another_append() {
    with_small_cache(async |store, lines| {
        let other_shard = lines.appends.enqueue();
        assert!(ends(store, append(store, 1000)).await);
        let mut large = pin!(append(store, LARGE_BYTES));
        assert!(!ends(store, large.as_mut()).await);
        drop(other_shard);
        let ack = large.await;
        let next_shard = lines.appends.enqueue();
        assert!(!next_shard.is_granted());
        ack.await.expect("durable");
        store.0.shard.sleep(Duration::from_secs(5)).await;
        assert!(store.0.cache.live_bytes() <= store.0.config.cache_bytes_max && next_shard.is_granted());
    });
}

#[test]
fn scans_of_a_large_batch_wait_for_their_turn() {
    with_small_cache(async |store, lines| {
        append(store, LARGE_BYTES).await.await.expect("durable");
        store.0.shard.sleep(Duration::from_secs(5)).await;
        assert!(store.first_batch_bytes(ID, Offset(0)).await >= LARGE_BYTES);
        let mut other_shard = Some(lines.scans.enqueue());
        for is_free in [false, true] {
            assert_eq!(ends(store, store.offset_for_timestamp(ID, 0)).await, is_free);
            assert_eq!(ends(store, store.header_at(ID, Offset(0))).await, is_free);
            assert_eq!(ends(store, store.scrub(ID, Offset(0), MIB)).await, is_free);
            other_shard.take();
        }
    });
}
