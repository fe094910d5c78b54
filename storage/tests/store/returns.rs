//! Rule J6: a partition that was dropped can return under its id, as it does after two moves. Power cuts and kills
//! strike at any moment. Each assignment epoch has other records, so a record of an earlier assignment epoch shows.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    BatchHeader, Codec, Incarnation, LeaderEpoch, MetadataVersion, Offset, PartitionId, ShardIndex, parse_header,
};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_storage::{
    AssignedIds, AssignmentEpoch, CommittedStart, PartitionConfig, Proof, Store, StoreConfig, delete_replica,
    list_replicas, recover, remove_old_journals,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const KIB: usize = 1024;
const DATA: &str = "/data";
const ID: PartitionId = PartitionId(0);
/// The assignment epochs before this one share their number, so that the test also covers a reused directory name.
const FIRST_NUMBERED_EPOCH: u8 = 8;

/// The facts that outlive a crash.
#[derive(Default)]
struct Metadata {
    incarnation: u64,
    committed: Option<CommittedStart>,
    /// The number of the last assignment epoch.
    assignment_epoch: u8,
    /// The batches of this assignment epoch that are known to be durable; `None` between two stays.
    durable_count: Option<u64>,
}

pub(super) fn config() -> StoreConfig {
    StoreConfig {
        journal_bytes_max: 256 * KIB as u64,
        journal_file_bytes: 64 * KIB as u64,
        commit_bytes_max: 16 * KIB,
        dirty_bytes_max: 64 * KIB,
        cache_bytes_max: 128 * KIB,
        commits_in_flight: Some(1),
        remainder_percent_max: 0,
        ..StoreConfig::default()
    }
}

pub(super) fn partition_config() -> PartitionConfig {
    PartitionConfig { segment_bytes: 32 * KIB as u64, is_repairable: true, ..PartitionConfig::default() }
}

pub(super) fn batch(assignment_epoch: u8, offset: u64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1_000, None, Some(&vec![assignment_epoch; KIB + 100 * usize::from(assignment_epoch % 7)]), &[]);
    let mut batch = builder.build().expect("a small batch");
    let header = parse_header(&batch).expect("own batch");
    let header = BatchHeader { base_offset: Offset(offset), leader_epoch: LeaderEpoch(1), ..header }.to_bytes();
    batch[..header.len()].copy_from_slice(&header);
    batch
}

async fn start(shard: &Shard, metadata: &RefCell<Metadata>) -> Store {
    metadata.borrow_mut().incarnation += 1;
    let Metadata { incarnation: number, committed, durable_count, .. } = *metadata.borrow();
    let (data, incarnation) = (Path::new(DATA), Incarnation(number));
    let live = BTreeMap::from_iter(durable_count.map(|_| (ID, partition_config())));
    let recovered = recover(shard, data, &config(), committed, &live, AssignedIds { next: PartitionId(1) }).await;
    let partitions: Vec<_> =
        recovered.expect("recovered").partitions.into_values().map(|found| (found, partition_config())).collect();
    let store = Store::create(shard, data, ShardIndex(0), incarnation, number, config(), partitions).await;
    let store = store.expect("created");
    shard.fs().sync_dir(Path::new("/")).await.expect("synced");
    metadata.borrow_mut().committed = Some(CommittedStart { incarnation, shards: 1 });
    store.begin();
    remove_old_journals(shard, data, incarnation).await.expect("retired");
    for (_, path) in list_replicas(&shard.fs(), data).await.expect("listed").iter().filter(|_| live.is_empty()) {
        delete_replica(&shard.fs(), path, Proof::Moved).await.expect("deleted");
    }
    store
}

/// Checks that the partition has all durable batches of its present assignment epoch, and no others.
async fn check(store: &Store, metadata: &RefCell<Metadata>) {
    let Metadata { assignment_epoch, durable_count: Some(durable_count), .. } = *metadata.borrow() else { return };
    let end = store.end_offset(ID).expect("open").0;
    assert!(end >= durable_count, "stay {assignment_epoch} has {end} of {durable_count} batches");
    for offset in 0..end {
        let read = store.fetch(ID, Offset(offset), 1, true).await.expect("readable").concat();
        assert!(
            read == batch(assignment_epoch, offset),
            "stay {assignment_epoch} has a foreign batch at offset {offset}"
        );
    }
}

/// Starts the store, and lets the partition come and go until the crash.
async fn live(shard: Shard, metadata: Rc<RefCell<Metadata>>, mut rng: SmallRng) {
    let store = start(&shard, &metadata).await;
    check(&store, &metadata).await;
    loop {
        if metadata.borrow().durable_count.is_none() {
            let assignment_epoch = metadata.borrow().assignment_epoch + 1;
            metadata.borrow_mut().assignment_epoch = assignment_epoch;
            metadata.borrow_mut().durable_count = Some(0);
            if assignment_epoch < FIRST_NUMBERED_EPOCH {
                store.open_partition(ID, partition_config());
            } else {
                let assignment_epoch = AssignmentEpoch::arriving_at(MetadataVersion(assignment_epoch.into()));
                store.begin_assignment(ID, assignment_epoch, partition_config()).await.expect("begun");
            }
        }
        let (assignment_epoch, from) = (metadata.borrow().assignment_epoch, store.end_offset(ID).expect("open").0);
        let end = from + rng.random_range(0..80);
        for batch in (from..end).map(|offset| batch(assignment_epoch, offset)) {
            store.apply(ID, &parse_header(&batch).expect("own batch"), &batch, None).await.expect("applied");
        }
        if rng.random() {
            store.flush().await.expect("flushed");
            metadata.borrow_mut().durable_count = Some(end);
        }
        if rng.random() {
            metadata.borrow_mut().durable_count = None;
            store.drop_partition(ID, Proof::Moved).await.expect("dropped");
        }
    }
}

#[test]
fn a_partition_that_returns_has_the_records_of_its_last_assignment_after_any_crash() {
    for seed in 1..=40 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (disk, metadata) = (SimDisk::new(seed), Rc::default());
        for _ in 0..8 {
            let crash = if rng.random_ratio(1, 4) { SimDisk::kill_after } else { SimDisk::cut_power_after };
            crash(&disk, rng.random_range(1..1_500));
            let fork = SmallRng::seed_from_u64(rng.random());
            let outcome = run_sim(rng.random(), disk.clone(), |shard| live(shard, Rc::clone(&metadata), fork));
            assert!(matches!(outcome, SimOutcome::PowerCut | SimOutcome::Killed), "seed {seed}: {outcome:?}");
        }
    }
}
