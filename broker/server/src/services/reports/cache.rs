//! The last response to a query, kept for a time that grows with its cost. So the work of a shard does not grow with
//! the number of nodes and people that ask, and a small response is always fresh.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{Instant, Shard};

/// Partitions, groups or offsets from which a response is kept.
const ROW_COUNT_MIN: usize = 2_000;
const ROWS_PER_SECOND: usize = 10_000;
const AGE_S_MAX: usize = 10;

pub(super) struct ResponseCache {
    turn: Semaphore,
    /// The response, and the time at which it expires.
    last: RefCell<Option<(Bytes, Instant)>>,
}

impl ResponseCache {
    pub(super) fn new() -> Self {
        Self { turn: Semaphore::new(1), last: RefCell::default() }
    }

    /// Returns the last response, or that of `respond`, which reads `row_count` rows.
    pub(super) async fn get(&self, shard: &Shard, row_count: usize, respond: impl Future<Output = Bytes>) -> Bytes {
        if row_count < ROW_COUNT_MIN {
            self.last.take();
            return respond.await;
        }

        let asked = shard.now();
        let _turn = self.turn.acquire(1).await;
        if let Some((response, _)) = self.last.borrow().as_ref().filter(|(_, expires)| asked < *expires) {
            return response.clone();
        }

        let response = respond.await;
        let age_max = Duration::from_secs(row_count.div_ceil(ROWS_PER_SECOND).min(AGE_S_MAX) as u64);
        self.last.replace(Some((response.clone(), shard.now() + age_max)));
        response
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::{RunConfig, run};

    use super::*;

    #[test]
    fn only_a_costly_response_is_kept() {
        let ended = run(RunConfig::default(), |shard| async move {
            let cache = ResponseCache::new();
            for (rows, fresh, expected) in [(1, "a", "a"), (100_000, "b", "b"), (100_000, "c", "b"), (1, "d", "d")] {
                assert_eq!(cache.get(&shard, rows, async { Bytes::from(fresh) }).await, expected);
            }
        });
        ended.expect("a clean end");
    }
}
