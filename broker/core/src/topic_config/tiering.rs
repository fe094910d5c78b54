//! The rules of a topic for its records in the bucket, and for those that stay on the nodes. Pure.

use super::value::Value;

/// The settings of a topic for tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieringRules {
    /// Whether this node has a bucket. No record contains it.
    pub has_bucket: bool,
    /// Whether backups include the records (`ouzel.backup.enable`).
    pub is_backed_up: bool,
    /// Whether old records may be only in the bucket (`remote.storage.enable`).
    pub is_enabled: bool,
    /// Whether such a topic uploads no further records (`remote.log.copy.disable`).
    pub is_copy_disabled: bool,
    /// Whether such a topic may be switched off, which deletes those records (`remote.log.delete.on.disable`).
    pub deletes_on_disable: bool,
    pub(super) local_bytes: LocalLimit,
    pub(super) local_ms: LocalLimit,
}

/// The limits for the records that stay on the nodes although they are tiered. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalRetention {
    /// Size of a replica (`local.retention.bytes`).
    pub bytes: Option<u64>,
    /// Age of its records (`local.retention.ms`).
    pub ms: Option<u64>,
}

/// The value of a `local.retention.*` setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LocalLimit {
    /// The value of `retention.*` counts.
    #[default]
    Total,
    Own(Option<u64>),
}

impl LocalLimit {
    pub(super) fn of(value: &Value) -> Self {
        if value.number == -2 { Self::Total } else { Self::Own(value.bound()) }
    }
}
