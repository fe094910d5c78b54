//! The way in which a core sleeps in another executor's reactor instead of in its own ring. The kernel signals an
//! eventfd, the notifier, when the ring has completions, and a timeout in the ring ends the sleep at the next deadline.
//! This module knows no task and no reactor. It stays on the ring's core.
//!
//! The notifier is the eventfd that threads without a ring also signal. A second eventfd, read through the ring as on
//! our own executor, would not work: the kernel does not signal an eventfd from within the signal of another. It defers
//! the signal, and (6.18, io_uring/eventfd.c) only once: IO_EVENTFD_OP_SIGNAL_BIT is set and never cleared, so every
//! later signal is lost. For the same reason, this ring must not wait for any other eventfd.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use super::RingDriver;
use super::ops::Op;
use super::slab::OpKey;
use crate::sys;
use crate::time::Instant;
use crate::wake::ShardShared;

/// The notifier of one ring. The ring signals it only between [`begin_sleep`](Self::begin_sleep) and
/// [`end_sleep`](Self::end_sleep), because a core that is awake looks at the ring by itself.
pub(crate) struct RingNotifier {
    driver: Rc<RingDriver>,
    /// The latest timeout and its time. A timeout that has completed is no longer in the ring.
    alarm: Cell<Option<(Instant, OpKey)>>,
}

/// The eventfd of a notifier. Keeps it open.
pub(crate) struct NotifierEvent(Arc<ShardShared>);

impl AsRawFd for NotifierEvent {
    fn as_raw_fd(&self) -> RawFd {
        self.0.event.as_raw_fd()
    }
}

impl RingNotifier {
    /// Creates the notifier of `driver`'s ring, and the eventfd that is readable after the notifier has fired.
    pub(crate) fn new(driver: &Rc<RingDriver>) -> io::Result<(Self, NotifierEvent)> {
        let event = NotifierEvent(Arc::clone(&driver.shared));
        if let Some(ring) = driver.inner.borrow_mut().ring.as_mut() {
            ring.submitter().register_eventfd(event.as_raw_fd())?;
            ring.completion().disable_eventfd();
        }
        Ok((Self { driver: Rc::clone(driver), alarm: Cell::default() }, event))
    }

    /// Prepares a sleep that ends when the notifier fires: for a completion, a wake-up from another thread, or
    /// `deadline`. Returns `false` if there is work to do first. The caller must then look at the ring again instead of
    /// sleeping.
    pub(crate) fn begin_sleep(&self, deadline: Option<Instant>) -> bool {
        let driver = &self.driver;
        let wake_at = driver.wake_at(deadline);
        if wake_at.is_some_and(|wake_at| wake_at <= Instant::monotonic()) {
            return false;
        }
        self.set_alarm(wake_at);
        driver.shared.parked.store(true, Ordering::SeqCst);
        if let Some(ring) = driver.inner.borrow_mut().ring.as_mut() {
            ring.completion().enable_eventfd();
        }
        // The kernel first posts a completion, then checks whether the notifier is on. This code does both in the
        // reverse order, so either the notifier fires or this thread sees the completion. Work that the kernel queues
        // for this thread later interrupts the sleep and posts its completion then: this ring has no DEFER_TASKRUN.
        fence(Ordering::SeqCst);
        if driver.wants_enter() {
            driver.enter(None);
        }
        let news = driver.drain() > 0;
        if news
            || driver.wants_enter()
            || !driver.inner.borrow().backlog.is_empty()
            || driver.shared.notified.load(Ordering::SeqCst)
        {
            self.end_sleep();
            return false;
        }
        true
    }

    /// Switches the notifier off. The caller finds the reason for the wake-up when it looks at the ring.
    pub(crate) fn end_sleep(&self) {
        self.driver.shared.parked.store(false, Ordering::SeqCst);
        if let Some(ring) = self.driver.inner.borrow_mut().ring.as_mut() {
            ring.completion().disable_eventfd();
        }
        sys::eventfd_clear(&self.driver.shared.event);
    }

    /// Sets a timeout that completes at `deadline` or earlier. An early one only costs a look at the ring.
    fn set_alarm(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        if let Some((at, key)) = self.alarm.get()
            && self.driver.inner.borrow_mut().ops.get_mut(key).is_some()
        {
            if at <= deadline {
                return;
            }
            self.driver.cancel(key);
        }
        let mut inner = self.driver.inner.borrow_mut();
        let key = inner.submit(Op::timeout(deadline));
        if let Some(op) = inner.ops.get_mut(key) {
            // No future waits for the timeout, so it leaves the ring when it completes.
            op.is_orphan = true;
        }
        self.alarm.set(Some((deadline, key)));
    }
}
