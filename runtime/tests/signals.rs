//! Tests SIGINT and SIGTERM. It is a binary of its own with a single test, because signals go to the whole process.

use std::process::Command;

use ouzel_runtime::sync::oneshot;
use ouzel_runtime::{ExecutorKind, RunConfig, Signal, Signals, run};

fn raise(name: &str) {
    // A minimal Debian has only the shell's own `kill`.
    let status = Command::new("sh").args(["-c", &format!("kill -s {name} $PPID")]).status().expect("a shell");
    assert!(status.success());
}

#[test]
fn signals_are_reported_and_do_not_end_the_process() {
    let mut signals = Signals::install().expect("installed");
    assert!(Signals::install().is_err(), "the second time is refused");
    for executor in ExecutorKind::COMPILED {
        // The signal arrives before any task waits for it.
        raise("TERM");
        signals =
            run(RunConfig { executor: *executor, recv_buffer_count: 4, ..RunConfig::default() }, |shard| async move {
                assert_eq!(signals.next().await.expect("a signal"), Signal::Terminate);
                // Each signal arrives while a task waits for it. They are sent one by one, because the kernel merges
                // equal signals that are pending.
                for (name, expected) in
                    [("INT", Signal::Interrupt), ("TERM", Signal::Terminate), ("TERM", Signal::Terminate)]
                {
                    let (give_back, returned) = oneshot::channel();
                    drop(shard.spawn(async move {
                        assert_eq!(signals.next().await.expect("a signal"), expected);
                        give_back.send(signals).expect("main waits");
                    }));
                    shard.yield_now().await;
                    raise(name);
                    signals = returned.await.expect("reported");
                }
                signals
            })
            .expect("io_uring works here");
    }
}
