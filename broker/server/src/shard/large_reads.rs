//! Borrows memory from a node-wide pool when the first batch of a disk read is too large for the shard's memory for
//! records.
//!
//! The loan lasts until the client has received the response, and that response may be queued after another one that is
//! itself waiting for a loan. To avoid a deadlock, the wait for a loan has a timeout.

use bytes::Bytes;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::RemotePermit;
use ouzel_runtime::timeout_at;

use crate::limits::{LARGE_READ_BYTES_MIN, LARGE_READ_WAIT_MAX};
use crate::shard::state::ShardState;

/// The memory for the first batch of a read. A batch that is small or in memory needs no loan.
pub(crate) struct LargeReadPermit(Option<RemotePermit>);

/// Bytes that keep their loan.
struct LentBytes {
    bytes: Bytes,
    _loan: RemotePermit,
}

impl LargeReadPermit {
    /// The permit of a read that needs no loan.
    pub(crate) const NONE: Self = Self(None);

    /// Returns the size of the largest batch for which [`Self::take`] borrows nothing.
    pub(crate) fn free_bytes_max(state: &ShardState) -> usize {
        state.memory.budget.part_bytes.max(LARGE_READ_BYTES_MIN)
    }

    /// Waits for the memory of a read from offset `from`. Returns `None` if the wait takes too long. Cancel-safe.
    pub(crate) async fn take(state: &ShardState, id: PartitionId, from: Offset) -> Option<Self> {
        let bytes = state.store.first_batch_bytes(id, from).await;
        if bytes <= Self::free_bytes_max(state) {
            return Some(Self::NONE);
        }
        Self::of(state, bytes).await
    }

    /// Waits for a loan of `bytes`. Returns `None` if the wait takes too long. Cancel-safe.
    pub(crate) async fn of(state: &ShardState, bytes: usize) -> Option<Self> {
        let loan = state.memory.records.borrow_for_read(bytes);
        timeout_at(&state.shard, state.shard.now() + LARGE_READ_WAIT_MAX, loan).await.ok().map(|loan| Self(Some(loan)))
    }

    /// Returns records that keep the loan until their first piece is dropped.
    pub(crate) fn attach(self, mut records: Vec<Bytes>) -> Vec<Bytes> {
        if let (Some(loan), Some(first)) = (self.0, records.first_mut()) {
            *first = lent(std::mem::take(first), loan);
        }
        records
    }
}

/// Returns bytes that keep a loan until they are dropped.
pub(crate) fn lent(bytes: Bytes, loan: RemotePermit) -> Bytes {
    Bytes::from_owner(LentBytes { bytes, _loan: loan })
}

impl AsRef<[u8]> for LentBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
