//! The memory that a node lends for request bodies that exceed the share of their shard. So the largest request follows
//! from the memory of the node, and not from its number of shards. Owns a count of bytes and the line of waiting
//! shards. All shards use it, but only for such bodies. A second pool lends memory for large batches that are read
//! from disk.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ouzel_runtime::remote_oneshot::{self, Sender};

/// The pool of one node. Loans are granted first come, first served.
#[derive(Debug)]
pub(crate) struct BodyPool {
    total_bytes: usize,
    shards: usize,
    state: Mutex<PoolState>,
    /// Changes only while `state` is locked. Ordinary requests read it without the lock.
    lent_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct PoolState {
    next_ticket: u64,
    waiters: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    ticket: u64,
    bytes: usize,
    granted: Sender<()>,
}

/// Bytes of the pool, or a place in the line for them. Dropping it returns either.
#[derive(Debug)]
pub(crate) struct Loan {
    pool: Arc<BodyPool>,
    bytes: usize,
    /// `None` if the loan was granted without a wait.
    ticket: Option<u64>,
}

impl BodyPool {
    pub(crate) fn new(total_bytes: usize, shards: u16) -> Arc<Self> {
        Arc::new(Self { total_bytes, shards: shards.into(), state: Mutex::default(), lent_bytes: AtomicUsize::new(0) })
    }

    /// Lends `bytes` if they are free and no shard waits.
    pub(crate) fn try_borrow(self: &Arc<Self>, bytes: usize) -> Option<Loan> {
        let state = self.state();
        if !state.waiters.is_empty() || !self.has_free(bytes) {
            return None;
        }
        self.lent_bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(Loan { pool: Arc::clone(self), bytes, ticket: None })
    }

    /// Waits in line for `bytes`. Cancel-safe.
    pub(crate) async fn borrow(self: &Arc<Self>, bytes: usize) -> Loan {
        assert!(bytes <= self.total_bytes, "the pool covers the largest frame");
        let (granted, grant) = remote_oneshot::channel();
        let loan = {
            let mut state = self.state();
            let ticket = state.next_ticket;
            state.next_ticket += 1;
            state.waiters.push_back(Waiter { ticket, bytes, granted });
            self.serve(&mut state);
            Loan { pool: Arc::clone(self), bytes, ticket: Some(ticket) }
        };
        grant.await.expect("a waiter leaves the line with its grant, or when its loan is dropped");
        loan
    }

    /// Returns whether a shard waits for a loan.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.state().waiters.is_empty()
    }

    /// Returns the lent bytes that count against the memory of each shard.
    pub(crate) fn lent_bytes_per_shard(&self) -> usize {
        self.lent_bytes.load(Ordering::Relaxed) / self.shards
    }

    fn has_free(&self, bytes: usize) -> bool {
        self.lent_bytes.load(Ordering::Relaxed) + bytes <= self.total_bytes
    }

    /// Grants the loans at the front of the line that fit.
    fn serve(&self, state: &mut PoolState) {
        while let Some(waiter) = state.waiters.pop_front_if(|first| self.has_free(first.bytes)) {
            self.lent_bytes.fetch_add(waiter.bytes, Ordering::Relaxed);
            // If the wait was cancelled just now, the drop of its loan returns the bytes.
            let _ = waiter.granted.send(());
        }
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        // A panic of a shard ends the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Loan {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        match state.waiters.iter().position(|waiter| Some(waiter.ticket) == self.ticket) {
            Some(place) => drop(state.waiters.remove(place)),
            None => _ = self.pool.lent_bytes.fetch_sub(self.bytes, Ordering::Relaxed),
        }
        self.pool.serve(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn loans_are_granted_in_order_and_a_cancelled_wait_keeps_nothing() {
        let pool = BodyPool::new(100, 1);
        let first = pool.try_borrow(60).expect("free");
        let mut large = Box::pin(pool.borrow(100));
        let mut small = Box::pin(pool.borrow(10));
        let mut last = Box::pin(pool.borrow(50));
        for waiting in [&mut large, &mut small, &mut last] {
            assert!(waiting.now_or_never().is_none());
        }
        assert!(pool.is_awaited() && pool.try_borrow(1).is_none());
        drop(large);
        let second = small.now_or_never().expect("it was next in line");
        drop(first);
        assert_eq!(pool.lent_bytes_per_shard(), 60);
        drop((last, second));
        assert_eq!((pool.lent_bytes_per_shard(), pool.is_awaited()), (0, false));
    }

    #[test]
    fn threads_that_borrow_at_once_never_have_more_than_the_pool() {
        let pool = BodyPool::new(100, 1);
        std::thread::scope(|scope| {
            for bytes in [30, 50, 70, 100] {
                let pool = &pool;
                scope.spawn(move || {
                    for _ in 0..200 {
                        let _loan = ouzel_runtime::block_on_thread(pool.borrow(bytes));
                        assert!((bytes..=100).contains(&pool.lent_bytes_per_shard()));
                    }
                });
            }
        });
        assert_eq!(pool.lent_bytes_per_shard(), 0);
    }
}
