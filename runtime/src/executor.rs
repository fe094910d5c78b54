//! Tasks, the run queue and timers of one core. The executor knows no operations: the driver below it completes them
//! and keeps the clock. Everything here except the wakers stays on the shard's core. On glommio (`executor/hosted.rs`)
//! the run queue is glommio's, but tasks, timers and wakers are the same.

mod fair;
#[cfg(feature = "glommio")]
pub(crate) mod hosted;
mod ready;
mod stalls;
mod turns;

#[cfg(feature = "glommio")]
use std::cell::OnceCell;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::panic::Location;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::account::Account;
use crate::driver::{AdvanceResult, Driver, Halt};
use crate::time::Instant;
use crate::wake::{ShardShared, TaskKey, TaskWaker};

use fair::FairQueue;
pub use stalls::Stalls;
use stalls::{StallDetector, TaskName};

/// Time of one round of turns, after which the driver runs again. This bounds the delay of I/O behind busy tasks.
const ROUND: Duration = Duration::from_micros(500);
/// Preferred tasks that are polled in one round.
const POLLS_PER_ROUND: usize = 256;
/// Weight of one poll of a task that is not preferred: 4 of them end a round. A preferred task that waits for I/O then
/// continues soon, and the kernel gets few operations at a time, such as closing connections.
const OTHER_POLL_WEIGHT: usize = 64;
/// Rounds with ready tasks after which the simulator delivers an event nevertheless.
const BUSY_ROUNDS_PER_EVENT: u32 = 64;

/// The state of one shard on its own thread.
pub(crate) struct Core {
    pub(crate) index: u16,
    pub(crate) driver: Driver,
    pub(crate) shared: Arc<ShardShared>,
    ready: RefCell<FairQueue>,
    detector: RefCell<StallDetector>,
    /// The task that is being polled.
    polled: Cell<TaskKey>,
    polled_name: Cell<TaskName>,
    /// Set while a task yields, so that it is queued behind all others.
    yielding: Cell<bool>,
    tasks: RefCell<Tasks>,
    timers: RefCell<Timers>,
    ending: Cell<bool>,
    /// Set while tasks run on glommio's queue instead of `ready`.
    #[cfg(feature = "glommio")]
    host: OnceCell<hosted::Host>,
}

#[derive(Default)]
struct Tasks {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

struct Slot {
    generation: u32,
    task: Option<Task>,
}

struct Task {
    name: TaskName,
    /// `None` while the task is polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
    /// The same waker, in the type of the run queue.
    queue_entry: Arc<TaskWaker>,
    /// The glommio task that polls this task, set at its first poll. Only this core may wake it.
    #[cfg(feature = "glommio")]
    runner: Option<Waker>,
    join: Rc<JoinState>,
}

impl Task {
    /// Ends a task whose future is gone, and wakes the tasks that wait for its end.
    fn end(self) {
        #[cfg(feature = "glommio")]
        if let Some(runner) = self.runner {
            runner.wake();
        }
        self.join.finish();
    }
}

#[derive(Default)]
struct JoinState {
    finished: Cell<bool>,
    cancelled: Cell<bool>,
    waiters: RefCell<Vec<Waker>>,
}

impl JoinState {
    fn finish(&self) {
        self.finished.set(true);
        let waiters = std::mem::take(&mut *self.waiters.borrow_mut());
        waiters.into_iter().for_each(Waker::wake);
    }
}

#[derive(Default)]
struct Timers {
    /// Ordered by deadline, then by the order in which they were set.
    pending: BTreeMap<(Instant, u64), Waker>,
    next: u64,
}

impl Core {
    pub(crate) fn new(index: u16, driver: Driver, shared: Arc<ShardShared>) -> Rc<Self> {
        Rc::new(Self {
            index,
            driver,
            shared,
            ready: RefCell::default(),
            detector: RefCell::new(StallDetector::new()),
            polled: Cell::new(TaskKey::MAIN),
            polled_name: Cell::default(),
            yielding: Cell::new(false),
            tasks: RefCell::default(),
            timers: RefCell::default(),
            ending: Cell::new(false),
            #[cfg(feature = "glommio")]
            host: OnceCell::new(),
        })
    }

    pub(crate) fn now(&self) -> Instant {
        match &self.driver {
            Driver::Ring(_) => Instant::monotonic(),
            Driver::Sim(sim) => sim.now(),
        }
    }

    /// Queues a woken task behind the ready tasks of its class.
    pub(crate) fn push_ready(&self, waker: Arc<TaskWaker>) {
        #[cfg(feature = "glommio")]
        if let Some(host) = self.host.get() {
            return self.schedule(host, &waker);
        }
        if self.yielding.get() {
            self.ready.borrow_mut().push_last(waker);
        } else {
            self.ready.borrow_mut().push(waker);
        }
    }

    /// Sets whether the task that is being polled is preferred. Tasks that it spawns later inherit the setting.
    pub(crate) fn prefer(&self, is_preferred: bool) {
        self.with_task(self.polled.get(), |task| {
            task.queue_entry.preferred.store(is_preferred, Ordering::Relaxed);
            Some(())
        });
    }

    fn is_polled_preferred(&self) -> bool {
        let entry = |task: &mut Task| Some(task.queue_entry.preferred.load(Ordering::Relaxed));
        self.with_task(self.polled.get(), entry).unwrap_or(false)
    }

    #[track_caller]
    pub(crate) fn spawn(self: &Rc<Self>, account: Account, future: impl Future<Output = ()> + 'static) -> TaskHandle {
        self.spawn_boxed(account, Box::pin(future))
    }

    /// Does the work of [`Self::spawn`]. It is not generic, so that it is compiled once for all kinds of tasks.
    #[track_caller]
    fn spawn_boxed(self: &Rc<Self>, account: Account, future: Pin<Box<dyn Future<Output = ()>>>) -> TaskHandle {
        let join = Rc::new(JoinState::default());
        if self.ending.get() {
            join.finish();
            return TaskHandle { core: Weak::new(), task: TaskKey::MAIN, join };
        }
        let is_preferred = self.is_polled_preferred();
        let mut tasks = self.tasks.borrow_mut();
        let index = tasks.free.pop().unwrap_or_else(|| {
            tasks.slots.push(Slot { generation: 0, task: None });
            u32::try_from(tasks.slots.len() - 1).expect("fewer than 2^32 tasks on a core")
        });
        let slot = &mut tasks.slots[index as usize];
        let task = TaskKey { index, generation: slot.generation };
        let waker = TaskWaker::queued(task, &self.shared);
        waker.preferred.store(is_preferred, Ordering::Relaxed);
        waker.set_account(account);
        slot.task = Some(Task {
            name: TaskName { origin: Some(Location::caller()), request: None },
            future: Some(future),
            waker: Waker::from(Arc::clone(&waker)),
            queue_entry: Arc::clone(&waker),
            #[cfg(feature = "glommio")]
            runner: None,
            join: Rc::clone(&join),
        });
        drop(tasks);
        #[cfg(feature = "glommio")]
        if let Some(host) = self.host.get() {
            self.start_runner(host, waker);
            return TaskHandle { core: Rc::downgrade(self), task, join };
        }
        self.push_ready(waker);
        TaskHandle { core: Rc::downgrade(self), task, join }
    }

    /// Runs until `main` is ready or the simulator ends the run. Does not drop the tasks.
    pub(crate) fn block_on<F: Future>(self: &Rc<Self>, main: F) -> Result<F::Output, Halt> {
        let mut main = pin!(main);
        let main_waker = TaskWaker::queued(TaskKey::MAIN, &self.shared);
        self.push_ready(Arc::clone(&main_waker));
        let waker = Waker::from(main_waker);
        let mut busy_rounds = 0;
        loop {
            if let Poll::Ready(output) = self.poll_ready(|| main.as_mut().poll(&mut Context::from_waker(&waker))) {
                return Ok(output);
            }
            let idle = self.ready.borrow().is_empty();
            match &self.driver {
                Driver::Ring(ring) => ring.turn(idle, self.next_deadline()),
                Driver::Sim(sim) => {
                    busy_rounds = if idle { 0 } else { busy_rounds + 1 };
                    if idle || busy_rounds >= BUSY_ROUNDS_PER_EVENT {
                        busy_rounds = 0;
                        match sim.advance(self.next_deadline()) {
                            AdvanceResult::Progress => {}
                            AdvanceResult::Halt(Halt::Stalled) if !idle => {}
                            AdvanceResult::Halt(halt) => return Err(halt),
                        }
                    }
                }
            }
        }
    }

    /// Runs one round of a core whose futures are all tasks. The caller completes operations and moves the clock.
    pub(crate) fn turn(&self) {
        let _: Poll<()> = self.poll_ready(|| Poll::Pending);
    }

    /// Returns whether a task was woken, from this core or another.
    pub(crate) fn is_woken(&self) -> bool {
        self.shared.notified.load(Ordering::SeqCst) || !self.ready.borrow().is_empty()
    }

    /// Fires timers and polls the ready tasks of one round. Returns at once if the main future is ready.
    fn poll_ready<T>(&self, mut poll_main: impl FnMut() -> Poll<T>) -> Poll<T> {
        self.fire_timers();
        self.shared.take_remote(&mut *self.ready.borrow_mut());
        // Tasks that are woken meanwhile wait for the next round, unless they are preferred and others are not.
        let mut left = self.ready.borrow().len();
        if left == 0 {
            return Poll::Pending;
        }

        let mut weight = 0;
        let mut spent = Duration::ZERO;
        self.lap();
        while left > 0 && weight < POLLS_PER_ROUND && spent < ROUND {
            let Some((next, is_preferred)) = self.ready.borrow_mut().pop() else { break };
            left -= 1;
            weight += if is_preferred { 1 } else { OTHER_POLL_WEIGHT };
            next.queued.swap(false, Ordering::AcqRel);
            let (polled, time) = self.take_turn(|| {
                if next.task == TaskKey::MAIN {
                    return poll_main();
                }
                self.poll_task(next.task);
                Poll::Pending
            });
            if polled.is_ready() {
                return polled;
            }
            spent += time;
            self.ready.borrow_mut().charge(next.account(), time);
        }
        self.ready.borrow_mut().reset_if_idle();
        Poll::Pending
    }

    fn poll_task(&self, key: TaskKey) {
        self.polled.set(key);
        self.poll_future(key);
        self.polled.set(TaskKey::MAIN);
    }

    fn poll_future(&self, key: TaskKey) {
        let Some((mut future, waker, join)) = self.with_task(key, |task| {
            self.polled_name.set(task.name);
            task.future.take().map(|future| (future, task.waker.clone(), Rc::clone(&task.join)))
        }) else {
            return;
        };
        let finished = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        if finished || join.cancelled.get() {
            drop(future);
            self.remove_task(key);
        } else {
            self.with_task(key, |task| {
                task.future = Some(future);
                task.name = self.polled_name.get();
                Some(())
            });
        }
    }

    fn with_task<T>(&self, key: TaskKey, action: impl FnOnce(&mut Task) -> Option<T>) -> Option<T> {
        let mut tasks = self.tasks.borrow_mut();
        let slot = tasks.slots.get_mut(key.index as usize)?;
        if slot.generation != key.generation {
            return None;
        }
        slot.task.as_mut().and_then(action)
    }

    /// Removes a task whose future is gone, and wakes the tasks that wait for its end.
    fn remove_task(&self, key: TaskKey) {
        let task = {
            let mut tasks = self.tasks.borrow_mut();
            let Some(slot) = tasks.slots.get_mut(key.index as usize) else { return };
            if slot.generation != key.generation {
                return;
            }
            let task = slot.task.take();
            slot.generation = slot.generation.wrapping_add(1);
            tasks.free.push(key.index);
            task
        };
        if let Some(task) = task {
            task.end();
        }
    }

    fn cancel(&self, key: TaskKey, join: &JoinState) {
        if join.finished.get() {
            return;
        }
        join.cancelled.set(true);
        // A task that cancels itself is being polled. `poll_future` drops its future after the poll.
        if let Some(future) = self.with_task(key, |task| task.future.take()) {
            drop(future);
            self.remove_task(key);
        }
    }

    /// Ends the run: first the tasks, then every operation, then the ring.
    pub(crate) fn end(&self) {
        self.drop_tasks();
        if let Driver::Ring(ring) = &self.driver {
            ring.shut();
        }
        self.shared.close();
        self.ready.borrow_mut().clear();
    }

    /// Drops every task, including those that are spawned meanwhile.
    fn drop_tasks(&self) {
        self.ending.set(true);
        loop {
            let futures: Vec<_> = {
                let mut tasks = self.tasks.borrow_mut();
                tasks.slots.iter_mut().filter_map(|slot| slot.task.take()).collect()
            };
            if futures.is_empty() {
                break;
            }
            for mut task in futures {
                drop(task.future.take());
                task.end();
            }
        }
        let timers = std::mem::take(&mut self.timers.borrow_mut().pending);
        drop(timers);
        self.ready.borrow_mut().clear();
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers.borrow().pending.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    fn fire_timers(&self) {
        if self.timers.borrow().pending.is_empty() {
            return;
        }
        let now = self.now();
        loop {
            let waker = {
                let mut timers = self.timers.borrow_mut();
                match timers.pending.first_entry() {
                    Some(entry) if entry.key().0 <= now => entry.remove(),
                    _ => return,
                }
            };
            waker.wake();
        }
    }

    /// Queues the calling task behind the ready tasks of its queue.
    pub(crate) async fn yield_now(&self) {
        let mut yielded = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut yielded, true) {
                return Poll::Ready(());
            }
            self.yielding.set(true);
            cx.waker().wake_by_ref();
            self.yielding.set(false);
            Poll::Pending
        })
        .await;
    }

    /// Waits until the shard's clock reaches `deadline`. Cancel-safe.
    pub(crate) fn sleep_until(self: &Rc<Self>, deadline: Instant) -> Sleep {
        Sleep { core: Rc::clone(self), deadline, registered: None }
    }
}

/// The future of a timer.
pub(crate) struct Sleep {
    core: Rc<Core>,
    deadline: Instant,
    registered: Option<u64>,
}

impl Future for Sleep {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.core.now() >= self.deadline {
            return Poll::Ready(());
        }
        let core = Rc::clone(&self.core);
        let mut timers = core.timers.borrow_mut();
        let number = *self.registered.get_or_insert_with(|| {
            timers.next += 1;
            timers.next
        });
        timers.pending.insert((self.deadline, number), cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(number) = self.registered {
            let waker = self.core.timers.borrow_mut().pending.remove(&(self.deadline, number));
            drop(waker);
        }
    }
}

/// A handle of a spawned task. If the handle is dropped, the task continues.
pub struct TaskHandle {
    core: Weak<Core>,
    task: TaskKey,
    join: Rc<JoinState>,
}

impl TaskHandle {
    /// Drops the task's future at once, or after its current poll if the task cancels itself. Its operations in flight
    /// are cancelled. They keep their buffers until the kernel is done with them.
    pub fn cancel(&self) {
        if let Some(core) = self.core.upgrade() {
            core.cancel(self.task, &self.join);
        }
    }

    /// Waits until the task has ended or was cancelled. Cancel-safe.
    pub async fn join(&self) {
        poll_fn(|cx| {
            if self.join.finished.get() {
                return Poll::Ready(());
            }
            let mut waiters = self.join.waiters.borrow_mut();
            if !waiters.iter().any(|waiter| waiter.will_wake(cx.waker())) {
                waiters.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Returns whether the task has ended or was cancelled.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.join.finished.get()
    }
}

impl std::fmt::Debug for TaskHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskHandle")
            .field("task", &self.task)
            .field("finished", &self.join.finished)
            .finish_non_exhaustive()
    }
}
