//! A channel for one value between two tasks on the same core. The implementation also serves
//! [`remote_oneshot`](super::remote_oneshot), whose ends are on different threads.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The error of a receiver whose sender was dropped without a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the sender was dropped without a value")]
pub struct Canceled;

/// The state that both ends of a channel share.
pub struct State<T> {
    value: Option<T>,
    waker: Option<Waker>,
    sender_alive: bool,
    receiver_alive: bool,
}

/// A shared pointer to the state of a channel.
pub trait Shared: Clone {
    /// The value that the channel carries.
    type Value;
    /// Puts the state into shared memory.
    fn new(state: State<Self::Value>) -> Self;
    /// Runs `action` with access to the state. It must neither wake nor drop anything that may use the channel.
    fn with<R>(&self, action: impl FnOnce(&mut State<Self::Value>) -> R) -> R;
}

impl<T> Shared for Rc<RefCell<State<T>>> {
    type Value = T;
    fn new(state: State<T>) -> Self {
        Rc::new(RefCell::new(state))
    }
    fn with<R>(&self, action: impl FnOnce(&mut State<T>) -> R) -> R {
        action(&mut self.borrow_mut())
    }
}

/// The sending end of a channel.
pub struct SenderOf<S: Shared>(S);

/// The receiving end of a channel. It is a future of the value.
pub struct ReceiverOf<S: Shared>(S);

/// The sending end of a channel on one core.
pub type Sender<T> = SenderOf<Rc<RefCell<State<T>>>>;

/// The receiving end of a channel on one core.
pub type Receiver<T> = ReceiverOf<Rc<RefCell<State<T>>>>;

/// Creates a channel.
#[must_use]
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    channel_of()
}

pub(super) fn channel_of<S: Shared>() -> (SenderOf<S>, ReceiverOf<S>) {
    let state = S::new(State { value: None, waker: None, sender_alive: true, receiver_alive: true });
    (SenderOf(state.clone()), ReceiverOf(state))
}

impl<S: Shared> SenderOf<S> {
    /// Sends the value and wakes the receiver.
    ///
    /// # Errors
    /// Returns the value if the receiver was dropped.
    pub fn send(self, value: S::Value) -> Result<(), S::Value> {
        self.0.with(|state| {
            if !state.receiver_alive {
                return Err(value);
            }
            state.value = Some(value);
            // `Drop` wakes the receiver.
            Ok(())
        })
    }

    /// Returns whether the receiver was dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.with(|state| !state.receiver_alive)
    }
}

impl<S: Shared> Drop for SenderOf<S> {
    fn drop(&mut self) {
        let waker = self.0.with(|state| {
            state.sender_alive = false;
            state.waker.take()
        });
        waker.into_iter().for_each(Waker::wake);
    }
}

impl<S: Shared> ReceiverOf<S> {
    /// Returns the value if it has been sent.
    pub fn try_recv(&mut self) -> Option<S::Value> {
        self.0.with(|state| state.value.take())
    }
}

impl<S: Shared> Future for ReceiverOf<S> {
    type Output = Result<S::Value, Canceled>;
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.with(|state| {
            if let Some(value) = state.value.take() {
                return Poll::Ready(Ok(value));
            }
            if !state.sender_alive {
                return Poll::Ready(Err(Canceled));
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        })
    }
}

impl<S: Shared> Drop for ReceiverOf<S> {
    fn drop(&mut self) {
        let leftovers = self.0.with(|state| {
            state.receiver_alive = false;
            (state.waker.take(), state.value.take())
        });
        drop(leftovers);
    }
}

impl<S: Shared> fmt::Debug for SenderOf<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

impl<S: Shared> fmt::Debug for ReceiverOf<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver").finish_non_exhaustive()
    }
}
