//! One node: its probes, shards, connections, traffic, settings and log level.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::ShardStatus;
use crate::error::ErrorBody;
use crate::missing::Missing;
use crate::states::{NodePhase, Protocol, ShardState};

/// The result of a liveness probe, which checks every shard.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Liveness {
    pub healthy: bool,
    pub phase: NodePhase,
    pub shards: Vec<ShardProbe>,
}

/// One shard's response to a liveness probe.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ShardProbe {
    pub shard: u16,
    pub state: ShardState,
    pub reason: String,
}

/// The result of a readiness probe, which checks whether the node can serve clients.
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

/// A shard's status, queue lengths and load. The load is missing if the shard did not respond.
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
    /// The CPU time of each shard's thread, indexed by shard.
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
    /// The total number of requests, including those that were too slow for the last bucket.
    pub count: u64,
}

/// The number of requests that took at most `up_to_us` microseconds.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
pub struct LatencyBucket {
    pub up_to_us: u64,
    pub count: u64,
}

/// A node's client connections.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Connections {
    pub connections: Vec<Connection>,
    pub left_out: usize,
}

/// A client connection.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct Connection {
    pub peer: String,
    pub client: Option<String>,
    pub protocol: Protocol,
    pub requests_in_flight: u64,
    pub age_ms: u64,
    pub shard: u16,
}

/// The traffic in the interval that ends at `at_ms`, in bytes and requests per second, and the produce latency.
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

/// The cluster's traffic and lag over the last hour, oldest sample first.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterHistory {
    pub every_ms: u64,
    pub samples: Vec<ClusterSample>,
    /// Each measurement of the total lag. It is measured less often than the traffic, so `samples` repeat it.
    pub lags: crate::LagHistory,
}

/// The traffic of all nodes except `missing_nodes`, the total lag of all groups, and their largest lag in seconds.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ClusterSample {
    #[serde(flatten)]
    pub traffic: Sample,
    pub missing_nodes: Vec<u32>,
    pub lag: Option<u64>,
    pub lag_seconds: Option<f64>,
    /// The traffic of each node that has reported. With more than six nodes, only the latest sample has it.
    pub nodes: Vec<NodeTraffic>,
}

/// The bytes per second that a node received from its clients and sent to them.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct NodeTraffic {
    pub node: u32,
    pub received: f64,
    pub sent: f64,
}

/// The cluster's busiest clients, in descending order of traffic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Clients {
    pub clients: Vec<ClientSummary>,
    pub missing: Option<Missing>,
}

/// The open connections that share a client id and a host. `bytes_in_per_s` measures their requests, and
/// `bytes_out_per_s` their responses.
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
    /// The settings that can be changed for the whole cluster at runtime.
    pub changeable: Vec<&'static str>,
    /// The settings that have been changed at runtime.
    pub changed: Vec<&'static str>,
}

/// A request to change the cluster's settings. A null value removes an earlier override.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigurationChange {
    pub configs: BTreeMap<String, Option<String>>,
    /// Whether to allow a change that makes the cluster delete data sooner.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The result of changing the cluster's settings.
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

/// A request to change the log level. Null restores the initial level.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["level"]))]
pub struct LevelChange {
    #[serde(deserialize_with = "Option::deserialize")]
    pub level: Option<String>,
}
