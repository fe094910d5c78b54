//! Random schedules with leaders that are deposed without notice, rescues, stale reads, and stores that are lost, late
//! or repeated. A ledger judges each delivery. The coordinator is a model of the rules S2 and S3.

use std::collections::BTreeMap;

use ouzel_broker_core::GroupRules;
use ouzel_groups::queue::{
    AcquireRequest, Company, LockOwner, LogBatch, Receipt, SessionEnd, SharePartition, ShareStore,
};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use ouzel_protocol::share::{ShareSequence, StoredShare};
use ouzel_protocol::{LeaderEpoch, Offset};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{acknowledgements, apply, at, batch, keep_dead_letters, keyed, read};
use crate::support::seeds::{SeedOnPanic, seeds};

const JOB_COUNT: usize = 40;
const FAULTY_STEP_COUNT: usize = 800;
const LOCK_MS: u32 = 400;
const BACKOFF_MS: u32 = 50;
/// The key of an offset without a record.
const ABSENT: char = '.';

struct World {
    rng: SmallRng,
    now_ms: u64,
    is_faulty: bool,
    rules: GroupRules,
    log: Vec<LogBatch>,
    /// The ledger, by offset.
    jobs: Vec<Job>,
    /// The leaders by their epochs. Only the last one has the lease.
    leaders: Vec<Leader>,
    stored: StoredShare,
    late_stores: Vec<ShareStore>,
}

#[derive(Debug, Default)]
struct Job {
    key: char,
    /// The leader epoch of the append.
    epoch: usize,
    was_delivered: bool,
    /// Whether a leader has taken an acceptance, confirmed or not.
    was_accepted: bool,
    has_dead_letter: bool,
    /// The earliest next delivery, by the confirmed acknowledgements.
    due_ms: u64,
}

struct Leader {
    partition: SharePartition,
    in_flight: Option<ShareStore>,
    /// The last lock on each offset, with its end.
    locks: BTreeMap<u64, (LockOwner, u64)>,
    /// The offset and the due time of each acknowledgement that waits.
    unconfirmed: Vec<(Receipt, u64, u64)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut rules = GroupRules::default();
        keep_dead_letters(&mut rules);
        rules.share.lock_duration_ms = LOCK_MS;
        rules.share.lock_count_max = rng.random_range(1..30);
        rules.share.delivery_count_max = rng.random_range(2..7);
        rules.share.is_ordered_by_key = rng.random();
        rules.share.backoff_ms = BACKOFF_MS * rng.random_range(0..2);
        rules.share.backoff_ms_max = 4 * BACKOFF_MS;

        Self {
            rng,
            now_ms: 0,
            is_faulty: true,
            rules,
            log: Vec::new(),
            jobs: Vec::new(),
            leaders: Vec::new(),
            stored: StoredShare::default(),
            late_stores: Vec::new(),
        }
    }

    fn step(&mut self) {
        self.now_ms += self.rng.random_range(0..10);
        let newest = self.leaders.len() - 1;
        let epoch = newest.saturating_sub(usize::from(self.fails(10)));
        let owner = LockOwner(self.rng.random_range(0..3));
        self.leaders[epoch].partition.tick(at(self.now_ms));

        match self.rng.random_range(0..100) {
            0..20 => self.fetch(newest, owner),
            20 => self.change_lock_limit(epoch),
            21..60 => self.acknowledge(epoch, owner),
            60..85 => self.store(epoch),
            85..92 => self.write_dead_letters(newest),
            92..96 => drop(self.late_stores.choose(&mut self.rng).cloned().map(|late| self.coordinate(late))),
            96..99 => {
                let leader = &mut self.leaders[epoch];
                leader.partition.release_all(owner, SessionEnd::Lost, at(self.now_ms));
                leader.locks.retain(|_, (holder, _)| *holder != owner);
            }
            _ if self.is_faulty => self.elect(),
            _ => {}
        }

        let Leader { partition, unconfirmed, .. } = &mut self.leaders[epoch];
        for (_, offset, due_ms) in unconfirmed.extract_if(.., |(receipt, ..)| partition.is_confirmed(*receipt)) {
            if let Some(job) = self.jobs.get_mut(offset as usize).filter(|job| job.epoch <= epoch) {
                job.due_ms = job.due_ms.max(due_ms);
            }
        }
    }

    fn fails(&mut self, one_in: u32) -> bool {
        self.is_faulty && self.rng.random_ratio(1, one_in)
    }

    /// Elects a leader, which may lack the last batches, and fills its log.
    fn elect(&mut self) {
        let epoch = self.leaders.len();
        if self.fails(4) {
            self.log.truncate(self.rng.random_range(0..=self.log.len()));
            self.jobs.truncate(self.log.last().map_or(0, |batch| batch.offsets.end.0 as usize));
        }
        while self.jobs.len() < JOB_COUNT {
            let first = self.jobs.len() as u64;
            let count = self.rng.random_range(1..8);
            let keys: String =
                (0..count).map(|_| *['a', 'b', 'c', '-', ABSENT].choose(&mut self.rng).unwrap()).collect();
            let is_listed = self.rules.share.is_ordered_by_key || keys.contains(ABSENT);
            self.log.push(if is_listed { keyed(first, &keys) } else { batch(first..first + count) });
            self.jobs.extend(keys.chars().map(|key| Job { key, epoch, ..Job::default() }));
        }

        self.stored.ticket.0 += 1;
        self.stored.sequence = ShareSequence(0);
        let StoredShare { ticket, state, .. } = &self.stored;
        let epoch_end = Offset(self.jobs.partition_point(|job| job.epoch <= state.leader_epoch.0 as usize) as u64);
        let partition =
            SharePartition::load(*ticket, state, LeaderEpoch(epoch as u32), epoch_end, &self.rules, at(self.now_ms));
        self.leaders.push(Leader { partition, in_flight: None, locks: BTreeMap::new(), unconfirmed: Vec::new() });
    }

    fn change_lock_limit(&mut self, epoch: usize) {
        let mut rules = self.rules.clone();
        rules.share.lock_count_max = self.rng.random_range(1..=rules.share.lock_count_max);
        self.leaders[epoch].partition.configure(&rules, at(self.now_ms));
        self.leaders[epoch].partition.set_tight(self.rng.random());
    }

    fn fetch(&mut self, epoch: usize, owner: LockOwner) {
        let stale = self.fails(4).then(|| Offset(self.rng.random_range(0..JOB_COUNT as u64)));
        let leader = &mut self.leaders[epoch];
        let company = *[Company::Others, Company::Unknown, Company::Alone].choose(&mut self.rng).unwrap();
        let next = leader.partition.next_read(company, Offset(self.jobs.len() as u64));
        let Some(from) = stale.or(next) else { return };
        let batches = read(&self.log, from);
        let batches = &batches[..batches.len().min(self.rng.random_range(1..4))];
        let record_count_max = self.rng.random_range(1..6);
        let request = AcquireRequest { owner, record_count_max, company };

        let acquired = leader.partition.acquire(request, from, batches, at(self.now_ms)).ranges;
        let offsets: Vec<u64> = acquired.iter().flat_map(|range| range.offsets.start.0..range.offsets.end.0).collect();
        assert!(offsets.len() <= record_count_max as usize);
        assert!(acquired.iter().all(|range| range.delivery_count <= self.rules.share.delivery_count_max));

        for offset in offsets {
            let earlier = leader.locks.insert(offset, (owner, self.now_ms + u64::from(LOCK_MS)));
            assert!(earlier.is_none_or(|(_, until)| until <= self.now_ms), "{offset} has two locks");
            let (job, later) = self.jobs[offset as usize..].split_first_mut().unwrap();
            assert!(job.key != ABSENT && !job.has_dead_letter && job.due_ms <= self.now_ms, "{offset}: {job:?}");
            let is_overtaken = job.key != '-' && later.iter().any(|other| other.key == job.key && other.was_delivered);
            assert!(!(self.rules.share.is_ordered_by_key && is_overtaken), "the key of {offset} goes backwards");
            job.was_delivered = true;
        }
    }

    /// Acknowledges a delivered record. Its lock may have expired, or belong to another session.
    fn acknowledge(&mut self, epoch: usize, owner: LockOwner) {
        let kind: AcknowledgeType = *[Accept, Accept, Release, Release, Reject, Renew].choose(&mut self.rng).unwrap();
        let leader = &mut self.leaders[epoch];
        let delivered: Vec<_> = leader.locks.range(leader.partition.start_offset().0..).collect();
        let Some(&(&offset, &(holder, until))) = delivered.choose(&mut self.rng) else { return };

        let sent = acknowledgements(&[(offset..offset + 1, kind)]);
        let result = leader.partition.acknowledge(owner, &sent, at(self.now_ms));
        assert_eq!(result.is_ok(), holder == owner && until > self.now_ms, "{offset}: {result:?}");
        let Ok(receipt) = result else { return };
        if kind == Renew {
            leader.locks.insert(offset, (owner, self.now_ms + u64::from(LOCK_MS)));
            return;
        }

        leader.locks.remove(&offset);
        let due_ms = if kind == Release { self.now_ms + u64::from(self.rules.share.backoff_ms) } else { u64::MAX };
        leader.unconfirmed.push((receipt, offset, due_ms));
        if let Some(job) = self.jobs.get_mut(offset as usize).filter(|job| job.epoch <= epoch) {
            job.was_accepted |= kind == Accept;
        }
    }

    /// Begins a store, or ends the one in flight. The network keeps a copy of each.
    fn store(&mut self, epoch: usize) {
        let leader = &mut self.leaders[epoch];
        let Some(store) = leader.in_flight.take() else {
            leader.in_flight = leader.partition.next_store(at(self.now_ms));
            return;
        };
        self.late_stores.push(store.clone());
        if !self.fails(10) && self.coordinate(store) && !self.fails(10) {
            self.leaders[epoch].partition.stored();
        } else {
            self.leaders[epoch].partition.store_failed(at(self.now_ms));
        }
    }

    /// Returns whether the coordinator confirms a store.
    fn coordinate(&mut self, store: ShareStore) -> bool {
        let ShareStore { ticket, sequence, base, .. } = store;
        if ticket == self.stored.ticket && sequence > self.stored.sequence {
            assert!(base <= self.stored.sequence);
            self.stored.sequence = sequence;
            apply(&mut self.stored.state, &store);
            assert!(self.stored.state.is_valid());
        }
        (ticket, sequence) == (self.stored.ticket, self.stored.sequence)
    }

    fn write_dead_letters(&mut self, epoch: usize) {
        for dead in self.leaders[epoch].partition.next_dead_letters() {
            if !self.fails(3) {
                self.jobs[dead.offsets.start.0 as usize].has_dead_letter = true;
                self.leaders[epoch].partition.archived(dead.offsets.start..dead.offsets.start.next());
            }
        }
    }

    fn is_finished(&self) -> bool {
        let is_settled = self.leaders.last().unwrap().partition.is_settled();
        is_settled && self.stored.state.start_offset() == Offset(self.jobs.len() as u64)
    }
}

fn run(seed: u64) {
    let _seed = SeedOnPanic(seed);
    let mut world = World::new(seed);
    world.elect();
    (0..FAULTY_STEP_COUNT).for_each(|_| world.step());

    world.is_faulty = false;
    while !world.is_finished() {
        assert!(world.now_ms < 200_000, "the queue is stuck: {:?}", world.leaders.last().unwrap().partition);
        world.step();
    }
    for (offset, job) in world.jobs.iter().enumerate() {
        assert!(job.key == ABSENT || job.was_accepted || job.has_dead_letter, "{offset} is lost: {job:?}");
    }
}

#[test]
fn every_job_finishes_and_no_delivery_breaks_a_rule() {
    seeds(500).into_iter().for_each(run);
}

#[test]
fn the_schedules_catch_each_mutation() {
    for mutation in [
        Mutation::ConfirmBeforeStore,
        Mutation::AcceptFromOtherMember,
        Mutation::KeyFreedBeforeStore,
        Mutation::FinishBeforeDeadLetter,
        Mutation::ShareStateNotCut,
    ] {
        mutation.assert_caught_by(|| (0..40).for_each(run));
    }
}
