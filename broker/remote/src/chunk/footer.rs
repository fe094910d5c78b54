//! The footer of a chunk. Little-endian; a list is a u32 count and its elements.
//!
//! | Value | Fields |
//! |---|---|
//! | footer | `OZCH`, version u16, partition u64, chunk id u128, blocks, earlier spans, CRC-32C of all these u32 |
//! | block | end offset u64, size u32, CRC-32C u32, highest timestamp i64, leader epoch u32, aborted transactions |
//! | aborted transaction | producer u64, first offset u64, last offset u64 |
//! | span | level u8, entry of the last chunk; above level 0 also base offset u64, bytes u64, highest timestamp i64 |
//!
//! The first block begins at byte 0 and at the chunk's base offset, and each other one at the end of the one before.

use ouzel_broker_core::{ChunkEntry, ChunkId};
use ouzel_protocol::PartitionId;
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_protocol::native::{Field, Reader};

use super::block::BlockEntry;
use super::error::{ChunkFault, ensure};
use super::manifest::{Manifest, Span};

const MAGIC: &[u8] = b"OZCH";
const VERSION: u16 = 1;

pub(super) const FOOTER_BYTES_MAX: usize = 1024 * 1024;
pub(super) const BLOCK_COUNT_MAX: usize = 256;
pub(super) const ABORTED_COUNT_MAX: usize = 8_192;
const SPAN_COUNT_MAX: usize = 4_096;

const BLOCK_BYTES: usize = 32;
const ABORTED_BYTES: usize = 24;
const SPAN_BYTES_MIN: usize = 61;
const SPAN_BYTES_MAX: usize = 85;

const _: () = assert!(
    BLOCK_COUNT_MAX * BLOCK_BYTES + ABORTED_COUNT_MAX * ABORTED_BYTES + SPAN_COUNT_MAX * SPAN_BYTES_MAX
        < FOOTER_BYTES_MAX
);

/// The blocks of a chunk, and the chunks up to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footer {
    blocks: Vec<BlockEntry>,
    manifest: Manifest,
}

impl Footer {
    /// Decodes the footer of a chunk.
    ///
    /// # Errors
    /// The bytes are damaged, or are those of another chunk.
    pub fn decode(partition: PartitionId, chunk: &ChunkEntry, bytes: &[u8]) -> Result<Self, ChunkFault> {
        let (content, checksum) = bytes.split_last_chunk().ok_or(ChunkFault::Short)?;
        if crc32c(content) != u32::from_le_bytes(*checksum) {
            return Err(ChunkFault::Checksum { position: chunk.footer_position });
        }

        let mut reader = Reader::new("footer", content);
        ensure(reader.take("magic", MAGIC.len())? == MAGIC, "it has no footer")?;
        match reader.read("version")? {
            VERSION => {}
            got => return Err(ChunkFault::Version { got }),
        }
        let identity: (PartitionId, ChunkId) = reader.read("identity")?;
        ensure(identity == (partition, chunk.id), "its footer belongs to another chunk")?;

        let footer = Self { blocks: read_blocks(&mut reader, chunk)?, manifest: read_manifest(&mut reader, chunk)? };
        reader.finish()?;
        Ok(footer)
    }

    /// Returns the blocks. They cover all offsets of the chunk, in order.
    pub fn blocks(&self) -> &[BlockEntry] {
        &self.blocks
    }

    /// Returns the chunks up to this one, which is included.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }
}

/// Returns the footer of a chunk that follows those of `earlier`.
pub(super) fn encode(partition: PartitionId, id: ChunkId, blocks: &[BlockEntry], earlier: &Manifest) -> Vec<u8> {
    let mut bytes = head(partition, id);
    let out = &mut bytes;

    blocks.len().write(out);
    for block in blocks {
        block.offsets.end.write(out);
        block.bytes.write(out);
        block.checksum.write(out);
        block.max_timestamp.write(out);
        block.last_epoch.write(out);
        block.aborted.write(out);
    }

    earlier.spans.len().write(out);
    for span in &earlier.spans {
        span.level.write(out);
        span.last.write(out);
        if span.is_page() {
            span.base.write(out);
            span.bytes.write(out);
            span.max_timestamp.write(out);
        }
    }

    crc32c(out).write(out);
    bytes
}

/// Returns the first bytes of a chunk's footer.
pub(super) fn head(partition: PartitionId, id: ChunkId) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    VERSION.write(&mut bytes);
    (partition, id).write(&mut bytes);
    bytes
}

fn read_blocks(reader: &mut Reader<'_>, chunk: &ChunkEntry) -> Result<Vec<BlockEntry>, ChunkFault> {
    let count = reader.count("blocks", BLOCK_BYTES, BLOCK_COUNT_MAX)?;
    let mut blocks = Vec::with_capacity(count);
    let mut base = chunk.base;
    let mut position = 0;
    for _ in 0..count {
        let block = BlockEntry {
            position,
            offsets: base..reader.read("end offset")?,
            bytes: reader.read("size")?,
            checksum: reader.read("checksum")?,
            max_timestamp: reader.read("highest timestamp")?,
            last_epoch: reader.read("leader epoch")?,
            aborted: reader.read("aborted transactions")?,
        };
        ensure(!block.offsets.is_empty() && block.bytes as usize <= BATCH_BYTES_MAX, "a block is empty or too large")?;
        base = block.offsets.end;
        position = position.saturating_add(block.bytes);
        blocks.push(block);
    }

    ensure((base, position) == (chunk.end, chunk.footer_position), "its blocks do not cover it")?;
    Ok(blocks)
}

fn read_manifest(reader: &mut Reader<'_>, chunk: &ChunkEntry) -> Result<Manifest, ChunkFault> {
    let count = reader.count("spans", SPAN_BYTES_MIN, SPAN_COUNT_MAX)?;
    let mut spans = Vec::with_capacity(count + 1);
    for _ in 0..count {
        let level = reader.read("level")?;
        let mut span = Span { level, ..Span::of(reader.read("chunk")?) };
        if span.is_page() {
            span.base = reader.read("base offset")?;
            span.bytes = reader.read("bytes")?;
            span.max_timestamp = reader.read("highest timestamp")?;
        }
        ensure(span.base <= span.last.base && span.last.base < span.end(), "its footer lists an empty chunk")?;
        spans.push(span);
    }
    spans.push(Span::of(*chunk));

    ensure(spans.is_sorted_by(|a, b| a.end() == b.base), "the chunks in its footer have a gap")?;
    Ok(Manifest { spans, is_salvaged: false })
}
