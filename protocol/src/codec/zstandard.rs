//! Zstandard frames.
//!
//! Owns one compression and one decompression context per thread, since the setup of a context costs more than a small
//! batch.
//!
//! A whole batch is decompressed in one step into the output, so the window that a frame claims is never allocated.
//! Decompression piece by piece needs a window, but the library touches only as much of it as the content fills.

use std::cell::RefCell;
use std::fmt;
use std::io::{self, Cursor};
use std::mem;

use zstd::bulk::{Compressor, Decompressor};
use zstd::stream::write::Encoder;
use zstd::zstd_safe::{self, CParameter, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::pieces::{Step, TAKEN_BYTES_MAX};
use super::{Codec, CodecError};

const LEVEL_DEFAULT: i32 = 3;

/// The highest level whose own window and tables are within [`HIGH_LEVEL_SIZES`].
const SMALL_LEVEL_MAX: i32 = 6;
/// A window of 2 MiB and tables of 6 MiB. The library reduces them for a short input. Level 22 would take 700 MiB.
const HIGH_LEVEL_SIZES: [CParameter; 3] =
    [CParameter::WindowLog(21), CParameter::ChainLog(20), CParameter::HashLog(19)];

/// Largest output that is tried as a guess. The next attempt gets the whole cap, whose pages cost nothing until they
/// are written, while a failed guess has filled all of its own.
const GUESS_BYTES_MAX: usize = 4 * 1024 * 1024;

thread_local! {
    static COMPRESSOR: RefCell<Option<(i32, Compressor<'static>)>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
}

pub(super) fn compress(bytes: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> Result<(), CodecError> {
    let level = level.unwrap_or(LEVEL_DEFAULT);
    if !(zstd_safe::min_c_level()..=zstd_safe::max_c_level()).contains(&level) {
        return Err(Codec::Zstd.refused(format_args!("invalid compression level {level}")));
    }
    let refused = |error| Codec::Zstd.refused(error);
    COMPRESSOR.with_borrow_mut(|slot| {
        let compressor = match slot {
            Some((of_level, compressor)) if *of_level == level => compressor,
            _ => {
                let compressor = Compressor::new(level).map_err(refused)?;
                &mut slot.insert((level, compressor)).1
            }
        };
        out.reserve(zstd_safe::compress_bound(bytes.len()));
        let end = out.len() as u64;
        let mut target = Cursor::new(mem::take(out));
        target.set_position(end);
        let done = compressor.compress_to_buffer(bytes, &mut target);
        *out = target.into_inner();
        done.map(|_| ()).map_err(refused)
    })
}

/// Returns an encoder for exactly `bytes` bytes, with a context of its own.
pub(super) fn encoder(level: Option<i32>, bytes: usize, out: Vec<u8>) -> io::Result<Encoder<'static, Vec<u8>>> {
    let level = level.unwrap_or(LEVEL_DEFAULT);
    let mut encoder = Encoder::new(out, level)?;
    encoder.set_pledged_src_size(Some(bytes as u64))?;
    if level > SMALL_LEVEL_MAX {
        HIGH_LEVEL_SIZES.into_iter().try_for_each(|size| encoder.set_parameter(size))?;
    }
    Ok(encoder)
}

pub(super) fn decompress(bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    // The size that the first frame claims, if it does. The Java client streams, so it claims none. A claim above the
    // cap is refused before memory is allocated.
    let claimed = zstd_safe::get_frame_content_size(bytes)
        .map_err(|_| Codec::Zstd.malformed("the frame header is truncated or invalid"))?;
    let mut capacity = match claimed.map(usize::try_from) {
        Some(Ok(claimed)) if claimed <= bytes_max => claimed.max(1),
        Some(_) => return Err(Codec::Zstd.too_large(bytes_max)),
        None => bytes.len().saturating_mul(8).clamp(1, bytes_max.max(1)),
    };
    DECOMPRESSOR.with_borrow_mut(|slot| {
        let decompressor = match slot {
            Some(decompressor) => decompressor,
            None => slot.insert(Decompressor::new().map_err(|error| Codec::Zstd.malformed(error))?),
        };
        loop {
            let mut out = Vec::with_capacity(capacity);
            let allocated = out.capacity();
            match decompressor.decompress_to_buffer(bytes, &mut out) {
                Ok(_) if out.len() <= bytes_max => {
                    out.shrink_to(GUESS_BYTES_MAX);
                    return Ok(out);
                }
                Ok(_) => return Err(Codec::Zstd.too_large(bytes_max)),
                Err(error) if !is_out_of_capacity(&error) => {
                    return Err(Codec::Zstd.malformed(error));
                }
                Err(_) if allocated >= bytes_max => return Err(Codec::Zstd.too_large(bytes_max)),
                Err(_) if allocated > GUESS_BYTES_MAX / 4 => capacity = bytes_max,
                Err(_) => capacity = allocated.saturating_mul(4).min(bytes_max),
            }
        }
    })
}

/// Returns whether the output was too small. The `zstd` crate converts the library's error number to its text.
fn is_out_of_capacity(error: &io::Error) -> bool {
    error.to_string().contains("Destination buffer is too small")
}

/// The state of a run of frames between two pieces.
#[derive(Default)]
pub(super) struct Stream {
    /// Created for the first frame and then reused.
    context: Option<DCtx<'static>>,
    has_frame: bool,
    /// The compressed bytes that complete the next block; 0 between frames.
    missing: usize,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("has_frame", &self.has_frame).finish_non_exhaustive()
    }
}

impl Stream {
    /// Resets the state for another run of bytes.
    pub(super) fn begin(&mut self) {
        self.has_frame = false;
        self.missing = 0;
        if let Some(context) = &mut self.context
            && context.reset(ResetDirective::SessionOnly).is_err()
        {
            self.context = None;
        }
    }

    /// Frees the context if it holds more than `bytes_max`.
    pub(super) fn shrink(&mut self, bytes_max: usize) {
        if self.allocated_bytes() > bytes_max {
            self.context = None;
        }
    }

    /// Returns the bytes that the context has allocated, with its window.
    pub(super) fn allocated_bytes(&self) -> usize {
        self.context.as_ref().map_or(0, DCtx::sizeof)
    }

    /// Decompresses the front of `bytes` into `piece`.
    pub(super) fn next(&mut self, bytes: &[u8], piece: &mut [u8]) -> Result<Step, CodecError> {
        let context = match &mut self.context {
            Some(context) => context,
            slot => slot.insert(DCtx::try_create().ok_or_else(|| Codec::Zstd.malformed("no memory for a context"))?),
        };
        if bytes.is_empty() && self.has_frame && self.missing == 0 {
            return Ok(Step::End);
        }

        let mut input = InBuffer::around(bytes.get(..self.missing.max(TAKEN_BYTES_MAX)).unwrap_or(bytes));
        let mut output = OutBuffer::around(piece);
        self.missing = context
            .decompress_stream(&mut output, &mut input)
            .map_err(|code| Codec::Zstd.malformed(zstd_safe::get_error_name(code)))?;
        self.has_frame = true;
        if output.pos() == 0 && self.missing > 0 && input.pos() == bytes.len() {
            return Err(Codec::Zstd.malformed("a frame is truncated"));
        }
        Ok(Step::Piece { taken: input.pos(), given: 0..output.pos() })
    }
}
