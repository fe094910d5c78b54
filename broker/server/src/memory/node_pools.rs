//! Node-wide pools from which a shard borrows memory for an unusually large request or batch. Because of them, the
//! largest size that a node accepts depends on its total memory rather than on its number of shards. Ordinary requests
//! never borrow.

use ouzel_runtime::sync::RemoteSemaphore;

use crate::memory::connection_budget::ConnectionBudget;

/// The pools of one node, in bytes. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct NodePools {
    /// Lends memory for request bodies that exceed the share of their shard.
    pub(crate) bodies: RemoteSemaphore,
    /// Lends memory for large batches that are read from disk.
    pub(crate) reads: RemoteSemaphore,
    shards: usize,
}

impl NodePools {
    pub(crate) fn new(budget: &ConnectionBudget, shards: u16) -> Self {
        Self {
            bodies: RemoteSemaphore::new(budget.pool_bytes),
            reads: RemoteSemaphore::new(budget.read_pool_bytes),
            shards: shards.into(),
        }
    }

    /// Returns the lent bytes that count against the memory of each shard.
    pub(crate) fn lent_bytes_per_shard(&self) -> usize {
        (self.bodies.used() + self.reads.used()) / self.shards
    }
}
