//! Tests that consumers read through the host's page cache, on real files.

use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{Codec, Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex, batches, parse_header};
use ouzel_runtime::RunConfig;
use ouzel_storage::{AssignedIds, PartitionConfig, Store, StoreConfig, recover};

const MIB: usize = 1024 * 1024;
const ID: PartitionId = PartitionId(0);

/// Returns the bytes that this thread has read from disks.
fn disk_read_bytes() -> u64 {
    let counts = std::fs::read_to_string("/proc/thread-self/io").expect("the counters of this thread");
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).expect("a number")
}

async fn append(store: &Store, batch_count: usize) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1_000, None, Some(&vec![7; 60_000]), &[]);
    let batch = builder.build().expect("a small batch");
    for _ in 0..batch_count {
        let reservation = store.reserve(batch.len()).await.expect("reserved");
        let appended = store.append(reservation, ID, LeaderEpoch(1), &parse_header(&batch).expect("own"), &batch);
        appended.expect("appended").ack.await.expect("durable");
    }
}

/// Reads the whole partition as a consumer does. Returns the bytes that came from the disk.
async fn read_all(store: &Store) -> u64 {
    let before = disk_read_bytes();
    let mut next = Offset::ZERO;
    while next < store.end_offset(ID).expect("open") {
        let bytes = store.fetch(ID, next, MIB, true).await.expect("readable").concat();
        for (header, _) in batches(&bytes).map(|batch| batch.expect("a whole batch")) {
            assert_eq!(header.base_offset, next);
            next = header.end_offset();
        }
    }
    disk_read_bytes() - before
}

#[test]
fn a_second_reader_of_more_than_the_cache_holds_does_not_go_to_the_disk() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temporary directory");
    let data = dir.path();
    let ran = ouzel_runtime::run(RunConfig::default(), async |shard| {
        let config = StoreConfig::for_shard(8 * MIB as u64, 8 * MIB);
        let live = [(ID, PartitionConfig::default())].into();
        let found = recover(&shard, data, &config, None, &live, AssignedIds { next: PartitionId(1) }).await;
        let found = found.expect("recovered").partitions.into_values();
        let found: Vec<_> = found.map(|partition| (partition, PartitionConfig::default())).collect();
        let store = Store::create(&shard, data, ShardIndex(0), Incarnation(1), 1, config, found).await;
        let store = store.expect("created");
        store.begin();
        // The second round writes behind blocks that the page cache has.
        for round in 0..2 {
            append(&store, 500).await;
            let first = read_all(&store).await;
            let second = read_all(&store).await;
            assert!(second < first / 2, "round {round}: {first} bytes from the disk, and then {second}");
        }
        store.close().await.expect("closed");
    });
    ran.expect("runtime");
}
