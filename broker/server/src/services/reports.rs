//! Finds out how a cluster is. The asked node requests a report from every node, and each node asks all its shards.
//! Nothing is remembered between two surveys, so no verdict rests on old news. `ouzel_broker_core::health` judges.
//!
//! Each step waits a little longer than the step below it, so that a fault is blamed on the part that has it.

pub(crate) mod bucket;
pub(crate) mod node;
pub(crate) mod security;
mod set_aside;
pub(crate) mod shard;
pub(crate) mod survey;
pub(crate) mod tables;
pub(crate) mod waits;
