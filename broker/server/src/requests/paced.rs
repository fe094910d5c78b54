//! Helpers for loops whose length is up to the client. They yield to other tasks when the current turn is used up, so
//! that a huge request cannot stall the shard. Short loops never yield, but since any loop might, do not hold a borrow
//! across one.

use ouzel_runtime::{Shard, pace};

use crate::limits::{INLINE_PARTITION_COUNT_MAX, UNPACED_BYTES_MAX};

/// Rows between two looks at the clock.
const STRIDE: usize = 16;

/// Paces a loop at its row with this index.
pub(crate) async fn pace_at(index: usize) {
    if index % STRIDE == STRIDE - 1 {
        pace().await;
    }
}

/// Paces between two passes over a message of this size. Small requests keep their order.
pub(crate) async fn pace_bytes(bytes: usize) {
    if bytes > UNPACED_BYTES_MAX {
        pace().await;
    }
}

/// Paces between two passes over this many partitions.
pub(crate) async fn pace_partitions(count: usize) {
    if count > INLINE_PARTITION_COUNT_MAX {
        pace().await;
    }
}

/// Runs large work off the shard. Other work is not worth waking a thread.
pub(crate) async fn offload_if<F>(is_large: bool, shard: &Shard, work: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    if is_large { shard.offload(work).await } else { work.await }
}

/// The paced forms of an iterator's methods. Each row must be cheap, so apply no `filter` before them.
pub(crate) trait Paced: Iterator + Sized {
    async fn for_each_paced(self, mut each: impl FnMut(Self::Item)) {
        for (index, row) in self.enumerate() {
            each(row);
            pace_at(index).await;
        }
    }

    async fn any_paced(self, mut is_wanted: impl FnMut(Self::Item) -> bool) -> bool {
        for (index, row) in self.enumerate() {
            if is_wanted(row) {
                return true;
            }
            pace_at(index).await;
        }
        false
    }

    async fn collect_paced(self) -> Vec<Self::Item> {
        let mut rows = Vec::with_capacity(self.size_hint().0);
        self.for_each_paced(|row| rows.push(row)).await;
        rows
    }

    async fn filter_paced(self, mut is_wanted: impl FnMut(&Self::Item) -> bool) -> Vec<Self::Item> {
        let mut rows = Vec::new();
        self.for_each_paced(|row| rows.extend(is_wanted(&row).then_some(row))).await;
        rows
    }
}

impl<I: Iterator> Paced for I {}
