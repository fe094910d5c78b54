//! The pieces in which a partition's bytes reach its segment files: write-backs of durable blocks, and direct writes
//! that precede their commit. Does no I/O. Lives on the owner shard.

use std::ops::Range;

use ouzel_protocol::Offset;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, parse_header};
use ouzel_runtime::Instant;

use super::{BatchRef, Partition, Slices, align_down, align_up};
use crate::config::StoreConfig;
use crate::format::direct_write::DirectWriteRef;
use crate::format::replicated_direct_write::BatchLocation;

/// A block-aligned piece of the log on its way into a segment file.
#[derive(Debug)]
pub(crate) struct WriteBackPiece {
    pub(crate) segment_base: Offset,
    /// Byte position in the segment.
    pub(crate) position: u64,
    /// The bytes of the piece, chunk by chunk. Each part consists of whole blocks. `None` if a direct write has written
    /// them.
    pub(crate) parts: Option<Slices>,
    /// Checksum of each block of the piece.
    pub(crate) checksums: Vec<u32>,
    /// Batches that start in the piece, for the index.
    pub(crate) batches: Vec<BatchRef>,
    /// Log position after the piece.
    pub(crate) end: u64,
    /// Set if the piece completes a sealed segment.
    pub(crate) is_last: bool,
}

impl Partition {
    /// Returns the next durable whole blocks after `written`, all in one segment, or `None` if there are none. They are
    /// limited to `bytes_max`, unless a direct write has already stored them. Doesn't advance `written`.
    pub(crate) fn next_write_back(&self, bytes_max: usize) -> Option<WriteBackPiece> {
        let segment = self.segments.iter().find(|segment| align_up(segment.end) > self.written)?;
        let segment_limit = align_up(segment.end);
        let sealed = segment.base != self.segments.back().expect("not empty").base;
        let limit = if sealed && self.durable >= segment.end && self.appended >= segment_limit {
            segment_limit
        } else {
            align_down(self.durable).min(segment_limit)
        };
        let (needs_write, wish) = match self.direct_writes.front() {
            Some(direct) if direct.start <= self.written => (false, direct.end),
            later => (true, later.map_or(u64::MAX, |direct| direct.start).min(self.written + bytes_max as u64)),
        };
        let end = align_down(limit.min(wish));
        (end > self.written).then(|| WriteBackPiece {
            segment_base: segment.base,
            position: self.written - segment.start,
            parts: needs_write.then(|| self.tail.slices(self.written, end)),
            checksums: self.checksums.of(self.written, end),
            batches: self.tail.batches_in(self.written..end).copied().collect(),
            end,
            is_last: sealed && end == segment_limit,
        })
    }

    /// Returns the location of a batch of `bytes` that is appended after `before` more bytes; `None` if it would not be
    /// in the active segment.
    pub(crate) fn location_after(&self, before: u64, bytes: usize, config: &StoreConfig) -> Option<BatchLocation> {
        let active = self.segments.back().filter(|active| active.generation == 0)?;
        let position = self.appended - active.start + before;
        let location = BatchLocation { partition: self.id, segment_base: active.base, position, bytes };
        (position == 0 || location.end() <= self.segment_bytes(config)).then_some(location)
    }

    /// Notes that the segment file has the inner blocks of the batch that ends at log position `end`. The block before
    /// them counts too, if it was written with the bytes that the partition has there. Replay decides in the same way.
    pub(crate) fn note_replicated_write(
        &mut self,
        location: BatchLocation,
        shared_checksum: Option<u32>,
        end: u64,
        now: Instant,
    ) {
        let start = end - location.bytes as u64;
        let has_shared =
            shared_checksum.is_some_and(|written| self.checksums.of(align_down(start), align_up(start)) == [written]);
        let from = if has_shared { align_down(start) } else { align_up(start) };
        self.note_written_ahead(from..align_down(end), now);
    }

    /// Notes that a direct write has stored the blocks that the batches at log positions `direct` complete, so that
    /// write-back doesn't write them again. Returns the reference that replaces those batches in the journal.
    pub(crate) fn note_direct_write(&mut self, direct: Range<u64>, now: Instant) -> DirectWriteRef {
        assert!(direct.start >= self.durable, "a direct write precedes its commit");
        let from = align_down(direct.start);
        let to = align_down(direct.end);
        self.note_written_ahead(from..to, now);
        let header = |batch: &BatchRef| {
            let mut bytes = [0; BATCH_HEADER_BYTES];
            self.tail.copy_to(batch.position, &mut bytes);
            parse_header(&bytes).expect("an appended batch")
        };
        let mut remainder = vec![0; (direct.end - to) as usize];
        self.tail.copy_to(to, &mut remainder);
        let checksums = self.checksums.of(from, to);
        DirectWriteRef { batches: self.tail.batches_in(direct).map(header).collect(), checksums, remainder }
    }

    /// Notes that the segment file has a range of blocks, so that no write-back writes them.
    fn note_written_ahead(&mut self, blocks: Range<u64>, now: Instant) {
        let at = self.direct_writes.partition_point(|other| other.start < blocks.start);
        match self.direct_writes.range_mut(..at).next_back() {
            Some(before) if before.end == blocks.start => before.end = blocks.end,
            _ => self.direct_writes.insert(at, blocks),
        }
        self.direct_write_at = Some(now);
    }
}
