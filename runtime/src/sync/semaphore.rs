//! A weighted semaphore, strictly first come, first served: small requests never overtake a large one at the head. One
//! core.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A semaphore with a fixed total of permits. Clones share the total.
#[derive(Clone)]
pub struct Semaphore {
    inner: Rc<Inner>,
}

struct Inner {
    available: Cell<usize>,
    waiters: RefCell<VecDeque<Rc<Waiter>>>,
}

struct Waiter {
    wanted: usize,
    granted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Inner {
    /// Returns `count` permits, then serves waiters from the head while the permits suffice.
    fn release(&self, count: usize) {
        self.available.set(self.available.get() + count);
        loop {
            let waiter = {
                let mut waiters = self.waiters.borrow_mut();
                match waiters.front() {
                    Some(head) if head.wanted <= self.available.get() => {}
                    _ => return,
                }
                waiters.pop_front()
            };
            let Some(waiter) = waiter else { return };
            self.available.set(self.available.get() - waiter.wanted);
            waiter.granted.set(true);
            let waker = waiter.waker.borrow_mut().take();
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

impl Semaphore {
    /// Creates a semaphore with `permits` permits.
    #[must_use]
    pub fn new(permits: usize) -> Self {
        Self { inner: Rc::new(Inner { available: Cell::new(permits), waiters: RefCell::default() }) }
    }

    /// Waits for `count` permits, first come, first served. Cancel-safe. If `count` exceeds the total, waits for ever.
    pub fn acquire(&self, count: usize) -> Acquire {
        Acquire { inner: Rc::clone(&self.inner), count, waiter: None, done: false }
    }

    /// Returns `count` permits if they are free and nobody waits for permits.
    #[must_use]
    pub fn try_acquire(&self, count: usize) -> Option<Permit> {
        if !self.inner.waiters.borrow().is_empty() || self.inner.available.get() < count {
            return None;
        }
        self.inner.available.set(self.inner.available.get() - count);
        Some(Permit { inner: Rc::clone(&self.inner), count })
    }

    /// Returns the number of free permits.
    #[must_use]
    pub fn available(&self) -> usize {
        self.inner.available.get()
    }

    /// Returns the number of waiting tasks.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.inner.waiters.borrow().len()
    }
}

impl fmt::Debug for Semaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Semaphore").field("available", &self.available()).field("waiting", &self.waiting()).finish()
    }
}

/// The future of [`Semaphore::acquire`].
pub struct Acquire {
    inner: Rc<Inner>,
    count: usize,
    waiter: Option<Rc<Waiter>>,
    done: bool,
}

impl Future for Acquire {
    type Output = Permit;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        assert!(!self.done, "a finished acquire was polled");
        let ready = match &self.waiter {
            Some(waiter) => {
                let granted = waiter.granted.get();
                if !granted {
                    *waiter.waker.borrow_mut() = Some(cx.waker().clone());
                }
                granted
            }
            None => {
                let free = self.inner.waiters.borrow().is_empty() && self.inner.available.get() >= self.count;
                if free {
                    self.inner.available.set(self.inner.available.get() - self.count);
                } else {
                    let waker = RefCell::new(Some(cx.waker().clone()));
                    let waiter = Rc::new(Waiter { wanted: self.count, granted: Cell::new(false), waker });
                    self.inner.waiters.borrow_mut().push_back(Rc::clone(&waiter));
                    self.waiter = Some(waiter);
                }
                free
            }
        };
        if !ready {
            return Poll::Pending;
        }
        self.waiter = None;
        self.done = true;
        Poll::Ready(Permit { inner: Rc::clone(&self.inner), count: self.count })
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Some(waiter) = self.waiter.take() else { return };
        if waiter.granted.get() {
            self.inner.release(self.count);
        } else {
            self.inner.waiters.borrow_mut().retain(|other| !Rc::ptr_eq(other, &waiter));
            // A smaller request may have waited behind this one.
            self.inner.release(0);
        }
    }
}

/// A number of permits. Dropping it returns them to the semaphore.
pub struct Permit {
    inner: Rc<Inner>,
    count: usize,
}

impl Permit {
    /// Returns the number of permits.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Splits off `count` permits as a separate `Permit`.
    ///
    /// # Panics
    /// If `count` exceeds the number of permits.
    #[must_use]
    pub fn split(&mut self, count: usize) -> Permit {
        assert!(count <= self.count, "split of {count} out of {} permits", self.count);
        self.count -= count;
        Permit { inner: Rc::clone(&self.inner), count }
    }

    /// Adds the permits of `other` to these.
    ///
    /// # Panics
    /// If `other` belongs to another semaphore.
    pub fn merge(&mut self, mut other: Permit) {
        assert!(Rc::ptr_eq(&self.inner, &other.inner), "merged permits have one semaphore");
        self.count += std::mem::take(&mut other.count);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.count > 0 {
            self.inner.release(self.count);
        }
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("count", &self.count).finish_non_exhaustive()
    }
}
