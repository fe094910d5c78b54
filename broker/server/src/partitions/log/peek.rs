//! Reads the header of a single batch for monitoring, which must not compete with consumers. The caller decides whether
//! each read from the disk or the bucket is affordable, and nothing here waits for the bucket.

use std::rc::Rc;

use ouzel_protocol::{BatchHeader, Offset};
use ouzel_remote::BLOCK_BYTES_MAX;
use ouzel_runtime::{Instant, timeout_at};

use super::PartitionLog;
use crate::partitions::tiered::fetch as tiered;
use crate::shard::state::ShardState;

/// The header of a batch, and what it cost to get it.
pub(crate) struct PeekedHeader {
    pub(crate) header: BatchHeader,
    /// Whether the batch is still in the log's memory, so that another look at it would be free.
    pub(crate) is_recent: bool,
    /// The bytes that were read beyond those announced to `admits_read`.
    pub(crate) unannounced_bytes: usize,
}

impl PartitionLog<'_> {
    /// Returns the header of the batch at an offset, or `None` if it is not available by the deadline. Before any I/O,
    /// asks `admits_read` with the number of bytes, which is 0 if that is not known in advance. If the batch has to be
    /// loaded, the load continues in a task of its own, and a later call finds its result.
    pub(crate) async fn peek_header(
        self,
        state: &Rc<ShardState>,
        offset: Offset,
        deadline: Instant,
        admits_read: impl FnOnce(usize) -> bool,
    ) -> Option<PeekedHeader> {
        if self.may_need_load(offset) {
            let header = tiered::header_at(state, self.id, offset, || admits_read(BLOCK_BYTES_MAX))?;
            return Some(PeekedHeader { header, is_recent: false, unannounced_bytes: 0 });
        }

        if !self.plan_local_read(offset, 1).ok()?.needs_disk() {
            let header = state.store.header_at(self.id, offset).await.ok()??;
            return Some(PeekedHeader { header, is_recent: true, unannounced_bytes: 0 });
        }

        if state.shard.now() >= deadline || !admits_read(0) {
            return None;
        }
        let header = timeout_at(&state.shard, deadline, state.store.header_at(self.id, offset)).await.ok()?.ok()??;
        Some(PeekedHeader { header, is_recent: false, unannounced_bytes: header.total_bytes() })
    }
}
