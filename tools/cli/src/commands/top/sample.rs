//! The state of a broker at one moment. This module owns the values and their units. `sampler.rs` requests them, and
//! `rates.rs` compares two samples.

use std::collections::BTreeMap;
use std::time::Instant;

use ouzel_admin_api::{Bucket, Jobs, NodeStatus, ShardLoad, ShardStatus};

use super::picture::TopicRow;

/// The numbers of one moment. Counters start at the start of the broker.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) node: NodeStatus,
    pub(super) node_count: usize,
    pub(super) cluster_id: Option<String>,
    pub(super) bucket: Option<Bucket>,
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
    pub(super) topics: Vec<TopicRow>,
    pub(super) groups: BTreeMap<String, Group>,
    /// Notes about the health of the cluster and about lists that are incomplete, in sentences.
    pub(super) notes: Vec<String>,
}

/// One shard. If the shard is silent, there are only its state and the reason, and the numbers are zero.
#[derive(Clone, Debug)]
pub(super) struct Shard {
    pub(super) status: ShardStatus,
    pub(super) queues: BTreeMap<String, u64>,
    pub(super) load: ShardLoad,
    /// CPU time of the shard's thread, in seconds.
    pub(super) cpu_s: f64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) state: String,
    pub(super) kind: String,
    pub(super) members: u64,
    pub(super) lag: Option<f64>,
    pub(super) lag_seconds: Option<f64>,
    pub(super) jobs: Option<Jobs>,
}
