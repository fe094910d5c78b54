//! The account of one quota, shared by all connections on the node that the quota applies to (`docs/design/memory.md`).
//!
//! The account stores the time until which past traffic has used up the quota. No bytes pass while it is in debt, so
//! opening more connections or using more shards gains a client nothing. Waiting connections form a queue, in which the
//! one that was served longest ago goes first.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ouzel_runtime::Instant;
use ouzel_runtime::remote_oneshot::{self, Receiver, Sender};
use parking_lot::Mutex;

/// Time for which a client may save up its quota.
pub(crate) const BURST: Duration = Duration::from_secs(1);
/// Time for which the first connection of the queue may leave its turn unused. A consumer may be between two fetches.
pub(crate) const TURN_KEPT: Duration = Duration::from_millis(500);
/// Wait after which a client may have given its request up. The usual `request.timeout.ms` is 30 s.
const WAIT_USUAL_MAX: Duration = Duration::from_secs(25);
/// Seconds of quota that the waiting consumers divide among their turns. No turn has more than one second.
const ROUND_S: usize = 5;

/// The account of one quota.
#[derive(Debug)]
pub(crate) struct Bucket {
    bytes_per_second: u64,
    state: Mutex<State>,
}

/// One connection's use of a [`Bucket`]. Dropping it leaves the queue.
pub(crate) struct BucketUser {
    pub(crate) bucket: Arc<Bucket>,
    /// The position in the queue, which is drawn anew at each turn.
    rank: Cell<u64>,
    has_had_turn: Cell<bool>,
}

#[derive(Debug, Default)]
struct State {
    paid_until_ns: u64,
    last_rank: u64,
    queue: BTreeMap<u64, Waiter>,
    queued_bytes: usize,
    /// The ranks of the waiting connections that have never had a turn.
    newcomers: BTreeSet<u64>,
    /// Set for every second turn while waits exceed [`WAIT_USUAL_MAX`]. Clients then time out and connect again. If
    /// their abandoned requests got all turns, no client would ever get a response.
    prefers_newest: bool,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    since: Instant,
    /// Dropping the sender wakes the connection.
    wake: Option<Sender<()>>,
}

impl Bucket {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, state: Mutex::default() }
    }

    /// Returns the time until the bytes of all past and waiting requests are paid.
    pub(crate) fn debt(&self, now: Instant) -> Duration {
        let state = self.state.lock();
        let paid_until_ns = state.paid_until_ns.saturating_add(self.cost_ns(state.queued_bytes));
        Duration::from_nanos(paid_until_ns.saturating_sub(now.as_nanos()))
    }

    /// Returns whether the account has saved up as much as a new one.
    pub(crate) fn is_rested(&self, now: Instant) -> bool {
        Duration::from_nanos(now.as_nanos().saturating_sub(self.state.lock().paid_until_ns)) >= BURST
    }

    fn cost_ns(&self, bytes: usize) -> u64 {
        u64::try_from(bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second)).unwrap_or(u64::MAX)
    }
}

impl BucketUser {
    pub(crate) fn new(bucket: Arc<Bucket>) -> Self {
        let rank = bucket.state.lock().draw_rank();
        Self { bucket, rank: Cell::new(rank), has_had_turn: Cell::new(false) }
    }

    /// Returns the bytes that a fetch should read now: 0 unless the connection has the turn.
    pub(crate) fn turn_bytes(&self, now: Instant) -> usize {
        let state = self.bucket.state.lock();
        if !state.admits(self.rank.get(), now) {
            return 0;
        }
        (self.bucket.bytes_per_second as usize).saturating_mul(ROUND_S).div_ceil(state.queue.len().max(ROUND_S))
    }

    /// Charges bytes to the account and leaves the queue, if the connection has the turn. Returns whether it had.
    pub(crate) fn try_pay(&self, bytes: usize, now: Instant) -> bool {
        let mut state = self.bucket.state.lock();
        let rank = self.rank.get();
        if !state.admits(rank, now) {
            return false;
        }

        if let Some(absent) = state.next().filter(|next| *next < rank) {
            // That connection keeps its rank for its return.
            state.remove(absent);
        }
        let is_late = state.remove(rank).is_some_and(|waiter| now > waiter.since + WAIT_USUAL_MAX);
        state.prefers_newest = is_late && !state.prefers_newest;
        let floor_ns = now.as_nanos().saturating_sub(BURST.as_nanos() as u64);
        state.paid_until_ns = state.paid_until_ns.max(floor_ns).saturating_add(self.bucket.cost_ns(bytes));
        self.rank.set(state.draw_rank());
        self.has_had_turn.set(true);
        state.wake_next();
        true
    }

    /// Charges bytes to the account without a turn.
    pub(crate) fn add_debt(&self, bytes: usize) {
        let mut state = self.bucket.state.lock();
        state.paid_until_ns = state.paid_until_ns.saturating_add(self.bucket.cost_ns(bytes));
    }

    /// Takes back a charge of `bytes`.
    pub(crate) fn refund(&self, bytes: usize) {
        let mut state = self.bucket.state.lock();
        state.paid_until_ns = state.paid_until_ns.saturating_sub(self.bucket.cost_ns(bytes));
        state.wake_next();
    }

    /// Joins the queue for `bytes`, or stays in it. Returns the time of the turn if the connection is the next one, and
    /// a channel that closes when it becomes the next one.
    pub(crate) fn join(&self, bytes: usize, now: Instant) -> (Option<Instant>, Receiver<()>) {
        let (wake, woken) = remote_oneshot::channel();
        let mut state = self.bucket.state.lock();
        let rank = self.rank.get();
        let since = state.remove(rank).map_or(now, |waiter| waiter.since);
        state.queue.insert(rank, Waiter { bytes, since, wake: Some(wake) });
        state.queued_bytes += bytes;
        if !self.has_had_turn.get() {
            state.newcomers.insert(rank);
        }
        ((state.next() == Some(rank)).then(|| Instant::from_nanos(state.paid_until_ns)), woken)
    }

    /// Leaves the queue, and keeps the rank.
    pub(crate) fn leave(&self) {
        let mut state = self.bucket.state.lock();
        if state.remove(self.rank.get()).is_some() {
            state.wake_next();
        }
    }
}

impl Drop for BucketUser {
    fn drop(&mut self) {
        self.leave();
    }
}

impl State {
    fn admits(&self, rank: u64, now: Instant) -> bool {
        let Some(saved_ns) = now.as_nanos().checked_sub(self.paid_until_ns) else { return false };
        self.next().is_none_or(|next| next == rank) || Duration::from_nanos(saved_ns) >= TURN_KEPT
    }

    /// Returns the rank of the connection that gets the next turn.
    fn next(&self) -> Option<u64> {
        self.newcomers.last().filter(|_| self.prefers_newest).or_else(|| self.queue.keys().next()).copied()
    }

    fn wake_next(&mut self) {
        if let Some(waiter) = self.next().and_then(|next| self.queue.get_mut(&next)) {
            drop(waiter.wake.take());
        }
    }

    fn remove(&mut self, rank: u64) -> Option<Waiter> {
        let waiter = self.queue.remove(&rank)?;
        self.queued_bytes -= waiter.bytes;
        self.newcomers.remove(&rank);
        Some(waiter)
    }

    fn draw_rank(&mut self) -> u64 {
        self.last_rank += 1;
        self.last_rank
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos((100_000 + ms) * 1_000_000)
    }

    /// Returns the sharers of 1,000 bytes a second, of which nothing is saved up at time 0.
    fn sharers<const N: usize>() -> [BucketUser; N] {
        let bucket = Arc::new(Bucket::new(1_000));
        assert!(BucketUser::new(Arc::clone(&bucket)).try_pay(1_000, at(0)));
        std::array::from_fn(|_| BucketUser::new(Arc::clone(&bucket)))
    }

    /// Lets all sharers ask for `bytes` once a second. Returns their indices in the order of their turns.
    fn turns(sharers: &[BucketUser], bytes: usize, seconds: u64) -> Vec<usize> {
        let mut turns = Vec::new();
        for now in (0..seconds).map(|second| at(second * 1_000)) {
            sharers.iter().for_each(|sharer| drop(sharer.join(bytes, now)));
            turns.extend((0..sharers.len()).filter(|index| sharers[*index].try_pay(bytes, now)));
        }
        turns
    }

    #[test]
    fn two_hundred_connections_get_the_quota_once_and_take_turns() {
        let turns = turns(&sharers::<200>(), 1_000, 400);
        assert_eq!(turns.len(), 400);
        assert!(turns.chunks(200).all(|round| round.iter().collect::<BTreeSet<_>>().len() == 200));
    }

    #[test]
    fn the_newest_connection_gets_every_second_turn_while_clients_may_time_out() {
        assert_eq!(turns(&sharers::<8>(), 20_000, 160), [0, 1, 2, 7, 3, 6, 4, 5]);
    }

    #[test]
    fn a_consumer_keeps_its_turn_between_two_fetches_but_not_for_long() {
        let [near, far] = sharers();
        assert!(near.try_pay(1_000, at(0)));
        assert_eq!(far.join(0, at(20)).0, Some(at(1_000)));
        drop(near.join(0, at(1_000)));
        assert_eq!([near.turn_bytes(at(1_499)), far.turn_bytes(at(999)), far.turn_bytes(at(1_000))], [0, 0, 1_000]);
        assert!(near.try_pay(1_000, at(1_500)));
        assert!(near.try_pay(1_000, at(2_000)), "the absent consumer has left the queue");
    }

    #[test]
    fn a_closed_connection_passes_its_turn_on_and_adds_no_debt() {
        let [first, second] = sharers();
        drop(first.join(5_000, at(0)));
        let (due, woken) = second.join(2_000, at(0));
        assert_eq!((due, second.bucket.debt(at(0))), (None, Duration::from_secs(7)));
        drop(first);
        assert!(woken.now_or_never().is_some() && second.try_pay(2_000, at(0)));
        assert_eq!(second.bucket.debt(at(0)), Duration::from_secs(2));
    }
}
