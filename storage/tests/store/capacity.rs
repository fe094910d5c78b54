//! Tests that the journal never waits for itself (rule J8): many partitions change at the same time, and the journal is
//! so small that it is recycled all the time. Runs on the simulated disk with several seeds. Also tests that a new log
//! start survives a power cut and that removed segments do not reappear.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::batch::parse_header;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{Codec, Durability, Incarnation, LeaderEpoch, Offset, PartitionId, ShardIndex};
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{Shard, timeout_at};
use ouzel_storage::{
    AssignedIds, CommittedStart, PartitionConfig, ProducerLimits, RecoveredPartition, Retention, StorageError, Store,
    StoreConfig, recover,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const KIB: usize = 1024;
/// Simulated time within which a busy store must write a commit.
const QUIET_MAX: Duration = Duration::from_secs(20);

/// The limits and sizes of one run.
#[derive(Clone)]
struct Sizes {
    store: StoreConfig,
    segment_bytes: u64,
    partitions: u64,
}

impl Sizes {
    fn small(partitions: u64) -> Self {
        let store = StoreConfig {
            journal_bytes_max: 1024 * KIB as u64,
            journal_file_bytes: 128 * KIB as u64,
            commit_bytes_max: 32 * KIB,
            dirty_bytes_max: 384 * KIB,
            cache_bytes_max: 512 * KIB,
            commits_in_flight: Some(1),
            direct_write_bytes_min: usize::MAX,
            remainder_percent_max: 62,
            compaction_bytes_max: 0,
            codec_memory: StoreConfig::default().codec_memory,
            throttle: Default::default(),
            disk_watch: Default::default(),
            background_bytes_per_second_max: None,
            segments_open_max: 64,
            syncs_apart_max: 64,
            witness_after_ms: 20,
            segment_bytes_max: 1 << 31,
            producers_max: 64,
            producers: ProducerLimits::default(),
        };
        Self { store, segment_bytes: 16 * KIB as u64, partitions }
    }

    fn partition(&self) -> PartitionConfig {
        PartitionConfig {
            durability: Durability::Disk,
            flush_interval_ms: 5,
            segment_bytes: self.segment_bytes,
            batch_bytes_max: 16 * KIB as u32,
            is_repairable: false,
        }
    }

    async fn recover(
        &self,
        shard: &Shard,
        committed: Option<CommittedStart>,
    ) -> BTreeMap<PartitionId, RecoveredPartition> {
        let live = (0..self.partitions).map(|id| (PartitionId(id), self.partition())).collect();
        let assigned = AssignedIds { next: PartitionId(self.partitions) };
        let recovered = recover(shard, Path::new("/data"), &self.store, committed, &live, assigned).await;
        recovered.expect("recovered").partitions
    }

    async fn open(&self, shard: &Shard, committed: Option<CommittedStart>, incarnation: u64) -> Store {
        let dir = PathBuf::from("/data");
        shard.fs().create_dir_all(&dir).await.expect("created");
        shard.fs().sync_dir(Path::new("/")).await.expect("synced");
        let recovered = self.recover(shard, committed).await;
        let parts: Vec<_> = recovered.into_values().map(|partition| (partition, self.partition())).collect();
        let index = ShardIndex(0);
        let incarnation = Incarnation(incarnation);
        let store = Store::create(shard, &dir, index, incarnation, 99 + incarnation.0, self.store.clone(), parts);
        let store = store.await.expect("created");
        store.begin();
        store
    }
}

/// Appends a batch and returns once its offset is fixed.
async fn append(store: &Store, id: u64, bytes: usize) -> ouzel_storage::Ack {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1_000, None, Some(&vec![7; bytes]), &[]);
    let batch = builder.build().expect("small");
    let header = parse_header(&batch).expect("own");
    let reservation = store.reserve(batch.len()).await.expect("reserved");
    store.append(reservation, PartitionId(id), LeaderEpoch(1), &header, &batch).expect("appended").ack
}

/// Panics if the store writes no more commits.
fn watch(shard: &Shard, store: &Store, seed: u64) {
    let store = store.clone();
    let watched = shard.clone();
    shard.spawn(async move {
        let mut before = u64::MAX;
        loop {
            watched.sleep(QUIET_MAX).await;
            let stats = store.stats();
            assert_ne!(stats.journal_commits, before, "seed {seed}: nothing is committed any more: {stats:?}");
            before = stats.journal_commits;
        }
    });
}

/// The log starts whose change was acknowledged.
type MovedLogStarts = Rc<RefCell<BTreeMap<PartitionId, Offset>>>;

/// Advances the log starts of most partitions again and again while another task appends, until the power is cut.
async fn move_log_starts(shard: Shard, sizes: Sizes, seed: u64, moved: MovedLogStarts, begun: Rc<Cell<bool>>) {
    let store = sizes.open(&shard, None, 1).await;
    begun.set(true);
    watch(&shard, &store, seed);
    let writer = store.clone();
    let writer_shard = shard.clone();
    let partitions = sizes.partitions;
    let mut writer_rng = SmallRng::seed_from_u64(seed ^ 77);
    shard.spawn(async move {
        loop {
            for _ in 0..writer_rng.random_range(1..12) {
                let id = writer_rng.random_range(0..partitions);
                drop(append(&writer, id, if id < 1 { 4_000 } else { 300 }).await);
            }
            writer_shard.sleep(Duration::from_micros(writer_rng.random_range(1..300))).await;
        }
    });
    let mut rng = SmallRng::seed_from_u64(seed);
    loop {
        shard.sleep(Duration::from_micros(rng.random_range(1..5_000))).await;
        let mut moves = Vec::new();
        for id in (0..sizes.partitions).map(PartitionId) {
            let start = store.log_start(id).expect("open");
            let end = store.offsets(id).expect("open").high_watermark;
            if start < end && rng.random_bool(0.7) {
                let to = Offset(rng.random_range(start.0 + 1..=end.0));
                let store = store.clone();
                let moved = moved.clone();
                moves.push(shard.spawn(async move {
                    store.advance_log_start(id, to).await.expect("moved");
                    moved.borrow_mut().insert(id, to);
                }));
            }
        }
        for one in moves {
            one.join().await;
        }
    }
}

#[test]
fn log_starts_that_advance_at_the_same_time_survive_a_power_cut() {
    let seeds = std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(12);
    for seed in 1..=seeds {
        let sizes = Sizes::small(24);
        let disk = SimDisk::new(seed);
        disk.cut_power_after(SmallRng::seed_from_u64(seed ^ 0xabc).random_range(1_000..12_000));
        let moved: MovedLogStarts = Rc::default();
        let begun: Rc<Cell<bool>> = Rc::default();
        let life = |shard| move_log_starts(shard, sizes.clone(), seed, moved.clone(), begun.clone());
        assert!(matches!(run_sim(seed, disk.clone(), life), SimOutcome::PowerCut), "seed {seed}");
        if !begun.get() {
            continue;
        }
        let committed = Some(CommittedStart { incarnation: Incarnation(1), shards: 1 });
        let found = run_sim(seed, disk, |shard| async move { sizes.recover(&shard, committed).await });
        let SimOutcome::Done(found) = found else { panic!("seed {seed}: recovery did not end") };
        for (id, to) in moved.borrow().iter() {
            assert!(found[id].log_start >= *to, "seed {seed}: partition {id} starts before {to} again");
        }
    }
}

/// Appends to every partition, then moves the log start of each partition at the same time.
async fn move_all(shard: Shard, sizes: Sizes, seed: u64, batch_bytes: usize) -> ouzel_storage::StoreStats {
    const BATCHES: u64 = 6;
    let store = sizes.open(&shard, None, 1).await;
    watch(&shard, &store, seed);
    for _ in 0..BATCHES {
        let mut acks = Vec::new();
        for id in 0..sizes.partitions {
            acks.push(append(&store, id, batch_bytes).await);
        }
        for ack in acks {
            ack.await.expect("durable");
        }
    }
    let moves = (0..sizes.partitions).map(|id| {
        let store = store.clone();
        shard.spawn(async move {
            let log_start = store.advance_log_start(PartitionId(id), Offset(BATCHES - 1)).await.expect("moved");
            assert_eq!(log_start, Offset(BATCHES - 1));
        })
    });
    for moved in moves.collect::<Vec<_>>() {
        moved.join().await;
    }
    store.stats()
}

#[test]
fn a_journal_works_with_more_partitions_than_it_can_carry() {
    let cannot_carry = |&seed: &u64| {
        let mut sizes = Sizes::small(60);
        // The bookkeeping of the partitions must not make memory short before the journal is.
        sizes.store.cache_bytes_max += 30 * KIB;
        // 60 remainders of nearly 4 KiB are more than this journal may carry when it is recycled.
        let outcome = run_sim(seed, SimDisk::new(seed), |shard| move_all(shard, sizes, seed, 3_900));
        let SimOutcome::Done(stats) = outcome else { panic!("seed {seed}: it did not end") };
        assert!(stats.carries > 0, "seed {seed}: {stats:?}");
        stats.padded_blocks > 0
    };
    // In some schedules every carry finds capacity.
    assert_eq!((1..=200).filter(cannot_carry).take(2).count(), 2);
}

#[test]
fn removed_segments_do_not_reappear() {
    for seed in 1..=10 {
        let sizes = Sizes::small(2);
        let disk = SimDisk::new(seed);
        disk.cut_power_after(600 + seed * 300);
        let begun: Rc<Cell<bool>> = Rc::default();
        let life = |shard: Shard| {
            let sizes = sizes.clone();
            let begun = begun.clone();
            async move {
                let store = sizes.open(&shard, None, 1).await;
                begun.set(true);
                loop {
                    for _ in 0..30 {
                        append(&store, 0, 8_000).await.await.expect("durable");
                    }
                    let end = store.offsets(PartitionId(0)).expect("open").high_watermark;
                    store.advance_log_start(PartitionId(0), end).await.expect("moved");
                }
            }
        };
        assert!(matches!(run_sim(seed, disk.clone(), life), SimOutcome::PowerCut), "seed {seed}");
        if !begun.get() {
            continue;
        }
        let outcome = run_sim(seed, disk, |shard| async move {
            let committed = Some(CommittedStart { incarnation: Incarnation(1), shards: 1 });
            let store = sizes.open(&shard, committed, 2).await;
            // Stray segments are removed in the background.
            shard.sleep(Duration::from_secs(5)).await;
            let bases = store.segment_bases(PartitionId(0)).expect("open");
            let known: BTreeSet<String> = bases.iter().map(|base| format!("{:016x}.segment", base.0)).collect();
            let found = shard.fs().read_dir(Path::new("/data/partitions/0000000000000000")).await.unwrap_or_default();
            let names = found.into_iter().map(|entry| entry.name).filter(|name| name.ends_with(".segment"));
            names.filter(|name| !known.contains(name)).collect::<Vec<_>>()
        });
        assert_eq!(outcome, SimOutcome::Done(Vec::new()), "seed {seed}: files that no log knows");
    }
}

#[test]
fn batches_that_wait_for_room_share_commits() {
    const PRODUCERS: u64 = 400;
    const BATCHES: u64 = 30;
    let outcome = run_sim(1, SimDisk::new(1), |shard| async move {
        let mut sizes = Sizes::small(24);
        // The cache also holds the lists of these small batches.
        sizes.store.cache_bytes_max += sizes.store.cache_bytes_max / 2;
        let store = sizes.open(&shard, None, 1).await;
        watch(&shard, &store, 1);
        let producers = (0..PRODUCERS).map(|producer| {
            let store = store.clone();
            let partitions = sizes.partitions;
            shard.spawn(async move {
                for _ in 0..BATCHES {
                    append(&store, producer % partitions, 100).await.await.expect("durable");
                }
            })
        });
        for producer in producers.collect::<Vec<_>>() {
            producer.join().await;
        }
        store.stats()
    });
    let SimOutcome::Done(stats) = outcome else { panic!("it did not end") };
    let shared = PRODUCERS * BATCHES / stats.journal_commits;
    assert!(shared >= 80, "{shared} batches a commit: {stats:?}");
}

/// A small node catches up in many replica sets at once.
#[test]
fn batches_that_exceed_the_journal_are_all_copied() {
    for seed in 0..40 {
        let outcome = run_sim(seed, SimDisk::new(seed), |shard| async move {
            let store = StoreConfig::for_shard(8 << 20, 16 << 20);
            let sizes = Sizes { store, segment_bytes: 1 << 30, partitions: 12 };
            let store = sizes.open(&shard, None, 1).await;
            watch(&shard, &store, seed);
            let mut rng = SmallRng::seed_from_u64(seed);
            let copies = (0..sizes.partitions).map(|id| {
                let (store, sleeper) = (store.clone(), shard.clone());
                let delay = Duration::from_micros(rng.random_range(0..30_000));
                let bytes = if rng.random_bool(0.7) { 4096 * KIB } else { rng.random_range(1..600 * KIB) };
                let budget_bytes = rng.random_range(0..2 * sizes.store.cache_bytes_max);
                shard.spawn(async move {
                    sleeper.sleep(delay).await;
                    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
                    builder.push(1_000, None, Some(&vec![7; bytes]), &[]);
                    let batch = builder.build().expect("small");
                    let header = parse_header(&batch).expect("own");
                    // A body that the shard holds is taken from the budget of the cache.
                    store.set_memory_budget(budget_bytes);
                    store.import(PartitionId(id), &header, &batch, None).await.expect("imported");
                    store.flush().await.expect("flushed");
                })
            });
            for copy in copies.collect::<Vec<_>>() {
                copy.join().await;
            }
        });
        assert_eq!(outcome, SimOutcome::Done(()), "seed {seed}");
    }
}

/// Idle partitions end with a remainder, with whole blocks, or with a segment that has ended by time.
#[test]
fn idle_partitions_never_keep_a_batch_waiting_for_memory() {
    for seed in 0..40 {
        let outcome = run_sim(seed, SimDisk::new(seed), |shard| async move {
            let sizes = Sizes::small(8);
            let store = sizes.open(&shard, None, 1).await;
            let mut rng = SmallRng::seed_from_u64(seed);
            for id in 0..sizes.partitions {
                append(&store, id, rng.random_range(1..10 * KIB)).await.await.expect("durable");
                shard.sleep(Duration::from_millis(10)).await;
                if rng.random_bool(0.3) {
                    store.roll(PartitionId(id), Retention { segment_ms_max: 1, ..Retention::KEEP_ALL }).expect("open");
                }
            }

            // The batch exceeds the budget, so it waits until all memory that can be freed is free.
            store.set_memory_budget(0);
            timeout_at(&shard, shard.now() + QUIET_MAX, store.reserve(sizes.store.cache_bytes_max / 4)).await.is_ok()
        });
        assert_eq!(outcome, SimOutcome::Done(true), "seed {seed}");
    }
}

/// A stopping broker cancels its retention at any point, and then closes the store.
#[test]
fn a_store_closes_after_retention_was_cancelled() {
    for seed in 0..100 {
        let outcome = run_sim(seed, SimDisk::new(seed), |shard| async move {
            let store = Sizes::small(1).open(&shard, None, 1).await;
            for _ in 0..10 {
                append(&store, 0, 10 * KIB).await.await.expect("durable");
            }
            shard.sleep(Duration::from_millis(10)).await;
            let keep_none = Retention { bytes_max: Some(0), segment_ms_max: 1, ..Retention::KEEP_ALL };
            let log_start = store.roll(PartitionId(0), keep_none).expect("open").expect("records have expired");
            store.advance_log_start(PartitionId(0), log_start).await.expect("durable");

            let cancel_at = shard.now() + Duration::from_micros(50 * seed);
            let _ = timeout_at(&shard, cancel_at, store.tidy(PartitionId(0))).await;
            matches!(timeout_at(&shard, shard.now() + QUIET_MAX, store.close()).await, Ok(Ok(())))
        });
        assert_eq!(outcome, SimOutcome::Done(true), "seed {seed}");
    }
}

#[test]
fn reads_in_progress_finish_while_their_segment_is_freed() {
    for seed in 0..10 {
        let outcome = run_sim(seed, SimDisk::new(seed), |shard| async move {
            let sizes = Sizes { segment_bytes: 2048 * KIB as u64, ..Sizes::small(1) };
            let store = sizes.open(&shard, None, 1).await;
            let id = PartitionId(0);
            while store.segment_bases(id).expect("open").len() < 4 {
                append(&store, 0, 15 * KIB).await.await.expect("durable");
            }
            let end = store.segment_bases(id).expect("open")[3];
            let reads = Rc::new(Cell::new(0));
            let readers = (0..8).map(|reader| {
                let reads = Rc::clone(&reads);
                let store = store.clone();
                let mut rng = SmallRng::seed_from_u64(seed << 8 | reader);
                shard.spawn(async move {
                    loop {
                        let from = Offset(rng.random_range(0..end.0));
                        let records = match store.plan_read(id, from, 64 * KIB, true) {
                            Ok(plan) => store.read(plan).await,
                            Err(error) => Err(error),
                        };
                        match records {
                            Ok(records) => assert_eq!(parse_header(&records[0]).expect("a batch").base_offset, from),
                            Err(StorageError::OffsetOutOfRange { .. }) => return,
                            Err(error) => panic!("seed {seed}: {error}"),
                        }
                        reads.set(reads.get() + 1);
                    }
                })
            });
            let readers: Vec<_> = readers.collect();
            shard.sleep(Duration::from_millis(20)).await;
            store.advance_log_start(id, end).await.expect("moved");
            for reader in readers {
                reader.join().await;
            }
            reads.get()
        });
        assert!(matches!(outcome, SimOutcome::Done(reads) if reads > 8), "seed {seed}: {outcome:?}");
    }
}
