//! The state of a shard's partitions in memory, and the plain values that describe it. Does no I/O and never waits.

pub(crate) mod block_checksums;
pub(crate) mod cache;
pub(crate) mod damage;
pub(crate) mod entry;
pub(crate) mod eviction_order;
pub(crate) mod excess;
pub(crate) mod partition;
pub(crate) mod partitions;
pub mod producers;
pub(crate) mod ranks;
pub(crate) mod read_cache;
pub(crate) mod recovered;
pub(crate) mod scans;
pub(crate) mod write_back_queue;
