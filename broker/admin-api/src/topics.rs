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
}

/// A topic in a list.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ListedTopic {
    pub topic: String,
    pub topic_id: String,
    pub partitions: u32,
    pub replicas: u16,
    pub health: TopicHealth,
}

/// The sizes and rates of the topics that the user may describe.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct TopicSummaries {
    pub topics: Vec<TopicSummary>,
    pub left_out: usize,
    pub missing: Option<Missing>,
}

/// A topic in the whole cluster. Sizes and rates are null unless the leaders of all partitions have reported.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct TopicSummary {
    pub topic: String,
    pub internal: bool,
    pub partitions: u64,
    pub unknown_partitions: u64,
    /// Offsets from the log starts to the ends. Compacted records and transaction markers count too.
    pub records: Option<u64>,
    /// The size of one copy on disk.
    pub bytes: Option<u64>,
    /// The size of the records in the bucket.
    #[serde(default)]
    pub remote_bytes: u64,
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
    pub configs: BTreeMap<String, String>,
    /// A note for each setting that does not take effect as written.
    pub warnings: BTreeMap<String, String>,
    pub partitions: Vec<Partition>,
    pub missing: Option<Missing>,
}

/// A partition with its replicas and its log. In the states `offline` and `unknown`, its statistics are unknown.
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
    pub bytes: Option<u64>,
    /// The size of the records in the bucket. The newest of them may count in `bytes` too.
    #[serde(default)]
    pub remote_bytes: u64,
    /// The offset after the last record in the bucket.
    pub remote_end: Option<u64>,
    pub segments: Option<u64>,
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

/// A setting, with the default that holds unless the topic or the group overrides it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ResourceSetting {
    pub key: &'static str,
    pub value: String,
    pub source: &'static str,
    pub default: String,
    pub explain: &'static str,
    pub range: String,
    pub warning: Option<String>,
}

/// A topic to create. Absent fields have their defaults.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    pub topic: String,
    #[serde(default)]
    pub partitions: u32,
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// A change of a topic: its new number of partitions, and settings. Null returns a setting to its default.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicChange {
    pub partitions: Option<u32>,
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
    /// Allows a change that deletes records now.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The response to the creation of a topic. `partial_failure` names any part that has failed after the commit.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicCreated {
    pub topic: String,
    pub topic_id: String,
    pub created: bool,
    pub partial_failure: String,
    pub warnings: Option<BTreeMap<String, String>>,
}

/// The response to the change of a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicChanged {
    pub topic: String,
    pub changed: bool,
    pub partial_failure: String,
    pub warnings: Option<BTreeMap<String, String>>,
}

/// The response to the deletion of a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicDeleted {
    pub topic: String,
    pub deleted: bool,
    pub partial_failure: String,
}

/// The response to the deletion of all records of a topic.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicEmptied {
    pub topic: String,
    /// The new first offset of each partition.
    pub log_start_offsets: Vec<u64>,
}
