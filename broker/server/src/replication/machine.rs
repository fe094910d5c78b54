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

    /// Returns whether a call to [`apply`](Self::apply) is waiting right now for capacity in the shard's store, as
    /// opposed to another node.
    fn waits_for_store(&self) -> bool {
        false
    }

    /// Returns the content to send with a snapshot, which covers at least all applied entries. It may be empty if
    /// [`restore`](Self::restore) copies the state from its sources instead.
    fn snapshot(&self) -> Vec<u8>;

    /// Brings the state up to the leader's snapshot, copying what is missing from `sources`. The leader comes first.
    fn restore<'a>(
        &'a self,
        sources: &'a [NodeId],
        snapshot: &'a Snapshot,
    ) -> LocalBoxFuture<'a, Result<(), ApplyError>>;

    /// Returns the metadata log's version, which covers all applied entries (rule G18), or 0 if this machine is not the
    /// metadata.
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
    /// The local store has failed or rejected an operation.
    #[error("{0}")]
    Storage(#[from] StorageError),
    /// An entry, a snapshot or a peer's response could not be decoded.
    #[error("{0}")]
    Malformed(#[from] DecodeError),
    /// A metadata change or snapshot is invalid.
    #[error("{0}")]
    Metadata(#[from] ouzel_broker_core::MetadataError),
    /// The local metadata is missing changes that come before this entry.
    #[error("the next metadata change is for version {expected}, but this node has version {got}")]
    MetadataBehind { expected: MetadataVersion, got: MetadataVersion },
    /// A step of catching up other than copying records has failed, such as getting the leader's manifest or waiting
    /// for the metadata that it needs.
    #[error("the source did not send its records: {0}")]
    Leader(String),
    /// Copying records or producer state from `node` has failed.
    #[error("node {node} did not send its records: {reason}")]
    Copy { node: NodeId, reason: String },
}

impl ApplyError {
    /// Creates a [`Self::Copy`] error.
    pub(crate) fn copy(node: NodeId, reason: impl std::fmt::Display) -> Self {
        Self::Copy { node, reason: reason.to_string() }
    }

    /// Creates a [`Self::Leader`] error.
    pub(crate) fn leader(reason: impl std::fmt::Display) -> Self {
        Self::Leader(reason.to_string())
    }

    /// Returns whether the state is missing the effects of entries that count as applied, so that it needs a snapshot.
    pub(crate) fn is_state_behind(&self) -> bool {
        matches!(self, Self::MetadataBehind { .. } | Self::Storage(StorageError::OffsetOutOfRange { .. }))
    }
}
