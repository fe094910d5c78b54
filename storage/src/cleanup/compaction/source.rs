//! Reads the batches of one segment in order, for compaction. Reads up to 1 MiB at a time, checked against the side
//! file. Only one shard of a node at a time has an outsized batch in memory. Owner shard.

use std::cell::OnceCell;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::records::{DecodeLimits, DecodedBatch};
use ouzel_protocol::{BatchError, BatchHeader};
use ouzel_runtime::sync::RemotePermit;

use crate::core::Core;
use crate::error::StorageError;
use crate::format::{filler, is_blank};
use crate::segment::OpenSegment;

/// Size of a read while nobody appends.
const WINDOW_BYTES: usize = 1024 * 1024;

/// A stored batch.
pub(super) struct StoredBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// Position of the batch's first byte in the segment.
    position: u64,
    /// Set once the batch is known to be outsized. It is the last field, so the bytes are freed before it.
    guard: OnceCell<RemotePermit>,
}

/// Reads a segment whose records are all in its file.
pub(super) struct BatchReader {
    core: Rc<Core>,
    open: Rc<OpenSegment>,
    position: u64,
    /// Size of the segment.
    end: u64,
    window: Bytes,
    /// Position of the window in the segment.
    window_at: u64,
}

impl BatchReader {
    pub(super) fn new(core: Rc<Core>, open: Rc<OpenSegment>, bytes: u64) -> Self {
        Self { core, open, position: 0, end: bytes, window: Bytes::new(), window_at: 0 }
    }

    /// Returns the next batch; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<StoredBatch>, StorageError> {
        let mut wanted = BATCH_HEADER_BYTES;
        let guard = OnceCell::new();
        while self.position + wanted as u64 <= self.end {
            let at = (self.position - self.window_at) as usize;
            let rest = self.window.get(at..).unwrap_or(&[]);
            if rest.len() < wanted {
                self.fill(wanted as u64).await?;
                continue;
            }
            let header = match parse_header(rest) {
                Ok(header) => header,
                Err(_) if filler::length(rest) > 0 => {
                    self.position += filler::length(rest) as u64;
                    continue;
                }
                // The padding at the end of a segment.
                Err(_) if is_blank(&rest[..BATCH_HEADER_BYTES]) => return Ok(None),
                Err(error) => return Err(self.open.corrupt(self.position, error)),
            };
            let total = header.total_bytes();
            if rest.len() < total {
                if total > self.core.config.outsized.free_bytes_max {
                    self.lock(&guard).await?;
                }
                wanted = total;
                continue;
            }
            let bytes = self.window.slice(at..at + total);
            let position = self.position;
            self.position += total as u64;
            if guard.get().is_some() {
                (self.window, self.window_at) = (Bytes::new(), self.position);
            }
            return Ok(Some(StoredBatch { header, bytes, position, guard }));
        }
        if wanted > BATCH_HEADER_BYTES {
            return Err(self.open.corrupt(self.position, "a batch is longer than its segment"));
        }
        Ok(None)
    }

    async fn fill(&mut self, wanted: u64) -> Result<(), StorageError> {
        let turn = self.core.background.turn().await;
        let to = (self.position + wanted.max(turn.bytes(WINDOW_BYTES) as u64)).min(self.end);
        let read = self.open.read(self.position, to).await;
        let (buf, start, bytes) = read.inspect_err(|error| self.core.note_failed_read(self.open.id, error))?;
        self.core.background.spend(bytes as u64);
        (self.window, self.window_at) = (Bytes::from(buf).slice(..bytes), start);
        Ok(())
    }

    /// Decodes the records of a batch. If they are outsized, waits for the node's lock, which the batch then holds.
    pub(super) async fn decode<'b>(&self, batch: &'b StoredBatch) -> Result<DecodedBatch<'b>, StorageError> {
        let decode = |limits| DecodedBatch::decode_checked(batch.header, &batch.bytes, &limits);
        let bytes_max = self.core.config.outsized.free_bytes_max;
        if let Ok(decoded) = decode(DecodeLimits { bytes_max, ..DecodeLimits::default() }) {
            return Ok(decoded);
        }
        self.lock(&batch.guard).await?;
        decode(DecodeLimits::default()).map_err(|error| self.damaged(batch, &error))
    }

    /// Puts the node's lock for outsized batches into `guard`, unless it is there. Fails if the store stops meanwhile.
    async fn lock(&self, guard: &OnceCell<RemotePermit>) -> Result<(), StorageError> {
        if guard.get().is_none() {
            let taken = self.core.config.outsized.compaction.lock().await;
            guard.get_or_init(|| taken);
        }
        if self.core.lifecycle.is_stopping() { Err(StorageError::Closing) } else { Ok(()) }
    }

    /// Returns the error for a batch whose records cannot be read.
    pub(super) fn damaged(&self, batch: &StoredBatch, error: &BatchError) -> StorageError {
        self.open.corrupt(batch.position, error)
    }
}
