//! Splits a long walk over partitions or connections into slices, so that clients are served in between.

use std::cell::Cell;

use ouzel_runtime::Shard;

use crate::limits;
use crate::shard::state::ShardState;

/// A counter of steps that yields to other tasks after every [`limits::ADMIN_SLICE_COUNT`] steps.
pub(super) struct Steps<'a> {
    shard: &'a Shard,
    left: Cell<usize>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(state: &'a ShardState) -> Self {
        Self { shard: &state.shard, left: Cell::new(limits::ADMIN_SLICE_COUNT) }
    }

    pub(super) async fn step(&self) {
        let left = self.left.get();
        self.left.set(if left == 0 { limits::ADMIN_SLICE_COUNT } else { left - 1 });
        if left == 0 {
            self.shard.yield_now().await;
        }
    }
}
