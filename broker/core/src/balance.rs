//! The one measure of balance. The placement of new partitions and the planner of moves both use it, so the planner has
//! nothing to correct in a new topic. Knows only numbers for nodes and shards, and never the metadata.
//!
//! The measure is the sum of the squared loads: first of the replicas, then of the leaders, then of the shards. Each
//! counts first within a topic, because its partitions are alike in size and traffic, and then over all topics.
//! Internal topics count only within themselves, because most of their partitions are idle.

mod load;
mod placer;
mod shards;

pub(crate) use load::{Aspect, Load, Scope, Weights, only_in};
pub use load::{DRIFT, EVEN};
pub(crate) use placer::{Loads, Placer};
pub(crate) use shards::{ShardCounts, ShardLoads};
