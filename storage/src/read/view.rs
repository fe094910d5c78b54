//! A view of one whole segment: its file up to `written`, and memory from there on. Owner shard. Only for rare scans
//! (search by time); the fast read path is `read.rs`.

use std::rc::Rc;

use ouzel_protocol::Offset;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, parse_header};
use ouzel_runtime::pace;

use crate::core::Core;
use crate::error::StorageError;
use crate::format::padding;
use crate::segment::OpenSegment;
use crate::state::partition::{Segment, SharedPartition, Slices, align_up};

const WINDOW_BYTES: u64 = 1024 * 1024;

pub(crate) struct SegmentView {
    segment: Segment,
    /// The open file, if it has any bytes.
    open: Option<Rc<OpenSegment>>,
    /// Bytes in the file.
    valid: u64,
    /// The bytes after `valid`. The cache may evict them while a scan waits.
    unwritten: Slices,
}

impl SegmentView {
    /// Opens a view of the segment as it is now.
    pub(crate) async fn open(
        core: &Rc<Core>,
        handle: &SharedPartition,
        segment: &Segment,
    ) -> Result<Self, StorageError> {
        let (id, valid, unwritten) = {
            let partition = handle.borrow();
            let valid = partition.written.clamp(segment.start, align_up(segment.end)) - segment.start;
            let from = segment.start + valid;
            let unwritten = if from < segment.end { partition.tail.slices(from, segment.end) } else { Slices::new() };
            (segment.id(partition.id), valid, unwritten)
        };
        let open = if valid > 0 { Some(core.open_segment(id).await?) } else { None };
        Ok(Self { segment: segment.clone(), open, valid, unwritten })
    }

    /// Returns the position from which a scan towards `offset` can start: a batch at or below it.
    pub(crate) fn floor_by_offset(&self, offset: Offset) -> u64 {
        self.floor(|open| open.index.borrow().floor_by_offset(offset).map(|slot| slot.position))
    }

    /// Returns the position from which a scan can start to find the first batch that reaches `timestamp`.
    pub(crate) fn floor_by_timestamp(&self, timestamp: i64) -> u64 {
        self.floor(|open| open.index.borrow().floor_by_timestamp(timestamp).map(|slot| slot.position))
    }

    /// Returns the offset of the batch at [`floor_by_timestamp`](Self::floor_by_timestamp).
    pub(crate) fn floor_offset(&self, timestamp: i64) -> Offset {
        let slot = self.open.as_ref().and_then(|open| open.index.borrow().floor_by_timestamp(timestamp));
        slot.map_or(self.segment.base, |slot| slot.offset)
    }

    fn floor(&self, find: impl Fn(&OpenSegment) -> Option<u64>) -> u64 {
        self.open.as_deref().and_then(find).unwrap_or(0)
    }

    /// Returns a copy of the stored bytes `from..to` (positions in the segment).
    pub(crate) async fn bytes(&self, from: u64, to: u64) -> Result<Vec<u8>, StorageError> {
        let mut bytes = Vec::with_capacity((to - from) as usize);
        let mut at = from;
        // One read of a large batch would double its memory.
        while let Some(open) = &self.open
            && at < self.valid.min(to)
        {
            let end = to.min(self.valid).min(at + WINDOW_BYTES);
            let (buf, start, _) = open.read(at, end).await?;
            bytes.extend_from_slice(&buf[(at - start) as usize..(end - start) as usize]);
            at = end;
        }
        let mut start = self.valid;
        for slice in &self.unwritten {
            let end = start + slice.len() as u64;
            let within = |position: u64| (position.clamp(start, end) - start) as usize;
            for piece in slice[within(from)..within(to)].chunks(WINDOW_BYTES as usize) {
                bytes.extend_from_slice(piece);
                pace().await;
            }
            start = end;
        }
        Ok(bytes)
    }

    /// Calls `visit` for each batch from byte `position` on, until it returns false or the segment's data ends.
    pub(crate) async fn walk(
        &self,
        mut position: u64,
        mut visit: impl FnMut(u64, &BatchHeader) -> bool,
    ) -> Result<(), StorageError> {
        let data_end = self.segment.end - self.segment.start;
        let header_bytes = BATCH_HEADER_BYTES as u64;
        while position + header_bytes <= data_end {
            pace().await;
            let window_at = position;
            let window = self.bytes(position, (position + WINDOW_BYTES).min(data_end)).await?;
            while let Some(rest) = window.get((position - window_at) as usize..) {
                if rest.len() < BATCH_HEADER_BYTES
                    && position + header_bytes <= data_end
                    && !window.is_empty()
                    && position > window_at
                {
                    break;
                }
                if let length @ 1.. = padding::length(rest) {
                    position += length as u64;
                    continue;
                }
                // The zeros are the padding of a rolled segment.
                let Ok(header) = parse_header(rest) else { return Ok(()) };
                if !visit(position, &header) {
                    return Ok(());
                }
                position += header.total_bytes() as u64;
            }
        }
        Ok(())
    }
}
