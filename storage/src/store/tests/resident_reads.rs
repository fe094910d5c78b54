//! Tests the reads of records that the page cache has: they are checked, but neither paced nor cached again.

use std::num::NonZeroU64;

use ouzel_runtime::sim::{Fault, OpClass};

use super::*;

/// Runs `work` on a store with one segment of 50 MB, of which no cache has a byte.
fn with_old_records(config: StoreConfig, work: impl AsyncFnOnce(&Store, &SimDisk)) {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, super::config(), async |store| {
        store.set_config(ID, PartitionConfig { segment_bytes: 64 * MIB as u64, ..Default::default() }).expect("open");
        fill(store, 50).await;
    });
    with_store(&disk, 2, config, async |store| {
        store.0.shard.sleep(Duration::from_secs(1)).await;
        work(store, &disk).await;
    });
}

#[test]
fn no_reader_fills_a_large_cache_with_the_bytes_of_the_page_cache() {
    with_old_records(StoreConfig::for_shard(8 * MIB as u64, 512 * MIB), async |store, _| {
        consume(store, 0..500).await;
        assert!(store.0.reads.bytes() < 35 * MIB, "{}", store.0.reads.bytes());

        store.0.reads.forget(ID);
        store.prefetch(ID, Offset::ZERO, MIB);
        consume(store, 0..500).await;
        assert_eq!(store.0.reads.bytes(), 0);
    });
}

#[test]
fn readers_that_are_close_together_share_a_copy_and_its_check() {
    with_old_records(StoreConfig::for_shard(8 * MIB as u64, 512 * MIB), async |store, _| {
        consume(store, 0..500).await;
        store.0.reads.forget(ID);

        let before = store.stats().read_bytes;
        // A shard makes one copy at a time, so the ten readers take turns.
        for start in (0..400).step_by(10).flat_map(|start| [start; 10]) {
            consume(store, start..start + 10).await;
        }
        let read_bytes = store.stats().read_bytes - before;
        assert!(read_bytes < 90_000_000, "{read_bytes}");
        assert!(store.0.reads.bytes() < 35 * MIB, "{}", store.0.reads.bytes());
    });
}

#[test]
fn only_the_first_reader_waits_for_the_budget_and_the_read_ahead_of_the_kernel_does_not_free_it() {
    let config = StoreConfig { background_bytes_per_second_max: NonZeroU64::new(1_000_000), ..config() };
    with_old_records(config, async |store, _| {
        let seconds_for = async |offsets| {
            let begun = store.0.shard.now();
            consume(store, offsets).await;
            (store.0.shard.now() - begun).as_secs_f64()
        };
        for start in (0..500).step_by(10) {
            assert!(seconds_for(start..start + 10).await > 0.9, "the megabyte at offset {start}");
        }
        assert!(seconds_for(0..400).await < 4.0);
    });
}

#[test]
fn a_reader_that_misses_the_page_cache_waits_for_the_budget_from_there_on() {
    let config = StoreConfig { background_bytes_per_second_max: NonZeroU64::new(1_000_000), ..config() };
    with_old_records(config, async |store, disk| {
        let seconds_for = async |offsets| {
            store.0.reads.forget(ID);
            let begun = store.0.shard.now();
            consume(store, offsets).await;
            (store.0.shard.now() - begun).as_secs_f64()
        };
        consume(store, 0..220).await;

        // Only the first page is missing. The kernel's read-ahead would bring in all the others just in time.
        disk.fail_nth(OpClass::Read, 1, Fault::Short);
        assert!(seconds_for(100..200).await > 9.0);
        assert!(seconds_for(0..190).await < 1.0);
    });
}

#[test]
fn small_fetches_read_and_check_little_more_than_they_return() {
    const BATCH_BYTES: usize = 16_000;
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| {
        store.set_config(ID, PartitionConfig { segment_bytes: 64 * MIB as u64, ..Default::default() }).expect("open");
        for _ in 0..1_200 {
            append(store, BATCH_BYTES).await.await.expect("durable");
        }
    });
    with_store(&disk, 2, StoreConfig::for_shard(8 * MIB as u64, 512 * MIB), async |store| {
        consume(store, 0..1_000).await;

        let read_bytes_per_byte = async |offsets: Vec<u64>| {
            store.0.reads.forget(ID);
            let before = store.stats().read_bytes;
            for offset in &offsets {
                let bytes = store.fetch(ID, Offset(*offset), 16 * 1024, true).await.expect("readable").concat();
                assert!(batches(&bytes).map(|batch| batch.expect("whole").0.base_offset.0).eq([*offset]));
            }
            (store.stats().read_bytes - before) as f64 / (offsets.len() * BATCH_BYTES) as f64
        };

        // A fetch that continues no other one reads only the checksum ranges around its batch, three at most.
        let scattered = read_bytes_per_byte((20..1_000).step_by(20).collect()).await;
        assert!(scattered < 12.3 && store.0.reads.bytes() == 0, "{scattered}");

        let in_turns = (0..100).flat_map(|step| (0..10).map(move |reader| 100 * reader + step));
        let sequential = read_bytes_per_byte(in_turns.collect()).await;
        assert!(sequential < 1.6, "{sequential}");
        assert!(store.0.reads.bytes() < 4 * MIB, "each reader keeps only one extent: {}", store.0.reads.bytes());
    });
}

#[test]
fn beside_appends_only_a_read_from_the_disk_is_small_and_takes_a_turn() {
    with_old_records(config(), async |store, _| {
        let fetch_batch_count =
            async || batches(&store.fetch(ID, Offset::ZERO, 4 * MIB, true).await.expect("readable").concat()).count();
        store.0.background.set_committing(true);
        assert_eq!(fetch_batch_count().await, 1);

        consume(store, 0..500).await;
        let _turn = store.0.background.turn().await;
        let deadline = store.0.shard.now() + Duration::from_secs(1);
        assert_eq!(ouzel_runtime::timeout_at(&store.0.shard, deadline, fetch_batch_count()).await.ok(), Some(10));
    });
}

#[test]
fn a_fetch_without_room_for_a_large_batch_reads_nothing() {
    with_old_records(config(), async |store, _| {
        assert!(store.fetch(ID, Offset(7), 20_000, false).await.expect("readable").is_empty());
        assert_eq!(store.stats().read_bytes, 0);
    });
}

#[test]
fn a_resident_page_that_changes_after_its_check_is_not_served() {
    with_old_records(config(), async |store, disk| {
        consume(store, 0..500).await;
        consume(store, 0..10).await;

        let path = partition_dir(store.data_dir(), ID, Arrival::FIRST).join("0000000000000000.segment");
        disk.corrupt(&path, 550_000, 1).expect("there");
        consume(store, 0..5).await;
        let error = store.fetch(ID, Offset(5), MIB, true).await.expect_err("damaged");
        assert!(matches!(error, StorageError::DamagedRecords { from: Offset(5), end: Offset(6), .. }), "{error}");
        consume(store, 6..20).await;
    });
}
