//! The reasons why a backup can fail, and which of them are worth another attempt.

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{ErrorCode, NodeId, PartitionId};
use ouzel_remote::{BACKUP_BYTES_MAX, BackupError, Bucket, BucketError};

use crate::peers::call::{CallError, RpcError};
use crate::peers::calls::MadeBackup;
use crate::shard::calls::ShardGone;
use crate::shard::state::ShardState;

#[derive(Debug, thiserror::Error)]
pub(super) enum RoundError {
    #[error("no bucket is configured; set remote.storage.url on every node")]
    NoBucket,
    #[error("the node is not allowed to write to the bucket; run `ouzel cluster status` to see why")]
    ReadOnly,
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the metadata leader changed; try again")]
    Deposed,
    #[error("the metadata leader timed out applying its changes; check for a slow disk")]
    NotApplied,
    #[error("the node is stopping")]
    Stopping,
    #[error("{partition} is unavailable: {code}; see `ouzel cluster status`")]
    Unavailable { partition: String, code: ErrorCode },
    #[error(
        "{partition} could not pause transaction commits long enough for a consistent backup: {code}; check for a slow \
         node or a full disk"
    )]
    NotHeld { partition: String, code: ErrorCode },
    #[error("{0} changed during the backup; try again")]
    Changed(String),
    #[error("the backup object would be {0} bytes, but the limit is {BACKUP_BYTES_MAX}; raise backup.interval.ms")]
    TooLarge(usize),
    #[error("the partitions that the nodes reported for the backup do not match the metadata")]
    Inconsistent(#[from] BackupError),
    #[error("the upload did not finish within 12 hours; the bucket is too slow")]
    TooSlow,
    #[error(
        "the backup was written, but a chunk of {partition} is missing from the bucket; see `ouzel cluster status`"
    )]
    MissingChunk { partition: String, made: MadeBackup },
    #[error("node {node}: {source}")]
    Node { node: NodeId, source: RpcError },
    /// An error from one of this node's own handlers.
    #[error(transparent)]
    Local(CallError),
}

impl RoundError {
    /// Converts the error of a call from `own_node` to `node`. The message names the node, unless it is an error from
    /// our own handler, which should read the same as on a single node.
    pub(super) fn from_call(own_node: NodeId, node: NodeId, error: RpcError) -> Self {
        match error {
            RpcError::Failed(error) if node == own_node => Self::Local(error),
            source => Self::Node { node, source },
        }
    }

    /// Returns whether another attempt may succeed soon. Bucket errors do not count, because the bucket has retried.
    pub(super) fn is_retriable(&self) -> bool {
        matches!(self.code(), ErrorCode::LeaderNotAvailable | ErrorCode::RequestTimedOut)
    }

    /// Returns whether the error concerns only some partitions, so that the others can still be backed up (rule K15).
    pub(super) fn is_partial(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Node { .. })
    }

    fn code(&self) -> ErrorCode {
        match self {
            Self::NoBucket | Self::TooLarge(_) | Self::Inconsistent(_) => ErrorCode::InvalidRequest,
            Self::Bucket(_) | Self::TooSlow | Self::MissingChunk { .. } => ErrorCode::StorageError,
            Self::Deposed => ErrorCode::NotController,
            Self::Stopping => ErrorCode::ShuttingDown,
            // `ReadOnly` can be temporary, because a node may not write until it has read the `owner` object.
            Self::ReadOnly | Self::NotApplied | Self::NotHeld { .. } => ErrorCode::RequestTimedOut,
            Self::Unavailable { .. } | Self::Changed(_) => ErrorCode::LeaderNotAvailable,
            Self::Node { source, .. } => source.code(),
            Self::Local(error) => error.code,
        }
    }
}

impl From<ShardGone> for RoundError {
    fn from(_: ShardGone) -> Self {
        Self::Stopping
    }
}

impl From<RoundError> for CallError {
    fn from(error: RoundError) -> Self {
        Self::new(error.code(), error)
    }
}

/// Returns the bucket, or the reason why this node cannot write to it.
pub(super) fn writable_bucket(state: &ShardState) -> Result<&dyn Bucket, RoundError> {
    match &state.bucket {
        None => Err(RoundError::NoBucket),
        Some(bucket) if bucket.may_write() => Ok(&**bucket),
        Some(_) => Err(RoundError::ReadOnly),
    }
}

/// Returns the name of a partition for a message.
pub(super) fn name_of(image: &MetadataImage, id: PartitionId) -> String {
    match image.locate(id) {
        Some((topic, index, _)) => format!("partition {index} of {}", topic.name),
        None => "a deleted partition".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_call_names_the_node_unless_it_comes_from_our_own_handler() {
        let changed = RpcError::Failed(RoundError::Changed("the metadata".to_owned()).into());
        for (node, error, expected) in [
            (1, changed.clone(), "the metadata changed during the backup; try again"),
            (2, changed, "node 2: the metadata changed during the backup; try again"),
            (1, RpcError::TimedOut, "node 1: no response"),
        ] {
            let error = RoundError::from_call(NodeId(1), NodeId(node), error);
            assert_eq!(error.to_string(), expected);
            assert!(error.is_retriable(), "{expected}");
        }
    }
}
