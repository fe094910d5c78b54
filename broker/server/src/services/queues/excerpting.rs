//! Serves small deliveries from excerpts of large batches, on the partition's owner. Without an excerpt, every such
//! delivery would have to read and unpack the whole batch again.

use bytes::Bytes;
use ouzel_protocol::batch::check_batch;
use ouzel_protocol::records::BatchRewriter;
use ouzel_protocol::{BatchError, BatchFilter, BatchHeader, ErrorCode, IsolationLevel, Offset};
use ouzel_storage::Workspace;

use super::Queues;
use super::batches::content_bytes;
use super::excerpts::{Excerpt, ExcerptSource};
use super::share_partitions::LedShare;
use crate::requests::batch_walk::Walk;
use crate::requests::error_map;
use crate::requests::partition_requests::ReadOutcome;

/// The size up to which a batch with few records is as cheap to read as an excerpt would be.
const SMALL_BATCH_BYTES_MAX: usize = 16 * 1024;
/// An excerpt is only worth keeping if it has enough records for this many deliveries.
const DELIVERY_COUNT_MIN: u32 = 2;

/// Returns whether an excerpt can serve deliveries of this many records, in a response with this much room.
pub(super) fn suits(record_count: u32, room_bytes: usize) -> bool {
    record_count <= Excerpt::RECORD_COUNT_MAX / DELIVERY_COUNT_MIN && room_bytes >= 2 * Excerpt::BYTES_MAX
}

impl Queues {
    /// Returns the cached excerpt that contains the offset `from`, or else the result of `read_log`. If that offset is
    /// in the middle of a large batch, makes an excerpt that can serve several deliveries of `record_count` records.
    pub(super) async fn read_excerpt(
        &self,
        share: &LedShare,
        isolation: IsolationLevel,
        from: Offset,
        record_count: u32,
        read_log: impl Future<Output = Result<ReadOutcome, ErrorCode>>,
    ) -> Result<ReadOutcome, ErrorCode> {
        let state = &self.state;
        let id = share.partition.partition_id;
        let (ticket, start_offset) =
            share.view(|machine| (machine.ticket(), machine.start_offset())).ok_or(ErrorCode::NotLeader)?;
        let rewrite_count = state.store.rewrite_count(id).map_err(|error| error_map::of_storage(&error))?;
        let source = ExcerptSource { id, ticket, rewrite_count, isolation };

        if let Some(known) = self.excerpts.find(source, from) {
            let Some(batch) = known.batch else { return read_log.await };
            return Ok(ReadOutcome { records: vec![batch], ..ReadOutcome::refused(ErrorCode::None) });
        }

        let read = read_log.await?;
        let Some((header, whole)) = partly_delivered_large_batch(&read, from).await else { return Ok(read) };
        // A batch that cannot be unpacked is sent whole, and the client reports the error.
        let made = state
            .codecs()
            .run(&header, |workspace| build_excerpt(workspace, whole.clone(), from))
            .await
            .unwrap_or_default();
        let (made_header, batch) =
            made.filter(|(made, _)| made.record_count >= DELIVERY_COUNT_MIN * record_count).unzip();

        let offsets = from..made_header.unwrap_or(header).end_offset();
        self.excerpts.insert(Excerpt { source, offsets, batch: batch.clone() }, start_offset);
        Ok(ReadOutcome { records: batch.map_or(read.records, |batch| vec![batch]), ..read })
    }
}

/// Returns the first batch of a read, if it is large, begins before the offset `from`, and is not aborted.
async fn partly_delivered_large_batch(read: &ReadOutcome, from: Offset) -> Option<(BatchHeader, Bytes)> {
    let walk = Walk::new(&read.records);
    let header = walk.header()?;
    let is_large = header.total_bytes() > SMALL_BATCH_BYTES_MAX || header.record_count > Excerpt::RECORD_COUNT_MAX;
    if !is_large || header.base_offset >= from || !BatchFilter::new(read.aborted.clone()).admits(&header) {
        return None;
    }
    Some((header, walk.peek(header.total_bytes()).await?))
}

/// Builds a batch with the first records from the offset `from` on. Its offset range ends with its last record, because
/// any offsets after that would look as if compaction had removed them.
async fn build_excerpt(
    mut workspace: Workspace,
    batch: Bytes,
    from: Offset,
) -> Result<Option<(BatchHeader, Bytes)>, BatchError> {
    let header = check_batch(&batch)?;
    let unpacked = workspace.unpack(&header, &batch).await?;
    let decoded = unpacked.decode()?;
    let mut records = Vec::new();
    let mut bytes = 0;
    for record in decoded.records() {
        let record = record?;
        workspace.admit(&record).await?;
        if record.offset < from {
            continue;
        }

        bytes += content_bytes(&record);
        if bytes > Excerpt::BYTES_MAX || records.len() == Excerpt::RECORD_COUNT_MAX as usize {
            break;
        }
        records.push(record);
    }

    let Some(last) = records.last() else { return Ok(None) };
    let last_offset_delta = (last.offset.0 - from.0) as u32;
    let mut rewriter = BatchRewriter::new(&BatchHeader { base_offset: from, last_offset_delta, ..header }, None);
    for record in &records {
        rewriter.push(record);
    }
    Ok(rewriter.build().map(|(header, bytes)| (header, bytes.into_boxed_slice().into())))
}
