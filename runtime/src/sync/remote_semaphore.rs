//! A semaphore for tasks on any core, for rare work that the shards of a node share a limit for. Permits are granted
//! first come, first served.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::remote_oneshot::{self, Receiver, Sender};

/// A count of units, such as bytes. Its clones are the same semaphore.
#[derive(Clone, Debug)]
pub struct RemoteSemaphore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    total: usize,
    line: Mutex<Line>,
    /// Changes only while `line` is locked, and is read without the lock.
    used: AtomicUsize,
}

#[derive(Debug, Default)]
struct Line {
    next_op_id: u64,
    waiters: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    op_id: u64,
    count: usize,
    granted: Sender<()>,
}

/// Units of a [`RemoteSemaphore`], or a place in the line for them. Dropping it returns either.
#[derive(Debug)]
pub struct RemotePermit {
    semaphore: RemoteSemaphore,
    count: usize,
    /// `None` if the permit was never in the line.
    op_id: Option<u64>,
}

impl RemoteSemaphore {
    /// Creates a semaphore with `total` free units.
    #[must_use]
    pub fn new(total: usize) -> Self {
        Self(Arc::new(Shared { total, line: Mutex::default(), used: AtomicUsize::new(0) }))
    }

    /// Takes `count` units if they are free and no task waits.
    #[must_use]
    pub fn try_acquire(&self, count: usize) -> Option<RemotePermit> {
        let line = self.line();
        if !line.waiters.is_empty() || !self.has_free(count) {
            return None;
        }
        self.0.used.fetch_add(count, Ordering::Relaxed);
        Some(RemotePermit { semaphore: self.clone(), count, op_id: None })
    }

    /// Waits in line for `count` units. Cancel-safe.
    ///
    /// # Panics
    /// If `count` exceeds the total.
    pub async fn acquire(&self, count: usize) -> RemotePermit {
        let (permit, grant) = self.join(count);
        grant.await.expect("a waiter leaves the line with its grant, or when its permit is dropped");
        permit
    }

    /// Joins the line for `count` units without a wait. The caller polls [`RemotePermit::is_granted`].
    ///
    /// # Panics
    /// If `count` exceeds the total.
    #[must_use]
    pub fn enqueue(&self, count: usize) -> RemotePermit {
        self.join(count).0
    }

    /// Returns whether a task waits.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.line().waiters.is_empty()
    }

    /// Returns the units that are granted. Takes no lock.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }

    fn join(&self, count: usize) -> (RemotePermit, Receiver<()>) {
        assert!(count <= self.0.total, "a wait for {count} of {} units would never end", self.0.total);
        let (granted, grant) = remote_oneshot::channel();
        let mut line = self.line();
        let op_id = line.next_op_id;
        line.next_op_id += 1;
        line.waiters.push_back(Waiter { op_id, count, granted });
        self.serve(&mut line);
        (RemotePermit { semaphore: self.clone(), count, op_id: Some(op_id) }, grant)
    }

    fn has_free(&self, count: usize) -> bool {
        count <= self.0.total - self.used()
    }

    /// Grants the permits at the front of the line that fit.
    fn serve(&self, line: &mut Line) {
        while let Some(waiter) = line.waiters.pop_front_if(|first| self.has_free(first.count)) {
            self.0.used.fetch_add(waiter.count, Ordering::Relaxed);
            // If nobody waits for the grant, the drop of the permit returns the units.
            let _ = waiter.granted.send(());
        }
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        // No code that can panic runs under the mutex, so the line is whole even if the mutex is poisoned.
        self.0.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RemotePermit {
    /// Returns the number of units.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns whether the permit has its units. Only a permit of [`RemoteSemaphore::enqueue`] may lack them.
    #[must_use]
    pub fn is_granted(&self) -> bool {
        self.place(&self.semaphore.line()).is_none()
    }

    fn place(&self, line: &Line) -> Option<usize> {
        line.waiters.iter().position(|waiter| Some(waiter.op_id) == self.op_id)
    }
}

impl Drop for RemotePermit {
    fn drop(&mut self) {
        let mut line = self.semaphore.line();
        match self.place(&line) {
            Some(place) => drop(line.waiters.remove(place)),
            None => _ = self.semaphore.0.used.fetch_sub(self.count, Ordering::Relaxed),
        }
        self.semaphore.serve(&mut line);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn permits_are_granted_in_order_and_a_cancelled_wait_keeps_nothing() {
        let semaphore = RemoteSemaphore::new(100);
        let mut context = Context::from_waker(Waker::noop());
        let first = semaphore.try_acquire(60).expect("free");
        let mut waits = [100, 10].map(|count| Box::pin(semaphore.acquire(count)));
        assert!(waits.iter_mut().all(|wait| wait.as_mut().poll(&mut context).is_pending()));
        let last = semaphore.enqueue(50);
        assert!(semaphore.is_awaited() && semaphore.try_acquire(1).is_none());

        let [large, mut small] = waits;
        drop(large);
        let Poll::Ready(second) = small.as_mut().poll(&mut context) else { panic!("it was next in line") };
        assert!(!last.is_granted());
        drop(first);
        assert_eq!((last.is_granted(), semaphore.used()), (true, 60));
        drop((last, second));
        assert_eq!((semaphore.used(), semaphore.is_awaited()), (0, false));
    }

    #[test]
    fn threads_that_acquire_at_once_never_have_more_than_the_total() {
        let semaphore = RemoteSemaphore::new(100);
        std::thread::scope(|scope| {
            for count in [30, 50, 70, 100] {
                let semaphore = &semaphore;
                scope.spawn(move || {
                    for _ in 0..200 {
                        let _permit = crate::block_on_thread(semaphore.acquire(count));
                        assert!((count..=100).contains(&semaphore.used()));
                    }
                });
            }
        });
        assert_eq!(semaphore.used(), 0);
    }
}
