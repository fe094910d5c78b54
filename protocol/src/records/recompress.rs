//! The compression of a produced batch with another codec, for topics that configure one. Any core.

use super::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect};
use crate::batch::{BatchError, BatchHeader, Magic};
use crate::codec::Codec;

/// Returns the same records and the same producer in a batch of the same dialect, compressed by `codec`. `level` uses
/// the codec's own scale, see [`Codec::compress_into`]. `header` is the result of
/// [`check_produced`](crate::check_produced) for `batch`. Records that the codec does not shrink stay uncompressed.
///
/// # Errors
/// The records are malformed or exceed a limit.
pub fn recompressed(
    header: &BatchHeader,
    batch: &[u8],
    codec: Codec,
    level: Option<i32>,
) -> Result<Vec<u8>, BatchError> {
    let dialect = match header.magic {
        Magic::Kafka2 => Dialect::Kafka2,
        Magic::Native => Dialect::Native,
    };
    let decoded = DecodedBatch::decode_checked(*header, batch, &DecodeLimits::default())?;
    let mut builder = BatchBuilder::new(dialect, codec, level);
    builder.reserve(decoded.unpacked_bytes());
    for record in decoded.records() {
        builder.push_record(&record?);
    }
    drop(decoded);
    builder.set_producer(header.producer_id, header.producer_epoch, header.base_sequence);
    builder.build()
}
