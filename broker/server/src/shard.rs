//! The state that the tasks of one shard share, and the links between shards.

pub(crate) mod calls;
pub(crate) mod client_rack;
pub(crate) mod comparisons;
mod config_warnings;
pub(crate) mod controller;
pub(crate) mod controller_messages;
pub(crate) mod forming;
mod handovers;
pub(crate) mod hold;
pub(crate) mod inspector_pool;
pub(crate) mod large_reads;
pub(crate) mod leaders;
pub(crate) mod memory;
pub(crate) mod metadata_changes;
pub(crate) mod metrics;
pub(crate) mod owner_calls;
pub(crate) mod participants;
pub(crate) mod probes;
pub(crate) mod producer_ids;
pub(crate) mod queues;
pub(crate) mod refusals;
pub(crate) mod remains;
pub(crate) mod spare_bodies;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod topic_table;
pub(crate) mod work_memory;
