//! The shard that runs on the calling thread, and the way of a wake-up from this thread to the task's shard. Owns no
//! task. Any thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Wake;

use crate::account::Account;
use crate::driver::Driver;
use crate::executor::Core;
use crate::sys;
use crate::wake::TaskWaker;

thread_local! {
    /// The shard that runs on this thread.
    static CURRENT: RefCell<Option<Rc<Core>>> = const { RefCell::new(None) };
}

/// Returns the shard that runs on this thread, if there is one.
pub(crate) fn current() -> Option<Rc<Core>> {
    CURRENT.try_with(|current| current.try_borrow().ok().and_then(|core| core.clone())).ok().flatten()
}

impl Account {
    /// Returns the account of the calling task; [`NODE`](Self::NODE) on a thread that is no shard.
    #[must_use]
    pub fn current() -> Self {
        current().map_or(Self::NODE, |core| core.account())
    }
}

/// Runs `how` with `core` as the shard of this thread. Returns `None` if the thread already has a shard.
pub(crate) fn run_core<T>(core: &Rc<Core>, how: impl FnOnce(&Rc<Core>) -> T) -> Option<T> {
    if current().is_some() {
        return None;
    }
    CURRENT.set(Some(Rc::clone(core)));
    let _running = RunGuard(core);
    Some(how(core))
}

/// Runs `action` with `core` as the shard of this thread, and does not end the core. The cores of a simulated world
/// share a thread in this way.
pub(crate) fn enter<T>(core: &Rc<Core>, action: impl FnOnce() -> T) -> T {
    let _entered = EnterGuard(CURRENT.replace(Some(Rc::clone(core))));
    action()
}

/// A guard that restores the thread's earlier shard, also when a panic unwinds.
struct EnterGuard(Option<Rc<Core>>);

impl Drop for EnterGuard {
    fn drop(&mut self) {
        drop(CURRENT.replace(self.0.take()));
    }
}

/// A shard's thread while it runs. Dropping it ends the run, also when a panic unwinds.
struct RunGuard<'a>(&'a Core);

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        self.0.end();
        drop(CURRENT.take());
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        // AcqRel here, and a swap in the executor too: if a wake finds the flag set, the poll that clears the flag sees
        // everything that was written before the wake.
        if self.queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let core = current();
        match &core {
            Some(core) if Arc::ptr_eq(&core.shared, &self.shared) => core.push_ready(self),
            _ => {
                let shared = Arc::clone(&self.shared);
                if shared.push_remote(self) {
                    match core.as_ref().map(|core| &core.driver) {
                        Some(Driver::Ring(ring)) if shared.ring_fd.load(Ordering::SeqCst) >= 0 => ring.message(&shared),
                        _ => sys::poke(&shared.event),
                    }
                }
            }
        }
    }

    fn wake_by_ref(self: &Arc<Self>) {
        Arc::clone(self).wake();
    }
}
