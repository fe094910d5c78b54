//! Limits how many expensive requests a shard handles concurrently, over all of its connections.
//!
//! Each kind of request has its own permits, so that requests which are waiting for another node cannot hold up those
//! that this node can answer alone.

use ouzel_runtime::sync::Semaphore;

use crate::limits::{CHANGING_COUNT_MAX, DESCRIBING_COUNT_MAX, SURVEYING_COUNT_MAX};
use crate::memory::fair_semaphore::FairSemaphore;

/// The permits of one shard, shared by both protocols.
pub(crate) struct HandlerPermits {
    /// For requests that describe the broker's state, whose response size is unknown until it has been built.
    pub(crate) describing: FairSemaphore,
    /// For administrative changes.
    pub(crate) changing: FairSemaphore,
    /// For requests about the health of the cluster.
    pub(crate) surveying: Semaphore,
}

impl HandlerPermits {
    pub(super) fn new() -> Self {
        Self {
            describing: FairSemaphore::new(DESCRIBING_COUNT_MAX, DESCRIBING_COUNT_MAX / 2),
            changing: FairSemaphore::new(CHANGING_COUNT_MAX, CHANGING_COUNT_MAX / 2),
            surveying: Semaphore::new(SURVEYING_COUNT_MAX),
        }
    }
}
