//! The division of a node's memory among its shards, connections, requests and principals.

pub(crate) mod connection_budget;
pub(crate) mod fair_semaphore;
pub(crate) mod node_pools;
pub(crate) mod size_limits;
pub(crate) mod state_memory;
pub(crate) mod work_budget;
