//! The maintenance of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to begin or end the maintenance of a node.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceChange {
    pub maintenance: bool,
}

/// The progress of a node's maintenance.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Maintenance {
    pub node: u32,
    pub maintenance: bool,
    pub live: bool,
    /// Whether the node can be stopped: it is in maintenance, and no replica set needs it as leader or for a majority.
    pub done: bool,
    /// The replicated partitions that the node leads.
    pub leaders: usize,
    pub leads_metadata: bool,
    /// Set if no other node can lead the metadata, as in a cluster of two.
    pub only_metadata_voter: bool,
    /// Why the cluster still needs this node.
    pub blocker: Option<String>,
    /// The partitions whose only replica is on the node.
    pub one_replica_partitions: usize,
    /// The names of their topics. Long lists are truncated.
    pub one_replica_topics: Vec<String>,
}
