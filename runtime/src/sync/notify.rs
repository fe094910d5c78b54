//! [`Notify`] wakes one waiter or all. [`Event`] is a flag that tasks can wait for. Both stay on one core and hold no
//! data.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Waiters that are kept for reuse, so that a task that waits repeatedly allocates nothing.
const SPARE_COUNT_MAX: usize = 2;

/// A queue of waiting tasks. It remembers one `notify_one` without a waiter, not several.
#[derive(Default)]
pub struct Notify {
    stored: Cell<bool>,
    waiters: RefCell<VecDeque<Rc<Waiter>>>,
    /// Unused waiters that nobody else holds.
    spare: RefCell<Vec<Rc<Waiter>>>,
}

#[derive(Default)]
struct Waiter {
    notification: Cell<Notification>,
    waker: RefCell<Option<Waker>>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Notification {
    #[default]
    Nothing,
    /// Notified by `notify_one`. If this waiter is dropped before it returns, the next one is notified.
    One,
    All,
}

impl Waiter {
    fn notify(&self, notification: Notification) {
        self.notification.set(notification);
        let waker = self.waker.borrow_mut().take();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Notify {
    /// Creates a `Notify` without waiters and without a stored notification.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the task that has waited longest. If no task waits, the next `notified` returns at once.
    pub fn notify_one(&self) {
        let first = self.waiters.borrow_mut().pop_front();
        match first {
            Some(waiter) => waiter.notify(Notification::One),
            None => self.stored.set(true),
        }
    }

    /// Wakes every task that waits now. Stores nothing.
    pub fn notify_all(&self) {
        // Only the tasks that wait now: tasks that start to wait meanwhile are behind them in the queue.
        let count = self.waiters.borrow().len();
        for _ in 0..count {
            let Some(waiter) = self.waiters.borrow_mut().pop_front() else { return };
            waiter.notify(Notification::All);
        }
    }

    /// Returns an unused waiter.
    fn waiter(&self) -> Rc<Waiter> {
        self.spare.borrow_mut().pop().unwrap_or_default()
    }

    /// Keeps a finished waiter for reuse, unless the queue still holds it.
    fn retire(&self, waiter: Rc<Waiter>) {
        if Rc::strong_count(&waiter) == 1 && self.spare.borrow().len() < SPARE_COUNT_MAX {
            waiter.notification.set(Notification::Nothing);
            *waiter.waker.borrow_mut() = None;
            self.spare.borrow_mut().push(waiter);
        }
    }

    /// Waits for a notification. The task joins the queue at the first poll. Cancel-safe.
    pub fn notified(&self) -> Notified<'_> {
        Notified { notify: self, waiter: None }
    }
}

impl fmt::Debug for Notify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notify").field("stored", &self.stored).field("waiters", &self.waiters.borrow().len()).finish()
    }
}

/// The future of [`Notify::notified`].
pub struct Notified<'a> {
    notify: &'a Notify,
    waiter: Option<Rc<Waiter>>,
}

impl Future for Notified<'_> {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let notify = self.notify;
        if let Some(waiter) = &self.waiter {
            if waiter.notification.get() != Notification::Nothing {
                if let Some(waiter) = self.waiter.take() {
                    notify.retire(waiter);
                }
                return Poll::Ready(());
            }
            *waiter.waker.borrow_mut() = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if notify.stored.replace(false) {
            return Poll::Ready(());
        }
        let waiter = notify.waiter();
        *waiter.waker.borrow_mut() = Some(cx.waker().clone());
        notify.waiters.borrow_mut().push_back(Rc::clone(&waiter));
        self.waiter = Some(waiter);
        Poll::Pending
    }
}

impl Drop for Notified<'_> {
    fn drop(&mut self) {
        let Some(waiter) = self.waiter.take() else { return };
        match waiter.notification.get() {
            Notification::Nothing => {
                // Many waiters of one request are dropped in their order, so the search ends early.
                let mut waiters = self.notify.waiters.borrow_mut();
                if let Some(index) = waiters.iter().position(|other| Rc::ptr_eq(other, &waiter)) {
                    waiters.remove(index);
                }
            }
            Notification::One => self.notify.notify_one(),
            Notification::All => {}
        }
        self.notify.retire(waiter);
    }
}

/// A flag that tasks wait for.
#[derive(Debug, Default)]
pub struct Event {
    set: Cell<bool>,
    notify: Notify,
}

impl Event {
    /// Creates a flag that is not set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the flag and wakes every waiter.
    pub fn set(&self) {
        self.set.set(true);
        self.notify.notify_all();
    }

    /// Clears the flag. A waiter that was already woken still returns.
    pub fn clear(&self) {
        self.set.set(false);
    }

    /// Returns whether the flag is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.set.get()
    }

    /// Waits until the flag is set. Cancel-safe.
    pub async fn wait(&self) {
        if !self.set.get() {
            self.notify.notified().await;
        }
    }
}
