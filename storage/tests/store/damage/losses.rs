//! Destroys each commit of a node's journals in turn, accepts the loss, appends, and restarts twice with other numbers
//! of shards. A start on the undamaged disk says what there was to lose.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_protocol::batch::{batches, parse_header};
use ouzel_protocol::producer::restamp;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    BatchHeader, Codec, Incarnation, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, ProducerStamp,
    Sequence, ShardIndex,
};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::SimDisk;
use ouzel_storage::format::commit::parse_commit;
use ouzel_storage::format::producers::ProducerSnapshot;
use ouzel_storage::{
    AssignedIds, CommittedStart, Compaction, LossPolicy, LostRecords, PartitionConfig, RecoveryProgress, StorageError,
    Store, StoreConfig, recover_with_policy, remove_old_journals,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::{self, files, run};
use super::{BLOCK, DATA, Kind, LIVE, Tally, on_every_core};

const SEEDS: u64 = 4;
const TRIMMED: PartitionId = PartitionId(2);
const COMPACTED: PartitionId = PartitionId(3);
/// Sizes of values: many in a block, across blocks, and across commits.
const VALUE_BYTES: [usize; 6] = [30, 200, 900, 3_000, 9_000, 21_000];
const COMPACTION: Compaction = Compaction { lag_ms_max: 0, tombstones_end: Offset::ZERO, ..Compaction::EAGER };

/// The stores of one start. Partitions are dealt to them in turn.
struct Node {
    start: CommittedStart,
    stores: Vec<Store>,
    lost: Vec<LostRecords>,
}

/// One partition as a reader finds it.
#[derive(Clone, Debug, PartialEq)]
struct Log {
    start: Offset,
    end: Offset,
    batches: Vec<(BatchHeader, Vec<u8>)>,
    producers: ProducerSnapshot,
}

type Logs = BTreeMap<PartitionId, Log>;

/// Returns the settings of a history. Every second one has direct writes.
fn config(seed: u64) -> StoreConfig {
    let direct_write_bytes_min = if seed.is_multiple_of(2) { usize::MAX } else { BLOCK };
    StoreConfig { direct_write_bytes_min, witness_after_ms: 50, compaction_bytes_max: 64 * 1024, ..fixture::config() }
}

/// Returns the partitions. The segments of the first one are large enough for an index.
fn live() -> BTreeMap<PartitionId, PartitionConfig> {
    let config =
        |segment_bytes| PartitionConfig { segment_bytes, batch_bytes_max: 32 * 1024, ..fixture::partition_config() };
    (0..LIVE).map(|id| (PartitionId(id), config(if id == 0 { 1 << 20 } else { 16 * 1024 }))).collect()
}

impl Node {
    async fn start(
        shard: &Shard,
        seed: u64,
        last: Option<CommittedStart>,
        shards: u16,
        losses: LossPolicy,
    ) -> Result<Self, StorageError> {
        let data = Path::new(DATA);
        let live = live();
        let assigned = AssignedIds { next: PartitionId(LIVE) };
        let progress = RecoveryProgress::default();
        let mut recovered =
            recover_with_policy(shard, data, &config(seed), last, &live, assigned, losses, &progress).await?;
        for lost in &recovered.report.lost {
            recovered.partitions.get_mut(&lost.partition).expect("recovered").skip_to(lost.end);
        }
        let incarnation = Incarnation(last.map_or(1, |last| last.incarnation.0 + 1));
        let mut stores = Vec::new();
        for index in 0..shards {
            let own = recovered.partitions.values().filter(|found| found.id.0 % u64::from(shards) == u64::from(index));
            let own: Vec<_> = own.map(|found| (found.clone(), live[&found.id].clone())).collect();
            let id = incarnation.0 * 100 + u64::from(index);
            stores.push(Store::create(shard, data, ShardIndex(index), incarnation, id, config(seed), own).await?);
        }
        remove_old_journals(shard, data, incarnation).await?;
        stores.iter().for_each(Store::begin);
        Ok(Self { start: CommittedStart { incarnation, shards }, stores, lost: recovered.report.lost })
    }

    fn store(&self, id: PartitionId) -> &Store {
        &self.stores[id.0 as usize % self.stores.len()]
    }

    /// Queues a batch. Returns its offset, and the wait for its commit.
    async fn append(&self, id: PartitionId, batch: &[u8]) -> (Offset, ouzel_storage::Ack) {
        let store = self.store(id);
        let reservation = store.reserve(batch.len()).await.expect("reserved");
        let epoch = LeaderEpoch(self.start.incarnation.0 as u32);
        let appended = store.append(reservation, id, epoch, &parse_header(batch).expect("a batch"), batch);
        appended.map(|appended| (appended.base_offset, appended.ack)).expect("appended")
    }

    /// Appends random batches of two producers and of none, several in a commit. Trims and compacts in between.
    async fn work(&self, shard: &Shard, rng: &mut SmallRng, rounds: usize) {
        for _ in 0..rounds {
            let mut acks = Vec::new();
            for _ in 0..rng.random_range(1..4) {
                let id = PartitionId(rng.random_range(0..LIVE));
                let producer = ProducerId(rng.random_range(0..3));
                let known = self.store(id).producers(id).expect("open");
                let known = known.iter().find(|(known, _)| *known == producer);
                let base_sequence = known.and_then(|(_, known)| known.next_sequence()).unwrap_or(Sequence::ZERO);
                let mut batch = batch(shard, rng);
                if producer.0 > 0 {
                    restamp(&mut batch, ProducerStamp { id: producer, epoch: ProducerEpoch(0), base_sequence });
                }
                acks.push(self.append(id, &batch).await.1);
            }
            for ack in acks {
                ack.await.expect("durable");
            }
            let trimmed = self.store(TRIMMED);
            match rng.random_range(0..12) {
                0 => drop(
                    trimmed.advance_log_start(TRIMMED, trimmed.offsets(TRIMMED).expect("open").high_watermark).await,
                ),
                1 => drop(self.store(COMPACTED).compact(COMPACTED, COMPACTION).await.expect("compacted")),
                _ => {}
            }
        }
    }

    /// Stops in good order, or waits for the witnesses so that the end of the run is a crash.
    async fn stop(&self, shard: &Shard, is_clean: bool) -> CommittedStart {
        shard.sleep(Duration::from_millis(200)).await;
        for store in self.stores.iter().filter(|_| is_clean) {
            store.close().await.expect("closed");
        }
        self.start
    }

    /// Reads every batch by its offset.
    async fn read(&self) -> Logs {
        let mut logs = Logs::new();
        for id in live().into_keys() {
            let store = self.store(id);
            let mut producers = store.producers(id).expect("open");
            for (_, producer) in &mut producers {
                producer.last_used_ms = 0;
            }
            let end_offset = store.offsets(id).expect("open").high_watermark;
            let producers = ProducerSnapshot { end_offset, producers, transactions: None, awaited: None };
            let producers = ProducerSnapshot::decode(&producers.encode()).expect("a checkpoint can hold the producers");
            let start = store.log_start(id).expect("open");
            let mut log = Log { start, end: start, batches: Vec::new(), producers };
            while log.end < store.offsets(id).expect("open").high_watermark {
                let bytes = store.read(store.plan_read(id, log.end, 1, true).expect("in range")).await;
                let bytes = bytes.expect("readable").concat();
                let (header, stored) = batches(&bytes).next().expect("a batch below the end").expect("a header");
                assert!(header.base_offset <= log.end || id == COMPACTED, "partition {id} has a gap at {}", log.end);
                log.end = header.end_offset();
                log.batches.push((header, stored.to_vec()));
            }
            assert_eq!(log.end, store.offsets(id).expect("open").high_watermark);
            let newest = store.newest_record(id).await.expect("searched");
            assert!(newest.is_some() || log.batches.iter().all(|(batch, _)| batch.is_placeholder()), "partition {id}");
            logs.insert(id, log);
        }
        logs
    }
}

fn batch(shard: &Shard, rng: &mut SmallRng) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    let value = vec![rng.random::<u8>(); VALUE_BYTES[rng.random_range(0..VALUE_BYTES.len())] / 2];
    for _ in 0..2 {
        builder.push(shard.wall_ms(), Some(&[rng.random_range(0..4)]), Some(&value), &[]);
    }
    builder.build().expect("a small batch")
}

/// Plays two starts, so that the second journal begins with carries. Long histories wrap their journals.
fn history(seed: u64) -> (SimDisk, CommittedStart) {
    let disk = SimDisk::new(seed);
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut last = None;
    for rounds in [12, if seed % 4 < 2 { 5 } else { 30 }] {
        last = Some(run(&disk, async |shard| {
            let node = Node::start(shard, seed, last, rng.random_range(1..3), LossPolicy::Refuse).await.expect("sound");
            node.work(shard, &mut rng, rounds).await;
            node.stop(shard, rng.random()).await
        }));
    }
    (disk, last.expect("a start"))
}

/// A way to damage a commit.
#[derive(Clone, Copy, Debug)]
enum Damage {
    ZeroedFirstBlock,
    FlippedLastBytes,
    /// The commit is zeroed, and so is the one that many commits before it.
    ZeroedWithEarlier(usize),
}

/// A commit in its file.
struct Place {
    path: PathBuf,
    range: Range<usize>,
}

/// Returns the commits of all journal files, in the order of the files.
fn commits(disk: &SimDisk) -> Vec<Place> {
    let mut places = Vec::new();
    for path in files(disk).into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "journal")) {
        let bytes = disk.read_file(&path).expect("there");
        for at in (0..bytes.len()).step_by(BLOCK) {
            let Ok(commit) = parse_commit(&bytes[at..]) else { continue };
            places.push(Place { path: path.clone(), range: at..at + commit.padded_bytes() });
        }
    }
    places
}

pub(super) fn zero(disk: &SimDisk, path: &Path, range: Range<usize>) {
    let bytes = disk.read_file(path).expect("there");
    range.filter(|at| bytes[*at] != 0).for_each(|at| disk.corrupt(path, at as u64, bytes[at]).expect("in the file"));
}

/// Damages a commit. Returns false if this damage does not apply to it.
fn destroy(disk: &SimDisk, places: &[Place], index: usize, damage: Damage) -> bool {
    let Place { path, range } = &places[index];
    match damage {
        Damage::ZeroedFirstBlock => zero(disk, path, range.start..range.start + BLOCK),
        Damage::FlippedLastBytes => {
            (range.end - 100..range.end).for_each(|at| disk.corrupt(path, at as u64, 0x5a).expect("in the file"));
        }
        Damage::ZeroedWithEarlier(distance) => {
            let Some(earlier) = index.checked_sub(distance).map(|earlier| &places[earlier]) else { return false };
            zero(disk, path, range.clone());
            zero(disk, &earlier.path, earlier.range.clone());
        }
    }
    true
}

/// Checks that a log has the batches of the sound one up to its named loss, and nothing but a placeholder behind them.
fn check_loss(sound: &Log, found: &Log, lost: Option<&LostRecords>) {
    let kept_end = lost.map_or(sound.end, |lost| lost.from);
    assert_eq!(found.end, lost.map_or(sound.end, |lost| lost.end), "{lost:?}");
    let is_named = found.end == sound.end || (found.end < sound.end && lost.is_some_and(|lost| !lost.is_end_known));
    assert!(is_named, "the log ended at {}: {lost:?}", sound.end);
    assert!(found.start <= sound.start);
    let (placeholders, kept): (Vec<_>, Vec<_>) = found.batches.iter().partition(|(batch, _)| batch.is_placeholder());
    assert!(placeholders.iter().all(|(batch, _)| batch.end_offset() > kept_end), "{lost:?}");
    let kept = kept.into_iter().filter(|(batch, _)| batch.end_offset() > sound.start);
    assert!(kept.eq(sound.batches.iter().filter(|(batch, _)| batch.end_offset() <= kept_end)), "{lost:?}");
    assert!(found.producers.producers.iter().all(|(_, producer)| producer.last_offset() < kept_end));
    // Batches below the log start do not count as lost, but their producers may be unknown.
    let is_whole = kept_end == sound.end && found.start < found.end;
    assert!(!is_whole || found.producers == sound.producers, "other producers without a loss");
}

/// Sends the first lost batch of each producer again, which must be appended. A retry of a kept batch must not be.
async fn retry(node: &Node, id: PartitionId, sound: &Log, found: &Log, kept_end: Offset) {
    // Compaction rewrites batches, and a new log start hides some.
    for producer in [1, 2].into_iter().filter(|_| id != COMPACTED && id != TRIMMED) {
        let own = || sound.batches.iter().filter(|(batch, _)| batch.producer_id == producer);
        let is_known = found.producers.producers.iter().any(|(known, _)| known.0 == producer as u64);
        if let Some((batch, bytes)) = own().rfind(|(batch, _)| is_known && batch.base_offset < kept_end) {
            assert_eq!(node.append(id, bytes).await.0, batch.base_offset, "a retry is stored twice");
        }
        if let Some((_, bytes)) = own().find(|(batch, _)| batch.base_offset >= kept_end) {
            let (offset, ack) = node.append(id, bytes).await;
            assert!(offset >= found.end, "a lost batch counts as stored at {offset}");
            ack.await.expect("durable");
        }
    }
}

/// Starts on a damaged disk, checks the loss, appends and restarts twice.
fn survive(disk: &SimDisk, seed: u64, last: CommittedStart, sound: &Logs, damage: Damage, rng: &mut SmallRng) -> Kind {
    // This start ends before it is committed, so the next one meets the same journals.
    let (uncommitted, is_refused) = run(disk, async |shard| {
        let live = live();
        let config = config(seed);
        let progress = RecoveryProgress::default();
        let assigned = AssignedIds { next: PartitionId(LIVE) };
        let recover = |losses| {
            recover_with_policy(shard, Path::new(DATA), &config, Some(last), &live, assigned, losses, &progress)
        };
        let is_refused = recover(LossPolicy::Refuse).await.is_err();
        (recover(LossPolicy::Accept).await.expect("the loss is accepted").report.lost, is_refused)
    });
    if !is_refused {
        assert_eq!(uncommitted, []);
        return Kind::Nothing;
    }
    let (mut last, mut expected) = run(disk, async |shard| {
        let node = Node::start(shard, seed, Some(last), rng.random_range(1..4), LossPolicy::Accept).await;
        let node = node.expect("the loss is accepted");
        assert_eq!(node.lost, uncommitted);
        for (id, found) in node.read().await {
            let lost = node.lost.iter().find(|lost| lost.partition == id);
            check_loss(&sound[&id], &found, lost);
            let is_readable = matches!(damage, Damage::FlippedLastBytes);
            assert!(found.end == sound[&id].end || !is_readable, "offsets in readable entries are used again");
            if rng.random() {
                retry(&node, id, &sound[&id], &found, lost.map_or(found.end, |lost| lost.from)).await;
            }
        }
        let rounds = rng.random_range(0..3);
        node.work(shard, rng, rounds).await;
        (node.stop(shard, false).await, node.read().await)
    });
    for rounds in [3, 0] {
        (last, expected) = run(disk, async |shard| {
            let node = Node::start(shard, seed, Some(last), rng.random_range(1..4), LossPolicy::Refuse).await;
            let node = node.expect("a start after the loss");
            assert!(node.read().await == expected, "a restart has changed a log");
            node.work(shard, rng, rounds).await;
            let logs = node.read().await;
            (node.stop(shard, true).await, logs)
        });
    }
    if uncommitted.iter().any(|lost| lost.from < lost.end) { Kind::Cut } else { Kind::Reported }
}

fn destroy_each_commit(seed: u64, tally: &mut Tally) {
    let (disk, last) = history(seed);
    let read = async |shard: &Shard| {
        Node::start(shard, seed, Some(last), 1, LossPolicy::Refuse).await.expect("sound").read().await
    };
    let sound = run(&disk.snapshot(), read);
    let places = commits(&disk);
    let mut rng = SmallRng::seed_from_u64(seed);
    for index in 0..places.len() {
        for damage in [Damage::ZeroedFirstBlock, Damage::FlippedLastBytes, Damage::ZeroedWithEarlier(1 + index % 3)] {
            let damaged = disk.snapshot();
            if destroy(&damaged, &places, index, damage) {
                println!("seed {seed}, commit {index}: {damage:?}");
                *tally.entry((String::new(), survive(&damaged, seed, last, &sound, damage, &mut rng))).or_default() +=
                    1;
            }
        }
    }
}

#[test]
fn a_node_goes_on_after_the_loss_of_any_commit_and_names_every_lost_offset() {
    let tally = on_every_core(|core, cores| {
        let mut tally = Tally::new();
        (0..SEEDS).skip(core).step_by(cores).for_each(|seed| destroy_each_commit(seed, &mut tally));
        tally
    });
    println!("{tally:?}");
    assert!(tally[&(String::new(), Kind::Cut)] > 10 * SEEDS && tally[&(String::new(), Kind::Reported)] > 0);
}
