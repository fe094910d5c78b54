//! Conversion of native batches for Kafka's clients: the same records in Kafka's dialect, at the same offsets. Batches
//! that already have this dialect are sent as they are, and only their headers are read. Owns nothing. Lives on the
//! connection's shard.
//!
//! Placeholder batches are left out, so clients see gaps as after a compaction. Some clients cannot pass two batches
//! without records. Only if there are no records at all, the last placeholder batch moves the client on.

use bytes::Bytes;
use ouzel_protocol::batch::{Magic, attributes};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::records::{BatchRewriter, DecodeLimits, DecodedBatch};
use ouzel_protocol::{BatchError, BatchHeader};
use ouzel_runtime::Shard;

use crate::batch_walk::Walk;

/// Returns whether any batch has the native dialect, or is a placeholder.
pub(super) fn is_needed(pieces: &[impl AsRef<[u8]>]) -> bool {
    let mut walk = Walk::new(pieces);
    while let Some(header) = walk.header() {
        if header.magic != Magic::Kafka2 || header.is_placeholder() {
            return true;
        }
        walk.advance(header.total_bytes());
    }
    false
}

/// Converts records for a client of the Kafka protocol. Lets other tasks run after each conversion.
pub(super) async fn for_kafka(shard: &Shard, pieces: Vec<Bytes>) -> Result<Vec<Bytes>, BatchError> {
    if !is_needed(&pieces) {
        return Ok(pieces);
    }
    let mut out = Vec::new();
    let mut last_placeholder = None;
    let mut walk = Walk::new(&pieces);
    while let Some(header) = walk.header() {
        let Some(batch) = walk.peek(header.total_bytes()) else { break };
        if header.is_placeholder() {
            last_placeholder = Some(batch);
        } else if header.magic == Magic::Kafka2 {
            out.push(batch);
        } else {
            out.extend(converted(&header, &batch)?.map(Bytes::from));
            shard.yield_now().await;
        }
        walk.advance(header.total_bytes());
    }
    Ok(if out.is_empty() { last_placeholder.into_iter().collect() } else { out })
}

/// Rewrites a native batch. Consumers need its producer and its attributes to skip aborted records, and to tell the
/// kind of its timestamps.
fn converted(header: &BatchHeader, batch: &[u8]) -> Result<Option<Vec<u8>>, BatchError> {
    let decoded = DecodedBatch::decode(batch, &DecodeLimits::default())?;
    let dropped = if Mutation::ConversionDropsTransaction.is_active() { attributes::TRANSACTIONAL } else { 0 };
    let mut rewriter = BatchRewriter::new(&BatchHeader { attributes: header.attributes & !dropped, ..*header }, None)?;
    for record in decoded.records() {
        rewriter.push(&record?);
    }
    rewriter.build()
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::batch::{BATCH_HEADER_BYTES, batch_crc, check_batch, parse_header};
    use ouzel_protocol::records::{BatchBuilder, Dialect};
    use ouzel_protocol::{Codec, LeaderEpoch, Offset};

    use super::*;

    /// Returns a batch as the log has it.
    fn stored(dialect: Dialect, flags: u16) -> (BatchHeader, Vec<u8>) {
        let mut builder = BatchBuilder::new(dialect, Codec::None, None);
        builder.set_producer(7, 2, 40);
        (0..3).for_each(|_| builder.push(1_000, Some(b"key"), Some(b"value"), &[("name", None)]));
        let mut batch = builder.build().expect("it is small");
        let mut header = parse_header(&batch).expect("it is a batch");
        header.base_offset = Offset(100);
        header.leader_epoch = LeaderEpoch(5);
        header.attributes |= flags;
        batch[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        header.crc = batch_crc(&batch);
        batch[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        (check_batch(&batch).expect("it is whole"), batch)
    }

    #[test]
    fn a_converted_batch_equals_that_of_a_kafka_producer() {
        for flags in [0, attributes::LOG_APPEND_TIME, attributes::TRANSACTIONAL] {
            let (header, native) = stored(Dialect::Native, flags);
            assert_eq!(converted(&header, &native), Ok(Some(stored(Dialect::Kafka2, flags).1)), "{flags:#x}");
        }
    }
}
