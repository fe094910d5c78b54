//! Limits the memory of large request bodies and responses. Small ones are not counted, because the number of
//! connections already limits them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::http::StatusCode;
use ouzel_protocol::holders::{Capacity, Holder, Holdings};

use crate::limits::{HTTP_BUDGET_BYTES_MIN, HTTP_BUDGET_DIVISOR};
use crate::responses::HttpError;

/// The memory that all holders share, with a reserve that the largest holder cannot use.
#[derive(Debug)]
pub(crate) struct Budget {
    capacity: Capacity,
    holdings: Mutex<Holdings>,
}

/// Bytes that are charged to a holder until this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: Arc<Budget>,
    holder: Holder,
    bytes: u64,
}

impl Budget {
    /// Creates the budget of a node with this much memory.
    pub(crate) fn new(memory_bytes_max: u64) -> Arc<Self> {
        let limit = (memory_bytes_max / HTTP_BUDGET_DIVISOR).max(HTTP_BUDGET_BYTES_MIN);
        Arc::new(Self { capacity: Capacity { limit, reserve: limit }, holdings: Mutex::default() })
    }

    /// Reserves bytes for a holder, or returns a 429 response if it has no room for them.
    pub(super) fn reserve(self: &Arc<Self>, holder: &Holder, bytes: usize) -> Result<Reservation, HttpError> {
        let bytes = bytes as u64;
        let mut holdings = self.holdings();
        if !holdings.admits(holder, bytes, self.capacity) {
            let what = format!("{holder} has too many large requests in progress");
            return Err(HttpError::of(StatusCode::TOO_MANY_REQUESTS, what, "try again, or send fewer concurrently"));
        }
        holdings.add(holder, bytes);
        Ok(Reservation { budget: Arc::clone(self), holder: holder.clone(), bytes })
    }

    /// Charges bytes to a holder even if it has no room for them.
    pub(super) fn overdraw(self: &Arc<Self>, holder: &Holder, bytes: usize) -> Reservation {
        let bytes = bytes as u64;
        self.holdings().add(holder, bytes);
        Reservation { budget: Arc::clone(self), holder: holder.clone(), bytes }
    }

    fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.holdings().remove(&self.holder, self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserves one MiB after another until the user is rejected.
    fn fill(budget: &Arc<Budget>, user: &str) -> Vec<Reservation> {
        std::iter::from_fn(|| budget.reserve(&Holder::user(user), 1 << 20).ok()).collect()
    }

    #[test]
    fn the_budget_grows_with_the_memory_of_the_node() {
        assert_eq!([16 << 20, 4 << 30].map(|memory_bytes| fill(&Budget::new(memory_bytes), "a").len()), [8, 64]);
    }

    #[test]
    fn a_user_who_fills_the_budget_leaves_room_for_others_and_gets_its_own_back() {
        let budget = Budget::new(0);
        let greedy = fill(&budget, "greedy");
        assert_eq!(fill(&budget, "other").len(), 3);
        assert!(fill(&budget, "greedy").is_empty());

        drop(greedy);
        assert_eq!(budget.holdings().total(), 0);
    }
}
