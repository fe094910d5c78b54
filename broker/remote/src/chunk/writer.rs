//! Builds a chunk from the reads of a log. The work of each call is in proportion to the bytes that it gets, so a shard
//! can yield between two reads.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ouzel_broker_core::{ChunkEntry, ChunkId};
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::{
    AbortedRange, BatchFilter, BatchHeader, LeaderEpoch, Offset, Outcome, PartitionId, ProducerId, batches,
};

use super::block::{BLOCK_BYTES_MAX, BlockEntry};
use super::footer::{self, ABORTED_COUNT_MAX, BLOCK_COUNT_MAX};
use super::manifest::{Manifest, Span};

/// Largest size of the batches of a chunk, unless it has only one.
pub const CHUNK_BYTES_MAX: usize = 16 * BLOCK_BYTES_MAX;
/// Blocks of a full chunk, however small it is.
const BLOCK_COUNT_MIN: usize = 4;
/// A page has one span for this many bytes of a full chunk, so that small chunks have small footers.
const CHUNK_BYTES_PER_SPAN: usize = 16 * 1024;
const PAGE_SPAN_COUNT_MIN: usize = 4;
const PAGE_SPAN_COUNT_MAX: usize = 128;

// Any two blocks in a row are larger than a full one.
const _: () = assert!(2 * CHUNK_BYTES_MAX / BLOCK_BYTES_MAX < BLOCK_COUNT_MAX);

/// A chunk that takes further batches.
#[derive(Debug)]
pub struct ChunkWriter {
    partition: PartitionId,
    base: Offset,
    end: Offset,
    batches: BytesMut,
    bytes_max: usize,
    aborted_count: usize,
    last_epoch: LeaderEpoch,
    is_full: bool,
    blocks: Vec<BlockEntry>,
    open: OpenBlock,
}

/// A chunk that is ready for its upload.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// Its description.
    pub entry: ChunkEntry,
    /// The bytes of the object: the batches, and then the footer.
    pub parts: [Bytes; 2],
    /// The chunks up to this one, for the footer of the next.
    pub manifest: Manifest,
}

#[derive(Debug, Default)]
struct OpenBlock {
    bytes: usize,
    max_timestamp: Option<i64>,
    aborted: Vec<(AbortedRange, Offset)>,
    /// The index in `aborted` of each transaction whose marker has not come.
    unmarked: BTreeMap<ProducerId, usize>,
}

impl ChunkWriter {
    /// Begins a chunk at the offset `base`, for up to `bytes_max` of batches or [`CHUNK_BYTES_MAX`].
    pub fn new(partition: PartitionId, base: Offset, bytes_max: usize) -> Self {
        Self {
            partition,
            base,
            end: base,
            batches: BytesMut::new(),
            bytes_max: bytes_max.min(CHUNK_BYTES_MAX),
            aborted_count: 0,
            last_epoch: LeaderEpoch(0),
            is_full: false,
            blocks: Vec::new(),
            open: OpenBlock::default(),
        }
    }

    /// Makes a new chunk use the memory of `buffer`, which becomes the first of its [parts](Chunk::parts).
    #[must_use]
    pub fn with_buffer(self, buffer: BytesMut) -> Self {
        assert!(self.batches.is_empty() && buffer.is_empty());
        Self { batches: buffer, ..self }
    }

    /// Returns the offset at which the next read continues.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Returns the size of the batches so far.
    pub fn bytes(&self) -> usize {
        self.batches.len()
    }

    /// Returns whether the chunk takes no further batch.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Copies the batches that fit. The first batch of a chunk always fits. `read` has all batches from [`Self::end`]
    /// up to `end`, and `aborted` has the aborted transactions of these offsets.
    ///
    /// # Panics
    /// The batches do not continue the chunk.
    pub fn push(&mut self, read: &[u8], end: Offset, aborted: Vec<AbortedRange>) {
        let mut filter = BatchFilter::new(aborted);
        for batch in batches(read) {
            let (header, batch) = batch.expect("the store has checked its batches");
            let is_hidden = !filter.admits(&header);
            // Some clients expect an aborted transaction for each marker, also if they got none of its batches.
            let is_aborted = header.marker().map_or(is_hidden, |marker| marker.outcome == Outcome::Abort);
            self.append(&header, batch, is_aborted);
        }

        // Compaction has removed the rest. With a placeholder batch, a read of any offset finds a batch in its block.
        while self.end < end && !self.is_full {
            let header = BatchHeader::placeholder(self.end, end, self.last_epoch);
            self.append(&header, &header.to_bytes(), false);
        }
    }

    /// Adds the footer. `earlier` has the chunks before this one, if the tier has any.
    ///
    /// # Panics
    /// The chunk is empty, or does not follow `earlier`.
    pub fn finish(mut self, id: ChunkId, now_ms: i64, mut earlier: Manifest) -> Chunk {
        let before = earlier.spans.last().map(|span| span.last);
        assert!(self.base < self.end && before.is_none_or(|before| before.end == self.base));

        self.close_block();
        earlier.fold((self.bytes_max / CHUNK_BYTES_PER_SPAN).clamp(PAGE_SPAN_COUNT_MIN, PAGE_SPAN_COUNT_MAX));
        let footer = footer::encode(self.partition, id, &self.blocks, &earlier);
        let entry = ChunkEntry {
            id,
            base: self.base,
            end: self.end,
            bytes: narrow(self.bytes() + footer.len()),
            footer_position: narrow(self.bytes()),
            max_timestamp: self.blocks.iter().map(|block| block.max_timestamp).fold(-1, i64::max),
            uploaded_ms: now_ms,
            last_epoch: before.map_or(self.last_epoch, |before| before.last_epoch.max(self.last_epoch)),
        };

        earlier.spans.push(Span::of(entry));
        Chunk { entry, parts: [self.batches.freeze(), footer.into()], manifest: earlier }
    }

    /// Appends a batch, unless the chunk is full.
    fn append(&mut self, header: &BatchHeader, batch: &[u8], is_aborted: bool) {
        let is_first = self.batches.is_empty();
        self.is_full |= !is_first && self.bytes() + batch.len() > self.bytes_max;
        if self.is_full {
            return;
        }
        assert!(header.end_offset() > self.end && (is_first || header.base_offset >= self.end), "batches overlap");

        if self.open.bytes + batch.len() > BLOCK_BYTES_MAX.min(self.bytes_max / BLOCK_COUNT_MIN) {
            self.close_block();
        }
        self.open.add(header, batch.len(), is_aborted);

        self.end = header.end_offset();
        self.batches.extend_from_slice(batch);
        if !header.is_placeholder() {
            self.last_epoch = self.last_epoch.max(header.leader_epoch);
        }
        self.is_full =
            self.bytes() >= self.bytes_max || self.aborted_count + self.open.aborted.len() == ABORTED_COUNT_MAX;
    }

    fn close_block(&mut self) {
        let OpenBlock { bytes, max_timestamp, aborted, .. } = std::mem::take(&mut self.open);
        let Some(max_timestamp) = max_timestamp else { return };

        let position = self.bytes() - bytes;
        self.aborted_count += aborted.len();
        self.blocks.push(BlockEntry {
            offsets: self.blocks.last().map_or(self.base, |before| before.offsets.end)..self.end,
            position: narrow(position),
            bytes: narrow(bytes),
            checksum: crc32c(&self.batches[position..]),
            max_timestamp,
            last_epoch: self.last_epoch,
            aborted,
        });
    }
}

impl OpenBlock {
    fn add(&mut self, header: &BatchHeader, bytes: usize, is_aborted: bool) {
        self.bytes += bytes;
        self.max_timestamp = self.max_timestamp.max(Some(header.max_timestamp));

        let Some(producer) = header.identity().filter(|_| is_aborted).map(|producer| producer.id) else { return };
        let index = *self.unmarked.entry(producer).or_insert(self.aborted.len());
        match self.aborted.get_mut(index) {
            Some((_, last)) => *last = header.last_offset(),
            None => {
                self.aborted.push((AbortedRange { producer, first_offset: header.base_offset }, header.last_offset()))
            }
        }
        if header.is_control() {
            self.unmarked.remove(&producer);
        }
    }
}

fn narrow(bytes: usize) -> u32 {
    bytes.try_into().expect("a chunk has at most the largest batch and a footer")
}
