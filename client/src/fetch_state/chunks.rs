//! The prefetched batches of a consumer: their way into the buffer, and out of it. Markers and aborted batches never
//! enter the buffer; they only move the position. Pure.

use std::sync::Arc;

use bytes::Bytes;
use ouzel_protocol::native::FetchResult;
use ouzel_protocol::{BatchFilter, IsolationLevel, Offset, PartitionIndex, batches, check_batch};

use super::{FetchState, Phase, Slot};
use crate::config::ConsumerConfig;
use crate::error::{Cause, ClientError};

/// One prefetched batch.
#[derive(Debug, Clone)]
pub(crate) struct Chunk {
    pub(crate) slot: Slot,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionIndex,
    /// The first wanted offset. Records below it are skipped.
    pub(crate) from: Offset,
    /// The position after the batch, and after the hidden batches that follow it.
    pub(crate) end: Offset,
    /// Empty if the chunk stands only for hidden batches.
    pub(crate) batch: Bytes,
}

impl FetchState {
    /// Buffers the batches of a result. Returns whether the partition has batches to read.
    pub(super) fn store(&mut self, slot: Slot, fetched: &FetchResult) -> Result<bool, ClientError> {
        let assigned = &mut self.slots[slot];
        assigned.end = Some(match self.config.isolation {
            IsolationLevel::ReadCommitted => fetched.last_stable,
            IsolationLevel::ReadUncommitted => fetched.high_watermark,
        });
        self.fetched_bytes += fetched.records.iter().map(|piece| piece.len() as u64).sum::<u64>();
        let was_empty = assigned.chunks.is_empty();
        let mut filter = BatchFilter::new(fetched.aborted.clone());
        for piece in &fetched.records {
            for batch in batches(piece) {
                let corrupt = |source| ClientError::Corrupt {
                    topic: assigned.topic.to_string(),
                    partition: assigned.partition,
                    offset: assigned.fetch_at,
                    source: Cause::new(source),
                };
                let (header, bytes) = batch.map_err(corrupt)?;
                let is_shown = filter.admits(&header);
                let end = header.end_offset();
                if end <= assigned.fetch_at {
                    continue;
                }
                if !is_shown {
                    // Nobody decodes this batch, and a damaged header must not hide records.
                    check_batch(bytes).map_err(corrupt)?;
                }
                let batch = if is_shown { piece.slice_ref(bytes) } else { Bytes::new() };
                assigned.buffered_bytes += batch.len();
                self.buffered_bytes += batch.len();
                match assigned.chunks.back_mut() {
                    Some(last) if !is_shown => last.end = end,
                    _ => assigned.chunks.push_back(Chunk {
                        slot,
                        topic: Arc::clone(&assigned.topic),
                        partition: assigned.partition,
                        from: assigned.fetch_at,
                        end,
                        batch,
                    }),
                }
                assigned.fetch_at = end;
            }
        }
        if was_empty && !assigned.chunks.is_empty() {
            self.readable.push_back(slot);
        }
        Ok(!self.slots[slot].chunks.is_empty())
    }

    /// Returns the next batch; partitions take turns. The flag says whether a full buffer now has capacity for another
    /// fetch.
    pub(crate) fn take_chunk(&mut self) -> Option<(Chunk, bool)> {
        let slot = self.readable.pop_front()?;
        let assigned = &mut self.slots[slot];
        let chunk = assigned.chunks.pop_front().expect("readable slots have chunks");
        let full = |slot_bytes: usize, all_bytes: usize, config: &ConsumerConfig| {
            slot_bytes >= config.partition_bytes_max as usize || all_bytes >= config.prefetch_bytes
        };
        let was_full = full(assigned.buffered_bytes, self.buffered_bytes, &self.config);
        assigned.buffered_bytes -= chunk.batch.len();
        self.buffered_bytes -= chunk.batch.len();
        let is_full = full(assigned.buffered_bytes, self.buffered_bytes, &self.config);
        if !assigned.chunks.is_empty() {
            self.readable.push_back(slot);
        }
        Some((chunk, was_full && !is_full))
    }

    /// Takes back the rest of the batch that [`Self::take_chunk`] has just returned, to be its partition's next one.
    pub(crate) fn put_back(&mut self, chunk: Chunk) {
        let assigned = &mut self.slots[chunk.slot];
        if assigned.chunks.is_empty() {
            self.readable.push_back(chunk.slot);
        }
        assigned.buffered_bytes += chunk.batch.len();
        self.buffered_bytes += chunk.batch.len();
        assigned.chunks.push_front(chunk);
    }

    /// Stops a partition because a batch is damaged. Drops the batches after it. The partition waits for a seek.
    pub(crate) fn damaged(&mut self, chunk: &Chunk, error: ClientError) {
        self.restart(chunk.slot, Phase::Stopped);
        self.slots[chunk.slot].fetch_at = chunk.from;
        self.errors.push_back(error);
    }
}
