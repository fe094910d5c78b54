//! Random schedules, compared with a model that remembers every batch. A failure prints its seed; `OUZEL_SEED` replays
//! it.

use std::collections::BTreeMap;

use ouzel_protocol::LeaderEpoch;
use ouzel_protocol::batch::Magic;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::error::ProducerError;
use crate::format::producers::REMEMBERED_BATCHES;

const LIMITS: ProducerLimits = ProducerLimits { partition_producers_max: 4, retry_ms: 0, expiration_ms: 1000 };
const LEADER: LeaderState = LeaderState { since_ms: None, refused: None, starts_at_zero: false, holder: None };
const NEVER: ProducerLimits = ProducerLimits { expiration_ms: u64::MAX, ..LIMITS };

struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("replay with OUZEL_SEED={}", self.0);
        }
    }
}

fn seeds() -> Vec<u64> {
    match std::env::var("OUZEL_SEED") {
        Ok(seed) => vec![seed.parse().expect("OUZEL_SEED is a number")],
        Err(_) => (0..150).collect(),
    }
}

fn header(stamp: ProducerStamp, base_offset: Offset, last_offset_delta: u32) -> BatchHeader {
    let (producer_id, producer_epoch, base_sequence) = stamp.to_wire();
    BatchHeader {
        base_offset,
        batch_length: 49,
        leader_epoch: LeaderEpoch(0),
        magic: Magic::Kafka2,
        crc: 0,
        attributes: 0,
        last_offset_delta,
        base_timestamp: 0,
        max_timestamp: i64::from(stamp.base_sequence.0),
        producer_id,
        producer_epoch,
        base_sequence,
        record_count: last_offset_delta + 1,
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    stamp: ProducerStamp,
    base_offset: Offset,
    delta: u32,
    now_ms: i64,
}

impl Entry {
    fn next(&self) -> Sequence {
        self.stamp.base_sequence.after(self.delta).after(1)
    }

    fn end(&self) -> Offset {
        self.base_offset + u64::from(self.delta) + 1
    }

    fn header(&self) -> BatchHeader {
        header(self.stamp, self.base_offset, self.delta)
    }
}

/// Every batch that was appended.
#[derive(Clone, Default)]
struct Model(Vec<Entry>);

impl Model {
    fn end(&self) -> Offset {
        self.0.last().map_or(Offset::ZERO, Entry::end)
    }

    /// Returns the batches of each known producer, from the last one that did not follow its predecessor.
    fn known(&self, end_offset: Offset) -> BTreeMap<ProducerId, Vec<Entry>> {
        let mut known: BTreeMap<ProducerId, Vec<Entry>> = BTreeMap::new();
        for entry in self.0.iter().filter(|entry| entry.end() <= end_offset) {
            if !known.contains_key(&entry.stamp.id) && known.len() == LIMITS.partition_producers_max {
                let oldest = known.iter().min_by_key(|(_, run)| run.last().expect("not empty").base_offset);
                let oldest = *oldest.expect("full").0;
                known.remove(&oldest);
            }
            let run = known.entry(entry.stamp.id).or_default();
            let follows = run
                .last()
                .is_some_and(|last| last.stamp.epoch == entry.stamp.epoch && last.next() == entry.stamp.base_sequence);
            if !follows {
                run.clear();
            }
            run.push(*entry);
        }
        known
    }

    fn snapshot(&self, end_offset: Offset, now_ms: i64, limits: ProducerLimits) -> ProducerSnapshot {
        let of_run = |run: &Vec<Entry>| {
            let batch = |entry: &Entry| RememberedBatch {
                base_offset: entry.base_offset,
                max_timestamp: i64::from(entry.stamp.base_sequence.0),
                base_sequence: entry.stamp.base_sequence,
                last_offset_delta: entry.delta,
                journal_index: 0,
            };
            let mut producer = Producer::new(run[0].stamp.epoch, batch(&run[0]), run[0].now_ms);
            for entry in &run[1..] {
                producer.push(batch(entry));
                producer.last_used_ms = entry.now_ms;
            }
            producer
        };
        let known = self.known(end_offset);
        let producers = known.iter().map(|(id, run)| (*id, of_run(run)));
        let alive = |(_, producer): &(_, Producer)| ((now_ms - producer.last_used_ms) as u64) < limits.expiration_ms;
        ProducerSnapshot { end_offset, producers: producers.filter(alive).collect(), transactions: None, awaited: None }
    }

    fn verdict(&self, stamp: ProducerStamp, delta: u32, now_ms: i64) -> &'static str {
        let known = self.known(self.end());
        let Some(run) = known.get(&stamp.id) else { return "append" };
        let last = run.last().expect("not empty");
        let expired = now_ms - last.now_ms >= LIMITS.expiration_ms as i64;
        let refused = |why| if expired { "append" } else { why };
        if stamp.epoch < last.stamp.epoch {
            return refused("fenced");
        }
        if stamp.epoch > last.stamp.epoch {
            return if stamp.base_sequence.0 == 0 { "append" } else { refused("out of order") };
        }
        if stamp.base_sequence == last.next() {
            return "append";
        }
        let window = &run[run.len().saturating_sub(REMEMBERED_BATCHES)..];
        if window.iter().any(|entry| entry.stamp.base_sequence == stamp.base_sequence && entry.delta == delta) {
            return "duplicate";
        }
        refused("out of order")
    }

    /// Forgets everything before `end_offset` that a restart could not restore from the snapshot.
    fn expire(&mut self, end_offset: Offset, now_ms: i64) {
        let kept = self.snapshot(end_offset, now_ms, LIMITS);
        let mut known = self.known(end_offset);
        known.retain(|id, _| kept.producers.iter().any(|(kept, _)| kept == id));
        let is_known = |entry: &Entry| {
            known.get(&entry.stamp.id).is_some_and(|run| run.iter().any(|known| known.base_offset == entry.base_offset))
        };
        self.0.retain(|entry| entry.end() > end_offset || is_known(entry));
    }
}

fn word(admission: Admission) -> &'static str {
    match admission {
        Admission::Append => "append",
        Admission::Duplicate(_) => "duplicate",
        Admission::Reject(ProducerError::OutOfOrder { .. }) => "out of order",
        Admission::Reject(ProducerError::Fenced { .. }) => "fenced",
        Admission::Reject(ProducerError::NoRoom) => "no room",
        Admission::Reject(error) => panic!("{error}"),
    }
}

fn forget_indexes(mut snapshot: ProducerSnapshot) -> ProducerSnapshot {
    let bytes = snapshot.encode();
    snapshot = ProducerSnapshot::decode(&bytes).expect("our own bytes");
    assert_eq!(snapshot.encode(), bytes);
    snapshot
}

/// Returns a random batch: the next one, a repetition, one far ahead, or one of another epoch.
fn random_batch(rng: &mut SmallRng, model: &Model) -> (ProducerStamp, u32) {
    let id = ProducerId(rng.random_range(0..6));
    let delta = [0, 1, 7, 700_000_000][rng.random_range(0..4)];
    let run = model.known(model.end()).remove(&id).unwrap_or_default();
    let epoch = run.last().map_or(ProducerEpoch(3), |last| last.stamp.epoch);
    let stamp = |epoch, base_sequence| ProducerStamp { id, epoch, base_sequence };
    match rng.random_range(0..20) {
        0 => (stamp(ProducerEpoch(epoch.0 - u16::from(epoch.0 > 0)), Sequence::ZERO), delta),
        1 => (stamp(ProducerEpoch(epoch.0 + 1), Sequence::ZERO), delta),
        2 => (stamp(ProducerEpoch(epoch.0 + 1), Sequence(1)), delta),
        3 => (stamp(epoch, Sequence(rng.random_range(0..=i32::MAX as u32))), delta),
        4 => (stamp(epoch, Sequence(i32::MAX as u32 - rng.random_range(0..3))), delta),
        5..11 if !run.is_empty() => {
            let back = rng.random_range(1..=run.len().min(8));
            let entry = run[run.len() - back];
            let odd = u32::from(rng.random_ratio(1, 6));
            (entry.stamp, entry.delta + odd)
        }
        _ => (stamp(epoch, run.last().map_or(Sequence::ZERO, Entry::next)), delta),
    }
}

#[test]
fn the_verdicts_on_any_schedule_equal_those_of_a_model_that_remembers_every_batch() {
    let mut seen: BTreeMap<&str, u32> = BTreeMap::new();
    for seed in seeds() {
        let _seed = SeedOnPanic(seed);
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut model = Model::default();
        let mut state = ProducerState::default();
        let mut settled = Offset(0);
        let mut now_ms = 0;
        let mut last = Offset::ZERO;
        for step in 1..300u64 {
            now_ms += [0, 1, 20, 1000][rng.random_range(0..4) * usize::from(rng.random_ratio(1, 3))];
            let (stamp, delta) = random_batch(&mut rng, &model);
            let context = AppendContext { base_offset: last, journal_index: step, now_ms, may_grow: true };
            let expected = model.verdict(stamp, delta, now_ms);
            let verdict = state.admit(&LEADER, stamp, &header(stamp, Offset::ZERO, delta), context, LIMITS);
            assert_eq!(word(verdict), expected, "step {step}: {stamp:?} of {delta} more");
            *seen.entry(expected).or_default() += 1;
            match verdict {
                Admission::Append => model.0.push(Entry { stamp, base_offset: last, delta, now_ms }),
                Admission::Duplicate(first) => {
                    let is_it = |entry: &&Entry| entry.base_offset == first.base_offset;
                    let entry = model.0.iter().find(is_it).expect("it was appended");
                    assert_eq!((entry.stamp, entry.delta), (stamp, delta), "the first place of that very batch");
                    assert!(first.journal_index < step);
                }
                Admission::Reject(_) => {}
            }
            last = last.max(model.end());
            if rng.random_ratio(1, 4) {
                let ends: Vec<Offset> = model.0.iter().map(Entry::end).filter(|end| *end >= settled).collect();
                if !ends.is_empty() {
                    settled = ends[rng.random_range(0..ends.len())];
                    state.settle(settled);
                    assert_eq!(
                        forget_indexes(state.snapshot(settled, now_ms, LIMITS)),
                        model.snapshot(settled, now_ms, LIMITS),
                        "step {step}: at what is durable"
                    );
                }
            }
            if rng.random_ratio(1, 40) {
                // A restart: first the snapshot of the durable batches, then the later batches in the journal.
                let snapshot = forget_indexes(state.snapshot(settled, now_ms, LIMITS));
                state = ProducerState::from_snapshot(snapshot);
                let lost = rng.random_range(0..3);
                let keep =
                    model.0.len().saturating_sub(lost).max(model.0.partition_point(|entry| entry.end() <= settled));
                model.0.truncate(keep);
                model.expire(settled, now_ms);
                for entry in model.0.iter().filter(|entry| entry.end() > settled) {
                    state.replay(&entry.header(), entry.now_ms, LIMITS);
                }
                settled = settled.max(model.end());
                last = settled;
                assert_eq!(
                    state.snapshot(last, now_ms, NEVER),
                    model.snapshot(last, now_ms, NEVER),
                    "step {step}: after a restart"
                );
            }
        }
    }
    println!("{seen:?}");
    for verdict in ["append", "duplicate", "out of order", "fenced"] {
        assert!(seen.get(verdict).copied().unwrap_or(0) > 20 || seeds().len() == 1, "{verdict}: {seen:?}");
    }
}

#[test]
fn the_eviction_for_a_batch_that_is_not_durable_is_not_in_the_snapshot() {
    let limits = ProducerLimits { partition_producers_max: 1, ..LIMITS };
    let mut state = ProducerState::default();
    for id in 0..3 {
        let stamp = ProducerStamp { id: ProducerId(id), epoch: ProducerEpoch(0), base_sequence: Sequence(0) };
        state.follow(&header(stamp, Offset(id), 0), 0, limits);
        assert_eq!(state.len(), 1);
    }
    assert!(state.producer(ProducerId(2)).is_some());
    assert_eq!(state.snapshot(Offset(2), 0, limits).producers[0].0, ProducerId(1));

    assert_eq!(state.evictable_from_ms(limits), None, "another partition cannot take its eviction back");
    state.settle(Offset(3));
    assert_eq!(state.evictable_from_ms(limits), Some(0));
}

#[test]
fn a_retried_batch_is_recognized_after_as_many_other_producers_as_memory_allows() {
    let limits = crate::config::StoreConfig::for_shard(8 << 20, 16 << 20).producers;
    let mut state = ProducerState::default();
    let mut admit = |id, offset, now_ms| {
        let stamp = ProducerStamp { id: ProducerId(id), epoch: ProducerEpoch(0), base_sequence: Sequence::ZERO };
        let context = AppendContext { base_offset: Offset(offset), journal_index: 1, now_ms, may_grow: true };
        (
            word(state.admit(&LEADER, stamp, &header(stamp, Offset::ZERO, 0), context, limits)),
            state.take_forgotten_early(),
        )
    };
    assert_eq!(admit(0, 0, 0), ("append", 0));
    let others = limits.partition_producers_max as u64 - 1;
    assert!(others > 1500, "the smallest memory of a shard is enough for {others}");
    for other in 1..=others {
        assert_eq!(admit(other, other, 1), ("append", 0));
    }
    assert_eq!(admit(0, others + 1, 2), ("duplicate", 0));
    assert_eq!(admit(others + 1, others + 1, 2), ("no room", 0), "one more than memory allows");
    assert_eq!(admit(0, others + 1, 2), ("duplicate", 0));
    let retry_ms = limits.retry_ms as i64;
    assert_eq!(admit(others + 1, others + 1, retry_ms), ("append", 0), "the oldest cannot retry any more");
    assert_eq!(admit(others + 2, others + 2, retry_ms), ("no room", 0), "the others can");
}

#[test]
fn the_producer_that_appended_least_recently_is_forgotten_first() {
    let limits = ProducerLimits { partition_producers_max: 3, ..LIMITS };
    let mut state = ProducerState::default();
    let batches = [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (4, 0), (1, 2), (5, 0)];
    for (offset, (id, sequence)) in (0..).zip(batches) {
        let stamp = ProducerStamp { id: ProducerId(id), epoch: ProducerEpoch(0), base_sequence: Sequence(sequence) };
        let context = AppendContext { base_offset: Offset(offset), journal_index: 1, now_ms: 0, may_grow: true };
        assert_eq!(state.admit(&LEADER, stamp, &header(stamp, Offset::ZERO, 0), context, limits), Admission::Append);
    }
    let known: Vec<u64> = (1..6).filter(|id| state.producer(ProducerId(*id)).is_some()).collect();
    assert_eq!(known, [1, 4, 5], "3 went for 4, and 2 for 5");
    state.forget_expired(i64::MAX, limits);
    assert_eq!(state.len(), 3, "batches that are not durable may be taken back");
    state.settle(Offset(8));
    state.forget_expired(0, limits);
    assert_eq!(state.len(), 3);
    state.forget_expired(i64::MAX, limits);
    assert!(state.is_empty());
}

#[test]
fn a_batch_that_is_not_durable_is_not_in_the_snapshot() {
    let mut state = ProducerState::default();
    for at in 0..4u32 {
        let stamp = ProducerStamp { id: ProducerId(1), epoch: ProducerEpoch(0), base_sequence: Sequence(at) };
        let context = AppendContext {
            base_offset: Offset(u64::from(at)),
            journal_index: u64::from(at) + 1,
            now_ms: 0,
            may_grow: true,
        };
        state.admit(&LEADER, stamp, &header(stamp, Offset::ZERO, 0), context, LIMITS);
    }
    state.settle(Offset(1));
    for end in 1..=4 {
        let snapshot = state.snapshot(Offset(end), 0, LIMITS);
        assert_eq!(snapshot.producers[0].1.last().map(|last| last.base_offset), Some(Offset(end - 1)));
    }
}
