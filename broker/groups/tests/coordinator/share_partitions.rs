//! A share partition at its leader: one example for each rule, and random schedules.

mod schedules;

use std::ops::Range;

use ouzel_broker_core::{DeadLetterRules, GroupRules, ShareRules};
use ouzel_groups::queue::AcknowledgeError::{NeverDelivered, NotLocked, RenewalDisabled};
use ouzel_groups::queue::{
    AcknowledgeError, Acknowledgements, AcquireRequest, BatchRecords, Company, DeadRange, ListedRecord, LockOwner,
    LogBatch, Receipt, SessionEnd, ShareFigures, SharePartition, ShareStore,
};
use ouzel_groups::{MonotonicMs, Now, WallMs};
use ouzel_protocol::share::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use ouzel_protocol::share::{DeadCause, ShareState, ShareTicket, UNFINISHED_COUNT_MAX, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset};

const ANN: LockOwner = LockOwner(1 << 32);
const BOB: LockOwner = LockOwner(2 << 32);
const LOCK_MS: u64 = 30_000;

/// A leader with its log and its stored state.
struct Queue {
    partition: SharePartition,
    rules: GroupRules,
    log: Vec<LogBatch>,
    stored: ShareState,
    now: Now,
    company: Company,
}

impl Queue {
    fn new(log: impl Into<Vec<LogBatch>>, change: impl FnOnce(&mut ShareRules)) -> Self {
        let mut rules = GroupRules::default();
        change(&mut rules.share);
        let stored = ShareState::default();
        let partition = SharePartition::load(ShareTicket(7), &stored, LeaderEpoch(0), Offset::MAX, &rules, at(0));
        Self { partition, rules, log: log.into(), stored, now: at(0), company: Company::Alone }
    }

    fn configure(&mut self, change: impl FnOnce(&mut GroupRules)) {
        change(&mut self.rules);
        self.partition.configure(&self.rules, self.now);
    }

    /// Returns the acquired offsets with their delivery counts.
    fn fetch(&mut self, owner: LockOwner, record_count_max: u32) -> Vec<(Range<u64>, u16)> {
        let Some(from) = self.next_read() else { return Vec::new() };
        let request = AcquireRequest { owner, record_count_max, company: self.company };
        let acquired = self.partition.acquire(request, from, read(&self.log, from), self.now).ranges;
        acquired.iter().map(|range| (range.offsets.start.0..range.offsets.end.0, range.delivery_count)).collect()
    }

    fn next_read(&self) -> Option<Offset> {
        self.partition.next_read(self.company, self.log.last().map_or(Offset::ZERO, |batch| batch.offsets.end))
    }

    fn send(&mut self, owner: LockOwner, all: &[(Range<u64>, AcknowledgeType)]) -> Result<Receipt, AcknowledgeError> {
        self.partition.acknowledge(owner, &acknowledgements(all), self.now)
    }

    /// Acknowledges records of Ann, and stores the state.
    fn settle(&mut self, offsets: Range<u64>, kind: AcknowledgeType) {
        self.send(ANN, &[(offsets, kind)]).unwrap();
        self.store();
    }

    /// Stores the changes, and returns the number of runs that this has sent.
    fn store(&mut self) -> usize {
        assert!(!self.partition.is_settled());
        self.wait(self.now.monotonic.until(self.partition.store_deadline()));
        let store = self.partition.next_store(self.now).unwrap();
        apply(&mut self.stored, &store);
        self.partition.stored();
        store.state.unfinished.len()
    }

    fn wait(&mut self, ms: u64) {
        self.now.monotonic.0 += ms;
        self.now.wall.0 += ms.cast_signed();
        self.partition.tick(self.now);
    }

    fn elect(&mut self, epoch_end: Offset) {
        let Self { stored, rules, now, .. } = self;
        self.partition = SharePartition::load(ShareTicket(8), stored, LeaderEpoch(1), epoch_end, rules, *now);
    }
}

/// Applies a store as the coordinator does, but without pages.
fn apply(stored: &mut ShareState, ShareStore { replaced, state, .. }: &ShareStore) {
    let mut runs = std::mem::take(&mut stored.unfinished);
    for range in replaced {
        let first = runs.partition_point(|run| run.end_offset() <= range.start);
        let touched = Vec::from_iter(runs.drain(first..runs.partition_point(|run| run.first_offset < range.end)));
        let part = |run: &UnfinishedRun, first_offset: Offset, end: Offset| {
            (first_offset < end).then(|| UnfinishedRun {
                first_offset,
                record_count: (end.0 - first_offset.0) as u32,
                ..*run
            })
        };
        let before = touched.first().and_then(|run| part(run, run.first_offset, range.start));
        let after = touched.last().and_then(|run| part(run, range.end, run.end_offset()));
        let new = state.unfinished.iter().filter(|run| (range.start..range.end).contains(&run.first_offset));
        runs.splice(first..first, before.into_iter().chain(new.copied()).chain(after));
    }
    *stored = ShareState { unfinished: runs, ..*state };
}

fn at(ms: u64) -> Now {
    Now { monotonic: MonotonicMs(ms), wall: WallMs(1_000_000_000 + ms.cast_signed()) }
}

fn batch(offsets: Range<u64>) -> LogBatch {
    LogBatch { offsets: Offset(offsets.start)..Offset(offsets.end), newest: at(0).wall, records: BatchRecords::All }
}

/// Returns a batch with a key for each letter. `-` is a record without a key, and `.` an offset without a record.
fn keyed(first: u64, keys: &str) -> LogBatch {
    let present = (first..).zip(keys.chars()).filter(|(_, key)| *key != '.');
    let listed = present
        .map(|(offset, key)| ListedRecord { offset: Offset(offset), key_hash: (key != '-').then_some(key as u64) });
    LogBatch { records: BatchRecords::Listed(listed.collect()), ..batch(first..first + keys.len() as u64) }
}

fn read(log: &[LogBatch], from: Offset) -> &[LogBatch] {
    &log[log.partition_point(|batch| batch.offsets.end <= from)..]
}

fn acknowledgements(all: &[(Range<u64>, AcknowledgeType)]) -> Acknowledgements {
    let mut acknowledgements = Acknowledgements::default();
    for (offsets, kind) in all {
        acknowledgements.push(offsets.start.cast_signed(), offsets.end.cast_signed() - 1, &[*kind as u8]).unwrap();
    }
    acknowledgements
}

fn keep_dead_letters(rules: &mut GroupRules) {
    rules.dead_letters = Some(DeadLetterRules { topic: "dlq.jobs".into(), copies_record: false });
}

fn back_off(rules: &mut ShareRules) {
    rules.backoff_ms = 1_000;
    rules.backoff_ms_max = 5_000;
}

#[test]
fn a_fetch_gets_no_more_than_it_asks_for_and_never_exceeds_the_lock_limit() {
    let mut queue = Queue::new([batch(0..10), batch(10..20), batch(20..500)], |rules| rules.lock_count_max = 100);
    assert_eq!(queue.fetch(ANN, 3), [(0..3, 1)]);
    assert_eq!(queue.fetch(BOB, 0), []);
    assert_eq!(queue.fetch(BOB, 8), [(3..11, 1)]);
    assert_eq!(queue.fetch(ANN, 500), [(11..100, 1)]);

    queue.send(ANN, &[(0..3, Accept)]).unwrap();
    assert_eq!(queue.next_read(), None);
    queue.store();
    assert_eq!(queue.fetch(ANN, 9), [(100..103, 1)]);
}

#[test]
fn one_locked_job_stops_no_later_ones() {
    let mut queue = Queue::new([batch(0..100_001)], |_| {});
    queue.fetch(BOB, 1);
    for first in (1..100_001).step_by(500) {
        assert_eq!(queue.fetch(ANN, 500), [(first..first + 500, 1)]);
        assert!(queue.partition.bytes() < 1_024);
        queue.settle(first..first + 500, Accept);
    }
    assert_eq!((queue.stored.start_offset(), queue.stored.unfinished_count()), (Offset(0), 1));
    assert_eq!(queue.stored.next_offset, Offset(100_001));
}

#[test]
fn a_refused_acknowledgement_changes_nothing() {
    let mut queue = Queue::new([batch(0..20)], |rules| rules.allows_renewal = false);
    assert_eq!(queue.send(ANN, &[(0..1, Accept)]), Err(NotLocked(Offset(0))));
    queue.fetch(ANN, 6);
    queue.fetch(BOB, 2);
    queue.settle(0..1, Accept);
    queue.settle(3..4, Accept);

    let before = format!("{:?}", queue.partition);
    for (bad, error) in [
        ((2..5, Accept), NotLocked(Offset(3))),
        ((5..7, Release), NotLocked(Offset(6))),
        ((8..9, Accept), NeverDelivered(Offset(8))),
        ((2..3, Renew), RenewalDisabled),
    ] {
        assert_eq!(queue.send(ANN, &[(1..2, Accept), bad]), Err(error));
        assert_eq!(format!("{:?}", queue.partition), before);
    }
    queue.settle(0..2, Accept);
    assert_eq!(queue.stored.start_offset(), Offset(2));
}

#[test]
fn only_a_renewed_lock_outlasts_its_duration() {
    let mut queue = Queue::new([batch(0..2)], |_| {});
    queue.fetch(ANN, 2);
    queue.wait(LOCK_MS - 1);
    assert_eq!(queue.send(ANN, &[(1..2, Renew)]), Ok(Receipt::default()));

    queue.now = at(LOCK_MS);
    assert_eq!(queue.send(ANN, &[(0..1, Accept)]), Err(NotLocked(Offset(0))));
    assert_eq!(queue.fetch(BOB, 2), [(0..1, 2)]);
    assert_eq!(queue.partition.deadline(), MonotonicMs(2 * LOCK_MS - 1));
}

#[test]
fn the_back_off_doubles_up_to_its_limit_across_new_leaders() {
    let mut queue = Queue::new([batch(0..1)], back_off);
    for (count, wait_ms) in (1..).zip([1_000, 2_000, 4_000, 5_000]) {
        assert_eq!(queue.fetch(ANN, 1), [(0..1, count)]);
        queue.settle(0..1, Release);
        queue.elect(Offset::MAX);
        queue.wait(wait_ms - 1);
        assert_eq!(queue.fetch(ANN, 1), []);
        queue.wait(wait_ms / 5 + 1);
    }
    assert_eq!(queue.fetch(ANN, 1), [(0..1, 5)]);
    queue.settle(0..1, Release);
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.dead_count), (Offset(1), 1));
}

#[test]
fn no_record_waits_longer_than_the_settings_allow() {
    let mut queue = Queue::new([batch(0..1)], back_off);
    queue.fetch(ANN, 1);
    queue.settle(0..1, Release);
    queue.now.wall.0 -= 3_600_000;
    queue.elect(Offset::MAX);
    assert_eq!(queue.partition.deadline(), MonotonicMs(6_000));
    queue.configure(|rules| rules.share.backoff_ms = 0);
    assert_eq!(queue.fetch(ANN, 1), [(0..1, 2)]);
}

#[test]
fn only_a_lost_session_causes_a_back_off() {
    let mut queue = Queue::new([batch(0..2)], back_off);
    queue.fetch(ANN, 1);
    queue.fetch(BOB, 1);
    queue.partition.release_all(ANN, SessionEnd::Lost, queue.now);
    queue.partition.release_all(BOB, SessionEnd::Closed, queue.now);
    assert_eq!(queue.fetch(ANN, 2), [(1..2, 2)]);
    assert_eq!(queue.partition.figures(), ShareFigures { locked: 1, retrying: 1, ..ShareFigures::default() });
}

#[test]
fn a_record_that_kills_its_workers_takes_no_neighbour_along() {
    let mut queue = Queue::new([batch(0..8)], |_| {});
    let mut sizes = Vec::new();
    while let Some((offsets, _)) = queue.fetch(ANN, 100).pop() {
        sizes.push(offsets.end - offsets.start);
        queue.settle(offsets.clone(), if offsets.contains(&2) { Release } else { Accept });
    }
    assert_eq!(sizes, [8, 8, 8, 4, 1, 1, 1, 1, 4]);
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.dead_count), (Offset(8), 1));
}

#[test]
fn suspects_never_join_other_records_and_take_turns_with_healthy_ones() {
    let mut queue = Queue::new([batch(0..3)], |rules| rules.delivery_count_max = 3);
    for _ in 0..2 {
        queue.fetch(ANN, 3);
        queue.settle(0..3, Release);
    }
    queue.log.push(batch(3..9));

    queue.company = Company::Others;
    assert_eq!(queue.fetch(ANN, 2), [(3..5, 1)]);
    queue.company = Company::Unknown;
    let turns = Vec::from_iter((0..5).flat_map(|_| queue.fetch(ANN, 2)));
    assert_eq!(turns, [(0..1, 3), (5..7, 1), (1..2, 3), (7..9, 1), (2..3, 3)]);
}

#[test]
fn the_last_two_attempts_of_an_abandoned_record_go_only_to_a_worker_that_is_alone() {
    let mut queue = Queue::new([batch(0..2)], |_| {});
    queue.company = Company::Unknown;
    for count in 1..=3 {
        assert_eq!(queue.fetch(ANN, 9), [(0..2, count)]);
        queue.wait(LOCK_MS);
    }
    assert!(queue.partition.needs_isolation(Offset(0)) && queue.fetch(ANN, 9).is_empty());

    queue.store();
    queue.elect(Offset::MAX);
    assert_eq!(queue.fetch(ANN, 9), []);
    queue.company = Company::Alone;
    assert_eq!(queue.fetch(ANN, 9), [(0..1, 4)]);
}

#[test]
fn a_lock_keeps_all_sessions_of_its_member_busy_until_it_is_renewed() {
    let mut queue = Queue::new([batch(0..1)], |_| {});
    let [here, elsewhere] = [1, 2].map(|random| LockOwner::new("ann", random));
    queue.fetch(here, 1);
    assert_eq!([elsewhere, BOB].map(|owner| queue.partition.keeps_busy(owner.member())), [true, false]);
    queue.send(here, &[(0..1, Renew)]).unwrap();
    assert!(!queue.partition.keeps_busy(elsewhere.member()));
}

#[test]
fn workers_that_close_after_one_job_use_up_no_attempts_of_those_that_they_fetch_in_advance() {
    let mut queue = Queue::new([batch(0..100)], |_| {});
    let mut attempt_counts = [0; 100];
    while let Some((offsets, _)) = queue.fetch(ANN, 100).first().cloned() {
        // Each job only succeeds at the last of its five attempts.
        let count = &mut attempt_counts[offsets.start as usize];
        *count += 1;
        queue.send(ANN, &[(offsets.start..offsets.start + 1, if *count < 5 { Release } else { Accept })]).unwrap();
        queue.partition.release_all(ANN, SessionEnd::Closed, queue.now);
        queue.store();
    }
    assert_eq!((attempt_counts, queue.stored), ([5; 100], ShareState::starting_at(Offset(100), LeaderEpoch(0))));
}

#[test]
fn a_record_that_makes_each_worker_close_gets_no_more_deliveries_than_the_limit() {
    let mut queue = Queue::new([batch(0..3)], |_| {});
    for count in 1..=5 {
        let (offsets, delivery_count) = queue.fetch(ANN, 3).remove(0);
        assert_eq!((offsets.start, delivery_count), (0, count));
        queue.partition.release_all(ANN, SessionEnd::Closed, queue.now);
    }
    queue.store();
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.dead_count), (Offset(1), 1));
}

#[test]
fn records_that_wait_for_a_retry_use_no_locks_and_are_not_stored_again() {
    let mut queue = Queue::new([batch(0..300_000)], |rules| {
        rules.backoff_ms = 3_600_000;
        rules.backoff_ms_max = 3_600_000;
    });
    for first in (0..200_000).step_by(500) {
        assert_eq!(queue.fetch(ANN, 500), [(first..first + 500, 1)]);
        let kinds = (first..first + 500).map(|offset| (offset..offset + 1, [Release, Accept][offset as usize % 2]));
        queue.send(ANN, &Vec::from_iter(kinds)).unwrap();
        assert_eq!(queue.store(), 250);
    }
    assert_eq!(queue.stored.unfinished_count(), 100_000);
    assert!(queue.partition.bytes() < 20 << 20);

    queue.elect(Offset::MAX);
    assert_eq!(queue.fetch(ANN, 1), [(200_000..200_001, 1)]);
}

#[test]
fn a_queue_in_which_everything_fails_stops_at_the_limit_of_unfinished_records() {
    let mut queue = Queue::new([batch(0..300_000)], back_off);
    while let Some((offsets, _)) = queue.fetch(ANN, 2_000).pop() {
        queue.settle(offsets, Release);
    }
    assert_eq!(queue.stored.unfinished_count(), u64::from(UNFINISHED_COUNT_MAX));
}

#[test]
fn a_key_with_more_records_than_the_lock_limit_blocks_no_other_key() {
    let mut queue =
        Queue::new([keyed(0, &"a".repeat(5_000)), keyed(5_000, "b")], |rules| rules.is_ordered_by_key = true);
    assert_eq!(queue.fetch(ANN, 9), [(0..1, 1), (5_000..5_001, 1)]);
}

#[test]
fn after_a_handover_a_running_job_and_its_key_wait_until_its_lock_would_have_ended() {
    let mut queue = Queue::new([keyed(0, "aab")], |rules| rules.is_ordered_by_key = true);
    queue.fetch(ANN, 1);
    queue.partition.close();
    assert_eq!(queue.fetch(BOB, 9), []);
    queue.store();

    queue.elect(Offset::MAX);
    assert_eq!(queue.fetch(BOB, 9), [(2..3, 1)]);
    queue.wait(LOCK_MS);
    assert_eq!(queue.fetch(BOB, 1), [(0..1, 1)]);
}

#[test]
fn a_withdrawn_record_keeps_its_attempt_and_another_session_keeps_its_lock() {
    let mut queue = Queue::new([batch(0..3)], back_off);
    queue.fetch(ANN, 2);
    queue.fetch(BOB, 1);
    queue.partition.withdraw(ANN, Offset(1)..Offset(3), queue.now);
    assert_eq!(queue.fetch(BOB, 3), [(1..2, 1)]);
}

#[test]
fn while_memory_is_tight_all_but_the_first_records_stay_as_they_are() {
    let mut queue = Queue::new([batch(0..39)], |_| {});
    queue.fetch(ANN, 39);
    queue.settle(0..39, Release);
    queue.partition.set_tight(true);

    queue.log[0] = keyed(0, &format!("{}cd.e.fg", "a".repeat(32)));
    assert_eq!((queue.fetch(ANN, 39), queue.next_read()), (vec![(0..32, 2)], None));
    queue.settle(0..1, Accept);
    assert_eq!((queue.fetch(ANN, 39), queue.stored.unfinished.len()), (vec![(32..33, 2)], 1));
}

#[test]
fn ordered_records_behind_a_compacted_one_wait_until_no_leader_can_deliver_that() {
    let mut queue = Queue::new([keyed(0, "b.a")], |rules| rules.is_ordered_by_key = true);
    assert_eq!((queue.fetch(ANN, 9), queue.fetch(ANN, 9)), (vec![(0..1, 1)], vec![]));
    queue.store();
    assert_eq!(queue.fetch(ANN, 9), [(2..3, 1)]);

    queue.log[0] = keyed(0, "baa");
    queue.elect(Offset::MAX);
    assert_eq!(queue.fetch(ANN, 9), [(0..1, 1), (2..3, 1)]);
}

#[test]
fn a_young_batch_holds_up_the_later_ones() {
    let young = LogBatch { newest: at(400).wall, ..batch(1..2) };
    let mut queue = Queue::new([batch(0..1), young, batch(2..3)], |rules| rules.delay_ms = 1_000);
    queue.wait(1_000);
    assert_eq!(queue.fetch(ANN, 9), [(0..1, 1)]);
    assert_eq!((queue.next_read(), queue.partition.deadline()), (None, MonotonicMs(1_400)));
    queue.wait(400);
    assert_eq!(queue.fetch(ANN, 9), [(1..3, 1)]);
}

#[test]
fn a_key_is_free_once_the_end_of_its_earlier_record_is_stored() {
    let mut queue = Queue::new([keyed(0, "aab--"), keyed(5, "bac")], |rules| rules.is_ordered_by_key = true);
    assert_eq!(queue.fetch(ANN, 9), [(0..1, 1), (2..5, 1), (7..8, 1)]);
    assert_eq!(queue.partition.figures().key_blocked, 3);
    queue.send(ANN, &[(0..1, Accept), (3..5, Accept)]).unwrap();
    assert_eq!(queue.fetch(BOB, 9), []);
    queue.store();
    assert_eq!(queue.fetch(BOB, 9), [(1..2, 1)]);

    queue.elect(Offset::MAX);
    assert_eq!(queue.fetch(ANN, 9), [(1..3, 1), (7..8, 1)]);
}

#[test]
fn the_order_by_key_may_begin_and_end_while_records_are_locked() {
    let mut queue = Queue::new([keyed(0, "abac")], |_| {});
    queue.fetch(ANN, 2);
    queue.configure(|rules| rules.share.is_ordered_by_key = true);
    assert_eq!(queue.fetch(BOB, 9), [(3..4, 1)]);
    queue.configure(|rules| rules.share.is_ordered_by_key = false);
    assert_eq!(queue.fetch(BOB, 9), [(2..3, 1)]);
}

#[test]
fn offsets_without_records_finish_without_a_delivery() {
    let marker = LogBatch { records: BatchRecords::None, ..batch(9_004..9_005) };
    let mut queue = Queue::new([keyed(9_000, "a.b."), marker], |_| {});
    assert_eq!(queue.fetch(ANN, 9), [(9_000..9_001, 1), (9_002..9_003, 1)]);
    queue.partition.release_all(ANN, SessionEnd::Closed, queue.now);

    queue.log[0] = keyed(9_000, "..b.");
    assert_eq!(queue.fetch(ANN, 9), [(9_002..9_003, 2)]);
    queue.settle(9_002..9_003, Accept);
    assert_eq!(queue.stored, ShareState::starting_at(Offset(9_005), LeaderEpoch(0)));
}

#[test]
fn retention_finishes_and_counts_all_but_the_locked_records() {
    let mut queue = Queue::new([batch(0..5_000)], |_| {});
    queue.fetch(ANN, 2);
    queue.partition.advance_log_start(Offset(3_000), queue.now);
    queue.settle(0..1, Accept);
    queue.settle(1..2, Release);
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.expired_count), (Offset(3_000), 2_999));
}

#[test]
fn retention_does_not_count_the_gap_of_a_restore_as_jobs() {
    let mut queue = Queue::new([batch(0..10), batch(9_000..9_010)], |_| {});
    queue.partition.advance_log_start_over(Offset(10)..Offset(9_000), queue.now);
    queue.partition.advance_log_start(Offset(9_005), queue.now);
    queue.store();
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.expired_count), (Offset(9_005), 15));
}

#[test]
fn a_new_leader_resumes_the_dead_letters() {
    let mut queue = Queue::new([batch(0..2)], |_| {});
    queue.configure(keep_dead_letters);
    queue.fetch(ANN, 2);
    queue.send(ANN, &[(0..2, Reject)]).unwrap();
    assert!(!queue.partition.has_dead_letters());
    queue.store();

    queue.elect(Offset::MAX);
    let dead = DeadRange { offsets: Offset(0)..Offset(2), delivery_count: 1, cause: DeadCause::Rejected };
    assert_eq!((queue.fetch(ANN, 2), queue.partition.next_dead_letters()), (vec![], vec![dead]));
    queue.partition.archived(Offset(0)..Offset(1));
    queue.store();
    assert_eq!(queue.stored.start_offset(), Offset(1));

    queue.configure(|rules| rules.dead_letters = None);
    queue.store();
    assert_eq!((queue.stored.start_offset(), queue.stored.totals.dead_count), (Offset(2), 2));
}

#[test]
fn offsets_that_a_rescue_uses_again_are_new_jobs() {
    let mut queue = Queue::new([batch(0..9)], |_| {});
    queue.fetch(ANN, 9);
    queue.settle(0..5, Release);
    queue.settle(5..9, Accept);
    queue.elect(Offset(3));
    assert_eq!(queue.fetch(ANN, 9), [(0..3, 2), (3..9, 1)]);
}

#[test]
fn changes_during_a_store_share_the_next_one_and_a_check_keeps_the_sequence() {
    let mut queue = Queue::new([batch(0..3)], |_| {});
    let begin = |queue: &mut Queue, ms| queue.partition.next_store(at(ms)).map(|store| store.sequence.0);
    queue.fetch(ANN, 3);
    assert_eq!(begin(&mut queue, 0), None);

    let first = queue.send(ANN, &[(0..1, Accept)]).unwrap();
    assert_eq!(begin(&mut queue, 0), Some(1));
    let second = queue.send(ANN, &[(1..2, Accept)]).unwrap();
    assert_eq!((queue.send(ANN, &[(2..3, Accept)]), begin(&mut queue, 0)), (Ok(second), None));
    queue.partition.stored();
    assert_eq!([first, second].map(|receipt| queue.partition.is_confirmed(receipt)), [true, false]);

    assert_eq!(begin(&mut queue, 0), Some(2));
    queue.partition.store_failed(at(0));
    assert_eq!([99, 100].map(|ms| begin(&mut queue, ms)), [None, Some(2)]);
    queue.partition.stored();
    assert!(queue.partition.is_confirmed(second));
    assert_eq!([10_099, 10_100].map(|ms| begin(&mut queue, ms)), [None, Some(2)]);

    let check = queue.partition.check_ticket();
    queue.partition.stored();
    assert!(!queue.partition.is_confirmed(check), "that store began before the session");
}

#[test]
fn a_large_store_delays_the_next_one() {
    let mut queue = Queue::new([batch(0..2_000)], |_| {});
    queue.fetch(ANN, 2_000);
    let odd: Vec<_> = (1..2_000).step_by(2).map(|offset| (offset..offset + 1, Accept)).collect();
    queue.send(ANN, &odd).unwrap();
    queue.store();
    queue.settle(0..1, Accept);
    assert!((25..45).contains(&queue.now.monotonic.0), "a run has about 32 bytes: {:?}", queue.now);
}
