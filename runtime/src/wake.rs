//! The wakers of tasks, and the part of a shard that other threads can see. Polls nothing and notifies nobody. Only the
//! queue of wake-ups counts; an eventfd write or a message between rings is a hint to look at it.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::{io, mem};

use crate::account::Account;
use crate::sys;

/// The part of a shard that every other thread can see.
pub(crate) struct ShardShared {
    /// Unique in this process. Names the target of a failed message between rings.
    pub(crate) id: u32,
    /// The ring that receives messages. Negative on epoll, before the ring exists and after it was closed.
    pub(crate) ring_fd: AtomicI32,
    /// Always valid, even if the shard has ended. The ring reads it.
    pub(crate) event: Arc<OwnedFd>,
    /// Set while the shard blocks in the kernel, or is about to. It then looks at nothing until it is notified.
    pub(crate) parked: AtomicBool,
    /// Set if something was put into `remote` since the shard last looked.
    pub(crate) notified: AtomicBool,
    remote: Mutex<RemoteQueue>,
}

struct RemoteQueue {
    closed: bool,
    ready: Vec<Arc<TaskWaker>>,
}

impl ShardShared {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        Ok(Self::with_event(Arc::new(sys::eventfd(true)?)))
    }

    /// Creates the state of a simulated shard. Such shards never park, so they share one eventfd that nobody writes.
    pub(crate) fn simulated() -> Arc<Self> {
        static EVENT: LazyLock<Arc<OwnedFd>> =
            LazyLock::new(|| Arc::new(sys::eventfd(true).expect("an eventfd can be made")));
        Self::with_event(Arc::clone(&EVENT))
    }

    fn with_event(event: Arc<OwnedFd>) -> Arc<Self> {
        static NEXT_ID: AtomicU32 = AtomicU32::new(1);
        Arc::new(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            ring_fd: AtomicI32::new(-1),
            event,
            parked: AtomicBool::new(false),
            notified: AtomicBool::new(false),
            remote: Mutex::new(RemoteQueue { closed: false, ready: Vec::new() }),
        })
    }

    /// Locks the queue. No code that can panic runs under the lock.
    fn remote(&self) -> MutexGuard<'_, RemoteQueue> {
        self.remote.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the tasks that other threads have woken to the end of `out`.
    pub(crate) fn take_remote(&self, out: &mut impl Extend<Arc<TaskWaker>>) {
        // Cleared before the queue is read: a thread that adds a wake-up later sets it again.
        if self.notified.swap(false, Ordering::SeqCst) {
            out.extend(mem::take(&mut self.remote().ready));
        }
    }

    /// Marks the shard as ended. Later wake-ups are dropped.
    pub(crate) fn close(&self) {
        self.ring_fd.store(-1, Ordering::SeqCst);
        let ready = {
            let mut remote = self.remote();
            remote.closed = true;
            mem::take(&mut remote.ready)
        };
        drop(ready);
    }

    /// Adds a wake-up from another thread. Returns whether the caller must notify the shard, which is parked and was
    /// not notified yet.
    pub(crate) fn push_remote(&self, waker: Arc<TaskWaker>) -> bool {
        {
            let mut remote = self.remote();
            if remote.closed {
                return false;
            }
            remote.ready.push(waker);
        }
        // The ring's `park` stores `parked` and loads `notified`. All four accesses are SeqCst, so at least one side
        // sees the other: either the shard does not block, or it is notified.
        !self.notified.swap(true, Ordering::SeqCst) && self.parked.load(Ordering::SeqCst)
    }
}

/// The waker of one task. Safe to use from any thread at any time, even after the task or its shard has ended.
pub(crate) struct TaskWaker {
    pub(crate) task: TaskKey,
    /// Set while the task is in a run queue, so that it is queued at most once.
    pub(crate) queued: AtomicBool,
    /// Whether the task runs before others. Changed only on the shard's thread.
    pub(crate) preferred: AtomicBool,
    /// The task's [`Account`]. Used only on the shard's thread.
    account: AtomicU64,
    /// Set while the task's runner is in another executor's queue. Used only on the shard's thread: if another thread
    /// sets `queued`, the task is not scheduled before the shard has looked.
    #[cfg(feature = "glommio")]
    pub(crate) scheduled: AtomicBool,
    pub(crate) shared: Arc<ShardShared>,
}

impl TaskWaker {
    /// Creates the waker of a task that the caller puts into a run queue.
    pub(crate) fn queued(task: TaskKey, shared: &Arc<ShardShared>) -> Arc<Self> {
        Arc::new(Self {
            task,
            queued: AtomicBool::new(true),
            preferred: AtomicBool::new(false),
            account: AtomicU64::new(Account::NODE.0),
            #[cfg(feature = "glommio")]
            scheduled: AtomicBool::new(false),
            shared: Arc::clone(shared),
        })
    }

    pub(crate) fn account(&self) -> Account {
        Account(self.account.load(Ordering::Relaxed))
    }

    pub(crate) fn set_account(&self, account: Account) {
        self.account.store(account.0, Ordering::Relaxed);
    }
}

/// The key of a task in a shard. A stale key finds nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskKey {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

impl TaskKey {
    /// The key of a run's main future, which is in no slab.
    pub(crate) const MAIN: Self = Self { index: u32::MAX, generation: 0 };
}
