//! The ring driver: submits operations to one io_uring, waits in it, and passes completions to their owners. Of tasks,
//! it knows only the wakers. Created, used and closed on one core's thread (SINGLE_ISSUER).
//!
//! One rule makes cancelling safe: an operation's memory stays in the slab ([`slab`]) from submission to its last
//! completion. A dropped future only requests the cancellation.
//!
//! Without io_uring, [`epoll`] takes the kernel's side of the ring, under the same rule.

mod completion;
mod entries;
mod epoll;
pub(crate) mod ops;
pub(crate) mod owner;
pub(crate) mod piece;
pub(crate) mod recv_pool;
mod setup;
pub(crate) mod slab;
mod teardown;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, opcode};

use crate::run_config::RunConfig;
use crate::sys;
use crate::time::Instant;
use crate::wake::ShardShared;

use entries::Completion;
use epoll::Epoll;
use ops::{Memory, NoFuture, Op};
use owner::Connection;
use recv_pool::RecvPool;
use slab::{OpKey, OpSlab, Token};

/// Time after which a shard that was sent a message, and has not looked yet, is notified again (docs/rules.md T2).
const RENOTIFY: Duration = Duration::from_millis(10);
/// Pause of [`RingDriver::relieve`] after it has freed nothing.
const RELIEF_PAUSE: Duration = Duration::from_millis(10);

/// Counts of the operations in a shard's ring. A test that starts and ends operations can check that both counts return
/// to their old values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operations {
    /// Operations that the kernel works on, including a few of the runtime's own.
    pub in_flight: usize,
    /// Operations in flight, and completed ones whose result nobody has taken yet.
    pub occupied: usize,
}

/// The driver of one io_uring, with everything that is in the ring.
pub(crate) struct RingDriver {
    inner: RefCell<Inner>,
    shared: Arc<ShardShared>,
    pool: Rc<RecvPool>,
    spin: Duration,
    /// Disk operations in flight, including those that the helper thread runs for this shard.
    disk: Cell<usize>,
    /// Time of the last completion. Spinning is limited from this moment on.
    last_completion: Cell<Instant>,
    /// Completions between the queue and their targets. Kept to reuse its memory.
    scratch: RefCell<Vec<Completion>>,
    /// Connections that hold their maximum of receive buffers. They are checked before the kernel can add another one.
    crowded: RefCell<Vec<Rc<dyn Connection>>>,
    /// Every connection that may have unread buffers, for [`relieve`](Self::relieve).
    sockets: RefCell<Vec<Weak<dyn Connection>>>,
    /// Shards that were sent a message and have not looked yet.
    pending_wakes: RefCell<Vec<PendingWake>>,
    /// Unread bytes are not moved out of the pool before this time.
    relief_due: Cell<Instant>,
    closed: Cell<bool>,
}

/// A shard that was sent a message to wake it.
struct PendingWake {
    shard: Arc<ShardShared>,
    since: Instant,
}

struct Inner {
    /// `None` on epoll, and after the ring was closed.
    ring: Option<IoUring>,
    /// The substitute for `ring`, until the end of the run.
    epoll: Option<Box<Epoll>>,
    ops: OpSlab,
    /// Entries for which the submission queue had no free slot.
    backlog: VecDeque<Entry>,
}

impl RingDriver {
    /// Creates a ring for the calling thread.
    pub(crate) fn new(config: &RunConfig, shared: &Arc<ShardShared>) -> io::Result<Rc<Self>> {
        let pool = RecvPool::new(config.recv_buffer_count, config.recv_buffer_bytes)?;
        // SAFETY: the driver owns both, and drops the ring first: `shut` does, and `inner` is declared before `pool`.
        let ring = unsafe { setup::ring(config, &pool)? };
        let epoll = if ring.is_none() { Some(Box::new(Epoll::new(config.shard, &pool)?)) } else { None };
        shared.ring_fd.store(ring.as_ref().map_or(-1, AsRawFd::as_raw_fd), Ordering::SeqCst);
        let driver = Rc::new(Self {
            inner: RefCell::new(Inner { ring, epoll, ops: OpSlab::default(), backlog: VecDeque::new() }),
            shared: Arc::clone(shared),
            pool,
            spin: Duration::from_micros(u64::from(config.spin_us)),
            disk: Cell::new(0),
            last_completion: Cell::new(Instant::monotonic()),
            scratch: RefCell::default(),
            crowded: RefCell::default(),
            sockets: RefCell::default(),
            pending_wakes: RefCell::default(),
            relief_due: Cell::new(Instant::monotonic()),
            closed: Cell::new(false),
        });
        driver.watch_event();
        Ok(driver)
    }

    /// Returns whether epoll performs the operations. Sockets that listen or connect must then be non-blocking.
    pub(crate) fn is_on_epoll(&self) -> bool {
        self.inner.borrow().epoll.is_some()
    }

    /// Returns the pool of receive buffers.
    pub(crate) fn pool(&self) -> &Rc<RecvPool> {
        &self.pool
    }

    /// Returns the number of disk operations that were started and have not completed.
    pub(crate) fn disk_in_flight(&self) -> usize {
        self.disk.get()
    }

    /// Counts the operations in the slab.
    pub(crate) fn operations(&self) -> Operations {
        let inner = self.inner.borrow();
        Operations { in_flight: inner.ops.live(), occupied: inner.ops.occupied() }
    }

    /// Counts an operation of the helper thread as a disk operation until the guard is dropped.
    pub(crate) fn count_disk(self: &Rc<Self>) -> DiskGuard {
        self.disk.set(self.disk.get() + 1);
        DiskGuard(Rc::clone(self))
    }

    /// Starts an operation. If the run is over, the result is `NotConnected`.
    pub(crate) fn start<M>(self: &Rc<Self>, op: Op<M>) -> InFlight<M> {
        let mut inner = self.inner.borrow_mut();
        let key = if self.closed.get() {
            inner.refuse(op)
        } else {
            self.disk.set(self.disk.get() + usize::from(op.is_on_disk()));
            inner.submit(op)
        };
        InFlight { driver: Rc::clone(self), key, finished: false, returned: PhantomData }
    }

    /// Starts an operation whose owner gets the completions. Fails with `NotConnected` if the run is over.
    pub(crate) fn start_detached(&self, op: Op<NoFuture>) -> io::Result<OpKey> {
        if self.closed.get() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        Ok(self.inner.borrow_mut().submit(op))
    }

    /// Asks the kernel to end an operation. Its last completion arrives in any case.
    pub(crate) fn cancel(&self, key: OpKey) {
        let mut inner = self.inner.borrow_mut();
        if inner.ring.is_some() || inner.epoll.is_some() {
            let entry = opcode::AsyncCancel::new(Token::Op(key).encode()).build();
            // SAFETY: a cancel request uses neither memory nor a descriptor.
            unsafe { inner.push(entry.user_data(Token::Nothing.encode())) };
        }
    }

    /// Wakes another shard by a message from this ring to its ring. The next submission sends the message.
    pub(crate) fn message(&self, target: &Arc<ShardShared>) {
        let ring_fd = target.ring_fd.load(Ordering::SeqCst);
        let Ok(mut inner) = self.inner.try_borrow_mut() else {
            sys::poke(&target.event);
            return;
        };
        if inner.ring.is_none() || ring_fd < 0 {
            drop(inner);
            sys::poke(&target.event);
            return;
        }
        // Only a failure produces a completion. If the target has ended, the message fails, or its descriptor number
        // now belongs to another ring, which wakes up for nothing. The mailbox that was written to is closed in both
        // cases.
        let entry = opcode::MsgRingData::new(Fd(ring_fd), 0, Token::Nothing.encode(), None).build();
        let entry = entry.flags(Flags::SKIP_SUCCESS).user_data(Token::MessageFailed(target.id).encode());
        // SAFETY: a message uses no memory. The comment above covers the descriptor.
        unsafe { inner.push(entry) };
        drop(inner);
        let mut pending_wakes = self.pending_wakes.borrow_mut();
        if !pending_wakes.iter().any(|wake| wake.shard.id == target.id) {
            pending_wakes.push(PendingWake { shard: Arc::clone(target), since: Instant::monotonic() });
        }
    }

    /// Submits all queued operations and takes all completions. If `idle` is set (no task is ready), first waits until
    /// there is a completion or a wake-up, at most until `deadline`.
    pub(crate) fn turn(&self, idle: bool, deadline: Option<Instant>) {
        if self.look(idle) {
            self.park(deadline);
            self.drain();
        }
    }

    /// Submits and takes completions without blocking. Returns `true` only if `idle` is set and nothing is left but to
    /// wait.
    fn look(&self, idle: bool) -> bool {
        self.settle_crowded();
        self.sweep_pending_wakes();
        if self.flush_backlog() + self.drain() > 0 {
            return false;
        }
        if idle && !self.may_spin() {
            return true;
        }
        if self.wants_enter() {
            self.enter(None);
        }
        if idle {
            std::hint::spin_loop();
        }
        self.drain();
        false
    }

    /// Blocks in the kernel until a completion, a wake-up or `deadline`.
    fn park(&self, deadline: Option<Instant>) {
        self.shared.parked.store(true, Ordering::SeqCst);
        let wait = self.wake_at(deadline).map(|deadline| deadline - Instant::monotonic());
        if self.shared.notified.load(Ordering::SeqCst) || wait == Some(Duration::ZERO) {
            self.enter(None);
        } else {
            self.enter(Some(wait));
        }
        self.shared.parked.store(false, Ordering::SeqCst);
    }

    /// Returns the latest end of a sleep: `deadline`, or earlier if another shard may need a second notification.
    fn wake_at(&self, deadline: Option<Instant>) -> Option<Instant> {
        if self.pending_wakes.borrow().is_empty() {
            return deadline;
        }
        let again = Instant::monotonic() + RENOTIFY;
        Some(deadline.map_or(again, |deadline| deadline.min(again)))
    }

    /// Returns whether the thread may spin instead of sleeping. Spinning ends a limited time after the last completion.
    /// There is none during disk operations: the kernel may need this core for them (measured: spinning halves durable
    /// throughput).
    fn may_spin(&self) -> bool {
        !self.spin.is_zero() && self.disk.get() == 0 && Instant::monotonic() - self.last_completion.get() < self.spin
    }

    /// Returns whether there is anything to submit, or work that the kernel must do on this thread.
    fn wants_enter(&self) -> bool {
        let mut inner = self.inner.borrow_mut();
        let Some(ring) = inner.ring.as_mut() else { return inner.epoll.is_some() };
        let queue = ring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Enters the kernel and submits everything. With `wait`, blocks for a completion, at most for the given time
    /// (`Some(None)`: no limit).
    fn enter(&self, wait: Option<Option<Duration>>) {
        let mut inner = self.inner.borrow_mut();
        let result = if let Some(ring) = inner.ring.as_mut() {
            // The queue publishes its tail when it is dropped, and the submitter reads the published value.
            ring.submission().sync();
            let submitter = ring.submitter();
            match wait {
                None => submitter.submit_and_wait(0),
                Some(None) => submitter.submit_and_wait(1),
                Some(Some(limit)) => submitter.submit_with_args(1, &SubmitArgs::new().timespec(&Timespec::from(limit))),
            }
            .map(drop)
        } else {
            let Some(epoll) = inner.epoll.as_mut() else { return };
            epoll.enter(wait.unwrap_or(Some(Duration::ZERO)))
        };
        crate::counting::entered();
        let Err(error) = result else { return };
        match error.raw_os_error() {
            // A signal arrived, or the time is up.
            Some(libc::EINTR | libc::ETIME) => {}
            // Either the caller must drain the completion queue first, which it does, or memory is short for a moment.
            Some(libc::EBUSY | libc::EAGAIN | libc::ENOMEM) => std::thread::yield_now(),
            _ if inner.epoll.is_some() => fatal(&format!("epoll failed: {error}")),
            _ => fatal(&format!("io_uring_enter failed: {error}")),
        }
    }

    /// Moves the backlog into the submission queue, and enters the kernel as often as that takes. Returns the number of
    /// completions meanwhile. If there were any, the shard must not sleep before the tasks that they have woken run.
    fn flush_backlog(&self) -> usize {
        let mut count = 0;
        while self.inner.borrow_mut().refill() {
            self.enter(None);
            count += self.drain();
        }
        count
    }

    /// Reads the shard's eventfd through the ring, so that threads without a ring can wake this shard.
    fn watch_event(&self) {
        self.inner.borrow_mut().submit(Op::read_event(&self.shared));
    }

    /// Signals the eventfd of each shard that has not looked within [`RENOTIFY`], because a message is only a hint.
    fn sweep_pending_wakes(&self) {
        let mut pending_wakes = self.pending_wakes.borrow_mut();
        if pending_wakes.is_empty() {
            return;
        }
        let now = Instant::monotonic();
        pending_wakes.retain_mut(|wake| {
            if !wake.is_due() {
                return false;
            }
            if now - wake.since >= RENOTIFY {
                sys::poke(&wake.shard.event);
                wake.since = now;
            }
            true
        });
    }

    /// Signals the eventfd of `shard` because the message to it failed: its completion queue overflowed, or its ring is
    /// gone.
    fn wake_failed(&self, shard: u32) {
        if let Some(wake) = self.pending_wakes.borrow().iter().find(|wake| wake.shard.id == shard) {
            sys::poke(&wake.shard.event);
        }
    }

    /// Signals the eventfd of each shard that has not looked yet, because this ring ends and its messages with it.
    fn tell_all_again(&self) {
        let pending_wakes = std::mem::take(&mut *self.pending_wakes.borrow_mut());
        pending_wakes.iter().filter(|wake| wake.is_due()).for_each(|wake| sys::poke(&wake.shard.event));
    }

    /// Registers a connection for [`relieve`](Self::relieve).
    pub(crate) fn add_socket(&self, socket: Weak<dyn Connection>) {
        let mut sockets = self.sockets.borrow_mut();
        if sockets.len() == sockets.capacity() {
            // Drops dead entries before the list grows, so that its length follows the number of live connections.
            sockets.retain(|socket| socket.strong_count() > 0);
        }
        sockets.push(socket);
    }

    /// Registers a connection that holds its maximum of buffers, to be checked before the kernel is entered again.
    pub(crate) fn add_crowded(&self, socket: Rc<dyn Connection>) {
        self.crowded.borrow_mut().push(socket);
    }

    fn settle_crowded(&self) {
        if self.crowded.borrow().is_empty() {
            return;
        }
        let crowded = std::mem::take(&mut *self.crowded.borrow_mut());
        for socket in crowded {
            socket.settle();
        }
    }

    /// Frees buffers of an empty pool by copying unread bytes to the heap. Only buffers with few bytes are freed, so
    /// that connections that nobody reads from use little memory outside the pool. If this frees nothing, the next
    /// attempt waits: thousands of connections may hold full buffers for long.
    pub(crate) fn relieve(&self) {
        let now = Instant::monotonic();
        if now < self.relief_due.get() {
            return;
        }
        let sockets: Vec<_> = self.sockets.borrow().iter().filter_map(Weak::upgrade).collect();
        for socket in sockets {
            socket.unload();
        }
        if self.pool.free() == 0 {
            self.relief_due.set(now + RELIEF_PAUSE);
        }
    }
}

impl PendingWake {
    /// Returns whether the shard still runs and has not looked since it was notified.
    fn is_due(&self) -> bool {
        self.shard.notified.load(Ordering::SeqCst) && self.shard.ring_fd.load(Ordering::SeqCst) >= 0
    }
}

impl Drop for RingDriver {
    fn drop(&mut self) {
        // The run never began, or a panic ended it. The ring is closed in the same order.
        if !self.closed.get() {
            self.shut();
        }
    }
}

impl Inner {
    /// Puts an operation into the slab and queues its entry.
    fn submit<M>(&mut self, op: Op<M>) -> OpKey {
        let is_on_disk = op.is_on_disk();
        let (entry, memory, owner) = op.into_parts();
        let key = self.ops.insert(memory, owner);
        let entry = entry.user_data(Token::Op(key).encode());
        // SAFETY: the slab owns all that the entry points to until the operation's last completion.
        unsafe {
            match &mut self.epoll {
                Some(epoll) if is_on_disk => epoll.start_on_disk(entry),
                _ => self.push(entry),
            }
        }
        key
    }

    /// Puts an operation into the slab that fails without the kernel.
    fn refuse<M>(&mut self, op: Op<M>) -> OpKey {
        let (_, memory, owner) = op.into_parts();
        let key = self.ops.insert(memory, owner);
        // SAFETY: the kernel never gets the operation.
        unsafe { self.ops.complete(key, -libc::ENOTCONN) };
        key
    }

    /// Queues an entry for the next submission.
    ///
    /// # Safety
    /// The memory and the descriptor that the entry uses must stay valid until its last completion.
    unsafe fn push(&mut self, entry: Entry) {
        if let Some(epoll) = &mut self.epoll {
            // SAFETY: as the caller promises.
            return unsafe { epoll.push(entry) };
        }
        // SAFETY: as the caller promises.
        if !self.backlog.is_empty() || !unsafe { self.try_push(&entry) } {
            self.backlog.push_back(entry);
        }
    }

    /// Queues an entry if the submission queue has a free slot.
    ///
    /// # Safety
    /// As for [`push`](Self::push).
    unsafe fn try_push(&mut self, entry: &Entry) -> bool {
        let Some(ring) = self.ring.as_mut() else { return false };
        // SAFETY: as the caller promises.
        unsafe { ring.submission().push(entry).is_ok() }
    }

    /// Moves entries from the backlog into the submission queue while it has free slots. Returns whether some are left.
    fn refill(&mut self) -> bool {
        while let Some(entry) = self.backlog.pop_front() {
            // SAFETY: the backlog has only entries of `push`.
            if !unsafe { self.try_push(&entry) } {
                self.backlog.push_front(entry);
                return self.ring.is_some();
            }
        }
        false
    }
}

/// Ends the process. The state of the ring is unknown, and other tasks must not continue as if it worked.
pub(crate) fn fatal(message: &str) -> ! {
    tracing::error!("{message}");
    eprintln!("ouzel: fatal: {message}");
    std::process::abort();
}

/// An operation in flight. It resolves to the number of bytes (or another result of the kernel) and the operation's
/// memory. Dropping it requests the cancellation; the memory stays with the ring until the kernel is done.
pub(crate) struct InFlight<M> {
    driver: Rc<RingDriver>,
    key: OpKey,
    finished: bool,
    returned: PhantomData<fn() -> M>,
}

impl<M: From<Memory>> Future for InFlight<M> {
    type Output = (io::Result<usize>, M);
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut inner = self.driver.inner.borrow_mut();
        let Some(done) = inner.ops.remove(self.key) else {
            let op = inner.ops.get_mut(self.key).expect("an operation is not polled after it was ready");
            match &mut op.waker {
                Some(waker) => waker.clone_from(cx.waker()),
                None => op.waker = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        };
        drop(inner);
        self.finished = true;
        let result = usize::try_from(done.result).map_err(|_| io::Error::from_raw_os_error(-done.result));
        Poll::Ready((result, done.memory.into()))
    }
}

impl<M> Drop for InFlight<M> {
    fn drop(&mut self) {
        if !self.finished {
            self.driver.abandon(self.key);
        }
    }
}

/// A guard that counts one disk operation until it is dropped.
pub(crate) struct DiskGuard(Rc<RingDriver>);

impl Drop for DiskGuard {
    fn drop(&mut self) {
        self.0.disk.set(self.0.disk.get() - 1);
    }
}
