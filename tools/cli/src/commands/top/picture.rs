//! The values that `ouzel top` shows: the numbers in the latest sample, and the rates since the previous one. `--json`
//! prints these structs.

use ouzel_admin_api::{Bucket, Connection, Jobs};
use serde::Serialize;

/// All values of one moment. A rate is `None` until there are two samples of the same process.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct TopSnapshot {
    #[serde(flatten)]
    pub(super) overview: Overview,
    pub(super) shards: Vec<ShardRow>,
    pub(super) topics: Vec<TopicRow>,
    pub(super) groups: Vec<GroupRow>,
    /// `None` if the connections were not requested.
    pub(super) connections: Option<Vec<Connection>>,
    /// Notes about the health of the cluster and about missing data, in sentences.
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Overview {
    pub(super) cluster_id: Option<String>,
    pub(super) bucket: Option<Bucket>,
    pub(super) node: u64,
    /// Nodes of the cluster. Topics and groups are those of the cluster, and all else is of this node.
    pub(super) node_count: usize,
    pub(super) version: String,
    pub(super) phase: String,
    pub(super) uptime_ms: u64,
    pub(super) bytes_in_per_s: Option<f64>,
    pub(super) bytes_out_per_s: Option<f64>,
    pub(super) requests_per_s: Option<f64>,
    /// 99th percentile of the produce requests between the samples; `None` also if there were none.
    pub(super) produce_p99_ms: Option<f64>,
    /// CPU time as a ratio: 1 is one fully used core.
    pub(super) cpu_ratio: Option<f64>,
    pub(super) rss_bytes: u64,
    pub(super) connection_count: u64,
    pub(super) partition_count: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct ShardRow {
    pub(super) shard: u16,
    pub(super) state: String,
    pub(super) reason: String,
    /// Used share of the shard's core, 0 to 1.
    pub(super) busy_ratio: Option<f64>,
    pub(super) payload_bytes_per_s: Option<f64>,
    pub(super) commits_per_s: Option<f64>,
    /// Number of messages that wait in the shard's lanes.
    pub(super) queued: u64,
    pub(super) requests_in_flight: u64,
    /// Used share of the journal, 0 to 1.
    pub(super) journal_ratio: f64,
    pub(super) dirty_bytes: u64,
    pub(super) cache_bytes: u64,
    pub(super) connection_bytes: u64,
    /// Share of reads that were served from memory, 0 to 1; `None` also if nothing was read.
    pub(super) cache_hit_ratio: Option<f64>,
    pub(super) partitions: u64,
    pub(super) connections: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct TopicRow {
    pub(super) topic: String,
    pub(super) partitions: u64,
    pub(super) bytes_in_per_s: Option<f64>,
    pub(super) records_in_per_s: Option<f64>,
    pub(super) bytes_out_per_s: Option<f64>,
    pub(super) stored_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct GroupRow {
    pub(super) group: String,
    pub(super) kind: String,
    pub(super) state: String,
    pub(super) members: u64,
    pub(super) lag: Option<u64>,
    pub(super) lag_seconds: Option<f64>,
    pub(super) jobs: Option<Jobs>,
    /// Change of the lag. It is negative if the group catches up.
    pub(super) lag_per_s: Option<f64>,
}
