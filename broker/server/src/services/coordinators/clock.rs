//! The timers of coordinators. Each shard has one task for each kind of coordinator, which sleeps until the earliest
//! deadline among them.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::coordination::{MonotonicMs, Now, WallMs};
use ouzel_runtime::timeout_at;

use super::Coordinators;
use super::machine::StateMachine;
use crate::shard::state::ShardState;

/// Returns the current time of both the monotonic clock and the wall clock, as state machines expect it.
pub(crate) fn now(state: &ShardState) -> Now {
    let since = state.shard.now() - state.serving_since;
    Now {
        monotonic: MonotonicMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
        wall: WallMs(state.shard.wall_ms()),
    }
}

/// Handles the deadlines of a shard's coordinators for as long as the shard serves.
pub(super) async fn run<M: StateMachine>(host: Rc<Coordinators<M>>) {
    let state = &host.state;
    loop {
        let mut first = MonotonicMs::NEVER;
        let now = now(state);
        for coordinator in host.existing() {
            first = first.min(coordinator.tick(now));
        }
        host.wakes_at.set(first);
        if first <= now.monotonic {
            // Long work, such as a search for expired offsets, runs in slices so that other tasks can run in between.
            state.shard.yield_now().await;
        } else if first == MonotonicMs::NEVER {
            host.due_earlier.notified().await;
        } else {
            // A deadline has passed only when its millisecond is over, so the task sleeps one millisecond longer.
            let deadline = state.serving_since + Duration::from_millis(first.0.saturating_add(1));
            let _ = timeout_at(&state.shard, deadline, host.due_earlier.notified()).await;
        }
    }
}
