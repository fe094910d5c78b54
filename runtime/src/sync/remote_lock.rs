//! A lock for tasks on any core, for rare work that only one shard of a node may do at a time.

use super::{RemotePermit, RemoteSemaphore};

/// A [`RemoteSemaphore`] with one unit. It guards no value. Its clones are the same lock.
#[derive(Clone, Debug)]
pub struct RemoteLock(RemoteSemaphore);

impl Default for RemoteLock {
    fn default() -> Self {
        Self(RemoteSemaphore::new(1))
    }
}

impl RemoteLock {
    /// Takes the lock if it is free.
    #[must_use]
    pub fn try_lock(&self) -> Option<RemotePermit> {
        self.0.try_acquire(1)
    }

    /// Waits for the lock. Cancel-safe.
    pub async fn lock(&self) -> RemotePermit {
        self.0.acquire(1).await
    }

    /// Joins the line for the lock without a wait. The caller polls [`RemotePermit::is_granted`].
    #[must_use]
    pub fn enqueue(&self) -> RemotePermit {
        self.0.enqueue(1)
    }
}
