//! Runs the conformance tests on the runtime's own executor. Each test is `MODULE::SENTENCE` of `tests/conformance`.

#[path = "conformance/mod.rs"]
mod conformance;
#[path = "own/fallback.rs"]
mod fallback;

/// The executor under test.
const EXECUTOR: ouzel_runtime::ExecutorKind = ouzel_runtime::ExecutorKind::Own;

/// Only the own executor prefers tasks. glommio's queue cannot.
#[test]
fn preferred_tasks_that_never_wait_leave_other_tasks_and_io_their_turn() {
    use std::time::Duration;

    let config = ouzel_runtime::RunConfig { executor: EXECUTOR, ..ouzel_runtime::RunConfig::default() };
    let outcome = ouzel_runtime::run(config, |shard| async move {
        for _ in 0..20 {
            let inner = shard.clone();
            drop(shard.spawn(async move {
                inner.prefer(true);
                loop {
                    // The task wakes itself as a preferred task. `yield_now` does not do that.
                    let mut is_woken = false;
                    std::future::poll_fn(|cx| {
                        if std::mem::replace(&mut is_woken, true) {
                            return std::task::Poll::Ready(());
                        }
                        cx.waker().wake_by_ref();
                        std::task::Poll::Pending
                    })
                    .await;
                }
            }));
        }
        let inner = shard.clone();
        let other = shard.spawn(async move { inner.sleep(Duration::from_millis(1)).await });
        other.join().await;
        shard.yield_now().await;
    });
    outcome.expect("io_uring works here");
}
