//! Compares models of replicas. They append, compact and trim by themselves between any two responses.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

const KEY_COUNT: u64 = 40;
const DOUBT_COUNT_MAX: usize = 5;
const MEMORY_BYTES: usize = 2 * DOUBT_COUNT_MAX * DOUBT_BYTES;
const RECORDS_IN_RESPONSE_MAX: usize = 12;

#[derive(Clone, Default)]
struct Replica {
    records: Vec<Digest>,
    log_start: Offset,
    end: Offset,
    compacted_to: Offset,
}

struct Model {
    rng: SmallRng,
    history: Vec<Digest>,
    replicas: Vec<Replica>,
    is_compacted: bool,
    /// The first offset of a transaction that stays open.
    open_from: Offset,
}

impl Model {
    fn new(seed: u64, is_compacted: bool) -> Self {
        let replicas = vec![Replica::default(); if seed.is_multiple_of(3) { 5 } else { 3 }];
        let rng = SmallRng::seed_from_u64(seed);
        let mut model = Self { rng, history: Vec::new(), replicas, is_compacted, open_from: Offset::MAX };
        (0..300).for_each(|_| model.change());
        model
    }

    fn append(&mut self, key: u64, is_tombstone: bool) -> Offset {
        let offset = Offset(self.history.len() as u64);
        self.history.push(Digest { offset, content: self.rng.random(), key: Some(key), is_tombstone });
        offset
    }

    fn catch_up(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        replica.records.extend(&self.history[replica.end.0 as usize..]);
        replica.end = Offset(self.history.len() as u64);
    }

    fn compact(&mut self, at: usize, to: Offset) {
        let tombstones_end = self.replicas.iter().map(|replica| replica.compacted_to).min().expect("replicas");
        let replica = &mut self.replicas[at];
        let below = replica.records.iter().filter(|record| record.offset < to);
        let latest: BTreeMap<_, _> = below.map(|record| (record.key, record.offset)).collect();
        replica.records.retain(|record| {
            let is_expired = record.is_tombstone && record.offset < tombstones_end;
            record.offset >= to || (latest[&record.key] == record.offset && !is_expired)
        });
        replica.compacted_to = to;
    }

    fn change(&mut self) {
        let at = self.rng.random_range(0..self.replicas.len());
        let Replica { compacted_to, end, .. } = self.replicas[at];
        match self.rng.random_range(0..20) {
            0..3 if self.is_compacted => {
                let to = Offset(self.rng.random_range(compacted_to.0..=end.min(self.open_from).0));
                self.compact(at, to);
            }
            3 if self.history.len() < 100 => self.replicas[at].log_start = Offset(end.0 / 4),
            4..10 => self.catch_up(at),
            _ => {
                let key = self.rng.random_range(0..KEY_COUNT);
                let is_tombstone = self.rng.random_ratio(1, 3);
                self.append(key, is_tombstone);
            }
        }
    }

    fn respond(&mut self, at: usize, Question { offsets, is_by_record }: &Question) -> DigestResponse {
        if self.rng.random_ratio(1, 2) {
            self.change();
        }
        let Replica { ref records, log_start, end, compacted_to } = self.replicas[at];
        let end = if *is_by_record { end.min(self.open_from) } else { end };
        let wanted = offsets.start.max(log_start)..offsets.end.min(end);
        let mut found = records.iter().filter(|record| wanted.contains(&record.offset));
        let shown = |record: &Digest| Digest { key: record.key.filter(|_| *is_by_record), ..*record };
        let digests = found.by_ref().take(self.rng.random_range(1..=RECORDS_IN_RESPONSE_MAX)).map(shown).collect();
        let reached = found.next().map_or(wanted.end.max(wanted.start), |record| record.offset);
        DigestResponse {
            log_start,
            end,
            compacted_to,
            active_from: compacted_to,
            reached,
            digests,
            ..Default::default()
        }
    }

    /// Returns the nodes that differ, with the offsets that are concerned.
    fn compare(&mut self) -> Vec<(u32, Range<u64>)> {
        let nodes = (0..self.replicas.len() as u32).map(NodeId).collect();
        let mut comparison = Comparison::new(nodes, self.is_compacted, MEMORY_BYTES);
        for _ in 0..100_000 {
            let question = comparison.question();
            let responses: Vec<_> = (0..self.replicas.len()).map(|at| self.respond(at, &question)).collect();
            match comparison.step(&responses) {
                Progress::Moved => assert!(comparison.doubts.len() < DOUBT_COUNT_MAX + RECORDS_IN_RESPONSE_MAX * 5),
                Progress::Waits(node) => self.catch_up(node.0 as usize),
                Progress::Outrun => panic!("the comparison is faster than the producer"),
                Progress::Done => {
                    return comparison.differences().iter().map(|one| (one.node.0, one.from.0..one.end.0)).collect();
                }
            }
        }
        panic!("the comparison does not end");
    }

    /// Gives all replicas a record of a key that no other record has, and maybe its tombstone.
    fn plant(&mut self, is_deleted: bool) -> u64 {
        let offset = self.append(KEY_COUNT, false);
        if is_deleted {
            self.append(KEY_COUNT, true);
        }
        (0..self.replicas.len()).for_each(|at| self.catch_up(at));
        offset.0
    }

    fn alter(&mut self, at: usize, offset: u64) {
        let record = self.replicas[at].records.iter_mut().find(|record| record.offset.0 == offset);
        record.expect("the record is there").content ^= 1 << at;
    }

    fn lose(&mut self, at: usize, offset: u64) {
        self.replicas[at].records.retain(|record| record.offset.0 != offset);
    }
}

fn for_seeds(test: impl Fn(Model)) {
    for seed in 0..100 {
        println!("seed {seed}");
        test(Model::new(seed, seed.is_multiple_of(2)));
    }
}

#[test]
fn replicas_in_any_state_of_compaction_agree_while_they_change() {
    for_seeds(|mut model| (0..3).for_each(|_| assert_eq!(model.compare(), [])));
}

#[test]
fn an_open_transaction_holds_no_comparison_up_and_hides_no_difference() {
    for_seeds(|mut model| {
        model.open_from = Offset(model.history.len() as u64);
        let offset = model.plant(false);
        (0..50).for_each(|_| model.change());
        assert_eq!(model.compare(), []);
        model.alter(1, offset);
        assert_eq!(model.compare(), [(1, offset..offset + 1)]);
    });
}

#[test]
fn compacted_replicas_are_not_blamed_if_the_log_starts_over_during_a_comparison() {
    for seed in 0..100 {
        for steps_before in 1..20 {
            let mut model = Model::new(seed, true);
            let count = model.replicas.len();
            let mut comparison = Comparison::new((0..count as u32).map(NodeId).collect(), true, MEMORY_BYTES);
            for step in 0..steps_before + 3 {
                // An operator has accepted the loss of all records.
                if step == steps_before {
                    model.history.clear();
                    model.replicas.fill(Replica::default());
                }
                let question = comparison.question();
                let responses: Vec<_> = (0..count).map(|at| model.respond(at, &question)).collect();
                comparison.step(&responses);
            }
            assert_eq!(comparison.differences(), [], "seed {seed}, after {steps_before} steps");
        }
    }
}

#[test]
fn a_changed_or_a_lost_record_names_its_node_and_its_offset() {
    for harm in [Model::alter, Model::lose] {
        for_seeds(|mut model| {
            let offset = model.plant(false);
            harm(&mut model, 1, offset);
            (0..100).for_each(|_| model.change());
            assert_eq!(model.compare(), [(1, offset..offset + 1)]);
        });
    }
}

#[test]
fn a_replica_that_has_missed_a_tombstone_differs_before_and_after_the_others_remove_it() {
    for seed in 0..100 {
        let mut model = Model::new(seed, true);
        let offset = model.plant(true);
        model.lose(2, offset + 1);
        (0..seed * 3).for_each(|_| model.change());
        // A comparison misses the key if all others compact it between two of its reads.
        let found = (0..2).map(|_| model.compare()).find(|found| !found.is_empty()).unwrap_or_default();
        assert!(matches!(&found[..], [(2, offsets)] if offsets.start == offset), "seed {seed}: {found:?}");
    }
}

#[test]
fn a_gap_in_most_replicas_names_these_and_three_versions_name_all() {
    let mut model = Model::new(1, false);
    let offset = model.plant(false);
    model.lose(0, offset);
    model.lose(2, offset);
    assert_eq!(model.compare(), [0, 2].map(|node| (node, offset..offset + 1)));

    let mut model = Model::new(1, false);
    let offset = model.plant(false);
    model.alter(0, offset);
    model.alter(1, offset);
    assert_eq!(model.compare(), [0, 1, 2].map(|node| (node, offset..offset + 1)));
}

#[test]
fn a_comparison_gives_up_if_compaction_stays_ahead_of_it() {
    let mut comparison = Comparison::new(vec![NodeId(0), NodeId(1)], true, MEMORY_BYTES);
    let mut steps = std::iter::repeat_with(|| {
        let offsets = comparison.question().offsets;
        let end = Offset(offsets.start.0 + 10);
        let reached = offsets.start.next().min(offsets.end);
        let compacted = DigestResponse { end, active_from: end, reached, ..Default::default() };
        let digests = vec![Digest { offset: offsets.start, content: 0, key: Some(1), is_tombstone: false }];
        comparison.step(&[DigestResponse { digests, ..compacted.clone() }, compacted])
    })
    .take(1_000);
    assert_eq!(steps.find(|progress| *progress != Progress::Moved), Some(Progress::Outrun));
}
