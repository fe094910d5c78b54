//! Limits how many requests the admin server handles concurrently. A request keeps its turn until the client has read
//! the response, so a slow client could take them all. To prevent that, some turns are reserved, and each holder gets
//! only one of those.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_protocol::holders::Holder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// See the module.
#[derive(Debug)]
pub(crate) struct Turns {
    pub(super) shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    /// One permit for each holder that has a reserved turn, or waits for one.
    of_holders: Mutex<HashMap<Holder, Arc<Semaphore>>>,
}

/// A turn, until it is dropped.
pub(crate) struct Turn {
    _permit: OwnedSemaphorePermit,
    _of_holder: Option<OwnedSemaphorePermit>,
}

impl Turns {
    pub(crate) fn new(shared_count: usize, reserved_count: usize) -> Arc<Self> {
        let [shared, reserved] = [shared_count, reserved_count].map(|count| Arc::new(Semaphore::new(count)));
        Arc::new(Self { shared, reserved, of_holders: Mutex::default() })
    }

    /// Waits for a turn of either kind. Cancel-safe.
    pub(crate) async fn acquire(&self, holder: Holder) -> Turn {
        let reserved = async {
            let of_holder = permit(self.of_holder(holder)).await;
            Turn { _permit: permit(Arc::clone(&self.reserved)).await, _of_holder: Some(of_holder) }
        };
        tokio::select! {
            biased;
            shared = permit(Arc::clone(&self.shared)) => Turn { _permit: shared, _of_holder: None },
            turn = reserved => turn,
        }
    }

    fn of_holder(&self, holder: Holder) -> Arc<Semaphore> {
        let mut of_holders = self.of_holders.lock().unwrap_or_else(PoisonError::into_inner);
        of_holders.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        Arc::clone(of_holders.entry(holder).or_insert_with(|| Arc::new(Semaphore::new(1))))
    }
}

async fn permit(semaphore: Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.acquire_owned().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn three_users_that_keep_their_turns_leave_one_to_a_fourth() {
        let turns = Turns::new(7, 4);
        let all = |user| Vec::from_iter(std::iter::from_fn(|| turns.acquire(Holder::user(user)).now_or_never()));
        assert_eq!(["a", "b", "c", "admin"].map(all).map(|kept| kept.len()), [8, 1, 1, 1]);
    }
}
