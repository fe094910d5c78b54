//! The part of a batch that its codec covers, and the replacement of that part. Never runs a codec. Any core.

use super::native::{self, ArchivedColumns, ROOT_BYTES};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic, attributes, with_attributes};
use crate::codec::Codec;

/// The records of a batch of magic 2, or the blob of a native batch, with the bytes around them.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    /// The header, and the columns of a native batch.
    pub before: &'a [u8],
    /// The payload as the batch has it, compressed or not.
    pub bytes: &'a [u8],
    /// The root of a native batch.
    after: &'a [u8],
    header: &'a BatchHeader,
}

impl<'a> Payload<'a> {
    /// Finds the payload of a whole batch.
    ///
    /// # Errors
    /// The batch is malformed.
    pub fn of(header: &'a BatchHeader, batch: &'a [u8]) -> Result<Self, BatchError> {
        let (bytes, after_bytes) = match header.magic {
            Magic::Kafka2 => {
                let truncated = BatchError::Truncated { needed: BATCH_HEADER_BYTES, got: batch.len() };
                (batch.get(BATCH_HEADER_BYTES..).ok_or(truncated)?, 0)
            }
            Magic::Native => (ArchivedColumns::of(batch)?.blob(), ROOT_BYTES),
        };
        let (front, after) = batch.split_at(batch.len() - after_bytes);
        Ok(Self { before: &front[..front.len() - bytes.len()], bytes, after, header })
    }

    /// Completes a batch that differs from this one only in its codec, and returns its header. `out` must hold
    /// [`before`](Self::before), and then the payload in `codec`. The size of the batch is not checked.
    pub fn complete(&self, codec: Codec, out: &mut Vec<u8>) -> BatchHeader {
        let end = out.len();
        out.extend_from_slice(self.after);
        if self.header.magic == Magic::Native {
            native::resize_blob(&mut out[end..], self.bytes.len(), end - self.before.len());
        }

        let header = BatchHeader { batch_length: (out.len() - 12) as u32, ..*self.header };
        with_attributes(&header, out, header.attributes & !attributes::CODEC_MASK | u16::from(codec.to_wire()))
    }
}
