//! The state of a broker at one moment. This module owns the values and their units. `sampler.rs` requests them, and
//! `rates.rs` compares two samples.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// The numbers of one moment. Counters start at the start of the broker.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) node: Node,
    pub(super) node_count: usize,
    pub(super) cluster_id: Option<String>,
    pub(super) partitions: u64,
    /// Start time of the broker. Samples with different start times are of different processes.
    pub(super) started_s: f64,
    pub(super) cpu_s: f64,
    pub(super) rss_bytes: f64,
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
    pub(super) requests: f64,
    pub(super) connections: f64,
    /// Cumulative counts of produce requests by their duration: upper bound in seconds, and count.
    pub(super) produce_buckets: Vec<(f64, f64)>,
    pub(super) shards: Vec<Shard>,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: BTreeMap<String, Group>,
    /// Notes about the health of the cluster and about lists that are incomplete, in sentences.
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Node {
    pub(super) node: u64,
    pub(super) version: String,
    pub(super) phase: String,
    pub(super) uptime_ms: u64,
}

/// One shard. If the shard is silent, there are only its state and the reason, and the numbers are zero.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Shard {
    pub(super) shard: u16,
    pub(super) state: String,
    pub(super) reason: String,
    pub(super) counters: BTreeMap<String, u64>,
    pub(super) queues: BTreeMap<String, u64>,
    pub(super) partitions: u64,
    pub(super) requests_in_flight: u64,
    pub(super) journal: Journal,
    pub(super) memory: Memory,
    pub(super) cache: Cache,
    /// CPU time of the shard's thread, in seconds; not in the JSON.
    #[serde(skip)]
    pub(super) cpu_s: f64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Journal {
    pub(super) occupancy: f64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    pub(super) dirty_bytes: u64,
    pub(super) cache_bytes: u64,
    pub(super) connection_bytes: u64,
}

/// Reads that were served from memory, and reads that needed the disk.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Cache {
    pub(super) hits: u64,
    pub(super) misses: u64,
}

/// One topic. The traffic is unknown for topics that share their metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct Topic {
    pub(super) partitions: u64,
    pub(super) bytes_in: Option<f64>,
    pub(super) bytes_out: Option<f64>,
    pub(super) records_in: Option<f64>,
    pub(super) stored_bytes: Option<f64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) state: String,
    pub(super) kind: String,
    pub(super) members: u64,
    pub(super) lag: Option<f64>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Connection {
    pub(super) peer: String,
    pub(super) client: Option<String>,
    pub(super) protocol: String,
    pub(super) requests_in_flight: u64,
    pub(super) age_ms: u64,
    pub(super) shard: u16,
}

/// The connections of one moment, and the number of those that are left out.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Connections {
    pub(super) connections: Vec<Connection>,
    pub(super) left_out: u64,
}
