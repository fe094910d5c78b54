//! Tests of wakers on threads without a shard, while the shard runs and after it has ended.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::thread;

use ouzel_runtime::sync::remote_oneshot;
use ouzel_runtime::{RunConfig, run};

/// The state that one thread shares with one task: a number, and the waker of the task.
#[derive(Default)]
struct Mark {
    number: AtomicU32,
    waker: Mutex<Option<Waker>>,
}

#[test]
fn a_hundred_thousand_wake_ups_from_foreign_threads_arrive() {
    const THREADS: usize = 4;
    const WAKES: u32 = 25_000;
    for spin_us in [0, 50] {
        let marks: Vec<_> = (0..THREADS).map(|_| Arc::new(Mark::default())).collect();
        let threads: Vec<_> = marks
            .iter()
            .map(|mark| {
                let mark = Arc::clone(mark);
                thread::spawn(move || {
                    for number in 1..=WAKES {
                        mark.number.store(number, Ordering::Release);
                        let waker = mark.waker.lock().expect("no panic").take();
                        if let Some(waker) = waker {
                            waker.wake();
                        }
                    }
                })
            })
            .collect();
        let polls = run(RunConfig { spin_us, ..super::config() }, |shard| async move {
            let polls = Rc::new(Cell::new(0_u64));
            let tasks: Vec<_> = marks
                .into_iter()
                .map(|mark| {
                    let polls = Rc::clone(&polls);
                    shard.spawn(poll_fn(move |cx| {
                        polls.set(polls.get() + 1);
                        *mark.waker.lock().expect("no panic") = Some(cx.waker().clone());
                        // The task stores its waker before it reads the number. If it misses the last number, the
                        // thread therefore finds the waker.
                        if mark.number.load(Ordering::Acquire) == WAKES { Poll::Ready(()) } else { Poll::Pending }
                    }))
                })
                .collect();
            for task in &tasks {
                task.join().await;
            }
            polls.get()
        })
        .expect("io_uring works here");
        assert!(polls >= THREADS as u64);
        threads.into_iter().for_each(|thread| thread.join().expect("no panic"));
    }
}

#[test]
fn no_value_from_another_thread_gets_lost() {
    const ROUNDS: u32 = 20_000;
    let (ask, questions) = std::sync::mpsc::channel::<remote_oneshot::Sender<u32>>();
    let thread = thread::spawn(move || {
        for (number, response) in (0..).zip(questions) {
            response.send(number).expect("the asker waits");
        }
    });
    // When a response arrives, the shard sleeps or is about to sleep. At that moment a wake-up could be lost.
    let responses = run(RunConfig { spin_us: 0, ..super::config() }, |_| async move {
        for number in 0..ROUNDS {
            let (response, responded) = remote_oneshot::channel();
            ask.send(response).expect("the thread runs");
            assert_eq!(responded.await, Ok(number));
        }
        ROUNDS
    });
    assert_eq!(responses.expect("io_uring works here"), ROUNDS);
    thread.join().expect("no panic");
}

#[test]
fn threads_may_wake_tasks_during_and_after_the_end_of_their_shard() {
    for _ in 0..20 {
        let wakers: Arc<Mutex<Vec<Waker>>> = Arc::default();
        let has_ended = Arc::new(AtomicBool::new(false));
        let threads: Vec<_> = (0..2)
            .map(|_| {
                let wakers = Arc::clone(&wakers);
                let has_ended = Arc::clone(&has_ended);
                thread::spawn(move || {
                    let mut wakes_after_the_end = 0;
                    while wakes_after_the_end < 1_000 {
                        let wakers = wakers.lock().expect("no panic").clone();
                        wakers.iter().for_each(Waker::wake_by_ref);
                        wakes_after_the_end += u32::from(has_ended.load(Ordering::Acquire));
                    }
                })
            })
            .collect();
        let registered = Arc::clone(&wakers);
        run(super::config(), |shard| async move {
            for _ in 0..8 {
                let registered = Arc::clone(&registered);
                let mut is_new = true;
                drop(shard.spawn(poll_fn(move |cx| {
                    if std::mem::replace(&mut is_new, false) {
                        registered.lock().expect("no panic").push(cx.waker().clone());
                    }
                    Poll::Pending
                })));
            }
            for _ in 0..50 {
                shard.yield_now().await;
            }
        })
        .expect("io_uring works here");
        has_ended.store(true, Ordering::Release);
        threads.into_iter().for_each(|thread| thread.join().expect("no panic"));
        // The last wakers may also be dropped on a foreign thread, long after the shard has ended.
        let last = std::mem::take(&mut *wakers.lock().expect("no panic"));
        assert_eq!(last.len(), 8);
        thread::spawn(move || drop(last)).join().expect("no panic");
    }
}
