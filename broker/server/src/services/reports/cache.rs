//! Keeps an expensive report for a while, so that a shard's work does not grow with the number of nodes and people that
//! ask for it. The more rows a report has to read, the longer it is kept, and a small report is always fresh.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::ErrorCode;
use ouzel_runtime::sync::{Semaphore, oneshot};
use ouzel_runtime::{Instant, Shard};

/// The number of partitions, groups or offsets from which a report is worth caching.
const ROW_COUNT_MIN: usize = 2_000;
const ROWS_PER_SECOND: usize = 10_000;
const AGE_S_MAX: usize = 10;

/// The latest report of one kind.
pub(super) struct ReportCache<T> {
    /// Makes concurrent callers wait for one report instead of each building their own.
    turn: Semaphore,
    /// The report, and the time at which it expires.
    last: RefCell<Option<(T, Instant)>>,
}

impl<T> Default for ReportCache<T> {
    fn default() -> Self {
        Self { turn: Semaphore::new(1), last: RefCell::default() }
    }
}

impl<T: Clone + 'static> ReportCache<T> {
    /// Returns the cached report, or else that of `build`, which reads `row_count` rows.
    ///
    /// The cache is filled in a separate task that outlives a caller who gives up. Otherwise, a report that takes
    /// longer than its callers wait would be started again and again, and never finish.
    pub(super) async fn get(
        self: &Rc<Self>,
        shard: &Shard,
        row_count: usize,
        build: impl Future<Output = T> + 'static,
    ) -> Result<T, ErrorCode> {
        if row_count < ROW_COUNT_MIN {
            self.last.take();
            return Ok(build.await);
        }

        let (sender, report) = oneshot::channel();
        let fill = Rc::clone(self).get_or_fill(shard.clone(), row_count, build);
        shard.spawn(async move { drop(sender.send(fill.await)) });
        report.await.map_err(|_| ErrorCode::ShuttingDown)
    }

    async fn get_or_fill(self: Rc<Self>, shard: Shard, row_count: usize, build: impl Future<Output = T>) -> T {
        let asked = shard.now();
        let _turn = self.turn.acquire(1).await;
        if let Some((report, expires)) = &*self.last.borrow()
            && asked < *expires
        {
            return report.clone();
        }

        let report = build.await;
        let age_max = Duration::from_secs(row_count.div_ceil(ROWS_PER_SECOND).min(AGE_S_MAX) as u64);
        self.last.replace(Some((report.clone(), shard.now() + age_max)));
        report
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ouzel_runtime::{RunConfig, run};

    use super::*;

    #[test]
    fn only_an_expensive_report_is_cached() {
        let ended = run(RunConfig::default(), |shard| async move {
            let cache = Rc::new(ReportCache::default());
            for (rows, fresh, expected) in [(1, "a", "a"), (100_000, "b", "b"), (100_000, "c", "b"), (1, "d", "d")] {
                assert_eq!(cache.get(&shard, rows, async move { fresh }).await, Ok(expected));
            }
        });
        ended.expect("a clean end");
    }

    #[test]
    fn the_cache_is_filled_even_if_the_caller_gives_up() {
        let ended = run(RunConfig::default(), |shard| async move {
            let cache = Rc::new(ReportCache::default());
            let (sender, started) = oneshot::channel();
            let build = async move {
                assert!(sender.send(()).is_ok());
                "first"
            };
            assert_eq!(cache.get(&shard, 100_000, build).now_or_never(), None);

            assert!(started.await.is_ok());
            assert_eq!(cache.get(&shard, 100_000, async { "second" }).await, Ok("first"));
        });
        ended.expect("a clean end");
    }
}
