//! Limits the memory that HTTP clients use, so that each holder leaves room for the others. A node has one budget for
//! large request bodies and responses, and one for unacknowledged records. Small bodies and responses are not counted,
//! because the number of connections already limits them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::http::StatusCode;
use ouzel_protocol::holders::{Capacity, Holder, Holdings};

use crate::limits::{HTTP_BUDGET_BYTES_MIN, HTTP_BUDGET_DIVISOR};
use crate::responses::HttpError;

/// The memory that all holders share, with a reserve that the largest holder cannot use.
#[derive(Debug)]
pub(super) struct Budget {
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
    pub(super) fn new(memory_bytes_max: u64) -> Arc<Self> {
        let limit = (memory_bytes_max / HTTP_BUDGET_DIVISOR).max(HTTP_BUDGET_BYTES_MIN);
        Arc::new(Self { capacity: Capacity { limit, reserve: limit }, holdings: Mutex::default() })
    }

    /// Reserves bytes for a holder, or returns a 429 response if it has no room for them.
    pub(super) fn reserve(self: &Arc<Self>, holder: &Holder, bytes: usize) -> Result<Reservation, HttpError> {
        let mut reservation = Reservation { budget: Arc::clone(self), holder: holder.clone(), bytes: 0 };
        reservation.raise_to(bytes)?;
        Ok(reservation)
    }

    /// Charges bytes to a holder even if it has no room for them.
    pub(super) fn overdraw(self: &Arc<Self>, holder: &Holder, bytes: usize) -> Reservation {
        let bytes = bytes as u64;
        self.holdings().add(holder, bytes);
        Reservation { budget: Arc::clone(self), holder: holder.clone(), bytes }
    }

    /// Returns the most that all holders can reserve together.
    pub(super) fn bytes_max(&self) -> usize {
        usize::try_from(self.capacity.limit + self.capacity.reserve).unwrap_or(usize::MAX)
    }

    fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// Grows to at least this many bytes, or returns a 429 response if the holder has no room for them.
    pub(super) fn raise_to(&mut self, bytes: usize) -> Result<(), HttpError> {
        let more = (bytes as u64).saturating_sub(self.bytes);
        if more == 0 {
            return Ok(());
        }

        let mut holdings = self.budget.holdings();
        if !holdings.admits(&self.holder, more, self.budget.capacity) {
            let what = format!("the node has no memory left for a request of this size from {}", self.holder);
            return Err(HttpError::of(StatusCode::TOO_MANY_REQUESTS, what, "try again, or send less concurrently"));
        }
        holdings.add(&self.holder, more);
        self.bytes += more;
        Ok(())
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
