//! The ids of idempotent producers that a shard may hand out. Owns the rest of one block. The metadata records which
//! block belongs to which shard. Never hands out an id twice: the rest of a block is lost when the broker stops. Lives
//! on every shard.

use std::cell::RefCell;
use std::ops::Range;

use ouzel_protocol::{ClusterId, ProducerId};
use ouzel_runtime::sync::Semaphore;

/// A quarter of the ids that fit into the id of a transactional producer.
const QUARTER: u64 = 1 << 44;

/// Returns the id with this number in the metadata. Each cluster begins at a large random id, because a producer keeps
/// its id if its address leads to another cluster. There, its batches would pass for those of another producer.
pub(crate) fn in_cluster(cluster: ClusterId, number: ProducerId) -> ProducerId {
    ProducerId(QUARTER + cluster.0 as u64 % (2 * QUARTER) + number.0)
}

/// The unused rest of the shard's block of ids.
pub(crate) struct ProducerIds {
    left: RefCell<Range<u64>>,
    /// Ensures that only one task at a time asks for a new block.
    refill: Semaphore,
}

impl ProducerIds {
    pub(crate) fn new() -> Self {
        Self { left: RefCell::new(0..0), refill: Semaphore::new(1) }
    }

    /// Returns an id that no other producer has. `allocate` gets the next block from the metadata, as its first id and
    /// the number of ids. Cancel-safe: at worst ids are lost.
    pub(crate) async fn take<E>(
        &self,
        allocate: impl AsyncFnOnce() -> Result<(ProducerId, u32), E>,
    ) -> Result<ProducerId, E> {
        if let Some(id) = self.left.borrow_mut().next() {
            return Ok(ProducerId(id));
        }
        let _one_at_a_time = self.refill.acquire(1).await;
        if let Some(id) = self.left.borrow_mut().next() {
            return Ok(ProducerId(id));
        }
        let (first, count) = allocate().await?;
        *self.left.borrow_mut() = first.0 + 1..first.0 + u64::from(count);
        Ok(first)
    }
}
