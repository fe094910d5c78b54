//! Adjacent small batches of a replica share a direct write, also across entries and between those of other partitions.

use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sim::{Fault, OpClass};

use super::*;
use crate::write::write_back::write_back_partition;

const IDS: [PartitionId; 2] = [ID, PartitionId(1)];

/// A batch in the log of a [`Replica`].
struct LoggedBatch {
    partition: PartitionId,
    header: BatchHeader,
    origin: BatchOrigin,
    bytes: Vec<u8>,
}

/// A replica that a test drives by hand.
#[derive(Default)]
struct Replica {
    term: u64,
    log: Vec<LogEntry>,
    batches: Vec<LoggedBatch>,
    applied_batches: usize,
    /// The entries up to this index are acknowledged.
    flushed: usize,
}

impl Replica {
    /// Gives each partition its first segment, and lets the reserve grow.
    async fn start(&mut self, store: &Store) {
        store.open_partition(IDS[1], PartitionConfig::default());
        store.0.reserve_for_replicated_writes(4 * MIB as u64);
        warm_up(store).await;
        self.append(store, &IDS.map(|id| (id, 100))).await;
        self.apply(store, usize::MAX).await;
        self.flush(store).await;
    }

    /// Queues an entry. Each of its batches is given by its partition and the size of its value.
    async fn append(&mut self, store: &Store, values: &[(PartitionId, usize)]) {
        let index = self.log.len() as u64 + 1;
        let mut body = Vec::new();
        for &(partition, value_bytes) in values {
            let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
            builder.push(1, None, Some(&vec![store.0.shard.random() as u8; value_bytes]), &[]);
            let batch = builder.build().expect("a batch");
            let base_offset = Offset(self.batches.iter().filter(|of| of.partition == partition).count() as u64);
            let leader_epoch = LeaderEpoch(self.term as u32);
            let header = BatchHeader { base_offset, leader_epoch, ..parse_header(&batch).expect("own") };

            write_batch(partition, &header, &batch, &mut body);
            let origin = BatchOrigin { set: SET, index, position: body.len() - batch.len(), bytes: batch.len() };
            self.batches.push(LoggedBatch { partition, header, origin, bytes: body[origin.position..].to_vec() });
        }

        let entry = LogEntry { term: self.term, is_membership: false, body: Payload::new(body) };
        self.log.push(entry.clone());
        drop(write(store, Write::Entry { index, entry }).await);
    }

    /// Applies up to `count` batches, so it may stop inside an entry.
    async fn apply(&mut self, store: &Store, count: usize) {
        for batch in self.batches.iter().skip(self.applied_batches).take(count) {
            self.applied_batches += 1;
            store.apply(batch.partition, &batch.header, &batch.bytes, Some(batch.origin)).await.expect("applied");
        }
    }

    async fn save_state(&self, store: &Store) {
        let next = self.batches.get(self.applied_batches);
        drop(write_state(store, next.map_or(self.log.len() as u64, |next| next.origin.index - 1)).await);
    }

    async fn flush(&mut self, store: &Store) {
        store.flush().await.expect("durable");
        self.flushed = self.log.len();
    }

    /// Begins a new term, whose leader has only `kept` of the entries that are not committed.
    fn follow_new_leader(&mut self, kept: usize) {
        let last = self.batches[self.applied_batches - 1].origin.index as usize + kept;
        self.term += 1;
        self.log.truncate(last);
        self.batches.retain(|batch| batch.origin.index <= last as u64);
        self.flushed = self.flushed.min(last);
    }

    async fn take_random_step(&mut self, store: &Store) {
        let core = &store.0;
        let draw = |end: usize| core.shard.random() as usize % end;
        let id = IDS[draw(2)];
        match draw(24) {
            0..9 => {
                let value = |_| (IDS[draw(4) / 3], if draw(8) == 0 { draw(8_000) } else { 8_000 + draw(20_000) });
                self.append(store, &Vec::from_iter((0..=draw(4)).map(value))).await;
            }
            9..13 => self.apply(store, draw(12)).await,
            13..15 => self.save_state(store).await,
            15..18 => self.flush(store).await,
            18 => self.follow_new_leader(draw(3)),
            19 => core.complete_block(&mut core.partitions.find(id).expect("open").borrow_mut()),
            20 | 21 => _ = write_back_partition(core, id).await.expect("written back"),
            _ => core.shard.sleep(Duration::from_micros(draw(500) as u64)).await,
        }
    }

    /// Checks that the log or the partitions have each acknowledged batch, and the partitions only committed ones.
    fn assert_recovered(&self, disk: &SimDisk) {
        let set = recovered_set(disk);
        assert!(set.is_complete(), "an entry is damaged");
        let (state, entries) = set.into_log().expect("the log is whole");
        let acknowledged = self.log.get(state.applied as usize..self.flushed).unwrap_or_default();
        assert!(entries.starts_with(acknowledged), "an acknowledged entry is lost");

        with_store(disk, 2, config(), async |store| {
            for id in IDS {
                let end = store.end_offset(id).expect("open");
                let committed = self.batches[..self.applied_batches].iter().filter(|batch| batch.partition == id);
                assert!(end.0 <= committed.clone().count() as u64, "a batch was never committed");
                for batch in committed.filter(|of| of.header.base_offset < end || of.origin.index <= state.applied) {
                    let read = store.fetch(id, batch.header.base_offset, 1, true).await.expect("readable").concat();
                    assert!(read.starts_with(&batch.bytes), "{:?} differs", batch.origin);
                }
            }
        });
    }
}

/// Writes 10 commits with 64 batches of 16 KB each. Returns the written bytes in percent of these, and the writes.
fn write_small_batches(waits_for_flush: bool) -> (u64, u64) {
    let disk = SimDisk::new(1);
    let mut replica = Replica::default();
    let cost = with_store(&disk, 1, config(), async |store| {
        replica.start(store).await;
        let writes = disk.stats().writes;
        for _ in 0..10 {
            for _ in 0..32 {
                replica.append(store, &IDS.map(|id| (id, 16_000))).await;
            }
            if waits_for_flush {
                replica.flush(store).await;
            }
            replica.apply(store, usize::MAX).await;
            replica.save_state(store).await;
            replica.flush(store).await;
            store.0.shard.sleep(Duration::from_millis(20)).await;
        }

        assert!(store.0.sets.direct_writes.is_empty());
        let stats = store.stats();
        assert!(stats.direct_write_bytes > 0);
        (100 * (stats.journal_bytes + stats.segment_bytes) / stats.payload_bytes, disk.stats().writes - writes)
    });

    let writes = disk.stats().writes;
    recovered_set(&disk);
    assert!(disk.stats().writes - writes < 40, "replay writes no block between two adjacent batches");
    replica.assert_recovered(&disk);
    cost
}

#[test]
fn adjacent_batches_share_a_write_whether_they_commit_before_or_after_the_flush() {
    for waits_for_flush in [false, true] {
        let (percent, writes) = write_small_batches(waits_for_flush);
        assert!(percent <= 130 && writes <= 100, "{percent} % in {writes} writes");
    }
}

/// Plays a history with small direct writes, cuts the power, and checks the recovery.
fn assert_survives(history: impl AsyncFnOnce(&Store, &mut Replica, &SimDisk)) {
    let disk = SimDisk::new(1);
    let mut replica = Replica::default();
    with_store(&disk, 1, StoreConfig { direct_write_bytes_min: 0, ..config() }, async |store| {
        replica.start(store).await;
        history(store, &mut replica, &disk).await;
    });
    replica.assert_recovered(&disk);
}

#[test]
fn a_shared_block_is_written_again_if_a_copy_has_put_other_bytes_before_the_batch() {
    for is_written_back in [false, true] {
        assert_survives(async |store, replica, _| {
            replica.append(store, &[(ID, 16_000); 2]).await;
            replica.flush(store).await;

            let copied = &mut replica.batches[replica.applied_batches];
            (copied.header, copied.bytes) = next_batch(store, 16_000);
            copied.header.leader_epoch = LeaderEpoch(0);
            copied.bytes.splice(..copied.header.to_bytes().len(), copied.header.to_bytes());
            store.import(ID, &copied.header, &copied.bytes, Some(0)).await.expect("imported");
            replica.apply(store, usize::MAX).await;
            replica.save_state(store).await;
            replica.flush(store).await;

            if is_written_back {
                crate::write::write_back::write_back_and_sync(&store.0, ID).await.expect("synced");
            }
            // This checkpoint no longer holds the entry, so replay meets its references.
            store.save_producers().await.expect("saved");
        });
    }
}

#[test]
fn the_journal_takes_the_batches_of_a_failed_write_and_refers_to_the_others_of_their_entry() {
    assert_survives(async |store, replica, disk| {
        disk.fail_nth(OpClass::Write, 1, Fault::Enospc);
        replica.append(store, &IDS.map(|id| (id, 16_000)).repeat(3)).await;
        replica.flush(store).await;
        assert_eq!(store.stats().direct_write_bytes / 16_000, 3);

        replica.apply(store, 4).await;
        replica.flush(store).await;
    });
}

#[test]
#[ignore = "slow: a long search"]
fn adjacent_batches_survive_power_cuts_between_new_leaders_padding_and_recycling() {
    Mutation::DirectWriteWithoutSync.assert_caught_by(|| cut_power_in_random_histories(0..150));
    Mutation::DirectWriteWithoutName.assert_caught_by(|| cut_power_in_random_histories(150..300));
}

fn cut_power_in_random_histories(seeds: std::ops::Range<u64>) {
    let mut sharing_seeds = 0;
    for seed in seeds.clone() {
        println!("seed {seed}");
        let disk = SimDisk::new(seed);
        let sizes = StoreConfig {
            direct_write_bytes_min: 0,
            commits_in_flight: Some(1 + seed as usize % 3),
            ..StoreConfig::for_shard(MIB as u64, 8 * MIB)
        };
        let mut replica = Replica::default();
        let mut has_shared = false;
        let outcome = run_start(&disk, 1, sizes, async |store| {
            // Each first start has the same random numbers.
            (0..seed * 100).for_each(|_| _ = store.0.shard.random());
            replica.start(store).await;
            disk.cut_power_after(1 + store.0.shard.random() as u64 % 600);
            loop {
                replica.take_random_step(store).await;
                has_shared |= store.0.sets.direct_writes.find(|direct| direct.shared_checksum.is_some()).is_some();
            }
        });
        assert!(matches!(outcome, SimOutcome::<()>::PowerCut));
        sharing_seeds += usize::from(has_shared);

        disk.cut_power_after(1 + seed * 7 % 150);
        recover_sets(&disk);
        disk.spare();
        replica.assert_recovered(&disk);
    }
    assert!(sharing_seeds > seeds.count() * 3 / 4, "only {sharing_seeds} seeds have written a shared block");
}
