//! Maintenance mode.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to put a node into maintenance mode, or to take it out.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceChange {
    pub maintenance: bool,
}

/// A node's progress towards being safe to stop.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Maintenance {
    pub node: u32,
    pub maintenance: bool,
    pub live: bool,
    /// Whether the node can be stopped: it is in maintenance, and no replica set needs it as leader or for a majority.
    pub done: bool,
    /// The number of replicated partitions that the node still leads.
    pub leaders: usize,
    pub leads_metadata: bool,
    /// Whether no other node can become the metadata leader, as in a two-node cluster.
    pub only_metadata_voter: bool,
    /// Why the cluster still needs this node.
    pub blocker: Option<String>,
    /// The partitions whose only replica is on the node.
    pub one_replica_partitions: usize,
    /// The names of their topics. Long lists are truncated.
    pub one_replica_topics: Vec<String>,
}
