//! The one error type of storage. Each variant says whether the disk, the caller or the store is at fault, and carries
//! the facts. The broker maps these errors to Kafka's error codes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ouzel_protocol::{Offset, PartitionId, ProducerEpoch, ProducerId, Sequence};

/// The `what` of a [`StorageError::Corrupt`] whose bytes are intact, but which this version of ouzel cannot read.
/// It completes the message "corrupt or newer journal in ...".
pub(crate) const NEWER_FORMAT: &str = "or newer journal";

/// The reason why storage refused a request or failed. Cheap to clone, because all waiters of a failed commit get the
/// same error.
#[derive(Clone, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages name the fields")]
pub enum StorageError {
    /// A write or sync failed. It is unknown whether it is durable, and nothing more is written until the process
    /// restarts.
    #[error("log poisoned: {stage} failed on {path}: {source}")]
    Poisoned { stage: &'static str, path: PathBuf, source: Arc<std::io::Error> },
    /// A read or a start-up operation failed; nothing is poisoned.
    #[error("{stage} failed on {path}: {source}")]
    Io { stage: &'static str, path: PathBuf, source: Arc<std::io::Error> },
    /// Bytes that must be sound are damaged. They are neither served nor removed.
    #[error("corrupt {what} in {path} at byte {position}: {detail}")]
    Corrupt { what: &'static str, path: PathBuf, position: u64, detail: String },
    /// Stored records are damaged. The records before `from` can be read, and so can those from `end` on.
    #[error("offsets {from}..{end} of partition {partition} are damaged in {path} at byte {position}: {detail}")]
    DamagedRecords { partition: PartitionId, from: Offset, end: Offset, path: PathBuf, position: u64, detail: String },
    /// Stored records of a replicated partition cannot be read here, and no other replica has sent them yet.
    #[error("the records at offset {offset} of partition {partition} are damaged on this node and are awaiting repair")]
    AwaitsRepair { partition: PartitionId, offset: Offset },
    /// Nothing was written. Appends are refused until there is space again. No restart is needed.
    #[error("disk full under {path}: writes are rejected until space is freed")]
    DiskFull { path: PathBuf },
    #[error("partition {partition} is not open on this shard")]
    UnknownPartition { partition: PartitionId },
    #[error("offset {offset} of partition {partition} is outside {log_start}..={end}")]
    OffsetOutOfRange { partition: PartitionId, offset: Offset, log_start: Offset, end: Offset },
    /// The limit is that of the partition, of this shard's budgets, or of one write to the metadata log.
    #[error("batch of {bytes} bytes exceeds the limit of {limit} bytes")]
    BatchTooLarge { bytes: usize, limit: usize },
    /// Nothing was written to the metadata log.
    #[error("metadata generation of {bytes} bytes does not fit within the limit of {limit} bytes: compact first")]
    Full { bytes: u64, limit: u64 },
    /// The batch of an idempotent producer was refused.
    #[error("sequence {sequence} of producer {producer} in partition {partition}: {reason}")]
    Producer { partition: PartitionId, producer: ProducerId, sequence: Sequence, reason: ProducerError },
    #[error("storage is closing")]
    Closing,
}

/// The reason why the batch of an idempotent producer must not be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ProducerError {
    #[error("the next sequence is {expected}")]
    OutOfOrder { expected: Sequence },
    #[error("an earlier batch may have been rejected and must be resent first")]
    Overtakes,
    #[error("an aborted transaction already used this sequence")]
    ReusedSequence,
    #[error("the producer has already written with the higher epoch {current}")]
    Fenced { current: ProducerEpoch },
    #[error("the producer has an open transaction, and the batch is not part of it")]
    OutsideTransaction,
    #[error("the producer state table is full, and all producers in it are still active")]
    NoRoom,
}

impl StorageError {
    pub(crate) fn io(stage: &'static str, path: &Path, source: std::io::Error) -> Self {
        Self::Io { stage, path: path.to_owned(), source: Arc::new(source) }
    }

    pub(crate) fn corrupt(what: &'static str, path: &Path, position: u64, detail: impl ToString) -> Self {
        Self::Corrupt { what, path: path.to_owned(), position, detail: detail.to_string() }
    }

    /// Returns the same error as one that has poisoned the log.
    pub(crate) fn poison(self) -> Self {
        match self {
            Self::Io { stage, path, source } => Self::Poisoned { stage, path, source },
            other => other,
        }
    }

    /// Returns whether opening or reading failed, so that the disk is unchanged. Such an operation may be retried.
    /// After a failed write or sync, nobody knows the content of the disk.
    pub(crate) fn is_read_failure(&self) -> bool {
        match self {
            Self::Io { stage, .. } => ["read", "open", "size"].iter().any(|start| stage.starts_with(start)),
            _ => false,
        }
    }

    /// Returns whether stored bytes are damaged or lost, so that another read would fail in the same way.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } | Self::DamagedRecords { .. } => true,
            Self::Io { source, .. } => is_lost(source),
            _ => false,
        }
    }

    /// Returns whether an operation found no space and changed nothing. It may be retried once there is space. A log
    /// that was poisoned for want of space is not such a case, because only a restart helps.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => source.kind() == std::io::ErrorKind::StorageFull,
            _ => false,
        }
    }

    /// Returns whether an operation found no space, or was refused because it would find none.
    pub fn needs_space(&self) -> bool {
        self.is_disk_full() || matches!(self, Self::DiskFull { .. })
    }
}

/// Adds the failed operation and its file to an error of the file system.
pub(crate) trait IoContext<T> {
    fn during(self, stage: &'static str, path: &Path) -> Result<T, StorageError>;
}

impl<T> IoContext<T> for std::io::Result<T> {
    fn during(self, stage: &'static str, path: &Path) -> Result<T, StorageError> {
        self.map_err(|source| StorageError::io(stage, path, source))
    }
}

/// Returns whether the medium has lost the bytes, or the file is missing or too short.
pub(crate) fn is_lost(source: &std::io::Error) -> bool {
    /// `EIO`, which `ErrorKind` does not name.
    const MEDIUM_FAILED: i32 = 5;
    source.raw_os_error() == Some(MEDIUM_FAILED)
        || matches!(source.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::UnexpectedEof)
}

/// Takes the removal of a file or directory as done if there was none.
pub(crate) fn if_there(removed: std::io::Result<()>) -> std::io::Result<()> {
    removed.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn a_log_poisoned_for_want_of_space_does_not_wait_for_space() {
        let full = StorageError::io("write checkpoint", Path::new("/d"), ErrorKind::StorageFull.into());
        assert!(full.is_disk_full());
        assert!(!full.poison().is_disk_full());
    }
}
