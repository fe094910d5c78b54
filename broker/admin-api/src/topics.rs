//! Topics, their partitions and their settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::missing::Missing;
use crate::states::{PartitionState, TopicHealth};

/// The topics that the user may describe.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Topics {
    pub topics: Vec<ListedTopic>,
    pub left_out: usize,
    /// Null unless the user may create topics.
    #[serde(default)]
    pub defaults: Option<TopicDefaults>,
}

/// What a new topic gets unless the request says otherwise.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct TopicDefaults {
    pub partitions: u64,
    pub replication_factor: u16,
    /// The highest replication factor for which the cluster has enough nodes.
    pub replication_factor_max: u16,
    /// Empty unless the user may describe the cluster's settings.
    pub configs: BTreeMap<String, String>,
}

/// A topic in a list.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ListedTopic {
    pub topic: String,
    pub topic_id: String,
    pub partitions: u32,
    pub replicas: u16,
    pub health: TopicHealth,
    /// Whether the topic is a read-only mirror of a topic in another cluster.
    #[serde(default)]
    pub mirror: bool,
}

/// The sizes and rates of the topics that the user may describe.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct TopicSummaries {
    pub topics: Vec<TopicSummary>,
    pub left_out: usize,
    pub missing: Option<Missing>,
}

/// A topic's totals across the cluster. Sizes and rates are null unless every partition's leader has reported.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct TopicSummary {
    pub topic: String,
    pub internal: bool,
    pub partitions: u64,
    pub unknown_partitions: u64,
    /// The number of offsets between each partition's log start and end, so it includes transaction markers and records
    /// that compaction has removed.
    pub records: Option<u64>,
    /// The size of one replica on disk.
    pub bytes: Option<u64>,
    /// The size of the records in the bucket.
    #[serde(default)]
    pub remote_bytes: u64,
    pub bytes_in_per_s: Option<f64>,
    pub records_in_per_s: Option<f64>,
    pub bytes_out_per_s: Option<f64>,
}

/// A topic's traffic over the last hour, oldest sample first.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicHistory {
    pub every_ms: u64,
    pub samples: Vec<TopicSample>,
}

/// A topic's rates during two seconds shortly before `at_ms`, or null if they are unknown.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicSample {
    pub at_ms: u64,
    pub bytes_in_per_s: Option<f64>,
    pub records_in_per_s: Option<f64>,
    pub bytes_out_per_s: Option<f64>,
}

/// A topic with its partitions.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Topic {
    pub topic: String,
    pub topic_id: String,
    /// Whether the topic is being restored from a backup, so that clients cannot use it yet.
    pub restoring: bool,
    /// Whether the topic is a read-only mirror of a topic in another cluster.
    #[serde(default)]
    pub mirror: bool,
    pub configs: BTreeMap<String, String>,
    /// A note for each setting that does not take effect as written.
    pub warnings: BTreeMap<String, String>,
    pub partitions: Vec<Partition>,
    pub missing: Option<Missing>,
}

/// A partition's replicas and log statistics. The statistics are null if its state is `offline` or `unknown`.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Partition {
    pub partition: u32,
    pub shard: u16,
    pub leader: Option<u32>,
    pub leader_epoch: u32,
    pub replicas: Vec<u32>,
    pub in_sync: Vec<u32>,
    pub log_start_offset: Option<u64>,
    pub end_offset: Option<u64>,
    pub last_stable_offset: Option<u64>,
    /// The number of offsets between the start and the end that a restore has skipped. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap_offsets: Option<u64>,
    pub bytes: Option<u64>,
    /// The size of the records in the bucket. The newest of them may also be counted in `bytes`.
    #[serde(default)]
    pub remote_bytes: u64,
    /// The offset after the last record in the bucket.
    pub remote_end: Option<u64>,
    pub segments: Option<u64>,
    /// The timestamp of the newest record in the oldest segment, which retention compares with its age limit.
    pub oldest_ms: Option<i64>,
    pub newest_ms: Option<i64>,
    pub uncompacted_bytes: Option<u64>,
    pub state: PartitionState,
    /// The age of the oldest open transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_for_ms: Option<u64>,
}

/// The settings of a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicSettings {
    pub topic: String,
    pub settings: Vec<ResourceSetting>,
}

/// A setting, and the default that applies unless the topic or group overrides it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ResourceSetting {
    pub key: &'static str,
    pub value: String,
    pub source: &'static str,
    pub default: String,
    pub explain: &'static str,
    pub range: String,
    pub warning: Option<String>,
    /// Whether the setting is only stored, so that Kafka's tools keep working.
    pub is_ignored: bool,
}

/// A request to create a topic. Omitted fields get their defaults.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    pub topic: String,
    #[serde(default)]
    pub partitions: u32,
    #[serde(default)]
    pub replication_factor: u16,
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// A request to change a topic's partition count or settings. A null value resets a setting to its default.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicChange {
    pub partitions: Option<u32>,
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
    /// Whether to allow a change that deletes records immediately.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The result of creating a topic. `partial_failure` describes any step that failed after the change was committed, and
/// is otherwise empty.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicCreated {
    pub topic: String,
    pub topic_id: String,
    pub created: bool,
    pub partial_failure: String,
    pub warnings: Option<BTreeMap<String, String>>,
}

/// The result of changing a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicChanged {
    pub topic: String,
    pub changed: bool,
    pub partial_failure: String,
    pub warnings: Option<BTreeMap<String, String>>,
}

/// The result of deleting a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicDeleted {
    pub topic: String,
    pub deleted: bool,
    pub partial_failure: String,
}

/// The result of deleting all of a topic's records.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicEmptied {
    pub topic: String,
    /// Each partition's new log start offset.
    pub log_start_offsets: Vec<u64>,
}
