//! A core whose tasks run on glommio's run queue. Each task has a runner: a glommio task that polls it. One more
//! glommio task, the pump, does the work that our own executor does between polls: timers, wake-ups from other threads
//! and the ring. This module owns the count of runnable tasks, but no task and no operation. It stays on its core.
//!
//! Tasks never get a glommio waker. They get the core's own wakers ([`TaskWaker`]), which may cross threads and outlive
//! the run, so a wake-up from another thread works as on our own executor. glommio's wakers are used on this thread
//! only, and only to queue a runner. `docs/design/runtime.md` gives the reasons.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use glommio::{LocalExecutorBuilder, Placement, TaskQueueHandle};

use super::{Core, POLLS_PER_ROUND, ROUND};
use crate::ring::{RingDriver, fatal};
use crate::wake::{TaskKey, TaskWaker};

/// The time slice of glommio's task queue, in effect endless. No shorter slice is needed: all tasks are in one queue,
/// and they wait for nothing in glommio's rings. A short slice would even be harmful. If the kernel takes the thread
/// off its core, the slice can end before the first task of a round has begun. glommio 0.12.0 then sleeps with tasks in
/// its queue, because `run_task_queues` reports that no task ran, and `LocalExecutor::run` takes that for an empty
/// queue.
const TIME_SLICE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// The size of glommio's registered memory, which nothing uses. This is the minimum.
const IO_MEMORY_BYTES: usize = 64 << 10;

/// A core's link to the glommio queue that runs its tasks.
pub(super) struct Host {
    queue: TaskQueueHandle,
    /// Wakes the glommio task that polls the main future.
    main: RefCell<Option<Waker>>,
    /// Tasks that were woken and not polled since. If there are any, the pump must not sleep.
    woken: Cell<usize>,
    /// Runners that have not ended.
    runners: Cell<usize>,
    /// Polls since the last look at the ring.
    polls: Cell<usize>,
    /// The time of these polls.
    spent: Cell<Duration>,
}

/// Runs `main` and the core's tasks on a glommio executor until `main` is ready, then ends every task.
pub(crate) fn block_on<F: Future>(core: &Rc<Core>, ring: &Rc<RingDriver>, main: F) -> io::Result<F::Output> {
    let executor = LocalExecutorBuilder::new(Placement::Unbound)
        .name("ouzel")
        .io_memory(IO_MEMORY_BYTES)
        .preempt_timer(TIME_SLICE)
        .make()
        .map_err(io::Error::from)?;
    let main = pin!(main);
    executor.run(async {
        let queue = glommio::executor().current_task_queue();
        let host = core.host.get_or_init(|| Host::new(queue));
        let pump = glommio::spawn_local_into(pump(Rc::clone(core), Rc::clone(ring)), queue).map_err(io::Error::from)?;
        // Tasks that were spawned before the run began are in the core's own queue.
        let mut early = std::mem::take(&mut *core.ready.borrow_mut());
        std::iter::from_fn(|| early.pop()).for_each(|(waker, _)| core.start_runner(host, waker));
        let ending = TeardownGuard { core, host };
        let output = run_main(core, host, main).await;
        drop(ending);
        pump.cancel().await;
        // Each runner still needs one poll in which it ends.
        while host.runners.get() > 0 {
            glommio::executor().yield_now().await;
        }
        Ok(output)
    })
}

/// Ends every task when it is dropped, also if the main future panics. This must happen inside glommio's run: glommio
/// frees a task only there, and only with the last of its wakers.
struct TeardownGuard<'a> {
    core: &'a Core,
    host: &'a Host,
}

impl Drop for TeardownGuard<'_> {
    fn drop(&mut self) {
        drop(self.host.main.borrow_mut().take());
        self.core.drop_tasks();
    }
}

async fn run_main<F: Future>(core: &Rc<Core>, host: &Host, mut main: Pin<&mut F>) -> F::Output {
    let task_waker = TaskWaker::queued(TaskKey::MAIN, &core.shared);
    host.count(&task_waker);
    let waker = Waker::from(Arc::clone(&task_waker));
    poll_fn(|cx| {
        host.main.borrow_mut().get_or_insert_with(|| cx.waker().clone());
        host.begin_poll(&task_waker);
        host.take_turn(core, || main.as_mut().poll(&mut Context::from_waker(&waker)))
    })
    .await
}

/// Fires timers, takes wake-ups from other threads and completes operations. Blocks in the core's ring when no task is
/// woken. So glommio's queue is never empty, and its reactor never runs: a late completion there would end a slice
/// early (see [`TIME_SLICE`]).
async fn pump(core: Rc<Core>, ring: Rc<RingDriver>) {
    let Some(host) = core.host.get() else { unreachable!("the host is set before its pump starts") };
    loop {
        core.look_around();
        host.polls.set(0);
        host.spent.take();
        ring.turn(host.woken.get() == 0, core.next_deadline());
        glommio::executor().yield_now().await;
    }
}

impl Host {
    fn new(queue: TaskQueueHandle) -> Self {
        Self {
            queue,
            main: RefCell::default(),
            woken: Cell::new(0),
            runners: Cell::new(0),
            polls: Cell::new(0),
            spent: Cell::default(),
        }
    }

    /// Counts a task as woken before its runner is queued. Returns `false` if the task was counted already.
    fn count(&self, waker: &TaskWaker) -> bool {
        let is_new = !waker.scheduled.swap(true, Ordering::Relaxed);
        self.woken.set(self.woken.get() + usize::from(is_new));
        is_new
    }

    /// Marks a task as polled, so that it can be woken again. Only `scheduled` decides whether to lower the count: a
    /// runner that is polled only to end was never counted, even if another thread has just woken its task.
    fn begin_poll(&self, waker: &TaskWaker) {
        waker.queued.swap(false, Ordering::AcqRel);
        if waker.scheduled.swap(false, Ordering::Relaxed) {
            self.woken.set(self.woken.get() - 1);
        }
    }

    /// Runs `poll` as a turn. After a round of turns, looks at the ring without waiting for the pump, as often as our
    /// own executor does.
    fn take_turn<T>(&self, core: &Core, poll: impl FnOnce() -> T) -> T {
        core.lap();
        let (output, time) = core.take_turn(poll);

        self.polls.set(self.polls.get() + 1);
        self.spent.set(self.spent.get() + time);
        if self.polls.get() >= POLLS_PER_ROUND || self.spent.get() >= ROUND {
            self.polls.set(0);
            self.spent.take();
            core.look_around();
            if let crate::driver::Driver::Ring(ring) = &core.driver {
                ring.turn(false, None);
            }
        }
        output
    }
}

impl Core {
    /// Queues the tasks whose timers have expired or that other threads have woken.
    fn look_around(&self) {
        self.fire_timers();
        let mut remote = Vec::new();
        self.shared.take_remote(&mut remote);
        remote.into_iter().for_each(|waker| self.push_ready(waker));
    }

    /// Queues the runner of a woken task.
    pub(super) fn schedule(&self, host: &Host, waker: &TaskWaker) {
        let runner = if waker.task == TaskKey::MAIN {
            host.main.borrow().clone()
        } else {
            self.with_task(waker.task, |task| task.runner.clone())
        };
        match runner {
            Some(runner) => {
                if host.count(waker) {
                    runner.wake();
                }
            }
            // The task has ended.
            None => drop(waker.queued.swap(false, Ordering::AcqRel)),
        }
    }

    /// Starts the runner of a new task, which counts as woken.
    pub(super) fn start_runner(self: &Rc<Self>, host: &Host, waker: Arc<TaskWaker>) {
        host.count(&waker);
        host.runners.set(host.runners.get() + 1);
        let runner = Runner { core: Rc::clone(self), waker };
        // Not `spawn_local`: it would poll the new task at once, inside the task that spawns it.
        match glommio::spawn_local_into(runner, host.queue) {
            Ok(task) => drop(task.detach()),
            Err(error) => fatal(&format!("glommio lost the shard's task queue: {error}")),
        }
    }
}

/// A glommio task that polls one task of the core until that task has ended or was cancelled.
struct Runner {
    core: Rc<Core>,
    waker: Arc<TaskWaker>,
}

impl Runner {
    fn host(&self) -> &Host {
        self.core.host.get().unwrap_or_else(|| unreachable!("a runner is started by a host"))
    }
}

impl Future for Runner {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let key = self.waker.task;
        self.host().begin_poll(&self.waker);
        let alive =
            self.core.with_task(key, |task| Some(task.runner.get_or_insert_with(|| cx.waker().clone()).clone()));
        if alive.is_none() {
            return Poll::Ready(());
        }
        self.host().take_turn(&self.core, || self.core.poll_task(key));
        match self.core.with_task(key, |_| Some(())) {
            Some(()) => Poll::Pending,
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        let host = self.host();
        // A task that was woken during its last poll is still counted, which would keep the pump from ever sleeping.
        host.begin_poll(&self.waker);
        host.runners.set(host.runners.get() - 1);
    }
}
