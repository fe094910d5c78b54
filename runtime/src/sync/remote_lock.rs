//! A lock for tasks on any core, for rare work that only one shard of a node may do at a time. Tasks get it in the
//! order in which they asked.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::remote_oneshot::{self, Sender};

/// A lock that guards no value. Its clones are the same lock.
#[derive(Clone, Debug, Default)]
pub struct RemoteLock(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_held: bool,
    waiters: VecDeque<Sender<RemoteGuard>>,
}

/// The possession of a [`RemoteLock`]. Dropping it passes the lock on.
#[derive(Debug)]
pub struct RemoteGuard(Option<RemoteLock>);

impl RemoteLock {
    /// Takes the lock if it is free.
    #[must_use]
    pub fn try_lock(&self) -> Option<RemoteGuard> {
        let was_held = std::mem::replace(&mut self.state().is_held, true);
        (!was_held).then(|| self.guard())
    }

    /// Waits for the lock. Cancel-safe.
    pub async fn lock(&self) -> RemoteGuard {
        let (sender, receiver) = remote_oneshot::channel();
        {
            let mut state = self.state();
            if !std::mem::replace(&mut state.is_held, true) {
                return self.guard();
            }
            state.waiters.push_back(sender);
        }
        receiver.await.expect("a waiter leaves the queue only with the lock")
    }

    fn guard(&self) -> RemoteGuard {
        RemoteGuard(Some(self.clone()))
    }

    /// Returns the next waiter, or frees the lock if there is none.
    fn next_waiter(&self) -> Option<Sender<RemoteGuard>> {
        let mut state = self.state();
        state.is_held = !state.waiters.is_empty();
        state.waiters.pop_front()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code that can panic runs under the mutex, so the state is whole even if the mutex is poisoned.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RemoteGuard {
    fn drop(&mut self) {
        let Some(lock) = self.0.take() else { return };
        while let Some(waiter) = lock.next_waiter() {
            match waiter.send(lock.guard()) {
                Ok(()) => return,
                // The wait was cancelled. This loop passes the lock on, so the returned guard must not.
                Err(mut returned) => returned.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn waiters_get_the_lock_in_order_and_cancelled_ones_pass_it_on() {
        let lock = RemoteLock::default();
        let mut context = Context::from_waker(Waker::noop());
        let first = lock.try_lock().expect("free");
        let mut waits = [(); 4].map(|()| Box::pin(lock.lock()));
        assert!(waits.iter_mut().all(|wait| wait.as_mut().poll(&mut context).is_pending()));
        let [cancelled_early, cancelled_late, mut second, mut third] = waits;
        drop(cancelled_early);
        drop(first);
        assert!(second.as_mut().poll(&mut context).is_pending());
        drop(cancelled_late);
        assert!(third.as_mut().poll(&mut context).is_pending() && lock.try_lock().is_none());
        assert!(matches!(second.as_mut().poll(&mut context), Poll::Ready(_)));
        assert!(matches!(third.as_mut().poll(&mut context), Poll::Ready(_)));
        assert!(lock.try_lock().is_some());
    }
}
