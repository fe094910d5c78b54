//! A first-in, first-out queue that a single task works through, so that a connection does not need a task for each
//! request. The task starts with the first item and ends with the connection.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ouzel_runtime::pace;
use ouzel_runtime::sync::Notify;

/// The items that wait for the task.
pub(crate) struct WorkQueue<T> {
    waiting: RefCell<VecDeque<T>>,
    filled: Notify,
    is_served: Cell<bool>,
    is_closed: Cell<bool>,
}

impl<T> Default for WorkQueue<T> {
    fn default() -> Self {
        Self {
            waiting: RefCell::default(),
            filled: Notify::new(),
            is_served: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }
}

impl<T> WorkQueue<T> {
    /// Adds an item. Returns whether the caller has to start the task, because this is the first item.
    pub(crate) fn push(&self, item: T) -> bool {
        self.waiting.borrow_mut().push_back(item);
        self.filled.notify_one();
        !self.is_served.replace(true)
    }

    /// Returns whether the queue ever had an item.
    pub(crate) fn is_served(&self) -> bool {
        self.is_served.get()
    }

    /// Waits for the next item. Returns `None` once the queue is closed. Cancel-safe.
    pub(crate) async fn next(&self) -> Option<T> {
        if !self.waiting.borrow().is_empty() {
            pace().await;
        }
        while !self.is_closed.get() {
            let item = self.waiting.borrow_mut().pop_front();
            if item.is_some() {
                return item;
            }
            self.filled.notified().await;
        }
        None
    }

    /// Drops the waiting items and ends [`next`](Self::next).
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        let dropped = std::mem::take(&mut *self.waiting.borrow_mut());
        drop(dropped);
        self.filled.notify_all();
    }
}
