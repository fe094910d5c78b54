//! The reasons why a chunk cannot be read.

use std::ops::Range;

use ouzel_protocol::Offset;
use ouzel_protocol::native::DecodeError;

use crate::bucket_error::{BucketError, BucketFault};

/// A failed read of a chunk.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the chunk {object} with offsets {} to {} {fault}", offsets.start, offsets.end.0.saturating_sub(1))]
pub struct ChunkError {
    /// The name of the object.
    pub object: String,
    /// The offsets of the whole chunk.
    pub offsets: Range<Offset>,
    /// The reason.
    pub fault: ChunkFault,
}

/// The reason for a [`ChunkError`]. Its text continues a sentence about the chunk.
#[derive(Clone, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum ChunkFault {
    #[error("could not be read: {0}")]
    Bucket(BucketError),
    #[error("is missing")]
    Missing,
    #[error("is too short")]
    Short,
    #[error("is archived, or access to it is denied ({detail})")]
    Unreadable { detail: String },
    #[error("is damaged: checksum mismatch in the data starting at byte {position}")]
    Checksum { position: u32 },
    #[error("has format version {got}, which needs a newer ouzel")]
    Version { got: u16 },
    #[error("is damaged: {0}")]
    Malformed(DecodeError),
    #[error("is damaged: {what}")]
    Invalid { what: &'static str },
}

impl ChunkError {
    /// Returns whether the object is at fault, and not the bucket. A retry does not help then.
    pub fn is_damage(&self) -> bool {
        !matches!(self.fault, ChunkFault::Bucket(_))
    }
}

impl From<BucketError> for ChunkFault {
    fn from(error: BucketError) -> Self {
        match error.fault {
            BucketFault::Missing => Self::Missing,
            BucketFault::Short => Self::Short,
            BucketFault::Unreadable => Self::Unreadable { detail: error.detail },
            _ => Self::Bucket(error),
        }
    }
}

impl From<DecodeError> for ChunkFault {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// Fails with the description `what` unless the bytes of a chunk obey a rule.
pub(super) fn ensure(is_obeyed: bool, what: &'static str) -> Result<(), ChunkFault> {
    if is_obeyed { Ok(()) } else { Err(ChunkFault::Invalid { what }) }
}
