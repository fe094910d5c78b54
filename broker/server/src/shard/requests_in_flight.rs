//! Counts the requests of a shard that have no response yet, so that a clean stop can wait for them.

use std::cell::Cell;

use ouzel_runtime::sync::Notify;

/// The number of unanswered requests over all connections of a shard.
pub(crate) struct RequestsInFlight {
    count: Cell<usize>,
    idle: Notify,
}

impl RequestsInFlight {
    pub(crate) fn new() -> Self {
        Self { count: Cell::new(0), idle: Notify::new() }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.get()
    }

    pub(crate) fn begin(&self) {
        self.count.set(self.count.get() + 1);
    }

    pub(crate) fn end(&self) {
        self.count.set(self.count.get() - 1);
        if self.count.get() == 0 {
            self.idle.notify_all();
        }
    }

    /// Waits until every counted request has its response.
    pub(crate) async fn until_none(&self) {
        while self.count.get() > 0 {
            self.idle.notified().await;
        }
    }
}
