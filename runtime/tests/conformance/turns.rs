//! Tests of the budget of a turn, of the stall detector and of offloaded work.

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use ouzel_runtime::{Instant, Shard, interruptible, pace, remote_oneshot, run};

use super::config;

const MILLISECOND: Duration = Duration::from_millis(1);

fn on_shard(main: impl AsyncFnOnce(Shard)) {
    run(config(), |shard| main(shard)).expect("io_uring works here");
}

async fn compute_for_ever() {
    loop {
        pace().await;
    }
}

#[test]
fn a_stall_is_judged_by_cpu_time() {
    on_shard(async |shard| {
        shard.spawn(async { std::thread::sleep(200 * MILLISECOND) }).join().await;
        let before = shard.stalls();
        assert!(before.longest_turn < 100 * MILLISECOND, "{before:?}");

        // On a busy host, the thread needs longer for the same CPU time.
        for millis in [20, 100, 500, 2500] {
            let end = Instant::monotonic() + millis * MILLISECOND;
            shard.spawn(async move { while Instant::monotonic() < end {} }).join().await;
            if shard.stalls().count > before.count {
                return assert!(shard.stalls().longest_turn > 10 * MILLISECOND);
            }
        }
        panic!("no stall was counted");
    });
}

#[test]
fn paced_work_lets_timers_fire_and_is_interrupted_at_no_other_wait() {
    on_shard(async |shard| {
        assert!(interruptible(pin!(compute_for_ever()), pin!(shard.sleep(MILLISECOND))).await.is_err());
        assert!(interruptible(pin!(shard.sleep(MILLISECOND)), pin!(ready(()))).await.is_ok());
    });
}

#[test]
fn offloaded_work_takes_turns_on_another_thread_and_ends_with_its_caller() {
    on_shard(async |shard| {
        let (held, dropped) = remote_oneshot::channel::<()>();
        let endless = shard.offload(async move {
            let _held = held;
            compute_for_ever().await;
        });
        let short = shard.offload(async { std::thread::current().id() });

        let thread = interruptible(pin!(endless), pin!(short)).await.expect_err("only the short work ends");
        assert_ne!(thread, std::thread::current().id());
        assert!(dropped.await.is_err());
    });
}
