//! The limit on outsized batches: those whose records take more memory to unpack than each shard can spare at once.
//! The shards of a node share one value, and take turns.
//!
//! There is no deadlock. The holder of `requests` only computes. The holder of `compaction` also waits for its disk,
//! but no request waits for that lock.

use ouzel_runtime::sync::RemoteLock;

const MIB: usize = 1024 * 1024;

/// The size from which a batch is outsized, and the locks for work on such a batch. Clones share the locks.
#[derive(Clone, Debug)]
pub struct Outsized {
    /// Largest memory for the records of one batch that needs no lock, in bytes.
    pub free_bytes_max: usize,
    /// Held while an outsized batch is inspected, searched or compressed again for a request.
    pub requests: RemoteLock,
    /// Held while compaction or a comparison of replicas has an outsized batch in memory.
    pub compaction: RemoteLock,
}

impl Outsized {
    /// Creates the locks of a node whose shards have `memory_bytes` each.
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self {
            free_bytes_max: (memory_bytes / 8).clamp(2 * MIB, 8 * MIB),
            requests: RemoteLock::default(),
            compaction: RemoteLock::default(),
        }
    }
}
