//! Primitives with which tasks wait for each other. All except those whose name begins with "remote" stay on one core.
//! None of them blocks a thread. Every wait is cancel-safe: a dropped future leaves the queue and passes on the permits
//! or notification it had received.

mod notify;
pub mod oneshot;
mod remote_lock;
pub mod remote_oneshot;
mod remote_semaphore;
mod semaphore;

pub use notify::{Event, Notified, Notify};
pub use remote_lock::RemoteLock;
pub use remote_semaphore::{RemotePermit, RemoteSemaphore};
pub use semaphore::{Acquire, Permit, Semaphore};
