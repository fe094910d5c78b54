//! Reads the batches of one segment in order, for compaction. Reads up to 1 MiB at a time, checked against the side
//! file. Only one shard of a node at a time has an outsized batch in memory. Owner shard.

use std::cell::OnceCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_protocol::{BatchError, BatchHeader};
use ouzel_runtime::sync::RemotePermit;

use crate::codecs::workspace::Workspace;
use crate::core::Core;
use crate::error::StorageError;
use crate::format::{is_blank, padding};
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
    pub(super) guard: OnceCell<RemotePermit>,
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
                Err(_) if padding::length(rest) > 0 => {
                    self.position += padding::length(rest) as u64;
                    continue;
                }
                // The padding at the end of a segment.
                Err(_) if is_blank(&rest[..BATCH_HEADER_BYTES]) => return Ok(None),
                Err(error) => return Err(self.open.corrupt(self.position, error)),
            };
            let total = header.total_bytes();
            if rest.len() < total {
                if total > self.core.config.codec_memory.large_bytes_max {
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

    /// Runs a job on the records of a batch. The job gets a workspace and the batch. Fails if the store stops.
    pub(super) async fn run<T, F>(
        &self,
        batch: &StoredBatch,
        job: impl Fn(Workspace, (BatchHeader, Bytes)) -> F,
    ) -> Result<T, StorageError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BatchError>> + Send + 'static,
    {
        let job = |workspace| job(workspace, (batch.header, batch.bytes.clone()));
        let mut running = pin!(self.core.codecs.run(&batch.header, job));
        let ended = poll_fn(|context| match self.core.lifecycle.is_stopping() {
            true => Poll::Ready(Err(StorageError::Closing)),
            false => running.as_mut().poll(context).map_err(|error| self.open.corrupt(batch.position, error)),
        });
        ended.await
    }

    /// Returns whether a batch needs the node's lock, and lacks it, to be replaced by one of `bytes`.
    pub(super) fn lacks_lock(&self, batch: &StoredBatch, bytes: usize) -> bool {
        bytes > self.core.config.codec_memory.large_bytes_max && batch.guard.get().is_none()
    }

    /// Puts the node's lock for outsized batches into `guard`, unless it is there. Fails if the store stops meanwhile.
    pub(super) async fn lock(&self, guard: &OnceCell<RemotePermit>) -> Result<(), StorageError> {
        if guard.get().is_none() {
            let taken = self.core.config.codec_memory.compaction.lock().await;
            guard.get_or_init(|| taken);
        }
        if self.core.lifecycle.is_stopping() { Err(StorageError::Closing) } else { Ok(()) }
    }
}
