//! Primitives with which tasks wait for each other. All except [`remote_oneshot`] and [`RemoteLock`] stay on one core.
//! None of them blocks a thread. Every wait is cancel-safe: a dropped future leaves the queue and passes on the permits
//! or notification it had received.

mod notify;
pub mod oneshot;
mod remote_lock;
pub mod remote_oneshot;
mod semaphore;

pub use notify::{Event, Notified, Notify};
pub use remote_lock::{RemoteGuard, RemoteLock};
pub use semaphore::{Acquire, Permit, Semaphore};
