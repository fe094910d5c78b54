//! The part of a shard's state that comparisons of replicas leave behind. Lives on every shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use ouzel_protocol::PartitionId;
use ouzel_runtime::sync::Semaphore;
use ouzel_storage::Store;

use crate::requests::partition_requests::PartitionRef;

/// The replicas of this shard that differ from the others, and the pace of its reads for comparisons.
pub(crate) struct Comparisons {
    /// The partitions whose last comparison has found a difference here. Each has a file too.
    pub(crate) marked: RefCell<BTreeMap<PartitionId, PartitionRef>>,
    /// Stored bytes that this shard has read for comparisons.
    pub(crate) read_bytes: Cell<u64>,
    /// One permit, which a read in the background holds during its pause.
    pub(crate) background: Semaphore,
}

impl Default for Comparisons {
    fn default() -> Self {
        Self { marked: RefCell::default(), read_bytes: Cell::new(0), background: Semaphore::new(1) }
    }
}

impl Comparisons {
    /// Returns the partitions whose replica on this shard differs from the others. Forgets the deleted ones.
    pub(crate) fn differing(&self, store: &Store) -> BTreeMap<PartitionId, PartitionRef> {
        self.marked.borrow_mut().retain(|id, _| store.has_partition(*id));
        self.marked.borrow().clone()
    }
}
