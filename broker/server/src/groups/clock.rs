//! The deadlines of groups: sessions, rebalances, expiry. Owns one task for each shard, which sleeps until the earliest
//! deadline. Lives on every shard.

use std::rc::Rc;
use std::time::Duration;

use ouzel_groups::{MonotonicMs, Now, WallMs};
use ouzel_runtime::timeout_at;

use super::coordinator::CoordinatorRef;
use crate::groups::Groups;
use crate::shard::state::ShardState;

/// Returns the time of an event, by the monotonic clock and by the wall clock.
pub(super) fn now(state: &ShardState) -> Now {
    let since = state.shard.now() - state.serving_since;
    Now {
        monotonic: MonotonicMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
        wall: WallMs(state.shard.wall_ms()),
    }
}

/// Handles the deadlines of a shard's groups for as long as the shard serves.
pub(crate) async fn clock(groups: Rc<Groups>) {
    let state = &groups.state;
    loop {
        let mut first = MonotonicMs::NEVER;
        let now = now(state);
        for coordinator in groups.all() {
            first = first.min(CoordinatorRef::to(&groups, &coordinator).tick(now));
        }
        groups.wakes_at.set(first);
        if first <= now.monotonic {
            // A long search for offsets to remove runs in slices. Other tasks run between two of them.
            state.shard.yield_now().await;
        } else if first == MonotonicMs::NEVER {
            groups.due_earlier.notified().await;
        } else {
            // A deadline has passed only when its millisecond is over, so the task sleeps one millisecond longer.
            let deadline = state.serving_since + Duration::from_millis(first.0.saturating_add(1));
            let _ = timeout_at(&state.shard, deadline, groups.due_earlier.notified()).await;
        }
    }
}
