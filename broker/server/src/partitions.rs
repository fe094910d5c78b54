//! Produce, fetch, retention and compaction. Each partition belongs to one shard, its *owner*, and other shards send
//! their requests there. Appends go through `PartitionLeader` and reads through `PartitionLog`, so the layers above do
//! not need to know about replication or tiers.

pub(crate) mod committed;
mod compacting;
pub(crate) mod dispatched_batch;
pub(crate) mod epoch_ends;
pub(crate) mod fetch;
pub(crate) mod final_offsets;
pub(crate) mod import;
mod inspection;
pub(crate) mod leader;
pub(crate) mod local_fetch;
pub(crate) mod log;
pub(crate) mod owner;
pub(crate) mod owner_reads;
pub(crate) mod owners;
pub(crate) mod participation;
pub(crate) mod produce;
pub(crate) mod produce_queues;
pub(crate) mod read_order;
pub(crate) mod replica_reads;
pub(crate) mod retention;
mod scrubbing;
mod startup;
mod tiered;

use std::cell::RefCell;

use ouzel_protocol::kafka::Gap;

pub(crate) use self::startup::{InternalTopics, start};

/// Buffers that a shard reuses for the requests that it handles without waiting. They are empty between requests.
#[derive(Default)]
pub(crate) struct Scratch {
    /// The records that a fetch has read.
    pub(crate) fetch_results: RefCell<local_fetch::FetchResults>,
    /// The batches of a produce request.
    pub(crate) targets: produce::TargetScratch,
    /// A response of the Kafka protocol without its records, and the positions of the records.
    pub(crate) response: RefCell<(Vec<u8>, Vec<Gap>)>,
}
