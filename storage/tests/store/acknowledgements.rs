//! Tests of the promises about acknowledgements in `docs/reference/guarantees.md` that need exact times or a failing
//! disk.

use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::{Durability, Offset, PartitionId};
use ouzel_runtime::sim::{Fault, OpClass, SimDisk};
use ouzel_storage::{PartitionConfig, StorageError, StoreConfig};

use crate::crowds::{append, live, try_append, try_append_bytes};

const PARTITION: PartitionId = PartitionId(0);

fn config() -> StoreConfig {
    StoreConfig::for_shard(8 << 20, 64 << 20)
}

#[test]
fn a_written_batch_is_hidden_until_its_fsync_which_ends_within_the_flush_interval() {
    let disk = SimDisk::new(1);
    live(&disk, 1, &config(), 1, async |shard, store| {
        // The store learns the speed of the disk.
        for _ in 0..20 {
            append(store, PARTITION).await;
        }
        let written = PartitionConfig { durability: Durability::Written, flush_interval_ms: 200, ..Default::default() };
        store.set_config(PARTITION, written).expect("open");

        assert_eq!(try_append(store, PARTITION).await.expect("acknowledged"), Durability::Written);
        assert_eq!(store.offsets(PARTITION).expect("open").high_watermark, Offset(20));
        shard.sleep(Duration::from_millis(200)).await;
        assert_eq!(store.offsets(PARTITION).expect("open").high_watermark, Offset(21));
    });
    live(&disk, 2, &config(), 1, async |_, store| assert_eq!(store.end_offset(PARTITION).expect("open"), Offset(21)));
}

#[test]
fn a_direct_write_does_not_wait_for_the_flush_interval_of_other_partitions() {
    const OTHERS: u64 = 100;
    live(&SimDisk::new(1), 1, &StoreConfig::for_shard(64 << 20, 64 << 20), 1 + OTHERS, async |shard, store| {
        let written =
            PartitionConfig { durability: Durability::Written, flush_interval_ms: 10_000, ..Default::default() };
        (1..=OTHERS).for_each(|id| store.set_config(PartitionId(id), written.clone()).expect("open"));

        // The two large batches become one direct write, and the ones between them need more than one commit.
        let large = (PARTITION, 300_000);
        let batches = [large].into_iter().chain((1..=OTHERS).map(|id| (PartitionId(id), 15_000))).chain([large]);
        let began = shard.now();
        let acks = join_all(batches.map(|(id, bytes)| try_append_bytes(store, id, bytes))).await;

        assert!(acks.iter().all(Result::is_ok), "{acks:?}");
        assert!(shard.now() - began < Duration::from_secs(1), "{:?}", shard.now() - began);
    });
}

#[test]
fn a_thousand_busy_partitions_need_about_as_many_fsyncs_as_one() {
    let [of_one, of_thousand] = [1, 1_000].map(|count| {
        live(&SimDisk::new(1), 1, &config(), count, async |_, store| {
            let before = store.stats().fdatasyncs;
            join_all((0..1_000).map(|number| append(store, PartitionId(number % count)))).await;
            store.stats().fdatasyncs - before
        })
    });
    assert!((1..=20).contains(&of_thousand) && of_thousand <= of_one + 10, "{of_one} and {of_thousand} fsyncs");
}

#[test]
fn after_one_failed_fsync_no_partition_of_the_shard_acknowledges_a_batch() {
    let disk = SimDisk::new(1);
    live(&disk, 1, &config(), 2, async |shard, store| {
        append(store, PARTITION).await;
        // Background work ends, so the next fsync is that of the journal.
        shard.sleep(Duration::from_secs(60)).await;
        disk.fail_nth(OpClass::Sync, 1, Fault::Eio);

        for id in [0, 1, 0].map(PartitionId) {
            let outcome = try_append(store, id).await;
            assert!(matches!(outcome, Err(StorageError::Poisoned { .. })), "{outcome:?}");
            shard.sleep(Duration::from_secs(60)).await;
        }
        assert_eq!(store.offsets(PARTITION).expect("open").high_watermark, Offset(1));
    });
}
