//! Tests compaction against the whole history of a log: random records with few keys in both dialects and all codecs,
//! random compactions, restarts, and compactions that stop half-way. A reader must always end with the latest value of
//! every key.

mod age;
mod codecs;
mod copied;
mod retries;
mod returned;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::batch::{batches, parse_header};
use ouzel_protocol::records::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect, Record};
use ouzel_protocol::{Codec, Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex};
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{RunConfig, Shard, timeout_at};
use ouzel_storage::{
    AssignedIds, CommittedStart, Compaction, PartitionConfig, Proof, Retention, StorageError, Store, StoreConfig,
    recover, remove_old_journals,
};
use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const PARTITION: PartitionId = PartitionId(1);
const KEYS: u64 = 30;

#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredRecord {
    offset: u64,
    timestamp: i64,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

fn config() -> StoreConfig {
    StoreConfig {
        compaction_bytes_max: 0,
        remainder_percent_max: 0,
        ..StoreConfig::for_shard(1024 * 1024, 1024 * 1024)
    }
}

fn partition_config() -> PartitionConfig {
    PartitionConfig { segment_bytes: 32 * 1024, batch_bytes_max: 200 * 1024, ..PartitionConfig::default() }
}

/// The state that survives a crash of the node.
struct World {
    rng: RefCell<SmallRng>,
    /// Every record that was sent, by offset.
    history: RefCell<Vec<StoredRecord>>,
    /// Number of acknowledged records.
    acknowledged: Cell<usize>,
    committed: Cell<Option<CommittedStart>>,
    removed: Cell<u64>,
    /// The first part of all keys.
    key_prefix: Cell<&'static str>,
}

impl World {
    fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            rng: RefCell::new(SmallRng::seed_from_u64(seed)),
            history: RefCell::default(),
            acknowledged: Cell::new(0),
            committed: Cell::new(None),
            removed: Cell::new(0),
            key_prefix: Cell::new("key"),
        })
    }
}

/// Decodes stored batches.
fn records_of(bytes: &[u8]) -> Vec<StoredRecord> {
    let mut found = Vec::new();
    for batch in batches(bytes) {
        let (header, batch) = batch.expect("whole batches");
        let decoded = DecodedBatch::decode(batch, &DecodeLimits::default()).expect("sound");
        let records: Vec<StoredRecord> = decoded.records().map(|record| stored(&record.expect("sound"))).collect();
        assert_eq!(records.len(), header.record_count as usize);
        let newest = records.iter().map(|record| record.timestamp).max();
        assert_eq!(newest, Some(header.max_timestamp), "lookups by time rely on it");
        found.extend(records);
    }
    found
}

fn stored(record: &Record<'_>) -> StoredRecord {
    let headers = record.headers.clone().map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec)));
    StoredRecord {
        offset: record.offset.0,
        timestamp: record.timestamp,
        key: record.key.expect("all have keys").to_vec(),
        value: record.value.map(<[u8]>::to_vec),
        headers: headers.collect(),
    }
}

struct Node {
    shard: Shard,
    data_dir: PathBuf,
    world: Rc<World>,
}

impl Node {
    fn new(shard: &Shard, data_dir: PathBuf, world: &Rc<World>) -> Self {
        Self { shard: shard.clone(), data_dir, world: Rc::clone(world) }
    }

    fn draw<T: SampleUniform>(&self, range: impl SampleRange<T>) -> T {
        self.world.rng.borrow_mut().random_range(range)
    }

    fn happens(&self, probability: f64) -> bool {
        self.world.rng.borrow_mut().random_bool(probability)
    }

    async fn start(&self) -> Store {
        let fs = self.shard.fs();
        fs.create_dir_all(&self.data_dir).await.expect("created");
        fs.sync_dir(self.data_dir.parent().expect("not the root")).await.expect("synced");
        let live = BTreeMap::from([(PARTITION, partition_config())]);
        let assigned = AssignedIds { next: PartitionId(2) };
        let recovered =
            recover(&self.shard, &self.data_dir, &config(), self.world.committed.get(), &live, assigned).await;
        let recovered = recovered.expect("recovered").partitions.into_values();
        let incarnation = Incarnation(self.world.committed.get().map_or(1, |committed| committed.incarnation.0 + 1));
        let partitions: Vec<_> = recovered.map(|partition| (partition, partition_config())).collect();
        let journal_id = self.draw(0..=u64::MAX);
        let store =
            Store::create(&self.shard, &self.data_dir, ShardIndex(0), incarnation, journal_id, config(), partitions);
        let store = store.await.expect("created");
        self.world.committed.set(Some(CommittedStart { incarnation, shards: 1 }));
        // A batch that was in flight when the power was cut may exist or not.
        let end = store.end_offset(PARTITION).expect("open").0 as usize;
        assert!(end >= self.world.acknowledged.get(), "acknowledged records are lost");
        self.world.history.borrow_mut().truncate(end);
        store.begin();
        remove_old_journals(&self.shard, &self.data_dir, incarnation).await.expect("retired");
        store
    }

    async fn append(&self, store: &Store) {
        let dialect = if self.happens(0.5) { Dialect::Native } else { Dialect::Kafka2 };
        let codecs = [Codec::None, Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        let mut builder = BatchBuilder::new(dialect, codecs[self.draw(0..codecs.len())], None);
        let mut records = Vec::new();
        let first = self.world.history.borrow().len() as u64;
        let count = self.draw(1..20);
        for offset in first..first + count {
            let key = format!("{} {}", self.world.key_prefix.get(), self.draw(0..KEYS)).into_bytes();
            let bytes = self.draw(0..600);
            let byte: u8 = self.draw(0..=255);
            let has_value: bool = self.happens(0.8);
            let value = has_value.then(|| vec![byte; bytes]);
            let headers: &[(&str, Option<&[u8]>)] =
                if self.happens(0.2) { &[("a", Some(b"1")), ("b", None)] } else { &[] };
            let timestamp = self.draw(1_000..1_000_000);
            builder.push(timestamp, Some(&key), value.as_deref(), headers);
            let headers = headers.iter().map(|(key, value)| (key.as_bytes().to_vec(), value.map(<[u8]>::to_vec)));
            records.push(StoredRecord { offset, timestamp, key, value, headers: headers.collect() });
        }
        let batch = builder.build().expect("small");
        let header = parse_header(&batch).expect("own batch");
        let reservation = store.reserve(batch.len()).await.expect("reserved");
        let appended = store.append(reservation, PARTITION, LeaderEpoch(1), &header, &batch).expect("appended");
        self.world.history.borrow_mut().extend(records);
        appended.ack.await.expect("acknowledged");
        self.world.acknowledged.set(self.world.history.borrow().len());
    }

    /// Reads from `from` to the end, as a consumer does.
    async fn read(&self, store: &Store, from: Offset) -> Vec<StoredRecord> {
        let mut at = from;
        let end = store.offsets(PARTITION).expect("open").high_watermark;
        let mut found = Vec::new();
        while at < end {
            let bytes = store.fetch(PARTITION, at, self.draw(1..50_000), true).await.expect("readable").concat();
            assert!(!bytes.is_empty(), "a reader is stuck at {at} before {end}");
            found.extend(records_of(&bytes).into_iter().filter(|record| record.offset >= at.0));
            at = batches(&bytes).last().expect("not empty").expect("whole").0.end_offset();
        }
        found
    }

    /// Checks that a reader sees the records as they were appended, in order, and ends with the right value for every
    /// key.
    async fn check(&self, store: &Store) -> Vec<StoredRecord> {
        let log_start = store.log_start(PARTITION).expect("open");
        let found = self.read(store, log_start).await;
        let history = self.world.history.borrow().clone();
        assert!(found.is_sorted_by_key(|record| record.offset));
        for record in &found {
            assert_eq!(record, &history[record.offset as usize]);
        }
        assert_eq!(
            found.last().map(|last| last.offset),
            history.last().map(|last| last.offset),
            "the last record stays"
        );
        let state = |records: &[StoredRecord]| -> BTreeMap<Vec<u8>, Vec<u8>> {
            let mut state = BTreeMap::new();
            for record in records {
                match record.value.clone() {
                    Some(value) => drop(state.insert(record.key.clone(), value)),
                    None => drop(state.remove(&record.key)),
                }
            }
            state
        };
        assert_eq!(state(&found), state(&history[log_start.0 as usize..]));
        let middle = Offset(self.draw(log_start.0..=history.len() as u64));
        let later = self.read(store, middle).await;
        // Both reads need not return the same records, because memory may still have some that compaction has removed
        // from the disk. The values must be right all the same.
        assert_eq!(state(&later), state(&history[middle.0 as usize..]), "from {middle}");
        found
    }

    async fn compact(&self, store: &Store) -> u64 {
        let lag_ms_min = if self.happens(0.2) { 50 } else { 0 };
        let tombstone_ms = self.draw(0..2) * 500;
        let rules = Compaction { lag_ms_min, tombstone_ms, ..Compaction::EAGER };
        if self.happens(0.4) {
            self.shard.sleep(Duration::from_millis(2)).await;
            store.expire(PARTITION, Retention { segment_ms_max: 0, ..Retention::KEEP_ALL }).await.expect("ended");
        }
        let is_due = store.compaction_due(PARTITION, rules).expect("open").is_some();
        let before = store.stored_bytes(PARTITION).expect("open");
        let stops = self.happens(0.3);
        let deadline = self.shard.now()
            + if stops { Duration::from_micros(self.draw(0..20_000)) } else { Duration::from_secs(60) };
        let run = pin!(store.compact(PARTITION, rules));
        let Ok(outcome) = timeout_at(&self.shard, deadline, run).await else { return 0 };
        let outcome = outcome.expect("compacted");
        assert!(is_due || outcome.records_removed == 0);
        if outcome.records_removed > 500 {
            assert!(store.stored_bytes(PARTITION).expect("open") < before);
        }
        if self.happens(0.3) {
            assert!(store.erase_journal().await.expect("erased"));
        }
        outcome.records_removed
    }
}

/// Runs one life of a node: it appends, compacts, deletes and reads, several times.
async fn live(shard: Shard, data_dir: PathBuf, world: Rc<World>) {
    let node = Node::new(&shard, data_dir, &world);
    let store = node.start().await;
    node.check(&store).await;
    let rounds = node.draw(1..8);
    for _ in 0..rounds {
        let batches = node.draw(1..60);
        for _ in 0..batches {
            node.append(&store).await;
        }
        let removed = node.compact(&store).await;
        world.removed.set(world.removed.get() + removed);
        if node.happens(0.1) {
            let keep = Retention { bytes_max: Some(60_000), ..Retention::KEEP_ALL };
            store.expire(PARTITION, keep).await.expect("expired");
        }
        node.check(&store).await;
    }
    if node.happens(0.7) {
        store.close().await.expect("closed");
    }
}

fn of_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Runs several lives of a node for each seed. `end` decides how a life may end early.
fn play(seeds: u64, end: impl Fn(&SimDisk, &mut SmallRng)) {
    let first = of_environment("OUZEL_COMPACTION_SEED", 1);
    let mut removed = 0;
    for seed in first..first + of_environment("OUZEL_COMPACTION_SEEDS", seeds) {
        println!("OUZEL_COMPACTION_SEED={seed} OUZEL_COMPACTION_SEEDS=1");
        let world = World::new(seed);
        let disk = SimDisk::new(seed);
        let mut rng = SmallRng::seed_from_u64(seed);
        for life in 0..5 {
            if life < 4 {
                end(&disk, &mut rng);
            }
            let outcome =
                run_sim(rng.random(), disk.clone(), |shard| live(shard, PathBuf::from("/data"), Rc::clone(&world)));
            assert!(!matches!(outcome, SimOutcome::Stalled), "seed {seed} stands still in life {life}");
            disk.spare();
        }
        removed += world.removed.get();
    }
    assert!(removed > 1000, "{removed} records were removed");
}

#[test]
#[ignore = "slow: a long search"]
fn a_compacted_log_has_the_latest_value_of_every_key() {
    play(15, |_, _| {});
}

#[test]
#[ignore = "slow: a long search"]
fn a_power_cut_or_a_kill_at_any_step_of_a_compaction_loses_nothing() {
    play(60, |disk, rng| match rng.random_range(0..3) {
        0 => disk.kill_after(rng.random_range(1..4000)),
        _ => disk.cut_power_after(rng.random_range(1..4000)),
    });
}

#[test]
fn a_log_is_compacted_on_real_files() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temporary directory");
    let data_dir = dir.path().to_owned();
    let removed = ouzel_runtime::run(RunConfig::default(), |shard| async move {
        let world = World::new(3);
        for _ in 0..3 {
            live(shard.clone(), data_dir.clone(), Rc::clone(&world)).await;
        }
        world.removed.get()
    });
    assert!(removed.expect("runtime") > 0);
}

#[test]
fn one_flipped_bit_in_a_compacted_segment_costs_one_batch_at_most() {
    let world = World::new(5);
    let disk = SimDisk::new(5);
    let prepare = |shard: Shard| {
        let world = Rc::clone(&world);
        async move {
            let node = Node::new(&shard, PathBuf::from("/data"), &world);
            let store = node.start().await;
            for _ in 0..200 {
                node.append(&store).await;
            }
            store.compact(PARTITION, ALL).await.expect("compacted");
            store.close().await.expect("closed");
        }
    };
    assert!(matches!(run_sim(1, disk.clone(), prepare), SimOutcome::Done(())));
    let directory = PathBuf::from("/data/partitions/0000000000000001");
    let names = disk.read_dir(&directory).expect("there");
    let compacted: Vec<&String> = names.iter().filter(|name| name.contains('-')).collect();
    assert!(compacted.iter().any(|name| name.ends_with(".segment")), "{names:?}");
    let read =
        |disk: &SimDisk, world: &Rc<World>| match run_sim(1, disk.clone(), |shard| read_sound(shard, Rc::clone(world)))
        {
            SimOutcome::Done(found) => found,
            other => panic!("{other:?}"),
        };
    let start = world.committed.get();
    let sound = read(&disk.snapshot(), &world);
    assert!(sound.1 == 0 && sound.0.len() > 50, "{} records", sound.0.len());
    let mut rng = SmallRng::seed_from_u64(1);
    let mut hits = 0;
    for name in compacted {
        let path = directory.join(name);
        let bytes = disk.read_file(&path).expect("readable").len() as u64;
        for _ in 0..60 {
            let damaged = disk.snapshot();
            let at = rng.random_range(0..bytes);
            damaged.corrupt(&path, at, 1 << rng.random_range(0..8)).expect("within the file");
            world.committed.set(start);
            let (found, refusals) = read(&damaged, &world);
            assert!(refusals <= 1, "byte {at} of {name}: {refusals} refusals");
            assert!(found.iter().all(|record| sound.0.contains(record)), "byte {at} of {name}: a wrong record");
            assert!(found.len() + 19 >= sound.0.len(), "byte {at} of {name}: {} of {}", found.len(), sound.0.len());
            assert!(
                refusals == 1 || found.len() == sound.0.len(),
                "byte {at} of {name}: records are missing in silence"
            );
            hits += refusals;
        }
    }
    assert!(hits > 20, "{hits} bits were in records");
}

/// Reads all records that can be read. Returns them and the number of damaged places.
async fn read_sound(shard: Shard, world: Rc<World>) -> (Vec<StoredRecord>, usize) {
    let node = Node::new(&shard, PathBuf::from("/data"), &world);
    let store = node.start().await;
    let mut at = Offset(0);
    let end = store.offsets(PARTITION).expect("open").high_watermark;
    let mut found = Vec::new();
    let mut refusals = 0;
    while at < end {
        let plan = store.plan_read(PARTITION, at, 10_000, true).expect("in range");
        match store.read(plan).await {
            Ok(parts) => {
                let bytes = parts.concat();
                assert!(!bytes.is_empty(), "a reader is stuck at {at} before {end}");
                found.extend(records_of(&bytes).into_iter().filter(|record| record.offset >= at.0));
                at = batches(&bytes).last().expect("not empty").expect("whole").0.end_offset();
            }
            Err(StorageError::DamagedRecords { end, .. }) => {
                assert!(end > at, "a reader is stuck at {at}");
                (at, refusals) = (end, refusals + 1);
            }
            Err(error) => panic!("{error}"),
        }
    }
    let mut from = Offset(0);
    while let Some(next) = store.scrub(PARTITION, from, 10_000).await.expect("checked") {
        assert!(next > from, "the scrub is stuck at {from}");
        from = next;
    }
    assert!(store.stats().scrubbed_bytes > 0);
    assert_eq!(store.stats().damages_found as usize, refusals, "the scrub finds what a reader finds");
    (found, refusals)
}

const ALL: Compaction = Compaction { tombstone_ms: 1000, ..Compaction::EAGER };

/// A tombstone is removed after its retention, and the key that it deleted stays deleted.
#[test]
fn tombstones_are_removed_after_their_retention_and_not_before() {
    async fn scenario(shard: Shard) {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let mut counts = Vec::new();
        for round in 0..3 {
            let store = node.start().await;
            for index in 0..60 {
                node.world.key_prefix.set(if round == 0 && index < 10 { "old" } else { "key" });
                node.append(&store).await;
            }
            store.compact(PARTITION, ALL).await.expect("compacted");
            store.close().await.expect("closed");
            // After a restart all records are read from the disk.
            let store = node.start().await;
            let found = node.check(&store).await;
            let old = found.iter().filter(|record| record.key.starts_with(b"old"));
            counts.push(old.filter(|record| record.value.is_none()).count());
            shard.sleep(Duration::from_millis(600)).await;
        }
        assert!(counts[0] > 0 && counts[2] == 0, "{counts:?}");
    }
    assert!(matches!(run_sim(1, SimDisk::new(1), scenario), SimOutcome::Done(())));
}

#[test]
fn a_partition_that_is_dropped_ends_its_compaction() {
    async fn scenario(shard: Shard) {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let store = node.start().await;
        for _ in 0..100 {
            node.append(&store).await;
        }
        let other = store.clone();
        let (sender, receiver) = ouzel_runtime::sync::oneshot::channel();
        shard.spawn(async move { drop(sender.send(other.compact(PARTITION, ALL).await)) });
        shard.sleep(Duration::from_micros(500)).await;
        store.drop_partition(PARTITION, Proof::Deleted).await.expect("dropped");
        let outcome = receiver.await.expect("it ends");
        assert!(matches!(outcome, Ok(_) | Err(StorageError::UnknownPartition { .. })), "{outcome:?}");
    }
    assert!(matches!(run_sim(1, SimDisk::new(1), scenario), SimOutcome::Done(())));
}
