//! Converts native batches to Kafka's dialect for Kafka consumers, keeping the same records at the same offsets.
//! Batches that are already in Kafka's dialect are sent unchanged, and only their headers are read.
//!
//! Placeholder batches are dropped, because some clients get stuck on two batches without records. The client just sees
//! a gap in the offsets, as it would after compaction. If that leaves no records at all, the last placeholder is kept
//! so that the client still advances.

use bytes::Bytes;
use ouzel_protocol::batch::{Magic, attributes, check_batch};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::records::BatchRewriter;
use ouzel_protocol::{BatchError, BatchHeader};
use ouzel_runtime::Instant;
use ouzel_storage::Workspace;

use crate::limits::READ_TIME_MAX;
use crate::requests::batch_walk::Walk;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::state::ShardState;

/// Bytes by which the converted batches of a response may exceed twice their stored size, without a loan from the node.
const GROWTH_BYTES_MAX: usize = 256 * 1024;
/// Bytes by which they may exceed their stored size, which is all that the response's permit covers, before the rest is
/// left for the next response.
const UNCOVERED_BYTES_MAX: usize = 2 * 1024 * 1024;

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

/// The conversions of one response. If they take too long or too much memory, the client's next fetch gets the rest.
#[derive(Default)]
pub(super) struct Conversion {
    /// Set by the first conversion.
    deadline: Option<Instant>,
    growth_bytes: usize,
    uncovered_bytes: usize,
    /// Whether a batch was left for the next fetch.
    pub(super) has_left_out: bool,
}

impl Conversion {
    /// Converts the records of one partition, or the first of them.
    pub(super) async fn for_kafka(&mut self, state: &ShardState, pieces: Vec<Bytes>) -> Result<Vec<Bytes>, BatchError> {
        let mut out = Vec::new();
        let mut last_placeholder = None;
        let mut walk = Walk::new(&pieces);
        while let Some(header) = walk.header() {
            let Some(batch) = walk.peek(header.total_bytes()).await else { break };
            if header.is_placeholder() {
                last_placeholder = Some(batch);
            } else if header.magic == Magic::Kafka2 {
                out.push(batch);
            } else if !self.convert(state, (&header, &batch), &mut out).await? {
                self.has_left_out = true;
                break;
            }
            walk.advance(header.total_bytes());
        }
        Ok(if out.is_empty() { last_placeholder.into_iter().collect() } else { out })
    }

    /// Appends a native batch to `out` in Kafka's dialect. Returns false if the batch is left for a later response.
    async fn convert(
        &mut self,
        state: &ShardState,
        (header, batch): (&BatchHeader, &Bytes),
        out: &mut Vec<Bytes>,
    ) -> Result<bool, BatchError> {
        let is_first = self.deadline.is_none();
        let now = state.shard.now();
        let is_late = now > *self.deadline.get_or_insert(now + READ_TIME_MAX);
        if is_late || self.growth_bytes > GROWTH_BYTES_MAX || self.uncovered_bytes > UNCOVERED_BYTES_MAX {
            return Ok(false);
        }

        let run = || state.codecs().run(header, |workspace| converted(workspace, batch.clone()));
        let Some(made) = run().await? else { return Ok(true) };
        let bytes = made.len();
        self.growth_bytes += bytes.saturating_sub(2 * batch.len());
        self.uncovered_bytes += bytes.saturating_sub(batch.len());
        if self.growth_bytes <= GROWTH_BYTES_MAX {
            out.push(made);
            return Ok(true);
        }

        // The fetch waits for the memory without the new batch.
        drop(made);
        let loan = if is_first { LargeReadPermit::of(state, bytes).await } else { None };
        let Some(loan) = loan else { return Ok(false) };
        out.extend(loan.attach(run().await?.into_iter().collect()));
        Ok(true)
    }
}

async fn converted(mut workspace: Workspace, batch: Bytes) -> Result<Option<Bytes>, BatchError> {
    let header = check_batch(&batch)?;
    let codec = header.codec()?;
    let unpacked = workspace.unpack(&header, &batch).await?;
    workspace.rewrite(unpacked, rewriter(&header), codec, |_| true).await
}

/// Returns the rewriter for a native batch. Consumers need its producer and its attributes to skip aborted records, and
/// to tell the kind of its timestamps.
fn rewriter(header: &BatchHeader) -> BatchRewriter {
    let dropped = if Mutation::ConversionDropsTransaction.is_active() { attributes::TRANSACTIONAL } else { 0 };
    BatchRewriter::new(&BatchHeader { attributes: header.attributes & !dropped, ..*header }, None)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::batch::{BATCH_HEADER_BYTES, batch_crc, parse_header};
    use ouzel_protocol::records::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect};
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
            let decoded = DecodedBatch::decode(&native, &DecodeLimits::default()).expect("it is whole");
            let mut rewriter = rewriter(&header);
            decoded.records().for_each(|record| rewriter.push(&record.expect("it is a record")));
            assert_eq!(rewriter.build(), Some(stored(Dialect::Kafka2, flags)), "{flags:#x}");
        }
    }
}
