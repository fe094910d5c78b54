//! The cluster's bucket and its backups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One node's view of the bucket. The API never returns its credentials.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Bucket {
    pub url: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The cluster id, which is the prefix of this cluster's objects.
    pub cluster_id: Option<String>,
    /// The size of all topics' records in tiered storage, not counting backup packs or deleted records.
    pub remote_bytes: u64,
    /// When the newest backup was taken, in milliseconds since 1970. Null if the node does not know of one.
    pub last_backup_ms: Option<i64>,
    pub last_backup_age_ms: Option<u64>,
}

/// A request to create a backup now.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    /// Whether to upload everything again instead of reusing packs from earlier backups.
    #[serde(default)]
    pub full: bool,
}

/// The progress of a requested backup. When it is done, it has either a time or an error.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct RequestedBackup {
    pub id: u64,
    pub is_done: bool,
    pub number: Option<u64>,
    pub time_ms: Option<i64>,
    /// The cluster keeps the backup at least until this time.
    pub expires_ms: Option<i64>,
    /// The partitions that are incomplete because records were deleted during the backup.
    pub overtaken_partitions: u32,
    /// The partitions that were unavailable, and only have the records of earlier backups.
    pub stale_partitions: u32,
    /// The transaction coordinators whose transactions may be incomplete.
    pub unpaused_coordinators: u32,
    pub error: Option<String>,
}

/// The cluster's most recent backups.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Backups {
    /// The backups, newest first.
    pub backups: Vec<Backup>,
    /// The number of older backups that are not listed.
    pub left_out: usize,
}

/// A backup in the bucket. If it has an `error`, only its number and its times are known.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Backup {
    pub number: u64,
    pub time_ms: i64,
    /// The cluster keeps the backup at least until this time.
    pub expires_ms: i64,
    pub topics: Option<u32>,
    pub partitions: Option<u32>,
    pub packed_bytes: Option<u64>,
    pub tiered_bytes: Option<u64>,
    /// The fingerprint of the token that decrypts its users, ACLs and quotas.
    pub token: Option<String>,
    /// What the backup is missing.
    pub warnings: Vec<String>,
    pub error: Option<String>,
}
