//! The queue for disk operations that can wait: writes from memory into segments, reads for consumers that are behind,
//! compaction, scrubbing, and the freeing of deleted files. Lives on the owner shard.
//!
//! Producers and caught-up consumers have priority. Commits queue behind other operations in the disk, so while
//! somebody appends, only one operation of this queue is in flight. Writes into segments leave the queue when the
//! journal fills up (`write/write_back.rs`). Compaction and freeing also pause, in proportion to the time that their
//! work took. So they get a share of the disk's time, and not a fixed number of bytes a second, which would be wrong
//! for most disks. If the journal has gaps between its commits, a pause ends at the start of a gap: no commit is in
//! flight then.
//!
//! A read of bytes that the page cache has takes no turn and no budget.
//!
//! An operator who knows the disk can also limit the queue's bytes per second. Compaction, scrubbing and reads wait for
//! that budget. Writes into segments use it first and never wait for it, because producers wait for them.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::time::Duration;

use ouzel_runtime::sync::{Notify, Permit, Semaphore};
use ouzel_runtime::{Instant, Shard, timeout_at};

/// Operations in flight while nobody appends.
const TURNS: usize = 4;
/// Appends count as recent for this long after an entry was written or synced.
const APPENDS_QUIET: Duration = Duration::from_millis(100);
/// Largest operation while somebody appends, in bytes. Two reads of 256 KiB make the p99 of appends 1.7 to 2.4 times
/// as long as it is without them. One read of 128 KiB does not change it.
const BESIDE_APPENDS_BYTES_MAX: usize = 128 * 1024;

/// The longest wait of one operation for the budget. Reads without a turn, as when groups are loaded, would exceed it.
const DEBT_MAX: Duration = Duration::from_secs(2);
/// The longest wait for the budget that writes into segments can cause. Other work therefore never stops completely.
const URGENT_DEBT_MAX: Duration = Duration::from_millis(100);
/// An operation may start this much ahead of the budget, so that its duration does not count as well as its bytes.
const CREDIT_MAX: Duration = Duration::from_millis(10);

/// The longest pause after work that ran beside appends, as a multiple of the duration of that work.
const PAUSE_FACTOR: f64 = 4.0;
/// Bytes to be compacted or freed at which there is no pause any more. Otherwise this work would never catch up with
/// busy producers.
const BACKLOG_BYTES_MAX: u64 = 32 << 30;
/// The longest wait for a gap between two commits. There is no wait if the last gap began longer ago than this.
const GAP_WAIT_MAX: Duration = Duration::from_millis(3);

/// Size of a segment write while the journal trickles. The disk stores it within a gap.
pub(crate) const TRICKLE_WRITE_BYTES: usize = 32 * 1024;
/// Largest commit that counts as small. One segment write in each gap is four times as fast as such commits.
const TRICKLE_COMMIT_BYTES_MAX: usize = TRICKLE_WRITE_BYTES / 4;
/// Small commits after which the journal trickles.
const TRICKLE_COMMITS_MIN: u32 = 8;

/// A read beside appends has *stalled* if it took this long, and [`STALL_FACTOR`] times as long as a fast one.
const STALL_MIN: Duration = Duration::from_millis(5);
const STALL_FACTOR: u32 = 20;
/// The pause after a read, as a multiple of a fast read: its rise with each stall, and its limit.
const BACKOFF_STEP: f64 = 3.0;
const BACKOFF_MAX: f64 = 6.0;
/// Time in which that multiple falls by one.
const BACKOFF_DECAY: Duration = Duration::from_secs(20);
/// The shortest time that counts as a fast read. A read from the page cache takes less, and would undo the pause.
const FAST_MIN: Duration = Duration::from_micros(200);

/// The pace of consumers' reads while somebody appends. A disk or a host with a quota stops all operations once the
/// quota is used up, commits too. So reads back off after a stall, and only then.
#[derive(Clone, Copy)]
struct Backoff {
    /// The shortest read of late.
    fast: Duration,
    factor: f64,
    read_at: Instant,
}

impl Backoff {
    fn after_read(self, took: Duration, now: Instant) -> Self {
        let decayed = (self.factor - (now - self.read_at).div_duration_f64(BACKOFF_DECAY)).max(0.0);
        let rise = if took >= STALL_MIN.max(self.fast * STALL_FACTOR) { BACKOFF_STEP } else { 0.0 };
        let fast = took.min(self.fast + self.fast / 64).max(FAST_MIN);
        Self { fast, factor: (decayed + rise).min(BACKOFF_MAX), read_at: now }
    }

    fn next_read_at(self) -> Instant {
        self.read_at + self.fast.mul_f64(self.factor)
    }
}

/// Returns how long to pause after background work while somebody appends. The more work is left, the shorter the
/// pause. With `backlog_bytes_max` left, there is none.
pub(crate) fn pause_after(worked: Duration, backlog_bytes: u64, backlog_bytes_max: u64) -> Duration {
    let spare = backlog_bytes_max.saturating_sub(backlog_bytes) as f64 / backlog_bytes_max as f64;
    worked.mul_f64(PAUSE_FACTOR * spare)
}

/// Permission for one disk operation. Dropping it ends the turn.
#[derive(Debug)]
pub struct BackgroundTurn {
    _permit: Permit,
    _budget: Option<Permit>,
    is_beside_appends: bool,
}

impl BackgroundTurn {
    /// Returns the size of the operation in bytes. `most` is its size while nobody appends.
    pub fn bytes(&self, most: usize) -> usize {
        if self.is_beside_appends { most.min(BESIDE_APPENDS_BYTES_MAX) } else { most }
    }

    /// Returns whether there were recent appends when the turn began.
    pub(crate) fn is_beside_appends(&self) -> bool {
        self.is_beside_appends
    }
}

/// Schedules deferrable disk operations so that they don't delay commits. An operation takes a *turn*, and may also
/// have to wait for the *budget*, an optional limit on bytes per second. A *gap* is idle time between two commits.
pub(crate) struct BackgroundQueue {
    shard: Shard,
    turns: Semaphore,
    /// Time at which entries were last written or synced.
    committed_at: Cell<Option<Instant>>,
    /// Set while the commit loop writes or syncs entries. A commit that the disk holds up must not make the shard seem
    /// quiet: the large operations of a quiet time would hold up the next commit too.
    is_committing: Cell<bool>,
    /// Number of recent small commits. A large one halves it.
    small_commits: Cell<u32>,
    /// Time at which the journal last ran out of work.
    gap_at: Cell<Option<Instant>>,
    /// Gives each gap to one task.
    gap: Notify,
    bytes_per_second_max: Option<NonZeroU64>,
    /// Time at which the budget covers all bytes that were transferred.
    paid_at: Cell<Instant>,
    /// Held by the operation that is next to use the budget, until it has ended and its bytes are known.
    budget: Semaphore,
    backoff: Cell<Backoff>,
    /// Held by the next read of a consumer while somebody appends.
    reading: Semaphore,
}

impl BackgroundQueue {
    pub(crate) fn new(shard: &Shard, bytes_per_second_max: Option<NonZeroU64>) -> Self {
        Self {
            shard: shard.clone(),
            turns: Semaphore::new(TURNS),
            committed_at: Cell::new(None),
            is_committing: Cell::new(false),
            small_commits: Cell::new(0),
            gap_at: Cell::new(None),
            gap: Notify::new(),
            bytes_per_second_max,
            paid_at: Cell::new(shard.now()),
            budget: Semaphore::new(1),
            backoff: Cell::new(Backoff { fast: STALL_MIN, factor: 0.0, read_at: shard.now() }),
            reading: Semaphore::new(1),
        }
    }

    /// Notes whether the next step of the commit loop writes or syncs entries.
    pub(crate) fn set_committing(&self, is_committing: bool) {
        if self.is_committing.replace(is_committing) && !is_committing {
            self.committed_at.set(Some(self.shard.now()));
        }
    }

    /// Notes that a commit of this size has completed an entry, for `has_recent_appends` and `is_trickling`.
    pub(crate) fn note_commit(&self, now: Instant, bytes: usize) {
        let count =
            if bytes <= TRICKLE_COMMIT_BYTES_MAX { self.small_commits.get() + 1 } else { self.small_commits.get() / 2 };
        self.small_commits.set(count.min(4 * TRICKLE_COMMITS_MIN));
        self.committed_at.set(Some(now));
    }

    /// Notes that a commit is durable and no urgent entry is queued, and wakes one task that waits for such a gap.
    pub(crate) fn note_gap(&self, now: Instant) {
        self.gap_at.set(Some(now));
        self.gap.notify_one();
    }

    /// Sleeps for a multiple of `worked`, which shrinks to zero as the `backlog_bytes` to be compacted or freed grow.
    /// If the backlog is small and commits currently leave gaps, then also waits briefly for the next gap, even if
    /// `worked` is zero.
    pub(crate) async fn pause(&self, worked: Duration, backlog_bytes: u64) {
        self.shard.sleep(pause_after(worked, backlog_bytes, BACKLOG_BYTES_MAX)).await;
        if backlog_bytes < BACKLOG_BYTES_MAX / 2 && self.has_gaps() {
            self.next_gap().await;
        }
    }

    /// Returns whether a gap between commits began within the last `GAP_WAIT_MAX`.
    fn has_gaps(&self) -> bool {
        self.gap_at.get().is_some_and(|at| self.shard.now() <= at + GAP_WAIT_MAX)
    }

    /// Returns whether the journal gets a steady stream of small commits, with gaps between them.
    pub(crate) fn is_trickling(&self) -> bool {
        self.small_commits.get() >= TRICKLE_COMMITS_MIN && self.has_gaps()
    }

    /// Waits for the next gap between commits to begin, for at most `GAP_WAIT_MAX`, and then yields once.
    pub(crate) async fn next_gap(&self) {
        let now = self.shard.now();
        let next = || timeout_at(&self.shard, now + GAP_WAIT_MAX, self.gap.notified());
        // A gap for which nobody waited leaves a signal behind.
        while self.gap_at.get() < Some(now) && next().await.is_ok() {}
        // The responses for the commit are sent first.
        self.shard.yield_now().await;
    }

    /// Returns whether a commit is in flight, or one was within the last `APPENDS_QUIET`. Any kind of entry counts.
    pub(crate) fn has_recent_appends(&self) -> bool {
        self.is_committing.get() || self.committed_at.get().is_some_and(|at| self.shard.now() <= at + APPENDS_QUIET)
    }

    /// Returns whether reads may use the whole disk: nobody appends, and there is no budget.
    pub(crate) fn is_wide(&self) -> bool {
        !self.has_recent_appends() && self.bytes_per_second_max.is_none()
    }

    /// Returns the size of a consumer's read in bytes. `most` is its size while several operations may be in flight.
    pub(crate) fn read_bytes(&self, most: usize) -> usize {
        if self.is_wide() { most } else { most.min(BESIDE_APPENDS_BYTES_MAX) }
    }

    /// Runs the read of a consumer in a turn.
    pub(crate) async fn read<T>(&self, read: impl Future<Output = T>) -> T {
        let beside_appends = if self.has_recent_appends() { Some(self.reading.acquire(1).await) } else { None };
        if self.backoff.get().next_read_at() > self.shard.now() {
            self.shard.sleep_until(self.backoff.get().next_read_at()).await;
        }
        let _turn = self.turn().await;
        let begun = self.shard.now();
        let output = read.await;
        let ended = self.shard.now();
        if beside_appends.is_some() {
            self.backoff.set(self.backoff.get().after_read(ended - begun, ended));
        }
        output
    }

    /// Waits for the budget, if there is one, and then for a turn. The caller reports its bytes with `spend`. A task
    /// with a turn must not wait for another one.
    pub(crate) async fn turn(&self) -> BackgroundTurn {
        let mut budget = None;
        if self.bytes_per_second_max.is_some() {
            budget = Some(self.budget.acquire(1).await);
            let debt = self.paid_at.get().saturating_duration_since(self.shard.now());
            if debt > CREDIT_MAX {
                self.shard.sleep(debt - CREDIT_MAX).await;
            }
        }
        BackgroundTurn { _budget: budget, ..self.urgent_turn().await }
    }

    /// Waits for a turn, but not for the budget. It doesn't jump the queue. With recent appends, a turn excludes all
    /// others, while several can otherwise run concurrently.
    pub(crate) async fn urgent_turn(&self) -> BackgroundTurn {
        let permit = self.turns.acquire(if self.has_recent_appends() { TURNS } else { 1 }).await;
        BackgroundTurn { _permit: permit, _budget: None, is_beside_appends: self.has_recent_appends() }
    }

    /// Charges transferred bytes to the budget, if there is one, which delays later calls of `turn`. Never waits.
    pub(crate) fn spend(&self, bytes: u64) {
        self.spend_within(bytes, DEBT_MAX);
    }

    /// Charges a write-back's bytes like `spend`, but delays later turns by at most `URGENT_DEBT_MAX`.
    pub(crate) fn spend_urgently(&self, bytes: u64) {
        self.spend_within(bytes, URGENT_DEBT_MAX);
    }

    fn spend_within(&self, bytes: u64, debt_max: Duration) {
        let Some(rate) = self.bytes_per_second_max else { return };
        let now = self.shard.now();
        let before = self.paid_at.get();
        let paid_at = before.max(now) + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        self.paid_at.set(paid_at.min(now + debt_max).max(before));
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

    use super::*;

    /// Returns the milliseconds that `work` takes with a limit of a megabyte per second.
    fn duration_ms(work: impl AsyncFnOnce(&BackgroundQueue)) -> u128 {
        let outcome = run_sim(1, SimDisk::new(1), async |shard| {
            let begun = shard.now();
            work(&BackgroundQueue::new(&shard, NonZeroU64::new(1_000_000))).await;
            (shard.now() - begun).as_millis()
        });
        let SimOutcome::Done(ms) = outcome else { panic!("the work did not end") };
        ms
    }

    #[test]
    fn reads_beside_the_tail_back_off_only_for_a_while_after_a_stall() {
        for (first_ms, idle_s, expected_ms) in [(1, 0, 10), (30, 0, 39), (30, 60, 10)] {
            duration_ms(async |queue| {
                let read = async |ms| {
                    queue.note_commit(queue.shard.now(), 4096);
                    queue.read(async { queue.shard.sleep(Duration::from_millis(ms)).await }).await;
                };
                read(1).await;
                read(first_ms).await;
                queue.shard.sleep(Duration::from_secs(idle_s)).await;
                let begun = queue.shard.now();
                for _ in 0..10 {
                    read(1).await;
                }
                assert!(
                    (queue.shard.now() - begun).as_millis().abs_diff(expected_ms) <= 2,
                    "{first_ms} ms, {idle_s} s"
                );
            });
        }
    }

    #[test]
    fn concurrent_operations_share_one_budget() {
        let ms = duration_ms(async |queue| {
            let read_a_megabyte = async || {
                for _ in 0..100 {
                    let _turn = queue.turn().await;
                    queue.shard.sleep(Duration::from_millis(2)).await;
                    queue.spend(10_000);
                }
            };
            crate::both::both(read_a_megabyte(), read_a_megabyte()).await;
        });
        assert!((1_950..2_050).contains(&ms), "{ms} ms");
    }

    #[test]
    fn a_pause_ends_at_the_next_gap_but_does_not_wait_long_for_one() {
        for (gap_ms, expected_ms) in [(3, 3), (50, 1 + GAP_WAIT_MAX.as_millis())] {
            duration_ms(async |queue| {
                let begun = queue.shard.now();
                queue.note_gap(begun);
                let commit = async {
                    queue.shard.sleep(Duration::from_millis(gap_ms)).await;
                    queue.note_gap(queue.shard.now());
                };
                let work = async {
                    queue.pause(Duration::from_micros(260), 0).await;
                    assert_eq!((queue.shard.now() - begun).as_millis(), expected_ms);
                };
                crate::both::both(commit, work).await;
            });
        }
    }

    #[test]
    fn the_journal_trickles_only_while_small_commits_follow_one_another() {
        duration_ms(async |queue| {
            for (count, bytes, expected) in
                [(1, 4096, false), (99, 4096, true), (1, 65_536, true), (2, 65_536, false), (9, 4096, true)]
            {
                (0..count).for_each(|_| queue.note_commit(queue.shard.now(), bytes));
                queue.note_gap(queue.shard.now());
                assert_eq!(queue.is_trickling(), expected, "after {count} commits of {bytes} bytes");
            }
            queue.shard.sleep(2 * GAP_WAIT_MAX).await;
            assert!(!queue.is_trickling());
        });
    }

    #[test]
    fn segment_writes_never_wait_for_the_budget_and_do_not_starve_other_work() {
        let ms = duration_ms(async |queue| {
            for _ in 0..100 {
                let _turn = queue.urgent_turn().await;
                queue.spend_urgently(1_000_000);
            }
            queue.turn().await;
        });
        assert_eq!(ms, (URGENT_DEBT_MAX - CREDIT_MAX).as_millis());
    }
}
