//! One node: its probes, shards, connections, traffic, settings and log level.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::ShardStatus;
use crate::error::ErrorBody;
use crate::missing::Missing;
use crate::states::{NodePhase, Protocol, ShardState};

/// The result of a probe of all shards.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Liveness {
    pub healthy: bool,
    pub phase: NodePhase,
    pub shards: Vec<ShardProbe>,
}

/// The state of a probed shard.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ShardProbe {
    pub shard: u16,
    pub state: ShardState,
    pub reason: String,
}

/// The readiness of a node for clients.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Readiness {
    pub ready: bool,
    #[serde(flatten)]
    pub error: Option<ErrorBody>,
}

/// The shards of a node.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Shards {
    pub shards: Vec<ShardDetails>,
}

/// A shard with the lengths of its queues. Only a silent shard has no load.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub struct ShardDetails {
    #[serde(flatten)]
    pub status: ShardStatus,
    pub queues: BTreeMap<String, u64>,
    #[serde(flatten)]
    pub load: Option<ShardLoad>,
}

/// The resources that a shard uses.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct ShardLoad {
    pub uptime_ms: u64,
    pub partitions: u64,
    pub requests_in_flight: u64,
    pub journal: Journal,
    pub memory: Memory,
    pub cache: Cache,
}

/// A shard's journal usage.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Journal {
    pub occupancy: f64,
    pub used_bytes: u64,
    pub bytes_max: u64,
    pub files: u64,
}

/// A shard's memory usage.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Memory {
    pub dirty_bytes: u64,
    pub cache_bytes: u64,
    pub connection_bytes: u64,
}

/// Reads that were served from memory, and reads that needed the disk.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Cache {
    pub hits: u64,
    pub misses: u64,
}

/// A node's totals since it started. Compare two responses to get rates.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct NodeCounters {
    /// When the node started, in milliseconds since 1970. If this changes, the counters have restarted from zero.
    pub started_ms: u64,
    /// The CPU time of the whole process, user and system.
    pub cpu_seconds: f64,
    /// The CPU time of each shard's thread, in the order of the shards.
    pub shard_cpu_seconds: Vec<f64>,
    pub rss_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub requests: u64,
    /// The client connections that are open now.
    pub connections: u64,
    pub produce_latency: LatencyHistogram,
}

/// A cumulative histogram of request latencies.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct LatencyHistogram {
    /// The buckets, in ascending order.
    pub buckets: Vec<LatencyBucket>,
    /// The number of all requests, including those that were too slow for the last bucket.
    pub count: u64,
}

/// The number of requests that took at most `up_to_us` microseconds.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
pub struct LatencyBucket {
    pub up_to_us: u64,
    pub count: u64,
}

/// The connections of clients to a node.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Connections {
    pub connections: Vec<Connection>,
    pub left_out: usize,
}

/// The connection of a client.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct Connection {
    pub peer: String,
    pub client: Option<String>,
    pub protocol: Protocol,
    pub requests_in_flight: u64,
    pub age_ms: u64,
    pub shard: u16,
}

/// The interval that ends at `at_ms`: bytes and requests per second, and the latency of produce requests.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Sample {
    pub at_ms: u64,
    pub received: f64,
    pub sent: f64,
    pub requests: f64,
    pub connections: u64,
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
}

/// The last hour of the cluster's traffic and lag, the oldest sample first.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterHistory {
    pub every_ms: u64,
    pub samples: Vec<ClusterSample>,
}

/// The traffic of all nodes but `missing_nodes`, the sum of all groups' lag, and their largest lag in seconds.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ClusterSample {
    #[serde(flatten)]
    pub traffic: Sample,
    pub missing_nodes: Vec<u32>,
    pub lag: Option<u64>,
    pub lag_seconds: Option<f64>,
}

/// The busiest clients of the cluster, the busiest first.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Clients {
    pub clients: Vec<ClientSummary>,
    pub missing: Option<Missing>,
}

/// The open connections with one client id from one host. `in` counts requests, and `out` responses.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct ClientSummary {
    pub client: String,
    pub host: String,
    pub connections: u64,
    pub bytes_in_per_s: f64,
    pub bytes_out_per_s: f64,
}

/// The settings of a node.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Configuration {
    pub settings: Vec<Setting>,
    /// The keys that can be changed for the whole cluster while it runs.
    pub changeable: Vec<&'static str>,
    /// The keys that were changed in this way.
    pub changed: Vec<&'static str>,
}

/// A change of the cluster's settings. Null removes an earlier change.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigurationChange {
    pub configs: BTreeMap<String, Option<String>>,
    /// Allows a change after which the cluster deletes data sooner.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The response to a change of the cluster's settings.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ConfigurationChanged {
    pub changed: bool,
    pub partial_failure: String,
}

/// A setting of a node.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Setting {
    pub key: String,
    pub value: String,
    /// The value in use, for example in place of `auto`.
    pub effective: String,
    pub source: String,
    pub default: String,
    pub range: String,
    pub explain: String,
    /// The reason for the default.
    pub why: String,
    pub warning: Option<String>,
}

/// The log level of a node.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct NodeLevel {
    pub node: u32,
    pub level: String,
    pub initial_level: String,
}

/// A change of the log level. Null restores the initial level.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["level"]))]
pub struct LevelChange {
    #[serde(deserialize_with = "Option::deserialize")]
    pub level: Option<String>,
}
