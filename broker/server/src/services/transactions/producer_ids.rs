//! Hands out producer ids. Each shard counts up from a random number that it draws when it starts.
//!
//! A counter on disk cannot keep ids unique, because a restored backup or a rolled-back snapshot brings an old value
//! back. A producer that stayed up would then share its id with a new one, and the broker would acknowledge its batches
//! but drop them as duplicates. Random ranges need no memory of the past: if 1,000 starts of shards have handed out a
//! million ids between them, the chance that any two ranges overlap is about 1 in 4 million.

use std::cell::Cell;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, ProducerId, ShardIndex};
use ouzel_runtime::Shard;

/// The ids that one shard hands out.
pub(super) struct ProducerIds {
    next: Cell<u64>,
}

impl ProducerIds {
    pub(super) fn new(shard: &Shard, node: NodeId, index: ShardIndex) -> Self {
        let first = if Mutation::ProducerIdsRepeat.is_active() {
            u64::from(node.0) << 40 | u64::from(index.0) << 30
        } else {
            shard.random() as u64
        };
        Self { next: Cell::new(first) }
    }

    /// Returns an id for an idempotent producer, which [`ProducerId::transactional`] can turn into a transactional one.
    pub(super) fn take(&self) -> ProducerId {
        ProducerId::idempotent(self.next.replace(self.next.get().wrapping_add(1)))
    }
}
