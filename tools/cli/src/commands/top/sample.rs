//! The state of a broker at one moment. `sampler.rs` takes a sample, and `rates.rs` compares two of them.

use std::collections::BTreeMap;
use std::time::Instant;

use ouzel_admin_api::{Bucket, GroupSummary, NodeCounters, NodeStatus, ShardDetails};

use super::picture::TopicRow;

/// The numbers of one moment.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) node: NodeStatus,
    pub(super) node_count: usize,
    pub(super) cluster_id: Option<String>,
    pub(super) bucket: Option<Bucket>,
    pub(super) partitions: u64,
    pub(super) counters: NodeCounters,
    pub(super) shards: Vec<ShardDetails>,
    pub(super) topics: Vec<TopicRow>,
    pub(super) groups: BTreeMap<String, GroupSummary>,
    /// Notes about the health of the cluster and about lists that are incomplete, in sentences.
    pub(super) notes: Vec<String>,
}
