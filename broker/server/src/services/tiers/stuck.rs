//! The changes of tiers that a shard has prepared, and that the metadata does not have yet. They live only in memory:
//! a new leader begins again at the tier's end. Lives on every shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_broker_core::{ChunkEntry, MetadataImage, PendingChunks, TierChange};
use ouzel_protocol::{Offset, PartitionId, PartitionIndex, TopicId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Event;

/// See the module. Each map has at most one entry for each partition of the shard.
#[derive(Default)]
pub(crate) struct Uploads {
    pub(crate) pending: RefCell<BTreeMap<PartitionId, PendingChunks>>,
    /// The start of each tier when its bytes were last found right, and its oldest chunk then.
    pub(crate) oldest_chunks: RefCell<BTreeMap<PartitionId, (Offset, ChunkEntry)>>,
    pub(crate) upload_obstacles: RefCell<BTreeMap<PartitionId, Obstacle>>,
    pub(crate) expiry_obstacles: RefCell<BTreeMap<PartitionId, Obstacle>>,
    /// The tiers that this shard is about to discard, each with the reason why it could not do so yet (rule B17).
    pub(crate) discards: RefCell<BTreeMap<PartitionId, Option<String>>>,
    /// The topics for which a client has asked to switch tiered storage off. Only shard 0 keeps them.
    pub(crate) switch_offs: RefCell<BTreeMap<TopicId, SwitchOff>>,
    /// An estimate of the bytes that this shard has to bring into tiers.
    pub(crate) untiered_bytes: Cell<u64>,
}

/// The verification of a topic's replicas, which may take longer than the request that has begun it.
pub(crate) enum SwitchOff {
    /// The event is set when it ends.
    Running(Rc<Event>),
    /// The progress of the partitions with chunks. An error says why the topic could not be switched off.
    Ended { at: Instant, verifications: BTreeMap<PartitionIndex, ReplicaVerification>, outcome: Result<(), String> },
}

/// A problem of one partition. An outage of the bucket is none.
#[derive(Clone, Debug)]
pub(crate) struct Obstacle {
    /// The predicate of a sentence about the partition.
    pub(crate) problem: String,
    pub(crate) remedy: String,
    /// The time of the last attempt.
    pub(crate) noted_at: Instant,
}

impl Uploads {
    /// Returns the chunks of a partition that can still join its tier in `image`, and forgets the others.
    pub(crate) fn pending_of(&self, image: &MetadataImage, id: PartitionId) -> Option<TierChange> {
        let mut pending = self.pending.borrow_mut();
        let change = pending.get_mut(&id)?.follow(image);
        if change.is_none() {
            pending.remove(&id);
        }
        change
    }

    pub(crate) fn obstacles(&self) -> Vec<(PartitionId, Obstacle)> {
        [&self.upload_obstacles, &self.expiry_obstacles].into_iter().flat_map(|some| some.borrow().clone()).collect()
    }
}
