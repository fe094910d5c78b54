//! Verifications, which check that the replicas of each partition have the same records.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to start a verification.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVerification {
    /// The topic, or null for all.
    pub topic: Option<String>,
    /// Whether to rewrite replicas that differ.
    #[serde(default)]
    pub repair: bool,
    /// Whether to also read and check every chunk in the bucket.
    #[serde(default)]
    pub remote: bool,
}

/// The progress of a verification, and its result.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Verification {
    pub id: u64,
    pub is_done: bool,
    /// Whether the verification has compared all replicas and found no difference.
    pub is_consistent: bool,
    pub partitions: u64,
    pub agreeing: u64,
    pub repaired: u64,
    pub differing: u64,
    pub not_compared: u64,
    pub single_copy: u64,
    pub read_bytes: u64,
    pub findings: Vec<PartitionFinding>,
    pub left_out: u64,
    /// The number of chunks that were read and found intact, if `remote` was set.
    #[serde(default)]
    pub intact_chunks: u64,
    /// Chunks that are missing or damaged, and partitions whose chunks were not read.
    #[serde(default)]
    pub chunk_failures: u64,
    /// Descriptions of the first few of those failures.
    #[serde(default)]
    pub chunk_findings: Vec<String>,
}

/// A partition whose replicas differ, were repaired, or could not be compared.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct PartitionFinding {
    pub topic: String,
    pub partition: u32,
    pub differences: Vec<Difference>,
    /// The oldest records that a replica has dropped, although another one has them and the bucket does not.
    pub late_starts: Vec<Difference>,
    pub not_compared: Option<String>,
    pub can_repair: bool,
    pub is_repaired: bool,
}

/// A range of records in which one node's replica differs from the others.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Difference {
    pub node: u32,
    pub first_offset: u64,
    pub last_offset: u64,
    pub records: u64,
}
