//! The budget of the current turn, and the points at which long work yields and can be interrupted (rule T4). A turn is
//! one poll of a task or of offloaded work. Any thread: only shards and worker threads limit their turns.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use crate::time::Instant;

thread_local! {
    static BUDGET: Cell<TurnBudget> = const { Cell::new(TurnBudget::Unlimited) };
    /// The number of times that a future of this thread was suspended at a point where it may be dropped.
    static PAUSE_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// The end of a turn.
#[derive(Clone, Copy)]
pub(crate) enum TurnBudget {
    Unlimited,
    Until(Instant),
    /// Remaining calls of [`is_turn_over`]. The simulator's clock stands still during a turn.
    Checks(u32),
}

impl TurnBudget {
    /// Runs `turn` with this budget.
    pub(crate) fn apply<T>(self, turn: impl FnOnce() -> T) -> T {
        let outer = BUDGET.replace(self);
        let output = turn();
        BUDGET.set(outer);
        output
    }
}

/// Returns whether the caller has used up its turn. Reads the clock, without a system call.
#[must_use]
pub fn is_turn_over() -> bool {
    match BUDGET.get() {
        TurnBudget::Unlimited => false,
        TurnBudget::Until(end) => Instant::monotonic() >= end,
        TurnBudget::Checks(left) => {
            BUDGET.set(TurnBudget::Checks(left.saturating_sub(1)));
            left == 0
        }
    }
}

/// Yields if the caller has used up its turn. Call it in every loop whose length a client chooses. The caller must be
/// cancel-safe here: see [`interruptible`].
pub fn pace() -> impl Future<Output = ()> + Send + Unpin {
    let mut has_yielded = false;
    poll_fn(move |cx| {
        if has_yielded || !is_turn_over() {
            return Poll::Ready(());
        }

        has_yielded = true;
        note_pause();
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Runs `work`. Polls `interruption` only while `work` is suspended in [`pace`], in [`cancel_safe`] or in
/// [`Shard::offload`](crate::Shard::offload), so its other waits need not be cancel-safe.
///
/// # Errors
/// The output of `interruption`, if that is ready first.
pub fn interruptible<W: Future, I: Future>(
    mut work: Pin<&mut W>,
    mut interruption: Pin<&mut I>,
) -> impl Future<Output = Result<W::Output, I::Output>> {
    poll_fn(move |cx| {
        let pause_count = PAUSE_COUNT.get();
        match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending if PAUSE_COUNT.get() == pause_count => Poll::Pending,
            Poll::Pending => interruption.as_mut().poll(cx).map(Err),
        }
    })
}

/// Awaits `wait`, and lets [`interruptible`] drop the caller meanwhile, as in [`pace`].
pub fn cancel_safe<F: Future>(mut wait: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let polled = wait.as_mut().poll(cx);
        if polled.is_pending() {
            note_pause();
        }
        polled
    })
}

/// Tells [`interruptible`] that the caller may be dropped if it is suspended now.
pub(crate) fn note_pause() {
    PAUSE_COUNT.set(PAUSE_COUNT.get() + 1);
}
