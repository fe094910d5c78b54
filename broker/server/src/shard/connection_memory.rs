//! Hands out the memory of a shard's connections, which is split into parts for request bodies, responses and fetch
//! sessions. `memory/connection_budget.rs` computes their sizes, and `record_memory.rs` covers the records in
//! responses. A request takes a permit before it allocates, and waits in line if there is none. Each part has a reserve
//! that the principal who fills it cannot use (`memory/fair_semaphore.rs`).
//!
//! Announcing a large frame costs a client nothing, so memory for a body is granted as its bytes actually arrive: at
//! most [`BODY_GROWTH`] times what has been received, in the steps of
//! [`BODY_GRANTS_BYTES`](crate::limits::BODY_GRANTS_BYTES). Each step draws on a separate part, so even thousands of
//! large frames that stall after their header leave enough for small requests and for records of a megabyte.
//!
//! A grant that covers a whole body may also use the parts for larger steps, as long as half of each stays free, and a
//! body that has fully arrived may use that half too. A body that exceeds the largest step takes the whole last part
//! and borrows the rest from the node (`memory/node_pools.rs`).
//!
//! This cannot deadlock, because a body that holds one step only waits for larger steps, and for the node's pool last.
//! A body that has all its memory only waits for its client, which `connection/watch.rs` disconnects if it stalls.

use std::cell::RefCell;

use ouzel_runtime::Account;
use ouzel_runtime::sync::{Notify, RemotePermit};

use crate::limits::BODY_GROWTH;
use crate::memory::connection_budget::{BodyBudget, ConnectionBudget};
use crate::memory::fair_semaphore::{AccountCounts, FairPermit, FairSemaphore};
use crate::memory::node_pools::NodePools;

/// The kinds of memory that requests wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// Memory of request bodies.
    pub(crate) requests: bool,
    /// Memory of responses.
    pub(crate) responses: bool,
}

impl Shortage {
    pub(crate) fn is_any(self) -> bool {
        self.requests || self.responses
    }
}

/// Memory for a body or for a step of it: from the shard, from the node's pool, or from both.
pub(crate) struct BodyGrant {
    own: Option<FairPermit>,
    loan: Option<RemotePermit>,
}

impl BodyGrant {
    /// Returns the bytes that the body may have in total.
    pub(crate) fn count(&self) -> usize {
        self.own.as_ref().map_or(0, FairPermit::count) + self.loan.as_ref().map_or(0, RemotePermit::count)
    }
}

impl From<FairPermit> for BodyGrant {
    fn from(own: FairPermit) -> Self {
        Self { own: Some(own), loan: None }
    }
}

/// The permits of one shard.
pub(crate) struct ConnectionMemory {
    budget: ConnectionBudget,
    /// One semaphore for each of [`ConnectionBudget::bodies`].
    bodies: [FairSemaphore; 4],
    pools: NodePools,
    sessions: FairSemaphore,
    /// Bytes of responses without records. They are counted once the responses are made.
    response_bytes: RefCell<AccountCounts>,
    responses_fell: Notify,
    /// Signals that a request has begun to wait for memory.
    pub(crate) short: Notify,
}

impl ConnectionMemory {
    pub(crate) fn new(budget: ConnectionBudget, pools: NodePools) -> Self {
        Self {
            budget,
            bodies: budget.bodies.map(|body| FairSemaphore::new(body.total_bytes, body.reserve_bytes)),
            pools,
            sessions: FairSemaphore::new(budget.session_bytes, budget.session_bytes / 2),
            response_bytes: RefCell::default(),
            responses_fell: Notify::new(),
            short: Notify::new(),
        }
    }

    /// Limits the large bodies that one principal can hold at the same time. `state_bytes` is this shard's part of the
    /// node's state.
    pub(crate) fn follow_state(&self, state_bytes: usize) {
        let [.., largest] = &self.bodies;
        largest.set_concurrent_max(self.budget.concurrent_body_bytes(state_bytes));
    }

    /// Grants a whole body its memory, if at least half of a part stays free.
    pub(crate) fn whole_body(&self, bytes: usize) -> Option<BodyGrant> {
        self.whole_body_down_to(bytes, |total_bytes| total_bytes / 2)
    }

    /// Grants memory for a whole body or for its next step. `None` if the body would have to wait.
    pub(crate) fn try_reserve_body(&self, arrived: usize, announced: usize) -> Option<BodyGrant> {
        let bytes = grant_bytes(&self.budget.bodies, arrived, announced);
        let own_bytes = bytes.min(self.budget.grant_bytes_max());
        let own = self.part_for(own_bytes).try_acquire(own_bytes);
        if own_bytes < bytes {
            return Some(BodyGrant { own: Some(own?), loan: Some(self.pools.bodies.try_acquire(bytes - own_bytes)?) });
        }
        if own.is_some() || bytes < announced {
            return own.map(BodyGrant::from);
        }
        if arrived >= announced { self.whole_body_down_to(bytes, |_| 0) } else { self.whole_body(bytes) }
    }

    /// Grants memory as [`try_reserve_body`](Self::try_reserve_body) does, but waits for it in line. Cancel-safe.
    pub(crate) async fn body(&self, arrived: usize, announced: usize) -> BodyGrant {
        let bytes = grant_bytes(&self.budget.bodies, arrived, announced);
        let own_bytes = bytes.min(self.budget.grant_bytes_max());
        let own = self.take(self.part_for(own_bytes), own_bytes).await;
        let loan = if own_bytes < bytes { Some(self.pools.bodies.acquire(bytes - own_bytes).await) } else { None };
        BodyGrant { own: Some(own), loan }
    }

    /// Grants memory for a batch that replaces one of a body. The body may hold all memory of this shard, so the pool
    /// is tried too. Never waits, because the holders of that memory may be doing the same.
    pub(crate) fn try_reserve_batch(&self, bytes: usize) -> Option<BodyGrant> {
        let borrowed = || Some(BodyGrant { own: None, loan: Some(self.pools.bodies.try_acquire(bytes)?) });
        let [.., largest] = &self.bodies;
        let beside_body = || largest.try_acquire_more(bytes).map(BodyGrant::from);
        self.try_reserve_body(bytes, bytes).or_else(beside_body).or_else(borrowed)
    }

    /// Takes the memory of a whole body from the first part in which `left` bytes stay free. `left` gets the size of
    /// the part.
    fn whole_body_down_to(&self, bytes: usize, left: impl Fn(usize) -> usize) -> Option<BodyGrant> {
        let parts = self.budget.bodies.iter().zip(&self.bodies);
        let mut fitting = parts.filter(|(budget, _)| bytes <= budget.grant_bytes_max);
        let own = fitting.find_map(|(budget, part)| {
            if part.available() >= bytes + left(budget.total_bytes) { part.try_acquire(bytes) } else { None }
        });
        own.map(BodyGrant::from)
    }

    /// Returns the part for grants of this size.
    fn part_for(&self, bytes: usize) -> &FairSemaphore {
        let mut parts = self.budget.bodies.iter().zip(&self.bodies);
        let (_, part) = parts
            .find(|(budget, _)| bytes <= budget.grant_bytes_max)
            .expect("the pool lends the bytes beyond the largest grant");
        part
    }

    /// Returns the bytes that are free for the caller's fetch sessions.
    pub(crate) fn session_bytes_free(&self) -> usize {
        self.sessions.available()
    }

    /// Grants memory for a fetch session. It must not need more than [`session_bytes_free`](Self::session_bytes_free).
    pub(crate) fn session(&self, bytes: usize) -> FairPermit {
        self.sessions.try_acquire(bytes).expect("a session is made within what is free, and nobody waits for that")
    }

    /// Waits until the caller's responses without records take no more than their budget. Cancel-safe.
    pub(crate) async fn responses_allowed(&self) {
        while self.has_too_many_responses(Some(Account::current())) {
            self.short.notify_one();
            self.responses_fell.notified().await;
        }
    }

    /// Counts the bytes of responses without records that were made, and of those that are gone.
    pub(crate) fn response_changed(&self, account: Account, gone: usize, made: usize) {
        let was_over = gone > 0 && self.has_too_many_responses(Some(account));
        let was_full = was_over && self.is_response_reserve_full();
        self.response_bytes.borrow_mut().change(account, gone, made);
        if (was_over && !self.has_too_many_responses(Some(account))) || (was_full && !self.is_response_reserve_full()) {
            self.responses_fell.notify_all();
        }
    }

    /// Returns whether the responses without records exceed the budget of an account, or that of any account.
    fn has_too_many_responses(&self, account: Option<Account>) -> bool {
        self.response_bytes.borrow().of(account) > self.budget.response_bytes || self.is_response_reserve_full()
    }

    /// Returns whether all accounts together have too many responses. A response is counted only when it is made, so
    /// one account can have far more than its budget. That excess must not stop the others.
    fn is_response_reserve_full(&self) -> bool {
        let bytes = self.response_bytes.borrow();
        let share = self.budget.response_bytes;
        bytes.of(None) > 2 * share && bytes.of(None) - bytes.largest() > share
    }

    /// Returns the kinds of memory that requests wait for, and that an account holds, or any account.
    pub(crate) fn shortage(&self, account: Option<Account>) -> Shortage {
        // A body with a loan holds the whole last part.
        let [.., largest] = &self.bodies;
        let is_loan_awaited = largest.held(account) >= self.budget.grant_bytes_max() && self.pools.bodies.is_awaited();
        Shortage {
            requests: is_loan_awaited || self.bodies.iter().any(|part| part.is_short(account)),
            responses: self.has_too_many_responses(account),
        }
    }

    /// Returns the bytes that the log's chunks may have beside the memory that is in use here.
    pub(crate) fn left_for_chunks(&self) -> usize {
        self.budget.shared_bytes.saturating_sub(self.used_bytes())
    }

    /// Returns the bytes that requests, fetch sessions and responses hold now, without records. The loans of the node
    /// count against all shards equally.
    pub(crate) fn used_bytes(&self) -> usize {
        let granted: usize = self.bodies.iter().chain([&self.sessions]).map(|part| part.held(None)).sum();
        granted + self.response_bytes.borrow().of(None) + self.pools.lent_bytes_per_shard()
    }

    async fn take(&self, part: &FairSemaphore, bytes: usize) -> FairPermit {
        if let Some(permit) = part.try_acquire(bytes) {
            return permit;
        }
        self.short.notify_one();
        part.acquire(bytes).await
    }
}

/// Returns how much memory a body may have once `arrived` of its `announced` bytes are here. It is all of the body if
/// that is at most [`BODY_GROWTH`] times as much, otherwise the largest step within that limit.
fn grant_bytes(parts: &[BodyBudget; 4], arrived: usize, announced: usize) -> usize {
    let [first, .., last] = parts;
    let earned = arrived.saturating_mul(BODY_GROWTH).max(first.grant_bytes_max);
    if announced <= earned {
        return announced;
    }
    let steps = parts.iter().map(|part| part.grant_bytes_max).filter(|step| *step < last.grant_bytes_max);
    steps.filter(|step| (arrived + 1..=earned).contains(step)).max().unwrap_or(announced)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * 1024;

    /// Returns the memory of a shard with 256 MiB, as with the defaults on two cores.
    fn memory() -> ConnectionMemory {
        let budget = ConnectionBudget::new(256 * MIB).among(2);
        ConnectionMemory::new(budget, NodePools::new(&budget, 2))
    }

    #[test]
    fn a_body_is_granted_memory_in_proportion_to_its_arrived_bytes() {
        let parts = memory().budget.bodies;
        for (arrived, announced, granted) in [
            (1, 0, 0),
            (1, 100, 100),
            (1, 30 * MIB, 2 * KIB),
            (1460, 60 * KIB, 60 * KIB),
            (2 * KIB, 30 * MIB, 64 * KIB),
            (64 * KIB - 24, 900_000, 900_000),
            (64 * KIB - 24, 30 * MIB, 2 * MIB),
            (2 * MIB, 30 * MIB, 30 * MIB),
            (30 * MIB, 30 * MIB, 30 * MIB),
        ] {
            assert_eq!(grant_bytes(&parts, arrived, announced), granted, "{arrived} of {announced}");
        }
    }

    #[test]
    fn every_body_can_grow_to_its_full_size() {
        for mib in [16, 64, 256, 4096] {
            let budget = ConnectionBudget::new(mib * MIB).among(64);
            for announced in [1, 2 * KIB + 1, 65 * KIB, MIB, budget.frame_bytes_max] {
                let mut arrived = 1;
                let mut steps = 0;
                while arrived < announced {
                    let granted = grant_bytes(&budget.bodies, arrived, announced);
                    assert!(granted > arrived && granted <= announced, "{arrived} of {announced}");
                    (arrived, steps) = (granted, steps + 1);
                }
                assert!(steps <= budget.bodies.len(), "{announced} bytes took {steps} steps");
            }
        }
    }

    #[test]
    fn thousands_of_stalled_large_frames_leave_memory_for_smaller_requests() {
        for arrived in [1, 2 * KIB, 64 * KIB] {
            let memory = memory();
            let stalled: Vec<BodyGrant> =
                (0..2000).filter_map(|_| memory.try_reserve_body(arrived, 30 * MIB)).collect();
            assert!(stalled.iter().all(|permit| permit.count() <= 2 * MIB));
            for whole in [100, 10 * KIB, 64 * KIB] {
                assert!(
                    memory.try_reserve_body(whole, whole).is_some(),
                    "{whole} bytes that are here, beside {arrived}"
                );
            }
            assert!(memory.try_reserve_body(64 * KIB - 24, 900_000).is_some(), "a record of 900 kB, beside {arrived}");
            drop(stalled);
            assert_eq!(memory.used_bytes(), 0);
        }
    }

    #[test]
    fn large_bodies_pass_one_at_a_time_while_the_state_is_large() {
        let memory = memory();
        memory.follow_state(128 * MIB);
        assert!(memory.try_reserve_body(2 * MIB, memory.budget.frame_bytes_max).is_some());

        let _first = memory.try_reserve_body(2 * MIB, 20 * MIB).expect("free");
        let mut second = Box::pin(memory.body(2 * MIB, 20 * MIB));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(memory.try_reserve_batch(20 * MIB).is_some_and(|grant| grant.loan.is_none()));

        memory.follow_state(16 * MIB);
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn a_shard_that_holds_a_loan_has_a_shortage_while_another_one_waits() {
        let one = memory();
        let other = ConnectionMemory::new(one.budget, one.pools.clone());
        let idle = ConnectionMemory::new(one.budget, one.pools.clone());
        let body = one.try_reserve_body(2 * MIB, 100 * MIB).expect("free");
        let batch = one.try_reserve_batch(20 * MIB).expect("the pool has more");
        assert_eq!((body.count(), idle.used_bytes()), (100 * MIB, 26 * MIB));
        let mut waiting = Box::pin(other.body(2 * MIB, 100 * MIB));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(one.shortage(None).requests && !idle.shortage(None).requests);
        drop((body, batch));
        assert_eq!(waiting.now_or_never().map(|grant| grant.count()), Some(100 * MIB));
        assert_eq!(one.used_bytes() + other.used_bytes(), 0);
    }

    #[test]
    fn unread_responses_stop_only_their_own_account_until_the_reserve_is_full() {
        let memory = memory();
        let [first, second] = ["first", "second"].map(Account::of);
        memory.response_changed(first, 0, 100 * MIB);
        assert!(memory.shortage(Some(first)).responses && !memory.shortage(Some(second)).responses);
        memory.response_changed(second, 0, 5 * MIB);
        let mut waiting = Box::pin(memory.responses_allowed());
        assert!(waiting.as_mut().now_or_never().is_none());
        memory.response_changed(first, 99 * MIB, 0);
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn a_request_that_has_arrived_completely_may_use_the_reserved_half() {
        let memory = memory();
        let begun: Vec<BodyGrant> = (0..10_000).map_while(|_| memory.try_reserve_body(2 * KIB, 60 * KIB)).collect();
        assert!(begun.len() > 500, "{} bodies of 60 KiB", begun.len());
        assert!(memory.try_reserve_body(60 * KIB, 60 * KIB).is_some());
    }
}
