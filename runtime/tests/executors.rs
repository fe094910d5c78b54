//! Runs the tests of `tests/conformance` on every executor. This process runs them on the own executor with io_uring.
//! Child processes run them on glommio and on epoll.

mod conformance;
#[path = "executors/fallback.rs"]
mod fallback;

use std::process::Command;

use ouzel_runtime::ExecutorKind;

/// The variable that names the executor under test.
const EXECUTOR_VARIABLE: &str = "OUZEL_TEST_EXECUTOR";
/// The arguments that select the conformance tests that pass at any load.
const UNTIMED: &[&str] = &["conformance::", "--skip", "::timed::"];
/// The arguments that select the other conformance tests.
const TIMED: &[&str] = &["::timed::", "--include-ignored"];

/// Returns the executor under test.
fn executor() -> ExecutorKind {
    std::env::var(EXECUTOR_VARIABLE).map_or(ExecutorKind::Own, |name| name.parse().expect("the name of an executor"))
}

/// Runs the selected tests of this program in a child process.
fn assert_tests_pass(executor: ExecutorKind, selection: &[&str]) {
    let mut command = Command::new(std::env::current_exe().expect("own path"));
    let output = command.args(selection).env(EXECUTOR_VARIABLE, executor.name()).output().expect("started");

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && !text.contains("running 0 tests"), "{EXECUTOR_VARIABLE}={executor}: {text}");
}

#[cfg(feature = "glommio")]
#[test]
fn the_conformance_tests_pass_on_glommio() {
    assert_tests_pass(ExecutorKind::Glommio, UNTIMED);
}

/// Only the own executor prefers tasks. glommio's queue cannot.
#[test]
fn preferred_tasks_that_never_wait_leave_other_tasks_and_io_their_turn() {
    use std::time::Duration;

    let config = ouzel_runtime::RunConfig { executor: ExecutorKind::Own, ..ouzel_runtime::RunConfig::default() };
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

mod timed {
    use super::*;

    #[cfg(feature = "glommio")]
    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn the_timed_conformance_tests_pass_on_glommio() {
        assert_tests_pass(ExecutorKind::Glommio, TIMED);
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn the_timed_conformance_tests_pass_on_epoll() {
        fallback::assert_tests_pass_on_epoll(TIMED);
    }
}
