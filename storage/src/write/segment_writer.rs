//! The segment that a compaction or a repair writes. It is not in the table of open segments, so nobody else reads or
//! syncs it before it is part of the log. Owner shard.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::{BatchHeader, Offset};
use ouzel_runtime::TailChunk;

use crate::config::{BLOCK, SEGMENT_WRITE_BYTES_MAX};
use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::segment::{Growth, OpenSegment};
use crate::state::block_checksums;
use crate::state::partition::{BatchRef, Slices, align_up};

/// Size of a write while producers are active. It is small because the next commit's fsync flushes these bytes too.
const BESIDE_APPENDS_BYTES: usize = 64 * 1024;

/// A buffered writer for the new segment of a compaction or a repair.
pub(crate) struct SegmentWriter {
    core: Rc<Core>,
    segment: OpenSegment,
    /// Bytes that the whole compaction or repair has to rewrite. With a large backlog, we don't wait for gaps.
    backlog_bytes: u64,
    /// Bytes in the file.
    written: u64,
    /// Bytes that are not in the file yet.
    chunk: TailChunk,
    /// Batches that start in the chunk.
    batches: Vec<BatchRef>,
    end_offset: Offset,
    max_timestamp: i64,
}

/// The size, end offset and newest timestamp of a finished segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WrittenSegment {
    pub(crate) bytes: u64,
    pub(crate) end_offset: Offset,
    pub(crate) max_timestamp: i64,
}

impl SegmentWriter {
    pub(crate) fn new(core: Rc<Core>, segment: OpenSegment, backlog_bytes: u64) -> Self {
        let end_offset = segment.id.base;
        Self {
            core,
            segment,
            backlog_bytes,
            written: 0,
            chunk: TailChunk::with_capacity(SEGMENT_WRITE_BYTES_MAX),
            batches: Vec::new(),
            end_offset,
            max_timestamp: i64::MIN,
        }
    }

    /// Buffers a batch, and writes the buffer to the file whenever it fills up. `bytes` includes the header.
    pub(crate) async fn push(&mut self, header: &BatchHeader, mut bytes: &[u8]) -> Result<(), StorageError> {
        self.batches.push(BatchRef::of(header, self.bytes()));
        self.end_offset = header.end_offset();
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(self.chunk.remaining().min(bytes.len()));
            self.chunk.append(now);
            bytes = later;
            if self.chunk.remaining() == 0 {
                self.write_chunk().await?;
            }
        }
        Ok(())
    }

    /// Returns the segment's size so far, including buffered bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.written + self.chunk.len() as u64
    }

    /// Waits for a background turn, appends the buffered chunk to the file without syncing it, and records its
    /// checksums and batches. The next chunk is smaller if producers are active.
    async fn write_chunk(&mut self) -> Result<(), StorageError> {
        if self.core.background.has_recent_appends() {
            // The caller has usually just read these batches from an old segment. That read and this write don't both
            // fit into one gap between commits, so wait for the next gap.
            self.core.background.pause(Duration::ZERO, self.backlog_bytes).await;
        }
        let turn = self.core.background.turn().await;
        let next = TailChunk::with_capacity(if turn.is_beside_appends() {
            BESIDE_APPENDS_BYTES
        } else {
            SEGMENT_WRITE_BYTES_MAX
        });
        let chunk = std::mem::replace(&mut self.chunk, next);

        let piece = chunk.slice(0..chunk.len());
        let checksums = block_checksums::of_bytes(&piece);
        let parts: Slices = [piece].into_iter().collect();
        self.segment.write_blocks(self.written, parts, Growth::Preallocate).await?;
        // The batches' positions already count from the segment's first byte, so its start is 0.
        self.segment.note_blocks(self.written, &checksums, 0, &self.batches);

        self.core.background.spend(chunk.len() as u64);
        self.written += chunk.len() as u64;
        self.batches.clear();
        Ok(())
    }

    /// Pads the last block with zeros, writes it, trims the file's preallocated space, and syncs the segment, but not
    /// its directory. The returned size excludes the zeros.
    pub(crate) async fn finish(mut self) -> Result<WrittenSegment, StorageError> {
        let bytes = self.bytes();
        if !self.chunk.is_empty() {
            self.chunk.append(&[0; BLOCK][..(align_up(bytes) - bytes) as usize]);
            self.write_chunk().await?;
        }
        // The file has grown in steps.
        self.segment.data.truncate(self.written).await.during("trim segment", &self.segment.path)?;
        self.segment.sync().await?;
        Ok(WrittenSegment { bytes, end_offset: self.end_offset, max_timestamp: self.max_timestamp })
    }
}
