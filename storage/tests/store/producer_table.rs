//! Tests a shard whose memory for producers is full (rule J18). A producer that may retry is not forgotten.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::*;
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_storage::producers::LeaderState;
use ouzel_storage::{PartitionConfig, ProducerError, ProducerLimits, StorageError, Store, StoreConfig};

const POOL: u64 = 32;
/// The producers with which one partition fills the pool.
const CROWD: Range<u64> = 100..103 + POOL;
const JOBS: PartitionId = PartitionId(0);
const PAYMENTS: PartitionId = PartitionId(1);
const RETRY: Duration = Duration::from_secs(5);

fn with_store(work: impl AsyncFnOnce(&Shard, &Store)) {
    with_limits(POOL as usize, ProducerLimits::default().partition_producers_max, work);
}

fn with_limits(producers_max: usize, partition_producers_max: usize, work: impl AsyncFnOnce(&Shard, &Store)) {
    let outcome = run_sim(1, SimDisk::new(1), async |shard| {
        let producers =
            ProducerLimits { retry_ms: RETRY.as_millis() as u64, partition_producers_max, ..ProducerLimits::default() };
        let config = StoreConfig { producers_max, producers, ..StoreConfig::for_shard(8 << 20, 32 << 20) };
        let data = Path::new("/data");
        shard.fs().create_dir_all(data).await.expect("created");
        let store = Store::create(&shard, data, ShardIndex(0), Incarnation(1), 1, config, Vec::new());
        let store = store.await.expect("created");

        store.begin();
        [JOBS, PAYMENTS].into_iter().for_each(|id| store.open_partition(id, PartitionConfig::default()));
        work(&shard, &store).await;
    });
    assert!(matches!(outcome, SimOutcome::Done(())));
}

fn batch(store: &Store, id: PartitionId, producer: u64, sequence: i32) -> (BatchHeader, Vec<u8>) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.set_producer(producer.cast_signed(), 0, sequence);
    builder.push(1, None, Some(b"value"), &[]);
    let batch = builder.build().expect("a batch");

    let base_offset = store.end_offset(id).expect("open");
    (BatchHeader { base_offset, leader_epoch: LeaderEpoch(1), ..parse_header(&batch).expect("own") }, batch)
}

/// Appends one batch of each producer. Returns the number of those that found room.
async fn send(store: &Store, id: PartitionId, producers: Range<u64>, sequence: i32) -> u64 {
    send_as(store, None, id, producers, sequence).await
}

async fn send_as(store: &Store, holder: Option<&Holder>, id: PartitionId, producers: Range<u64>, sequence: i32) -> u64 {
    let leader = LeaderState { holder, ..LeaderState::default() };
    let mut count = 0;
    for producer in producers {
        let (header, batch) = batch(store, id, producer, sequence);
        let reservation = store.reserve(batch.len()).await.expect("reserved");
        match store.append_to(reservation, &store.find(id).expect("open"), LeaderEpoch(1), &leader, &header, &batch) {
            Ok(appended) => count += appended.ack.await.map(|_| 1).expect("acknowledged"),
            Err(StorageError::Producer { reason: ProducerError::NoRoom, .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    count
}

fn remembered(store: &Store, id: PartitionId) -> Vec<u64> {
    store.producers(id).expect("open").iter().map(|(id, _)| id.0).collect()
}

#[test]
fn the_oldest_producers_of_the_shard_make_room_for_those_of_another_partition() {
    with_store(async |shard, store| {
        send(store, JOBS, CROWD, 0).await;
        shard.sleep(RETRY).await;
        send(store, JOBS, 100..101, 1).await;

        for _attempt in 0..2 {
            assert_eq!(send(store, PAYMENTS, 0..23, 0).await, 23);
        }
        assert_eq!(store.end_offset(PAYMENTS).expect("open"), Offset(23), "each retry is a duplicate");
        assert_eq!(remembered(store, JOBS), Vec::from_iter((100..101).chain(121..CROWD.end)));
        let stats = store.stats();
        assert_eq!((stats.producers_pooled, stats.producers_forgotten_early), (POOL, 0));
        assert_eq!(store.live_producers().total(), 20, "dead producers do not count");
    });
}

#[test]
fn a_new_producer_is_refused_until_an_old_one_cannot_retry_any_more() {
    with_store(async |shard, store| {
        send(store, JOBS, CROWD.start..CROWD.end + 10, 0).await;
        assert_eq!(remembered(store, JOBS), Vec::from_iter(CROWD));
        assert_eq!((store.stats().producers_refused, store.live_producers().total()), (10, POOL));
        assert_eq!(send(store, PAYMENTS, 0..10, 0).await, 3 + POOL / 4 / 2, "its own entries and its reserve");

        shard.sleep(RETRY).await;
        assert_eq!(send(store, JOBS, 200..210, 0).await, 10);
        assert_eq!(store.stats().producers_pooled, POOL, "the reserve is free again");
    });
}

#[test]
fn three_users_that_fill_the_pool_or_a_partition_leave_room_for_a_fourth() {
    for (pool, of_partition, alone) in [(32, 1_000, 35), (1_000, 360, 320)] {
        with_limits(pool, of_partition, async |shard, store| {
            let users = ["a", "b", "c", "shop"].map(Holder::user);
            for (user, first) in users.iter().zip([0, 1_000, 2_000, 3_000]) {
                let count = send_as(store, Some(user), JOBS, first..first + 400, 0).await;
                assert!(if first == 0 { count == alone } else { (1..alone / 2).contains(&count) }, "{user}: {count}");
            }
            assert_eq!(store.live_producers().largest(), Some((&users[0], alone - 3)));

            shard.sleep(RETRY).await;
            send_as(store, Some(&users[0]), JOBS, 0..alone, 1).await;
            send_as(store, Some(&users[0]), JOBS, 500..600, 0).await;
            assert!(remembered(store, JOBS).len() as u64 <= alone + 2, "the largest holder does not get the reserve");
            assert_eq!(store.stats().producers_forgotten_early, 0);
        });
    }
}

#[test]
fn a_follower_exceeds_the_pool_before_it_forgets_a_producer_that_may_retry() {
    with_store(async |_, store| {
        send(store, PAYMENTS, 0..4, 0).await;
        for producer in 0..3 + 2 * POOL + 4 {
            let (header, batch) = batch(store, JOBS, producer, 0);
            store.apply(JOBS, &header, &batch, None).await.expect("applied");
            store.flush().await.expect("flushed");
        }
        assert_eq!((store.stats().producers_pooled, store.stats().producers_forgotten_early), (2 * POOL, 5));

        send(store, PAYMENTS, 4..5, 0).await;
        assert_eq!(
            remembered(store, PAYMENTS),
            [0, 1, 2, 3, 4],
            "another partition keeps its producers and its reserve"
        );
    });
}

/// The other tests of producers shorten these times.
#[test]
fn the_default_times_of_producers_are_those_of_the_guarantees() {
    let ProducerLimits { retry_ms, expiration_ms, .. } = StoreConfig::for_shard(8 << 20, 32 << 20).producers;
    assert_eq!((retry_ms, expiration_ms), (90_000, 24 * 3_600_000));
}
