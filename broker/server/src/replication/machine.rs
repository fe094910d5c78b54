//! The interface between a replica and the state that its entries are applied to, which is either a set of partitions
//! or the metadata.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{SetStatus, Snapshot};
use ouzel_protocol::{MetadataVersion, NodeId};
use ouzel_storage::StorageError;

/// The state machine that a replica set's entries are applied to. A single task calls `apply` and `restore`, so those
/// calls never overlap.
pub(crate) trait Machine {
    /// Applies a committed entry. The state may have some or all of its effects already (rule G9). Effects must be
    /// durable, or queued in the shard's journal.
    fn apply<'a>(&'a self, index: u64, body: &'a Bytes) -> LocalBoxFuture<'a, Result<(), ApplyError>>;

    /// Returns whether [`apply`](Self::apply) waits for capacity in the shard's store, and for no other node.
    fn waits_for_store(&self) -> bool {
        false
    }

    /// Returns the content of a snapshot with at least all applied entries.
    fn snapshot(&self) -> Vec<u8>;

    /// Brings the state up to the leader's snapshot, copying what is missing from `sources`. The leader comes first.
    fn restore<'a>(
        &'a self,
        sources: &'a [NodeId],
        snapshot: &'a Snapshot,
    ) -> LocalBoxFuture<'a, Result<(), ApplyError>>;

    /// Returns the version of the metadata log, if that log is the state. It has all applied entries (rule G18).
    fn metadata_version(&self) -> MetadataVersion {
        MetadataVersion(0)
    }

    /// Tells the cluster that this replica has become the leader or resigned, or that its followers' state has changed.
    /// The machine fills in `changed`.
    fn announce(&self, status: SetStatus);
}

/// The reason why an entry or a snapshot could not be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error("{0}")]
    Storage(#[from] StorageError),
    #[error("{0}")]
    Malformed(#[from] DecodeError),
    #[error("{0}")]
    Metadata(#[from] ouzel_broker_core::MetadataError),
    #[error("the next metadata change is for version {expected}, but this node has version {got}")]
    MetadataBehind { expected: MetadataVersion, got: MetadataVersion },
    #[error("the source did not send its records: {0}")]
    Leader(String),
    #[error("node {node} did not send its records: {reason}")]
    Copy { node: NodeId, reason: String },
}

impl ApplyError {
    /// Returns the error of a copy that `node` has caused.
    pub(crate) fn copy(node: NodeId, reason: impl std::fmt::Display) -> Self {
        Self::Copy { node, reason: reason.to_string() }
    }

    /// Returns the error of a call to the source of a snapshot.
    pub(crate) fn leader(reason: impl std::fmt::Display) -> Self {
        Self::Leader(reason.to_string())
    }

    /// Returns whether the state is missing the effects of entries that count as applied, so that it needs a snapshot.
    pub(crate) fn is_state_behind(&self) -> bool {
        matches!(self, Self::MetadataBehind { .. } | Self::Storage(StorageError::OffsetOutOfRange { .. }))
    }
}
