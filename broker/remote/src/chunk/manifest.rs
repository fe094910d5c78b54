//! The manifest: the list of a tier's chunks, which each footer has up to its own chunk.
//!
//! A long run of chunks is folded into one *page*, and a long run of pages into a page of the next level. A page is no
//! object: the footer of its last chunk lists its parts. So the size of a manifest and the requests of a lookup grow
//! with the logarithm of the number of chunks.

use ouzel_broker_core::{ChunkEntry, ChunkId};
use ouzel_protocol::Offset;

/// The chunks of a partition, the oldest first. Each span begins at the end of the one before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub(super) spans: Vec<Span>,
    /// Set if the footer of the last chunk is lost. No page may end with that chunk then.
    pub(super) is_salvaged: bool,
}

/// One chunk, or a page of consecutive chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first offset.
    pub base: Offset,
    /// The bytes of the batches.
    pub bytes: u64,
    /// The highest timestamp of the batches.
    pub max_timestamp: i64,
    /// The last chunk.
    pub last: ChunkEntry,
    /// 0 for a chunk. The parts of a page have lower levels than the page.
    pub(super) level: u8,
}

impl Manifest {
    /// Returns the manifest without the spans that end at or below `start`.
    #[must_use]
    pub fn since(&self, start: Offset) -> Self {
        Self { spans: self.spans.iter().filter(|span| span.end() > start).copied().collect(), ..*self }
    }

    /// Returns an id for the next chunk. It repeats 32 random bits of the last chunk's id (rule B15).
    pub fn next_id(&self, generation: u32, random: u64) -> ChunkId {
        id_after(self.spans.last().map_or(ChunkId(0), |span| span.last.id), generation, random)
    }

    /// Folds the last spans into a page, as long as `page_span_count` of them have the same level.
    pub(super) fn fold(&mut self, page_span_count: usize) {
        if std::mem::take(&mut self.is_salvaged) {
            return;
        }
        while let Some(run @ [first, .., last]) = self.spans.chunk_by(|a, b| a.level == b.level).next_back()
            && run.len() >= page_span_count
        {
            let page = Span {
                base: first.base,
                bytes: run.iter().map(|span| span.bytes).fold(0, u64::saturating_add),
                max_timestamp: run.iter().map(|span| span.max_timestamp).fold(i64::MIN, i64::max),
                last: last.last,
                level: last.level.saturating_add(1),
            };
            let kept_count = self.spans.len() - run.len();
            self.spans.truncate(kept_count);
            self.spans.push(page);
        }
    }
}

impl Span {
    /// Returns the offset after the last one.
    pub fn end(&self) -> Offset {
        self.last.end
    }

    /// Returns the span of one chunk.
    pub fn of(chunk: ChunkEntry) -> Self {
        let ChunkEntry { base, footer_position, max_timestamp, .. } = chunk;
        Self { base, bytes: footer_position.into(), max_timestamp, last: chunk, level: 0 }
    }

    pub(super) fn is_page(&self) -> bool {
        self.level > 0
    }
}

/// Returns whether an id was made for the chunk after `before`.
pub(super) fn follows(id: ChunkId, before: ChunkId) -> bool {
    id == id_after(before, before.generation(), id.0 as u64)
}

fn id_after(before: ChunkId, generation: u32, random: u64) -> ChunkId {
    ChunkId::new(generation, before.0 << u64::BITS | u128::from(random))
}
