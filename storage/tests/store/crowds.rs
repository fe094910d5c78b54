//! Tests a store whose partitions have more remainders than fit into its memory, and the padding that this takes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    Codec, Durability, Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex, batches, parse_header,
};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_storage::config::BLOCK;
use ouzel_storage::{AssignedIds, CommittedStart, PartitionConfig, StorageError, Store, StoreConfig, recover};

const KIB: usize = 1024;
const FIRST_SEGMENT: &str = "/data/partitions/0000000000000000/0000000000000000.segment";

/// Runs the `number`th start of a store with `count` partitions, and cuts the power afterwards.
pub(crate) fn live<T>(
    disk: &SimDisk,
    number: u64,
    config: &StoreConfig,
    count: u64,
    work: impl AsyncFnOnce(&Shard, &Store) -> T,
) -> T {
    let outcome = run_sim(number, disk.clone(), async |shard| {
        let data = Path::new("/data");
        let committed = (number > 1).then(|| CommittedStart { incarnation: Incarnation(number - 1), shards: 1 });
        let live: BTreeMap<_, _> = (0..count).map(|id| (PartitionId(id), PartitionConfig::default())).collect();
        let found = recover(&shard, data, config, committed, &live, AssignedIds { next: PartitionId(count) }).await;
        let found = found.expect("recovered").partitions.into_values();
        let found: Vec<_> = found.map(|partition| (partition, PartitionConfig::default())).collect();
        let store = Store::create(&shard, data, ShardIndex(0), Incarnation(number), number, config.clone(), found);
        let store = store.await.expect("created");
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        store.begin();
        work(&shard, &store).await
    });
    disk.cut_power();
    let SimOutcome::Done(result) = outcome else { panic!("the work did not end") };
    result
}

/// Appends one record, whose size and time follow from its place, and waits until it is durable.
pub(crate) async fn append(store: &Store, id: PartitionId) {
    try_append(store, id).await.expect("durable");
}

/// Appends as [`append`] does. Returns the acknowledgement.
pub(crate) async fn try_append(store: &Store, id: PartitionId) -> Result<Durability, StorageError> {
    let offset = store.end_offset(id).expect("open").0;
    try_append_bytes(store, id, (100 + (id.0 + offset) * 131 % 700) as usize).await
}

/// Appends one record with a value of `bytes`. Returns the acknowledgement.
pub(crate) async fn try_append_bytes(store: &Store, id: PartitionId, bytes: usize) -> Result<Durability, StorageError> {
    let offset = store.end_offset(id).expect("open").0;
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1_000 + offset as i64, None, Some(&vec![7; bytes]), &[]);
    let batch = builder.build().expect("a valid batch");
    let reservation = store.reserve(batch.len()).await?;
    let appended = store.append(reservation, id, LeaderEpoch(1), &parse_header(&batch).expect("own"), &batch);
    appended?.ack.await
}

/// Reads a partition as a consumer does. Returns the offsets that are damaged.
async fn read_all(store: &Store, id: PartitionId, bytes_max: usize) -> Vec<u64> {
    let mut damaged = Vec::new();
    let mut next = Offset::ZERO;
    while next < store.end_offset(id).expect("open") {
        match store.fetch(id, next, bytes_max, true).await {
            Err(StorageError::DamagedRecords { from, end, .. }) if from == next && end > next => {
                damaged.extend(from.0..end.0);
                next = end;
            }
            read => {
                let bytes = read.expect("readable").concat();
                assert!(!bytes.is_empty(), "a reader of partition {id} is stuck at {next}");
                let mut found = batches(&bytes);
                for (header, _) in found.by_ref().map(|batch| batch.expect("only batches leave the store")) {
                    assert_eq!(header.base_offset, next);
                    next = header.end_offset();
                }
                assert!(found.rest().is_empty());
            }
        }
    }
    damaged
}

#[test]
fn very_many_partitions_stay_within_the_memory_and_keep_one_segment_each() {
    const COUNT: u64 = 300;
    const ROUND_COUNT: u64 = 6;
    // The first journal holds all remainders, and the second one does not.
    for (journal_bytes, memory_bytes) in [(32 << 20, 512 * KIB), (1 << 20, 8 << 20)] {
        let config = StoreConfig { commit_bytes_max: 32 * KIB, ..StoreConfig::for_shard(journal_bytes, memory_bytes) };
        let disk = SimDisk::new(1);
        for number in 1..=3 {
            live(&disk, number, &config, COUNT, async |_, store| {
                for id in (0..ROUND_COUNT).flat_map(|_| 0..COUNT).map(PartitionId) {
                    append(store, id).await;
                    assert!(store.stats().cache_bytes <= config.cache_bytes_max as u64, "{:?}", store.stats());
                }
                let stats = store.stats();
                assert!(stats.padded_blocks > 0 && stats.segments_ended < stats.padded_blocks / 10, "{stats:?}");
                for id in (0..COUNT).map(PartitionId) {
                    assert_eq!(store.end_offset(id).expect("open").0, number * ROUND_COUNT);
                    assert_eq!(read_all(store, id, 1 << (id.0 % 16)).await, [0; 0]);
                }
            });
        }
    }
}

#[test]
fn a_crowd_of_small_blocks_is_written_side_by_side_and_survives_a_power_cut() {
    for (count, segments_open_max, expected) in [(300, 4096, 24..48), (300, 16, 1..24), (100, 4096, 1..24)] {
        let roomy = StoreConfig::for_shard(32 << 20, 64 << 20);
        let config = StoreConfig { remainder_percent_max: 0, segments_open_max, ..roomy };
        let disk = SimDisk::new(1);
        live(&disk, 1, &config, count + 1, async |shard, store| {
            join_all((0..count).map(|id| append(store, PartitionId(id)))).await;
            let begun = shard.now();
            // Only an append makes the store look for remainders.
            append(store, PartitionId(count)).await;
            let mut in_flight = Vec::new();
            while store.stats().segment_bytes < count * BLOCK as u64 {
                assert!(shard.now() - begun < Duration::from_secs(60), "{:?}", store.stats());
                shard.sleep(Duration::from_millis(1)).await;
                in_flight.push(2 * disk.stats().ops - disk.stats().events);
            }
            in_flight.sort_unstable();
            let median = in_flight[in_flight.len() / 2];
            assert!(expected.contains(&median), "{median} operations in flight for {count} partitions");
        });
        live(&disk, 2, &config, count + 1, async |_, store| {
            for id in (0..count).map(PartitionId) {
                assert_eq!(store.end_offset(id).expect("open"), Offset(1));
                assert_eq!(read_all(store, id, KIB).await, [0; 0]);
            }
        });
    }
}

#[test]
fn a_start_with_little_memory_and_few_open_files_writes_back_very_many_tails() {
    const COUNT: u64 = 400;
    const ROUND_COUNT: u64 = 30;
    let roomy = StoreConfig::for_shard(64 << 20, 64 << 20);
    let tight = StoreConfig { dirty_bytes_max: 2 << 20, segments_open_max: 200, ..roomy.clone() };
    let disk = SimDisk::new(1);
    live(&disk, 1, &roomy, COUNT, async |_, store| {
        for _ in 0..ROUND_COUNT {
            join_all((0..COUNT).map(|id| append(store, PartitionId(id)))).await;
        }
        assert_eq!(store.stats().segment_bytes, 0);
    });
    for number in [2, 3] {
        live(&disk, number, &tight, COUNT, async |_, store| {
            assert!(store.stats().dirty_bytes <= tight.dirty_bytes_max as u64, "{:?}", store.stats());
            for id in (0..COUNT).map(PartitionId) {
                assert_eq!(store.end_offset(id).expect("open").0, ROUND_COUNT);
                assert_eq!(read_all(store, id, 64 * KIB).await, [0; 0]);
            }
        });
    }
}

/// Returns a disk whose first partition has padding behind each batch.
fn filled_disk(config: &StoreConfig, batch_count: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    live(&disk, 1, config, 2, async |shard, store| {
        for _ in 0..batch_count {
            append(store, PartitionId(0)).await;
            // Only a durable remainder gets padding, and only an append makes the store look for one.
            append(store, PartitionId(1)).await;
            shard.sleep(Duration::from_millis(50)).await;
        }
        assert!(store.stats().padded_blocks >= batch_count);
        store.close().await.expect("closed");
    });
    disk
}

#[test]
fn a_flipped_bit_costs_no_record_in_padding_and_one_in_a_batch() {
    // The segment is long enough for an index, and for the cache of consumers that are behind.
    let config = StoreConfig { remainder_percent_max: 0, ..StoreConfig::for_shard(8 << 20, 32 << 20) };
    let sound = filled_disk(&config, 30);
    let bytes = sound.read_file(Path::new(FIRST_SEGMENT)).expect("the segment exists");
    for offset in [0, 13, 29] {
        let batch_at = offset * BLOCK;
        let padding_at = batch_at + parse_header(&bytes[batch_at..]).expect("a batch").total_bytes();
        let in_batch = [0, 9, 16, 70].map(|at| (batch_at + at, vec![offset as u64]));
        let in_padding = (0..18).chain([500]).map(|at| (padding_at + at, Vec::new()));
        let garbled = (padding_at + 600, 0x5b, Vec::new());
        let flips = in_padding.chain(in_batch).map(|(at, expected)| (at, 1 << (at % 7), expected));
        for (at, mask, expected) in flips.chain([garbled]) {
            let disk = sound.snapshot();
            disk.corrupt(Path::new(FIRST_SEGMENT), at as u64, mask).expect("flipped");
            let damaged = live(&disk, 2, &config, 2, async |_, store| read_all(store, PartitionId(0), 20 * KIB).await);
            assert_eq!(damaged, expected, "byte {at}");
        }
    }
}
