//! The cluster's health, nodes and replica sets.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bucket::Bucket;
use crate::states::{NodePhase, NodeState, Protocol, ShardState};

/// The cluster as one node sees it. A single node has no replica sets.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct ClusterStatus {
    pub health: ClusterHealth,
    pub cluster_id: Option<String>,
    pub feature_level: u16,
    pub moves: usize,
    pub topics: usize,
    pub partitions: usize,
    /// How many of the `partitions` belong to internal topics.
    #[serde(default)]
    pub internal_partitions: usize,
    pub under_replicated_partitions: u64,
    pub leaderless_partitions: u64,
    /// The first node is the one that responds.
    pub nodes: Vec<Node>,
    pub replica_sets: Vec<ReplicaSet>,
    /// Null if the responding node has no bucket.
    pub bucket: Option<Bucket>,
}

impl ClusterStatus {
    /// Returns the status of the node that sent this response.
    pub fn own(&self) -> Option<&NodeStatus> {
        self.nodes.first()?.status.as_ref()
    }
}

/// The cluster's overall health, with its problems and warnings.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct ClusterHealth {
    pub is_healthy: bool,
    pub summary: String,
    pub problems: Vec<Finding>,
    pub warnings: Vec<Finding>,
    pub topics: AffectedTopics,
}

/// A problem or a warning, with advice on how to fix it.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Finding {
    pub what: String,
    pub advice: String,
}

/// The names of the topics in each state.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct AffectedTopics {
    pub leaderless: Vec<String>,
    pub under_replicated: Vec<String>,
    pub damaged: Vec<String>,
    pub differing: Vec<String>,
    pub one_replica: Vec<String>,
}

/// A member of the cluster. Its state and disk space are null if it joined after the health check ran.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Node {
    pub id: u32,
    pub live: bool,
    #[serde(default)]
    pub maintenance: bool,
    pub copies: usize,
    /// The number of partitions that the node leads, including those of internal topics.
    #[serde(default)]
    pub leaders: usize,
    pub rack: Option<String>,
    pub kafka: Option<String>,
    pub native: Option<String>,
    pub admin: Option<String>,
    pub peer: Option<String>,
    pub state: Option<NodeState>,
    pub disk_free_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    #[serde(flatten)]
    pub status: Option<NodeStatus>,
}

/// The details that are only available for the responding node.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct NodeStatus {
    pub node: u32,
    pub version: String,
    pub phase: NodePhase,
    pub uptime_ms: u64,
    pub addresses: Addresses,
    pub listeners: Vec<Listener>,
    pub counters: BTreeMap<String, u64>,
    pub shards: Vec<ShardStatus>,
}

impl NodeStatus {
    /// Returns the sum of a counter over all shards, or 0 if no shard has it.
    pub fn shard_total(&self, name: &str) -> u64 {
        self.shards.iter().filter_map(|shard| shard.counters.get(name)).fold(0, |sum, value| sum.saturating_add(*value))
    }
}

/// The addresses that a node is listening on.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Addresses {
    pub kafka: Option<String>,
    pub native: String,
    pub admin: Option<String>,
    /// The listener for applications, which accepts records and serves the schema registry.
    pub http: Option<String>,
    pub shards: Vec<String>,
}

/// A listener, with the host and port that the broker advertises to clients.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub struct Listener {
    pub listener: String,
    pub protocol: Protocol,
    pub bound: String,
    /// If null, each client is given the address that it connected to.
    pub host: Option<String>,
    pub port: u16,
}

/// The state of a shard. A shard that does not respond is `silent`, and has no counters.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct ShardStatus {
    pub shard: u16,
    pub state: ShardState,
    /// Why the shard is not online. Empty if it is.
    pub reason: String,
    pub counters: BTreeMap<String, u64>,
}

/// A replica set as its leader last reported it.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ReplicaSet {
    pub id: u32,
    pub leader: Option<u32>,
    pub term: u64,
    pub replicas: Vec<u32>,
    pub in_sync: Vec<u32>,
    pub lag_entries: u64,
    pub partitions: usize,
}
