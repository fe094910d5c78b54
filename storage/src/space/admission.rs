//! First-come back-pressure in front of the log. Every entry of the journal takes a permit before it is queued, so that
//! appended records always fit the dirty budget and the journal. Does not know the budgets: the caller's closure checks
//! them. Lives on the owner shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Poll, Waker};

use crate::space::capacity::EntryTotals;

/// The order of service. Within a rank, the order is that of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A committed batch of a replica set. Otherwise a node with busy producers would stop following its peers.
    Replica,
    Other,
}

struct Waiter {
    rank: Rank,
    bytes: usize,
    granted: Rc<Cell<bool>>,
    waker: Option<Waker>,
}

#[derive(Default)]
struct Queue {
    waiting: RefCell<VecDeque<Waiter>>,
    /// Bytes of all permits in use.
    reserved: Cell<usize>,
    /// Number of permits in use.
    permits: Cell<usize>,
    /// Number of permits that were granted after a wait.
    granted: Cell<u64>,
}

impl Queue {
    fn take(self: &Rc<Self>, bytes: usize) -> Reservation {
        self.reserved.set(self.reserved.get() + bytes);
        self.permits.set(self.permits.get() + 1);
        Reservation { bytes, queue: self.clone() }
    }

    /// Removes a permit from the totals, whether it was spent or not.
    fn forget(&self, bytes: usize) {
        self.reserved.set(self.reserved.get() - bytes);
        self.permits.set(self.permits.get() - 1);
    }

    fn wake_front(&self) {
        let waker = self.waiting.borrow().front().and_then(|front| front.waker.clone());
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn is_front(&self, granted: &Rc<Cell<bool>>) -> bool {
        self.waiting.borrow().front().is_some_and(|front| Rc::ptr_eq(&front.granted, granted))
    }

    /// Grants the front of the queue.
    fn grant_front(&self) {
        let front = self.waiting.borrow_mut().pop_front();
        if let Some(front) = front {
            self.reserved.set(self.reserved.get() + front.bytes);
            self.permits.set(self.permits.get() + 1);
            self.granted.set(self.granted.get() + 1);
            front.granted.set(true);
            if let Some(waker) = front.waker {
                waker.wake();
            }
        }
    }
}

pub(crate) struct Admission {
    queue: Rc<Queue>,
}

/// A permit for one entry of the journal: capacity for its payload. Dropping it gives the capacity back.
pub struct Reservation {
    bytes: usize,
    queue: Rc<Queue>,
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reservation").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Reservation {
    /// Returns the bytes that the permit covers.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Splits off a permit for one of several appends.
    ///
    /// # Panics
    /// If fewer than `bytes` are left.
    #[must_use]
    pub fn split(&mut self, bytes: usize) -> Self {
        assert!(bytes <= self.bytes, "{bytes} of a reservation of {}", self.bytes);
        self.bytes -= bytes;
        self.queue.permits.set(self.queue.permits.get() + 1);
        Self { bytes, queue: self.queue.clone() }
    }

    /// Ends the permit: its entry is queued, and the queue counts the bytes from now on. Does not wake those who wait
    /// for capacity. `Core::admit_waiting` does.
    pub(crate) fn spend(mut self) {
        self.queue.reserved.set(self.queue.reserved.get() - self.bytes);
        self.bytes = 0;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.queue.forget(self.bytes);
        if self.bytes > 0 {
            self.queue.wake_front();
        }
    }
}

impl Admission {
    pub(crate) fn new() -> Self {
        Self { queue: Rc::default() }
    }

    /// Returns a permit at once if nobody waits and there is capacity.
    pub(crate) fn try_reserve(&self, bytes: usize, has_capacity: impl Fn(usize, usize) -> bool) -> Option<Reservation> {
        let queue = &self.queue;
        if !queue.waiting.borrow().is_empty() || !has_capacity(queue.reserved.get(), bytes) {
            return None;
        }
        Some(queue.take(bytes))
    }

    /// Returns a permit immediately, ahead of any waiters, if `has_capacity(reserved, bytes)` holds. `reserved` is the
    /// size of this queue's other permits.
    pub(crate) fn take(&self, bytes: usize, has_capacity: impl Fn(usize, usize) -> bool) -> Option<Reservation> {
        has_capacity(self.queue.reserved.get(), bytes).then(|| self.queue.take(bytes))
    }

    /// Waits in the queue until `has_capacity(reserved, bytes)` is true. Calls `refused` first at every wake-up.
    /// Cancel-safe: a dropped wait gives up its slot, and its permit if it was granted one.
    pub(crate) async fn reserve<E>(
        &self,
        rank: Rank,
        bytes: usize,
        has_capacity: impl Fn(usize, usize) -> bool,
        refused: impl Fn() -> Option<E>,
    ) -> Result<Reservation, E> {
        if let Some(error) = refused() {
            return Err(error);
        }
        let queue = &self.queue;
        if let Some(reservation) = self.try_reserve(bytes, &has_capacity) {
            return Ok(reservation);
        }
        let granted = Rc::new(Cell::new(false));
        let at = queue.waiting.borrow().partition_point(|waiting| waiting.rank <= rank);
        queue.waiting.borrow_mut().insert(at, Waiter { rank, bytes, granted: granted.clone(), waker: None });
        let mut slot = QueueSlot { queue, granted, bytes };
        std::future::poll_fn(|ctx| {
            if let Some(error) = refused() {
                return Poll::Ready(Err(error));
            }
            if !slot.granted.get() && queue.is_front(&slot.granted) && has_capacity(queue.reserved.get(), bytes) {
                queue.grant_front();
                queue.wake_front();
            }
            if slot.granted.get() {
                return Poll::Ready(Ok(()));
            }
            for waiting in queue.waiting.borrow_mut().iter_mut() {
                if Rc::ptr_eq(&waiting.granted, &slot.granted) {
                    waiting.waker = Some(ctx.waker().clone());
                }
            }
            Poll::Pending
        })
        .await?;
        slot.bytes = 0;
        Ok(Reservation { bytes, queue: queue.clone() })
    }

    /// Returns the entries of all permits in use.
    pub(crate) fn promised(&self) -> EntryTotals {
        EntryTotals { count: self.queue.permits.get() as u64, payload_bytes: self.queue.reserved.get() as u64 }
    }

    /// Returns the number of permits that were granted after a wait, since the start.
    pub(crate) fn granted(&self) -> u64 {
        self.queue.granted.get()
    }

    /// Returns the bytes of all permits in use and those that the front of the queue waits for.
    pub(crate) fn demand(&self) -> usize {
        self.queue.reserved.get() + self.queue.waiting.borrow().front().map_or(0, |front| front.bytes)
    }

    /// Returns whether anybody waits.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue.waiting.borrow().is_empty()
    }

    /// Returns the result of `judge` for the bytes of all permits and the bytes that the front of the queue waits for.
    /// Returns false if nobody waits.
    pub(crate) fn front_wants(&self, judge: impl Fn(usize, usize) -> bool) -> bool {
        let front = self.queue.waiting.borrow().front().map(|front| front.bytes);
        front.is_some_and(|bytes| judge(self.queue.reserved.get(), bytes))
    }

    /// Grants permits from the front of the queue as long as there is capacity. Wakes a new front, so that it asks for
    /// the capacity that it lacks.
    pub(crate) fn admit(&self, has_capacity: impl Fn(usize, usize) -> bool) {
        let granted = self.granted();
        while self.front_wants(&has_capacity) {
            self.queue.grant_front();
        }
        if self.granted() > granted {
            self.queue.wake_front();
        }
    }

    /// Wakes all who wait, so that they see a refusal.
    pub(crate) fn wake_all(&self) {
        let wakers: Vec<Waker> =
            self.queue.waiting.borrow().iter().filter_map(|waiting| waiting.waker.clone()).collect();
        for waker in wakers {
            waker.wake();
        }
    }
}

/// The permits of a shard.
pub(crate) struct Permits {
    /// Permits for batches.
    pub(crate) batches: Admission,
    /// Permits for all other entries.
    pub(crate) changes: Admission,
}

impl Permits {
    pub(crate) fn new() -> Self {
        Self { batches: Admission::new(), changes: Admission::new() }
    }

    /// Returns the entries of all permits in use.
    pub(crate) fn promised(&self) -> EntryTotals {
        self.batches.promised() + self.changes.promised()
    }

    /// Returns the number of permits that were granted after a wait, since the start.
    pub(crate) fn granted(&self) -> u64 {
        self.batches.granted() + self.changes.granted()
    }

    /// Returns whether anybody waits for a permit.
    pub(crate) fn has_waiting(&self) -> bool {
        self.batches.has_waiting() || self.changes.has_waiting()
    }

    /// Wakes all who wait, so that they see a refusal.
    pub(crate) fn wake_all(&self) {
        self.batches.wake_all();
        self.changes.wake_all();
    }
}

/// A slot in the queue. If the wait ends early, dropping it gives back the slot and the permit. `bytes` is 0 after a
/// wait that succeeded.
struct QueueSlot<'a> {
    queue: &'a Queue,
    granted: Rc<Cell<bool>>,
    bytes: usize,
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        if self.granted.get() {
            self.queue.forget(self.bytes);
            self.queue.wake_front();
        } else {
            let was_front = self.queue.is_front(&self.granted);
            self.queue.waiting.borrow_mut().retain(|waiting| !Rc::ptr_eq(&waiting.granted, &self.granted));
            if was_front {
                self.queue.wake_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake};

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_next_producer_gets_bytes_that_were_given_back_unused() {
        let admission = Admission::new();
        let has_capacity = |reserved: usize, bytes: usize| reserved + bytes <= 10;
        let never = || None::<()>;
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        let mut ctx = Context::from_waker(&waker);
        let mut first = pin!(admission.reserve(Rank::Other, 10, has_capacity, never));
        let Poll::Ready(Ok(first)) = first.as_mut().poll(&mut ctx) else { panic!("there is capacity") };
        let mut second = Box::pin(admission.reserve(Rank::Other, 6, has_capacity, never));
        let mut third = pin!(admission.reserve(Rank::Other, 6, has_capacity, never));
        assert!(second.as_mut().poll(&mut ctx).is_pending() && third.as_mut().poll(&mut ctx).is_pending());
        drop(first);
        assert_eq!(woken.0.load(Ordering::Relaxed), 1, "the first in the queue is woken");
        drop(second);
        assert_eq!(woken.0.load(Ordering::Relaxed), 2, "and when it goes away, the next");
        assert!(third.as_mut().poll(&mut ctx).is_ready());
    }
}
