//! Bounded queues from any thread to one core. Only the queue counts; waking the reader is a hint. The reader's waker
//! chooses the way: a message between rings from a shard's thread, or an eventfd from any other thread. No thread ever
//! blocks. Senders may be on any core; one core reads the inbox.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// The reason why a message was not queued. It contains the message.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError<T> {
    /// The queue is full. The sender must wait or push back.
    #[error("the mailbox is full")]
    Full(T),
    /// The inbox was dropped because its shard has ended.
    #[error("the inbox is closed")]
    Closed(T),
}

impl<T> SendError<T> {
    /// Returns the message.
    pub fn into_inner(self) -> T {
        match self {
            Self::Full(message) | Self::Closed(message) => message,
        }
    }
}

impl<T> fmt::Debug for SendError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full(..)",
            Self::Closed(_) => "Closed(..)",
        })
    }
}

struct State<T> {
    queue: VecDeque<T>,
    closed: bool,
    senders: usize,
    reader: Option<Waker>,
    writers: VecDeque<Waker>,
}

struct Inner<T> {
    capacity: usize,
    state: Mutex<State<T>>,
}

impl<T> Inner<T> {
    /// Locks the state. No code that can panic runs under the lock, so the state is whole even if the lock is poisoned.
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending side of a queue. Clones send to the same queue.
pub struct Mailbox<T> {
    inner: Arc<Inner<T>>,
}

/// The receiving side of a queue. After it is dropped, every send fails.
pub struct Inbox<T> {
    inner: Arc<Inner<T>>,
}

pub(crate) fn mailbox<T: Send>(capacity: usize) -> (Mailbox<T>, Inbox<T>) {
    assert!(capacity > 0, "a mailbox needs capacity for one message");
    let state = State { queue: VecDeque::new(), closed: false, senders: 1, reader: None, writers: VecDeque::new() };
    let inner = Arc::new(Inner { capacity, state: Mutex::new(state) });
    (Mailbox { inner: Arc::clone(&inner) }, Inbox { inner })
}

impl<T: Send> Mailbox<T> {
    /// Puts `message` at the end of the queue, from any thread, without waiting.
    ///
    /// # Errors
    /// [`SendError`], with the message, if the queue is full or the reader is gone.
    pub fn send(&self, message: T) -> Result<(), SendError<T>> {
        self.push(message, None)
    }

    /// Waits for a free slot and puts `message` at the end of the queue. If the future is dropped, the message is
    /// dropped unsent.
    ///
    /// # Errors
    /// [`SendError::Closed`], with the message, if the reader is gone.
    pub async fn send_wait(&self, message: T) -> Result<(), SendError<T>> {
        let mut message = Some(message);
        poll_fn(|cx| {
            let Some(current) = message.take() else { unreachable!("polled after it was ready") };
            match self.push(current, Some(cx.waker())) {
                Err(SendError::Full(returned)) => {
                    message = Some(returned);
                    Poll::Pending
                }
                result => Poll::Ready(result),
            }
        })
        .await
    }

    /// Puts `message` at the end of the queue. If the queue is full, registers `writer` for a wake-up under the same
    /// lock.
    fn push(&self, message: T, writer: Option<&Waker>) -> Result<(), SendError<T>> {
        let reader = {
            let mut state = self.inner.lock();
            if state.closed {
                return Err(SendError::Closed(message));
            }
            if state.queue.len() >= self.inner.capacity {
                if let Some(writer) = writer
                    && !state.writers.iter().any(|waker| waker.will_wake(writer))
                {
                    state.writers.push_back(writer.clone());
                }
                return Err(SendError::Full(message));
            }
            state.queue.push_back(message);
            state.reader.take()
        };
        reader.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Returns the number of messages that were not read yet.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.inner.lock().queue.len()
    }

    /// Returns whether the reader is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.inner.lock().closed
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        self.inner.lock().senders += 1;
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<T> Drop for Mailbox<T> {
    fn drop(&mut self) {
        let reader = {
            let mut state = self.inner.lock();
            state.senders -= 1;
            if state.senders > 0 {
                return;
            }
            state.reader.take()
        };
        reader.into_iter().for_each(Waker::wake);
    }
}

impl<T: Send> Inbox<T> {
    /// Waits for the next message. Returns `None` once every sender is gone and the queue is empty. Cancel-safe.
    pub async fn recv(&mut self) -> Option<T> {
        poll_fn(|cx| self.take(Some(cx.waker()), VecDeque::pop_front)).await.flatten()
    }

    /// Waits for at least one message and moves all queued messages to the end of `out`. Returns `false`, without a
    /// message, once every sender is gone and the queue is empty. Cancel-safe.
    pub async fn recv_batch(&mut self, out: &mut Vec<T>) -> bool {
        poll_fn(|cx| self.take(Some(cx.waker()), |queue| out.extend(queue.drain(..)))).await.is_some()
    }

    /// Returns the next message if there is one now.
    pub fn try_recv(&mut self) -> Option<T> {
        match self.take(None, VecDeque::pop_front) {
            Poll::Ready(message) => message.flatten(),
            Poll::Pending => None,
        }
    }

    /// Lets `remove` take messages out of the queue, and wakes the writers. If the queue is empty, registers `reader`
    /// for a wake-up under the same lock. Returns `None` if there is no reader to wake, or no sender any more.
    fn take<R>(&self, reader: Option<&Waker>, remove: impl FnOnce(&mut VecDeque<T>) -> R) -> Poll<Option<R>> {
        let (taken, writers) = {
            let mut state = self.inner.lock();
            if state.queue.is_empty() {
                let Some(reader) = reader.filter(|_| state.senders > 0) else { return Poll::Ready(None) };
                state.reader = Some(reader.clone());
                return Poll::Pending;
            }
            (remove(&mut state.queue), std::mem::take(&mut state.writers))
        };
        // Wakes all writers: a single one may belong to a future that no longer waits.
        writers.into_iter().for_each(Waker::wake);
        Poll::Ready(Some(taken))
    }
}

impl<T> Drop for Inbox<T> {
    fn drop(&mut self) {
        let (queue, writers, reader) = {
            let mut state = self.inner.lock();
            state.closed = true;
            (std::mem::take(&mut state.queue), std::mem::take(&mut state.writers), state.reader.take())
        };
        writers.into_iter().for_each(Waker::wake);
        // Messages may contain response channels whose drop wakes other shards, so they must not be dropped under the
        // lock.
        drop((queue, reader));
    }
}

impl<T> fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("capacity", &self.inner.capacity).finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Inbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("capacity", &self.inner.capacity).finish_non_exhaustive()
    }
}
