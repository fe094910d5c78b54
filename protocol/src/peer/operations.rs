//! Changes of partitions, one after another: the body of an entry of a replica set, or copied records.
//!
//! | Field | Type |
//! |---|---|
//! | kind | u8: 1 batch, 2 log start, 3 deletion, 4 barrier |
//! | partition | u64 |
//! | kind 1: length, and the batch as it is stored | u32, bytes |
//! | kind 2: the new log start | u64 |
//! | kind 3: the new log start, and the leader epoch | u64, u32 |
//! | kind 4: the version of the freeze | u64 |

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, parse_header};
use crate::ids::{LeaderEpoch, MetadataVersion, Offset, PartitionId};
use crate::native::{DecodeError, Field, Reader};

const BATCH: u8 = 1;
const LOG_START: u8 = 2;
const DELETION: u8 = 3;
const BARRIER: u8 = 4;

/// One change of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Operation<'a> {
    /// A batch with its final offset and epoch. `position` is its place in the body.
    Batch { header: BatchHeader, bytes: &'a [u8], position: usize },
    /// A log start in the response of a replica.
    LogStart(Offset),
    /// A log start that the leader of this epoch has decided.
    Deletion(Offset, LeaderEpoch),
    /// The receiver needs this version of the metadata: it has a freeze (rule V1), or the tier before a log start (B5).
    Barrier(MetadataVersion),
}

/// Appends a batch, with `header` in place of its own.
pub fn write_batch(partition: PartitionId, header: &BatchHeader, batch: &[u8], out: &mut Vec<u8>) {
    out.reserve(13 + batch.len());
    BATCH.write(out);
    partition.write(out);
    batch.len().write(out);
    out.extend_from_slice(&header.to_bytes());
    out.extend_from_slice(&batch[BATCH_HEADER_BYTES..]);
}

/// Appends a new log start.
pub fn write_log_start(partition: PartitionId, offset: Offset, out: &mut Vec<u8>) {
    LOG_START.write(out);
    partition.write(out);
    offset.write(out);
}

/// Appends a leader's decision on a new log start.
pub fn write_deletion(partition: PartitionId, offset: Offset, epoch: LeaderEpoch, out: &mut Vec<u8>) {
    (DELETION, partition).write(out);
    (offset, epoch).write(out);
}

/// Appends a barrier.
pub fn write_barrier(partition: PartitionId, freeze: MetadataVersion, out: &mut Vec<u8>) {
    (BARRIER, partition).write(out);
    freeze.write(out);
}

/// Returns the operations of a body. The caller must stop at the first error.
pub fn operations(body: &[u8]) -> impl Iterator<Item = Result<(PartitionId, Operation<'_>), DecodeError>> {
    let mut reader = Reader::new("operations of a replica set", body);
    std::iter::from_fn(move || (reader.location().1 < body.len()).then(|| read_operation(&mut reader)))
}

fn read_operation<'a>(reader: &mut Reader<'a>) -> Result<(PartitionId, Operation<'a>), DecodeError> {
    let kind: u8 = reader.read("kind")?;
    let partition = reader.read("partition")?;
    match kind {
        BATCH => {
            let length = reader.read("length")?;
            let position = reader.location().1;
            let bytes = reader.take("batch", length)?;
            let header = parse_header(bytes).ok().filter(|header| header.total_bytes() == length);
            let header = header.ok_or_else(|| reader.unknown("length", "the length of one batch", length as u64))?;
            Ok((partition, Operation::Batch { header, bytes, position }))
        }
        LOG_START => Ok((partition, Operation::LogStart(reader.read("log start")?))),
        DELETION => Ok((partition, Operation::Deletion(reader.read("log start")?, reader.read("epoch")?))),
        BARRIER => Ok((partition, Operation::Barrier(reader.read("seal")?))),
        _ => Err(reader.unknown("kind", "1 to 4", kind)),
    }
}

impl Operation<'_> {
    /// Returns the leader epoch in which the operation was proposed, if it names one.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        match self {
            Self::Batch { header, .. } => Some(header.leader_epoch),
            Self::Deletion(_, epoch) => Some(*epoch),
            Self::LogStart(_) | Self::Barrier(_) => None,
        }
    }
}
