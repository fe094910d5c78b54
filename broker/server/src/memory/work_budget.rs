//! Computes the size of a shard's work memory, which requests use between having their body read and having their
//! response encoded. `shard/work_memory.rs` enforces these sizes.

use ouzel_storage::MemoryScale;

use crate::limits;

/// No scale lowers the limit of one request below this, so that an operator can still list and delete the state.
const SCALED_REQUEST_BYTES_MIN: usize = 32 * 1024 * 1024;

/// The work memory of one shard, in bytes. The log's chunks use it while no request does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkBudget {
    /// The part that is reserved for grants of at most [`limits::WORK_SMALL_BYTES_MAX`].
    pub(crate) small_bytes: usize,
    /// The part for grants of any size.
    pub(crate) large_bytes: usize,
    /// Further bytes in each of the two parts, for the principals that have not filled it.
    pub(crate) reserve_bytes: usize,
    /// The large parts of all shards.
    node_bytes: usize,
    /// Tasks of native requests beyond [`limits::TASK_FREE_COUNT`] for each connection.
    pub(crate) task_count: usize,
}

impl WorkBudget {
    /// Takes 4 of 64 parts of a shard's memory for small grants, 26 for large ones, and 2 for tasks.
    pub(crate) fn new(shard_bytes: usize, shards: u16) -> Self {
        let part = shard_bytes / 64;
        let large_bytes = 26 * part;
        Self {
            small_bytes: (4 * part).max(limits::WORK_SMALL_BYTES_MAX),
            large_bytes,
            reserve_bytes: (2 * part).max(limits::WORK_SMALL_BYTES_MAX),
            node_bytes: large_bytes.saturating_mul(shards.into()),
            task_count: 2 * part / limits::TASK_BYTES,
        }
    }

    /// Returns the most that one request may have. It follows from the memory of the node, not from its shards.
    pub(crate) fn request_bytes_max(&self, scale: MemoryScale) -> usize {
        scale.of(self.node_bytes).clamp(SCALED_REQUEST_BYTES_MIN, limits::WORK_BYTES_MAX).min(self.node_bytes)
    }
}
