//! LZ4 in its frame format. Frames are written as Kafka's Java client reads them: with independent blocks of at most 64
//! KiB.
//!
//! Owns the frame; `lz4_flex` compresses and decompresses the blocks. This module reads the frame itself, because the
//! reader of `lz4_flex` takes the end of the input for the end of the frame, and allocates its buffers for every frame.
//! Any core.

use std::hash::Hasher;
use std::io::Write;

use lz4_flex::block::{decompress_into, decompress_into_with_dict};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::pieces::Step;
use super::{Codec, CodecError};

/// The first four bytes of a frame, little-endian.
const MAGIC: u32 = 0x184d_2204;
/// Bits of the flags byte in the descriptor.
const FLAG_VERSION_MASK: u8 = 0xc0;
const FLAG_VERSION: u8 = 0x40;
const FLAG_BLOCKS_INDEPENDENT: u8 = 0x20;
const FLAG_BLOCK_CHECKSUM: u8 = 0x10;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_CONTENT_CHECKSUM: u8 = 0x04;
const FLAG_DICTIONARY: u8 = 0x01;
/// Bit in the length of a block that marks a block without compression.
const BLOCK_STORED: u32 = 0x8000_0000;
/// The distance to which a dependent block refers back.
const HISTORY_BYTES: usize = 64 * 1024;

const CUT: &str = "the frame is truncated";

pub(super) fn compress(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    let mut encoder = encoder(out);
    encoder.write_all(bytes).map_err(|error| Codec::Lz4.refused(error))?;
    // The encoder starts the frame with its first write, and an empty output is no valid frame.
    if bytes.is_empty() {
        encoder.write(&[]).map_err(|error| Codec::Lz4.refused(error))?;
    }
    encoder.finish().map_err(|error| Codec::Lz4.refused(error))?;
    Ok(())
}

pub(super) fn encoder<W: Write>(out: W) -> FrameEncoder<W> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    FrameEncoder::with_frame_info(info, out)
}

/// The state of a frame between two blocks.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// `None` until the frame's header is read.
    frame: Option<Frame>,
    is_ended: bool,
    /// The last bytes of the previous blocks, if blocks are not independent.
    history: Vec<u8>,
}

/// The header of a frame, and the length and hash of its content so far.
#[derive(Debug)]
struct Frame {
    flags: u8,
    block_bytes_max: usize,
    content_bytes: Option<u64>,
    given: u64,
    content_hash: XxHash32,
}

impl Stream {
    /// Resets the state for another run of bytes.
    pub(super) fn begin(&mut self) {
        self.frame = None;
        self.is_ended = false;
        self.history.clear();
    }

    /// Decompresses the next block of `bytes` into `piece`, which grows to the frame's block size or to `bytes_max`.
    pub(super) fn next(&mut self, bytes: &[u8], piece: &mut Vec<u8>, bytes_max: usize) -> Result<Step, CodecError> {
        let malformed = |what: &str| Codec::Lz4.malformed(what);
        if self.is_ended {
            return Ok(Step::End);
        }
        let mut rest = bytes;
        let frame = match &mut self.frame {
            Some(frame) => frame,
            slot => slot.insert(Frame::read(&mut rest).map_err(malformed)?),
        };
        let Some(block) = frame.block(&mut rest).map_err(malformed)? else {
            if !rest.is_empty() {
                return Err(malformed("the frame's length does not match the data"));
            }
            self.is_ended = true;
            return Ok(Step::End);
        };

        // Some clients announce blocks of 4 MiB for every batch. So only a block that does not fit is too large.
        let room = frame.block_bytes_max.min(bytes_max);
        if piece.len() < room {
            *piece = vec![0; room];
        }
        let target = piece.get_mut(..room).unwrap_or_default();
        let given = match block.decompress(&self.history, target) {
            Ok(given) => given,
            Err(_) if room < frame.block_bytes_max => return Err(Codec::Lz4.too_large(bytes_max)),
            Err(what) => return Err(malformed(what)),
        };

        let plain = target.get(..given).unwrap_or_default();
        if frame.flags & FLAG_BLOCKS_INDEPENDENT == 0 {
            remember(&mut self.history, plain);
        }
        frame.given += given as u64;
        if frame.flags & FLAG_CONTENT_CHECKSUM != 0 {
            frame.content_hash.write(plain);
        }
        Ok(Step::Piece { taken: bytes.len() - rest.len(), given: 0..given })
    }
}

/// Adds the newest block to the history, and drops bytes that are too old for later blocks.
fn remember(history: &mut Vec<u8>, plain: &[u8]) {
    let new = plain.get(plain.len().saturating_sub(HISTORY_BYTES)..).unwrap_or(plain);
    let old = (history.len() + new.len()).saturating_sub(HISTORY_BYTES);
    history.drain(..old);
    history.extend_from_slice(new);
}

/// One block as the frame stores it.
struct Block<'a> {
    bytes: &'a [u8],
    is_stored: bool,
}

impl Block<'_> {
    fn decompress(&self, history: &[u8], target: &mut [u8]) -> Result<usize, &'static str> {
        const MALFORMED: &str = "a block is malformed";
        if self.is_stored {
            target.get_mut(..self.bytes.len()).ok_or(MALFORMED)?.copy_from_slice(self.bytes);
            return Ok(self.bytes.len());
        }
        match history.is_empty() {
            true => decompress_into(self.bytes, target),
            false => decompress_into_with_dict(self.bytes, target, history),
        }
        .map_err(|_| MALFORMED)
    }
}

impl Frame {
    /// Reads a frame's header from the front of `rest`.
    fn read(rest: &mut &[u8]) -> Result<Self, &'static str> {
        let (magic, descriptor) = rest.split_first_chunk::<4>().ok_or(CUT)?;
        if u32::from_le_bytes(*magic) != MAGIC {
            return Err("not an LZ4 frame");
        }
        let (&[flags, block_size], mut behind) = descriptor.split_first_chunk::<2>().ok_or(CUT)?;
        if flags & FLAG_VERSION_MASK != FLAG_VERSION || flags & FLAG_DICTIONARY != 0 {
            return Err("the frame has an unsupported version or needs a dictionary");
        }
        let block_bytes_max = match block_size >> 4 {
            size @ 4..=7 => 1 << (8 + 2 * size),
            _ => return Err("the frame's block size is invalid"),
        };
        let mut content_bytes = None;
        if flags & FLAG_CONTENT_SIZE != 0 {
            let (size, after) = behind.split_first_chunk::<8>().ok_or(CUT)?;
            content_bytes = Some(u64::from_le_bytes(*size));
            behind = after;
        }
        let covered = descriptor.get(..descriptor.len() - behind.len()).unwrap_or_default();
        let (&checksum, behind) = behind.split_first().ok_or(CUT)?;
        if XxHash32::oneshot(0, covered).to_le_bytes()[1] != checksum {
            return Err("the frame header's checksum does not match");
        }
        *rest = behind;
        Ok(Self { flags, block_bytes_max, content_bytes, given: 0, content_hash: XxHash32::with_seed(0) })
    }

    /// Reads the next block from the front of `rest`. At the end mark, checks the content and returns `None`.
    fn block<'a>(&self, rest: &mut &'a [u8]) -> Result<Option<Block<'a>>, &'static str> {
        let length = u32::from_le_bytes(take(rest)?);
        if length == 0 {
            if self.flags & FLAG_CONTENT_CHECKSUM != 0
                && u32::from_le_bytes(take(rest)?) != self.content_hash.finish_32()
            {
                return Err("the content checksum does not match");
            }
            return match self.content_bytes.is_none_or(|bytes| bytes == self.given) {
                true => Ok(None),
                false => Err("the content length does not match the frame header"),
            };
        }
        let is_stored = length & BLOCK_STORED != 0;
        let (bytes, behind) = rest.split_at_checked((length & !BLOCK_STORED) as usize).ok_or(CUT)?;
        *rest = behind;
        if self.flags & FLAG_BLOCK_CHECKSUM != 0 && u32::from_le_bytes(take(rest)?) != XxHash32::oneshot(0, bytes) {
            return Err("a block's checksum does not match");
        }
        Ok(Some(Block { bytes, is_stored }))
    }
}

fn take(rest: &mut &[u8]) -> Result<[u8; 4], &'static str> {
    let (bytes, behind) = rest.split_first_chunk::<4>().ok_or(CUT)?;
    *rest = behind;
    Ok(*bytes)
}
