//! Decides how a node's memory is divided between its shards, connections, requests and principals. `shard/memory.rs`
//! applies these budgets on each shard.

pub(crate) mod connection_budget;
pub(crate) mod fair_semaphore;
pub(crate) mod node_pools;
pub(crate) mod size_limits;
pub(crate) mod state_memory;
pub(crate) mod work_budget;
