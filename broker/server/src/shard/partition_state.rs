//! What a shard remembers about partitions besides their logs, which are in the store, and their metadata. Only the
//! marks of differing replicas survive a restart. The code in `partitions/` and `cluster/` acts on this state, and the
//! services use it to exchange facts with that code, so that the lower layers do not need to know them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ouzel_broker_core::TierChange;
use ouzel_protocol::PartitionId;

use crate::limits::DISK_READER_COUNT_MAX;
use crate::memory::fair_semaphore::FairSemaphore;
use crate::shard::differing::DifferingReplicas;
use crate::shard::participants::Participants;
use crate::shard::pins::Pins;
use crate::shard::refusals::Refusals;
use crate::shard::sequence_gaps::SequenceGaps;
use crate::shard::traffic::TrafficCounters;

/// The in-memory state of produce, fetch, retention and compaction on one shard.
pub(crate) struct PartitionState {
    /// The batches that were refused with a retriable error and have not been sent again yet.
    pub(crate) refusals: RefCell<Refusals>,
    /// The gaps in producers' sequences that may be lost records.
    pub(crate) sequence_gaps: SequenceGaps,
    /// The partitions of this shard that take part in transactions.
    pub(crate) participants: Participants,
    /// The bytes that each partition has received and sent in the current period.
    pub(crate) traffic: TrafficCounters,
    /// The partitions whose replica on this shard differs from the others.
    pub(crate) differing: DifferingReplicas,
    /// The partitions whose records a backup still has to read.
    pub(crate) pins: Pins,
    /// The new tier starts that retention has asked for since they were last reported to the metadata (rule B8).
    pub(crate) tier_deletions: RefCell<BTreeMap<PartitionId, TierChange>>,
    /// Limits the fetches of this shard's connections that hold memory while they read from disk, here or on other
    /// shards.
    pub(crate) disk_readers: FairSemaphore,
}

impl PartitionState {
    /// Creates the state for a shard whose store remembers up to `producers_max` producers.
    pub(crate) fn new(producers_max: usize) -> Self {
        Self {
            refusals: RefCell::new(Refusals::new(producers_max / 2)),
            sequence_gaps: SequenceGaps::default(),
            participants: Participants::default(),
            traffic: TrafficCounters::default(),
            differing: DifferingReplicas::default(),
            pins: Pins::default(),
            tier_deletions: RefCell::default(),
            disk_readers: FairSemaphore::new(DISK_READER_COUNT_MAX, DISK_READER_COUNT_MAX / 2),
        }
    }
}
