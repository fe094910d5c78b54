//! Tests the read-ahead for consumers whose records may have to come from the disk.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{Codec, LeaderEpoch, Offset, PartitionId, batches, parse_header};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::SimDisk;
use ouzel_storage::{Store, StoreConfig};

use crate::crowds::live;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
const ID: PartitionId = PartitionId(0);
const BATCH_BYTES: usize = 16_000;
const BATCH_COUNT: u64 = 3_200;

#[test]
fn readers_that_are_far_apart_do_not_evict_each_others_read_ahead() {
    // The read cache gets 8 MiB, a quarter of its usual size, so 8 readers crowd it as much as 32 usually do.
    let config = StoreConfig::for_shard(8 * MIB as u64, 32 * MIB);
    let disk = SimDisk::new(1);
    live(&disk, 1, &config, 1, async |_, store| fill(store).await);

    let cases = [(8, 16 * KIB, 1.6), (16, 16 * KIB, 3.0), (4, 256 * KIB, 1.5)];
    for (start, (reader_count, fetch_bytes, amplification_max)) in (2..).zip(cases) {
        // After a restart, the store no longer knows what the page cache has.
        let read_bytes = live(&disk, start, &config, 1, async |shard, store| {
            // There is no read-ahead until the journal is quiet.
            shard.sleep(Duration::from_secs(1)).await;
            let share = BATCH_COUNT / reader_count;
            let ranges = (0..reader_count).map(|reader| reader * share..(reader + 1) * share);
            join_all(ranges.map(|offsets| consume(shard, store, offsets, fetch_bytes))).await;
            store.stats().read_bytes
        });

        let amplification = read_bytes as f64 / (BATCH_COUNT as f64 * BATCH_BYTES as f64);
        assert!(amplification < amplification_max, "{reader_count} readers of {fetch_bytes} bytes: {amplification}");
    }
}

#[test]
fn a_read_from_disk_is_small_while_somebody_appends() {
    let config = StoreConfig::for_shard(8 * MIB as u64, 32 * MIB);
    live(&SimDisk::new(1), 1, &config, 1, async |shard, store| {
        fill(store).await;
        let fetch = async |from| store.fetch(ID, Offset(from), MIB, true).await.expect("readable").concat().len();
        assert!((BATCH_BYTES..=128 * KIB).contains(&fetch(0).await));

        shard.sleep(Duration::from_secs(1)).await;
        assert!(fetch(100).await > MIB / 2);
    });
}

async fn fill(store: &Store) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1_000, None, Some(&[7; BATCH_BYTES]), &[]);
    let batch = builder.build().expect("a small batch");
    let header = parse_header(&batch).expect("own");

    for _ in 0..BATCH_COUNT {
        let reservation = store.reserve(batch.len()).await.expect("reserved");
        store.append(reservation, ID, LeaderEpoch(1), &header, &batch).expect("appended").ack.await.expect("durable");
    }
}

/// Fetches a range of offsets as a consumer does, with a round trip between two fetches.
async fn consume(shard: &Shard, store: &Store, mut offsets: Range<u64>, fetch_bytes: usize) {
    while !offsets.is_empty() {
        let bytes = store.fetch(ID, Offset(offsets.start), fetch_bytes, true).await.expect("readable").concat();
        assert!(!bytes.is_empty());
        for (header, _) in batches(&bytes).map(|batch| batch.expect("a whole batch")) {
            assert_eq!(header.base_offset.0, offsets.start);
            offsets.start += 1;
        }
        shard.sleep(Duration::from_millis(1)).await;
    }
}
