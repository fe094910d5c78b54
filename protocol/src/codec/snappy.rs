//! Snappy in xerial's framing, as written by the streams of `snappy-java`, and so by Kafka's Java client.
//!
//! Owns the framing, and decompresses large blocks in steps; the `snap` crate handles all other blocks. Bare snappy
//! blocks, which some clients send, are read too.

use super::pieces::Step;
use super::{Codec, CodecError};

/// The stream header: a magic, the version and the oldest version that can read it.
///
/// | Bytes | Field |
/// |---|---|
/// | 0..8 | `82 "SNAPPY" 00` |
/// | 8..12 | version, i32 big-endian: 1 |
/// | 12..16 | compatible version, i32 big-endian: 1 |
/// | then, repeated | block length, i32 big-endian; a bare snappy block of that length |
pub(super) const STREAM_HEADER: [u8; 16] = *b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01";

/// The length of the magic, which distinguishes a stream from a bare block.
const MAGIC_BYTES: usize = 8;

/// Bytes that `snappy-java` puts into one block.
const BLOCK_BYTES: usize = 32 * 1024;

/// The largest block that is decompressed in one step. Larger blocks come from writers of bare blocks. [`LargeBlock`]
/// reads them in several steps, since a block as large as the largest batch takes a tenth of a second.
const STEP_BYTES_MAX: usize = 256 * 1024;

/// The largest ratio of a block. No snappy element yields more than 64 bytes for each of its own, so a higher claim is
/// wrong.
const BLOCK_RATIO_MAX: usize = 64;

pub(super) fn compress(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    out.extend_from_slice(&STREAM_HEADER);
    append_blocks(bytes, out)
}

/// Appends `bytes` to a stream whose header is written.
pub(super) fn append_blocks(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    let mut encoder = snap::raw::Encoder::new();
    for block in bytes.chunks(BLOCK_BYTES) {
        let length_at = out.len();
        let block_at = length_at + 4;
        out.resize(block_at + snap::raw::max_compress_len(block.len()), 0);
        let (head, body) = out.split_at_mut(block_at);
        let length = encoder.compress(block, body).map_err(|error| Codec::Snappy.refused(error))?;
        if let (Ok(length), Some(field)) = (i32::try_from(length), head.last_chunk_mut::<4>()) {
            *field = length.to_be_bytes();
        }
        out.truncate(block_at + length);
    }
    Ok(())
}

pub(super) fn decompress(bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let mut decoder = snap::raw::Decoder::new();
    let mut out = Vec::new();
    let mut blocks = Blocks::default();
    let mut rest = bytes;
    while let Some(block) = blocks.next(&mut rest).map_err(|what| Codec::Snappy.malformed(what))? {
        let start = out.len();
        out.resize(start + claimed_bytes(block, start, bytes_max)?, 0);
        let target = out.get_mut(start..).unwrap_or_default();
        let got = decoder.decompress(block, target).map_err(|error| Codec::Snappy.malformed(error))?;
        out.truncate(start + got);
    }
    Ok(out)
}

/// A cursor over the blocks in a run of bytes. The blocks are those of streams, or the bytes as a whole.
#[derive(Clone, Copy, Debug, Default)]
struct Blocks {
    is_framed: Option<bool>,
}

impl Blocks {
    /// Reads the next block from the front of `rest`; `None` at the end.
    fn next<'a>(&mut self, rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, &'static str> {
        let has_header = rest.get(..MAGIC_BYTES) == STREAM_HEADER.get(..MAGIC_BYTES);
        let is_first = self.is_framed.is_none();
        if !*self.is_framed.get_or_insert(has_header) {
            return Ok(is_first.then(|| std::mem::take(rest)));
        }
        // Consecutive streams repeat the header. Its versions are not checked: `snappy-java` reads every version that
        // is compatible with its own, and there has only been one.
        while rest.get(..MAGIC_BYTES) == STREAM_HEADER.get(..MAGIC_BYTES) {
            *rest = rest.get(STREAM_HEADER.len()..).ok_or("the stream header is truncated")?;
        }
        if rest.is_empty() {
            return Ok(None);
        }
        let (length, behind) = rest.split_first_chunk::<4>().ok_or("a block length is truncated")?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (block, behind) =
            length.and_then(|length| behind.split_at_checked(length)).ok_or("a block is truncated")?;
        *rest = behind;
        Ok(Some(block))
    }
}

/// Returns the size that a block claims to decompress to. `before` bytes were decompressed before it.
fn claimed_bytes(block: &[u8], before: usize, bytes_max: usize) -> Result<usize, CodecError> {
    let claimed = snap::raw::decompress_len(block).map_err(|error| Codec::Snappy.malformed(error))?;
    if claimed > bytes_max.saturating_sub(before) {
        return Err(Codec::Snappy.too_large(bytes_max));
    }
    if claimed > block.len().saturating_mul(BLOCK_RATIO_MAX) {
        return Err(Codec::Snappy.malformed("a block claims more than it can hold"));
    }
    Ok(claimed)
}

/// The state of a run of blocks between two pieces.
#[derive(Debug, Default)]
pub(super) struct Stream {
    blocks: Blocks,
    /// The block that is being read in several steps.
    large: Option<LargeBlock>,
}

impl Stream {
    /// Resets the state for another run of bytes.
    pub(super) fn begin(&mut self) {
        *self = Self::default();
    }

    /// Decompresses the next block of `bytes`, or more of a large one, into `piece`, which grows to the size of the
    /// block. `before` is the number of bytes that were decompressed earlier.
    pub(super) fn next(
        &mut self,
        bytes: &[u8],
        piece: &mut Vec<u8>,
        before: usize,
        bytes_max: usize,
        block_bytes_max: usize,
    ) -> Result<Step, CodecError> {
        let mut rest = bytes;
        loop {
            if let Some(large) = &mut self.large {
                let step = large.next(rest, piece).map_err(|what| Codec::Snappy.malformed(what))?;
                if large.given == large.claimed {
                    self.large = None;
                }
                return Ok(match step {
                    Step::Piece { taken, given } => Step::Piece { taken: bytes.len() - rest.len() + taken, given },
                    Step::End => Step::End,
                });
            }
            let block = self.blocks.next(&mut rest).map_err(|what| Codec::Snappy.malformed(what))?;
            let Some(block) = block else { return Ok(Step::End) };
            let claimed = claimed_bytes(block, before, bytes_max)?;
            if claimed > block_bytes_max {
                return Err(Codec::Snappy.too_large(block_bytes_max));
            }
            if claimed > STEP_BYTES_MAX {
                let (large, behind) = LargeBlock::new(block, claimed);
                // The bytes of the block count as read only when `LargeBlock` reads them.
                rest = bytes.get(bytes.len() - rest.len() - behind..).unwrap_or_default();
                self.large = Some(large);
                *piece = vec![0; claimed];
                continue;
            }
            if piece.len() < claimed {
                piece.resize(claimed, 0);
            }
            let given =
                snap::raw::Decoder::new().decompress(block, piece).map_err(|error| Codec::Snappy.malformed(error))?;
            return Ok(Step::Piece { taken: bytes.len() - rest.len(), given: 0..given });
        }
    }
}

/// A block that is decompressed in several steps into one buffer, since its copies may refer back to its start.
#[derive(Debug)]
struct LargeBlock {
    /// Compressed bytes that were not read yet.
    left: usize,
    claimed: usize,
    given: usize,
    /// Bytes of the current literal that were not copied yet.
    literal: usize,
}

impl LargeBlock {
    /// Returns the block, and the number of its bytes after the length that it begins with.
    fn new(block: &[u8], claimed: usize) -> (Self, usize) {
        let length_bytes = block.iter().take_while(|&&byte| byte >= 0x80).count() + 1;
        let left = block.len().saturating_sub(length_bytes);
        (Self { left, claimed, given: 0, literal: 0 }, left)
    }

    /// Decompresses the next bytes to their position in `out`.
    fn next(&mut self, bytes: &[u8], out: &mut [u8]) -> Result<Step, &'static str> {
        const CUT: &str = "a block is truncated";
        let from = self.given;
        let until = self.claimed.min(from + STEP_BYTES_MAX);
        let mut rest = bytes.get(..self.left).ok_or(CUT)?;
        while self.given < until {
            if self.literal > 0 {
                let count = self.literal.min(until - self.given);
                let (literal, behind) = rest.split_at_checked(count).ok_or(CUT)?;
                out.get_mut(self.given..self.given + count).ok_or(CUT)?.copy_from_slice(literal);
                (rest, self.literal, self.given) = (behind, self.literal - count, self.given + count);
                continue;
            }
            let (&tag, behind) = rest.split_first().ok_or(CUT)?;
            // The tag is followed by `number_bytes` bytes: a literal's length or a copy's offset.
            let (length, number_bytes) = match (tag & 3, usize::from(tag >> 2)) {
                (0, length @ 0..60) => (length + 1, 0),
                (0, more) => (0, more - 59),
                (1, bits) => (4 + (bits & 7), 1),
                (2, length) => (length + 1, 2),
                (_, length) => (length + 1, 4),
            };
            let (number, behind) = behind.split_at_checked(number_bytes).ok_or(CUT)?;
            let number = number.iter().rev().fold(0, |number, &byte| number << 8 | usize::from(byte));
            rest = behind;
            match tag & 3 {
                0 => self.literal = if length > 0 { length } else { number + 1 },
                1 => self.copy(out, number | usize::from(tag >> 5) << 8, length)?,
                _ => self.copy(out, number, length)?,
            }
            if self.literal > self.claimed - self.given {
                return Err("a block has more bytes than it claims");
            }
        }
        if self.given == self.claimed && !rest.is_empty() {
            return Err("a block has more bytes than it claims");
        }
        let taken = self.left - rest.len();
        self.left = rest.len();
        Ok(Step::Piece { taken, given: from..self.given })
    }

    /// Repeats `length` bytes from `offset` bytes back.
    fn copy(&mut self, out: &mut [u8], offset: usize, length: usize) -> Result<(), &'static str> {
        let at = self.given;
        let end = self.given + length;
        if offset == 0 || offset > at || end > self.claimed || end > out.len() {
            return Err("a copy reaches out of its block");
        }
        if offset >= length {
            out.copy_within(at - offset..at - offset + length, at);
        } else {
            // The copy overlaps itself: it reads bytes that it has written.
            for to in at..end {
                out[to] = out[to - offset];
            }
        }
        self.given = end;
        Ok(())
    }
}
