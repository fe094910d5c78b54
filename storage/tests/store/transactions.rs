//! Tests transactions in the store against the whole history of a log. Random transactional batches and markers are
//! staged, taken back and applied. Power cuts, kills, deletions, compactions and shard transfers come in between.
//!
//! Three partitions are replicas of that log: the leader, one that is never compacted, and one that copies from the
//! leader. From every offset, a `read_committed` reader must get the committed records and no others.

mod history;
mod replicas;

use std::cell::RefCell;
use std::rc::Rc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, Outcome, ProducerId, batches};
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_storage::Compaction;
use rand::RngExt;

use replicas::{LEADER, Replicas, World};

const SEED_COUNT: u64 = 12;
const LIFE_COUNT: usize = 5;
const STEP_COUNT: usize = 100;
/// A limit at which the partitions forget producers and the entries of their aborted indexes.
const FEW_PRODUCERS: usize = 1;
const MANY_PRODUCERS: usize = 10_000;

/// Starts the stores, changes them at random, and ends without closing them.
async fn live(shard: Shard, world: Rc<RefCell<World>>) {
    let mut replicas = Replicas::start(&shard, world).await;
    replicas.check_all().await;
    for _ in 0..STEP_COUNT {
        match replicas.draw(0..100) {
            0..45 => {
                (0..replicas.draw(1..8)).for_each(|_| replicas.stage_any());
                replicas.apply(replicas.draw(0..10)).await;
            }
            45..49 => replicas.unstage(),
            49..52 => replicas.delete_records().await,
            52..62 => replicas.compact(LEADER).await,
            62..70 => replicas.compact(replicas.copy_id()).await,
            70..80 => replicas.copy().await,
            80 => replicas.replace_copy().await,
            81..84 => replicas.hand_over().await,
            84..86 => replicas.compare_digests().await,
            _ => replicas.check_some().await,
        }
        replicas.check_offsets();
    }
    replicas.check_all().await;
}

/// Runs several lives for each seed. Returns the bytes that scans for aborted transactions have read.
fn play(producers_max: usize) -> u64 {
    let number_in = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seed_count = number_in("OUZEL_SEED_COUNT").unwrap_or(SEED_COUNT);
    let mut scanned_bytes = 0;
    for seed in number_in("OUZEL_SEED").map_or(0..seed_count, |seed| seed..seed + 1) {
        println!("OUZEL_SEED={seed}");
        let (disk, world) = (SimDisk::new(seed), World::new(seed, producers_max));
        for _ in 0..LIFE_COUNT {
            let (choice, events, sim_seed) = {
                let rng = &mut world.borrow_mut().rng;
                (rng.random_range(0..4), rng.random_range(1..4_000), rng.random())
            };
            match choice {
                0 => disk.kill_after(events),
                1 | 2 => disk.cut_power_after(events),
                _ => {}
            }
            let outcome = run_sim(sim_seed, disk.clone(), |shard| live(shard, Rc::clone(&world)));
            assert!(!matches!(outcome, SimOutcome::Stalled));
            disk.spare();
        }
        scanned_bytes += world.borrow().scanned_bytes;
    }
    scanned_bytes
}

/// Checks that the schedules fail with each mutation. Other tests run the same schedules without a mutation.
fn assert_caught(mutations: &[Mutation], producers_max: usize) {
    for mutation in mutations {
        mutation.assert_caught_by(|| _ = mutation.is_active().then(|| play(producers_max)));
    }
}

#[test]
fn a_reader_gets_the_committed_records_from_every_offset() {
    assert_eq!(play(MANY_PRODUCERS), 0, "the aborted lists have all entries");
}

#[test]
fn a_reader_gets_the_committed_records_although_the_aborted_index_is_forgotten() {
    assert!(play(FEW_PRODUCERS) > 0, "no reader has needed a scan");
}

#[test]
fn a_fault_in_the_state_of_transactions_is_caught() {
    use Mutation::*;
    assert_caught(&[StableFromStagedEnd, OpenRangeNotSaved, AbortedListNotSaved, MarkerStaysBehind], MANY_PRODUCERS);
    assert_caught(&[OpenRangeEvicted], FEW_PRODUCERS);
}

#[test]
fn a_fault_in_the_compaction_of_transactions_is_caught() {
    assert_caught(&[Mutation::CompactionPassesStable, Mutation::AbortedKeysNoted], MANY_PRODUCERS);
    assert_caught(&[Mutation::CommittedStaysTransactional], FEW_PRODUCERS);
}

#[test]
fn markers_and_aborted_entries_stop_growing_under_compaction() {
    const ROUND_TRANSACTION_COUNT: usize = 60;
    let outcome = run_sim(1, SimDisk::new(1), async |shard| {
        let mut replicas = Replicas::start(&shard, World::new(1, MANY_PRODUCERS)).await;
        for round in 0..12 {
            for index in 0..ROUND_TRANSACTION_COUNT {
                let producer = ProducerId(index as u64 % 3);
                replicas.stage_batch(producer, true);
                replicas.stage_marker(producer, [Outcome::Commit, Outcome::Abort][index % 2]);
                replicas.apply(2).await;
            }
            replicas.compact_below(LEADER, Offset::MAX).await;
            let store = replicas.store();
            let end = store.offsets(LEADER).expect("open").last_stable;
            let (mut next, mut marker_count) = (Offset::ZERO, 0);
            while next < end {
                let bytes = store.fetch(LEADER, next, 1 << 20, true).await.expect("readable").concat();
                for (header, _) in batches(&bytes).flatten() {
                    marker_count += usize::from(header.is_control());
                    next = header.end_offset();
                }
            }
            let aborted_count = store.aborted(LEADER, Offset::ZERO..end).await.expect("listed").len();
            assert!(marker_count <= 3 * ROUND_TRANSACTION_COUNT, "{marker_count} markers in round {round}");
            assert!(aborted_count <= 2 * ROUND_TRANSACTION_COUNT, "{aborted_count} entries in round {round}");
        }
        replicas.check_all().await;
    });
    assert!(matches!(outcome, SimOutcome::Done(())));
}

#[test]
fn a_reader_goes_on_in_memory_if_compaction_has_removed_all_ended_segments() {
    for batch_count in 1..60 {
        let outcome = run_sim(1, SimDisk::new(1), async |shard| {
            let mut replicas = Replicas::start(&shard, World::new(1, MANY_PRODUCERS)).await;
            (0..batch_count).for_each(|_| replicas.stage_batch(ProducerId(0), true));
            replicas.stage_marker(ProducerId(0), Outcome::Abort);
            replicas.stage_batch(ProducerId(1), false);
            replicas.apply(batch_count + 2).await;
            replicas.compact_below(LEADER, Offset::MAX).await;
            let read = replicas.store().fetch(LEADER, Offset::ZERO, 1 << 20, true).await.expect("readable");
            assert!(!read.is_empty(), "a reader is stuck after {batch_count} aborted batches");
        });
        assert!(matches!(outcome, SimOutcome::Done(())));
    }
}

#[test]
fn markers_stay_as_long_as_tombstones() {
    let outcome = run_sim(1, SimDisk::new(1), async |shard| {
        let mut replicas = Replicas::start(&shard, World::new(1, MANY_PRODUCERS)).await;
        for tombstone_ms in [u64::MAX, u64::MAX, u64::MAX, 0] {
            for _ in 0..60 {
                replicas.stage_batch(ProducerId(0), true);
                replicas.stage_marker(ProducerId(0), Outcome::Abort);
                replicas.apply(2).await;
            }
            let store = replicas.store();
            store.flush().await.expect("flushed");
            store.compact(LEADER, Compaction { tombstone_ms, ..Compaction::EAGER }).await.expect("compacted");
            let first = store.header_at(LEADER, Offset::ZERO).await.expect("readable").expect("a batch");
            assert_eq!(first.is_control() && first.base_offset < Offset(4), tombstone_ms > 0, "{first:?}");
        }
    });
    assert!(matches!(outcome, SimOutcome::Done(())));
}

#[test]
fn a_copy_with_little_room_gets_the_ongoing_transactions_and_the_newest_producers() {
    let outcome = run_sim(1, SimDisk::new(1), async |shard| {
        let mut replicas = Replicas::start(&shard, World::new(1, MANY_PRODUCERS)).await;
        (0..6).for_each(|id| replicas.stage_batch(ProducerId(id), id < 2));
        replicas.apply(5).await;
        for (count_max, expected) in [(1, &[0, 1][..]), (3, &[0, 1, 4]), (9, &[0, 1, 2, 3, 4])] {
            let sent = replicas.store().producers_for_copy(LEADER, count_max).expect("open").producers;
            assert_eq!(Vec::from_iter(sent.iter().map(|(id, _)| id.0)), expected);
        }
    });
    assert!(matches!(outcome, SimOutcome::Done(())));
}
