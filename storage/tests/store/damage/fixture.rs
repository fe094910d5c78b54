//! Builds small data directories that end with a crash, and starts stores on them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ouzel_protocol::batch::{batches, parse_header};
use ouzel_protocol::producer::restamp;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    Codec, Durability, Incarnation, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, ProducerStamp,
    Sequence, ShardIndex,
};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_storage::format::commit::parse_commit;
use ouzel_storage::format::producers::ProducerSnapshot;
use ouzel_storage::{
    AssignedIds, CommittedStart, CutReport, PartitionConfig, ProducerLimits, Proof, RecoveryReport, RecoveryResult,
    Retention, StorageError, Store, StoreConfig, recover,
};

use super::{BLOCK, DATA, LIVE};

/// Returns almost the smallest limits that the engine allows: a journal of at most twelve files with four blocks each.
pub(crate) fn config() -> StoreConfig {
    StoreConfig {
        journal_bytes_max: 192 * 1024,
        journal_file_bytes: 16 * 1024,
        commit_bytes_max: 2 * BLOCK,
        dirty_bytes_max: 64 * 1024,
        cache_bytes_max: 96 * 1024,
        commits_in_flight: Some(1),
        direct_write_bytes_min: usize::MAX,
        remainder_percent_max: 62,
        compaction_bytes_max: 0,
        codec_memory: StoreConfig::default().codec_memory,
        throttle: Default::default(),
        disk_watch: Default::default(),
        background_bytes_per_second_max: None,
        segments_open_max: 8,
        syncs_apart_max: 32,
        // Long enough that no fixture writes its witness, which would prove the last commit.
        witness_after_ms: 1_000_000,
        segment_bytes_max: 1 << 31,
        producers_max: 64,
        producers: ProducerLimits::default(),
    }
}

pub(crate) fn partition_config() -> PartitionConfig {
    PartitionConfig {
        durability: Durability::Disk,
        flush_interval_ms: 5,
        segment_bytes: 2 * BLOCK as u64,
        batch_bytes_max: 8 * 1024,
        is_repairable: false,
    }
}

pub(crate) fn live() -> BTreeMap<PartitionId, PartitionConfig> {
    (0..LIVE).map(|id| (PartitionId(id), partition_config())).collect()
}

/// The history of a fixture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum History {
    /// The journal has not wrapped.
    Short,
    /// The journal has wrapped, and the last commit overwrites an older one.
    Wrapped,
}

/// A data directory after a crash, and its last commit.
pub(crate) struct Fixture {
    /// The disk just before the last commit was written.
    pub(crate) before: SimDisk,
    /// The disk after the crash.
    pub(crate) disk: SimDisk,
    /// Position of the last commit: its file and byte range.
    pub(crate) last: (PathBuf, Range<usize>),
    /// Partitions and offsets of the last commit.
    pub(crate) last_offsets: Vec<(PartitionId, Offset, Offset)>,
}

/// The content of one partition as a reader finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionContent {
    pub(crate) log_start: Offset,
    pub(crate) end: Offset,
    pub(crate) producers: Vec<u8>,
    /// Stored bytes, as far as they could be read.
    pub(crate) bytes: Vec<u8>,
}

/// The result of a start on a disk.
pub(crate) struct Outcome {
    pub(crate) partitions: BTreeMap<PartitionId, PartitionContent>,
    pub(crate) cut: Vec<CutReport>,
    /// Commits in which a bit was corrected.
    pub(crate) repaired: Vec<CutReport>,
    /// Errors of the reads that failed.
    pub(crate) refused: Vec<StorageError>,
}

pub(crate) fn batch(producer: u64, sequence: u32, bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    let value: Vec<u8> = (0..bytes).map(|at| (at as u64 * 31 + producer * 7 + u64::from(sequence)) as u8 | 1).collect();
    for _ in 0..2 {
        builder.push(1_000 + i64::from(sequence), None, Some(&value[..bytes / 2]), &[]);
    }
    let mut batch = builder.build().expect("a small batch");
    let stamp = ProducerStamp {
        id: ProducerId(producer),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO.after(2 * sequence),
    };
    restamp(&mut batch, stamp);
    batch
}

/// Appends to a store, with sequences of its own for each partition.
struct Appender {
    store: Store,
    sequences: BTreeMap<PartitionId, u32>,
}

impl Appender {
    /// Appends all batches in one commit. Batches share a commit if they are queued without a wait between them, so all
    /// permits are taken first.
    async fn append_all(&mut self, batches: &[(u64, usize)]) -> Vec<(PartitionId, Offset, Offset)> {
        let mut permitted = Vec::new();
        for (id, bytes) in batches {
            let sequence = self.sequences.entry(PartitionId(*id)).or_default();
            let batch = batch(*id, *sequence, *bytes);
            *sequence += 1;
            permitted.push((PartitionId(*id), self.store.reserve(batch.len()).await.expect("reserved"), batch));
        }
        let mut placed = Vec::new();
        let mut acks = Vec::new();
        for (id, reservation, batch) in permitted {
            let header = parse_header(&batch).expect("own batch");
            let appended = self.store.append(reservation, id, LeaderEpoch(1), &header, &batch).expect("appended");
            placed.push((id, appended.base_offset, appended.last_offset.next()));
            acks.push(appended.ack);
        }
        for ack in acks {
            ack.await.expect("durable");
        }
        placed
    }
}

/// Plays a history on a new disk. Every call writes the same bytes.
pub(crate) fn fixture(history: History, last_batches: &[(u64, usize)]) -> Fixture {
    let disk = SimDisk::new(1);
    let run_disk = disk.clone();
    let outcome = run_sim(1, disk.clone(), |shard| async move {
        let incarnation = Incarnation(1);
        let index = ShardIndex(0);
        let store = Store::create(&shard, Path::new(DATA), index, incarnation, 0x5eed_1234_5678, config(), Vec::new());
        let store = store.await.expect("created");
        store.begin();
        for id in 0..=LIVE {
            store.open_partition(PartitionId(id), partition_config());
        }
        let mut appender = Appender { store: store.clone(), sequences: BTreeMap::new() };
        let mut rounds = 0;
        while rounds == 0 || (history == History::Wrapped && store.stats().wraps < 2) {
            let ids = if rounds == 0 { 0..LIVE + 1 } else { 0..LIVE };
            appender.append_all(&ids.map(|id| (id, 500)).collect::<Vec<_>>()).await;
            if rounds == 0 {
                store.drop_partition(PartitionId(LIVE), Proof::Deleted).await.expect("dropped");
                appender.append_all(&[(2, 3_900), (2, 500), (3, 500)]).await;
                // These batches begin a second segment. The removal of the first one syncs it and writes a checkpoint.
                let second = appender.append_all(&[(2, 3_900), (2, 500)]).await[0].1;
                store.advance_log_start(PartitionId(2), second).await.expect("moved");
                let keep = Retention::KEEP_ALL;
                store.expire(PartitionId(2), keep).await.expect("removed");
                store.advance_log_start(PartitionId(3), Offset(1)).await.expect("moved");
            }
            rounds += 1;
        }
        shard.sleep(std::time::Duration::from_millis(100)).await;
        let before = run_disk.snapshot();
        let last = appender.append_all(last_batches).await;
        (before, run_disk.snapshot(), last)
    });
    let SimOutcome::Done((before, disk, last_offsets)) = outcome else { panic!("the run ends") };
    let last = last_commit(&before, &disk);
    Fixture { before, disk, last, last_offsets }
}

/// Returns the position of the only commit that differs between two disks.
fn last_commit(before: &SimDisk, after: &SimDisk) -> (PathBuf, Range<usize>) {
    let mut found = None;
    for path in files(after).into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "journal")) {
        let old = before.read_file(&path).unwrap_or_default();
        let new = after.read_file(&path).expect("there");
        let Some(block) = new.chunks(BLOCK).zip(old.chunks(BLOCK)).position(|(new, old)| new != old) else { continue };
        let commit = parse_commit(&new[block * BLOCK..]).expect("whole");
        assert!(found.is_none(), "one commit is the last");
        found = Some((path, block * BLOCK..block * BLOCK + commit.padded_bytes()));
    }
    found.expect("a commit was written")
}

/// Returns every file of the data directory except the reserve, whose content has no meaning.
pub(crate) fn files(disk: &SimDisk) -> Vec<PathBuf> {
    fn walk(disk: &SimDisk, directory: &Path, found: &mut Vec<PathBuf>) {
        for name in disk.read_dir(directory).expect("a directory") {
            let path = directory.join(name);
            if path.ends_with("reserve") {
                continue;
            }
            if disk.read_file(&path).is_ok() { found.push(path) } else { walk(disk, &path, found) }
        }
    }
    let mut found = Vec::new();
    walk(disk, Path::new(DATA), &mut found);
    found
}

pub(crate) async fn recovered(shard: &Shard) -> Result<RecoveryResult, StorageError> {
    let committed = CommittedStart { incarnation: Incarnation(1), shards: 1 };
    let assigned = AssignedIds { next: PartitionId(LIVE + 1) };
    recover(shard, Path::new(DATA), &config(), Some(committed), &live(), assigned).await
}

/// Starts on the disk and reads everything.
pub(crate) async fn start(shard: &Shard) -> Result<Outcome, StorageError> {
    let (store, report) = open(shard).await?;
    Ok(Outcome { cut: report.cut, repaired: report.repaired, ..read_all(&store).await? })
}

pub(crate) async fn open(shard: &Shard) -> Result<(Store, RecoveryReport), StorageError> {
    let recovered = recovered(shard).await?;
    let partitions: Vec<_> = recovered.partitions.into_values().map(|found| (found, partition_config())).collect();
    let store = Store::create(shard, Path::new(DATA), ShardIndex(0), Incarnation(2), 2, config(), partitions).await?;
    store.begin();
    Ok((store, recovered.report))
}

pub(crate) async fn read_all(store: &Store) -> Result<Outcome, StorageError> {
    let mut outcome =
        Outcome { partitions: BTreeMap::new(), cut: Vec::new(), repaired: Vec::new(), refused: Vec::new() };
    for id in live().into_keys() {
        let log_start = store.log_start(id)?;
        let end = store.offsets(id)?.high_watermark;
        let mut producers =
            ProducerSnapshot { end_offset: end, producers: store.producers(id)?, transactions: None, awaited: None };
        producers.producers.iter_mut().for_each(|(_, producer)| producer.last_used_ms = 0);
        let mut bytes = Vec::new();
        let mut from = log_start;
        while from < end {
            // Reads one batch at a time, so that only the damaged batch fails.
            match store.read(store.plan_read(id, from, 1, true)?).await {
                Ok(parts) => {
                    let part: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
                    let next = batches(&part).flatten().last().expect("a batch").0.end_offset();
                    assert!(next > from, "a read goes on");
                    from = next;
                    bytes.extend(part);
                }
                Err(error) => {
                    let StorageError::DamagedRecords { from: first, end, .. } = error else { return Err(error) };
                    assert!((first..end).contains(&from), "{from} is not in {first}..{end}");
                    from = end;
                    outcome.refused.push(error);
                }
            }
        }
        outcome.partitions.insert(id, PartitionContent { log_start, end, producers: producers.encode(), bytes });
    }
    Ok(outcome)
}

pub(crate) fn run<T>(disk: &SimDisk, main: impl AsyncFnOnce(&Shard) -> T) -> T {
    match run_sim(7, disk.clone(), |shard| async move { main(&shard).await }) {
        SimOutcome::Done(value) => value,
        _ => panic!("the run ends"),
    }
}
