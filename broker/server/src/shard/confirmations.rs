//! Lets the requests on a shard share their checks that the metadata is up to date. Each check costs the metadata
//! leader a round of replication, and any number of producers may be writing to a mirror by mistake.

use std::cell::Cell;

use ouzel_runtime::sync::Semaphore;

/// The checks of one shard, which run one at a time and are numbered from 1.
#[derive(Debug)]
pub(crate) struct Confirmations {
    turn: Semaphore,
    started_count: Cell<u64>,
    /// The number of the last check that has finished.
    finished: Cell<u64>,
    is_confirmed: Cell<bool>,
}

impl Default for Confirmations {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            started_count: Cell::new(0),
            finished: Cell::new(0),
            is_confirmed: Cell::new(false),
        }
    }
}

impl Confirmations {
    /// Returns the result of a check that started after this call. Runs `check` unless another caller's will do.
    /// Cancel-safe.
    pub(crate) async fn share(&self, check: impl Future<Output = bool>) -> bool {
        let started_before = self.started_count.get();
        let _turn = self.turn.acquire(1).await;
        if self.finished.get() <= started_before {
            self.started_count.update(|count| count + 1);
            self.is_confirmed.set(check.await);
            self.finished.set(self.started_count.get());
        }
        self.is_confirmed.get()
    }
}
