//! Decompression piece by piece, for readers that read every byte once and keep none.
//!
//! Owns the memory of one piece and the contexts of the codecs. Both are reused for the next run of bytes, so a run
//! allocates nothing. The codecs own their formats. Any core.

use std::ops::Range;

use super::{Codec, CodecError};

/// Size of a piece in bytes, if the format leaves the choice. It is small enough for a core's cache.
pub(super) const PIECE_BYTES: usize = 64 * 1024;

/// Compressed bytes that gzip or zstd read in one step, unless a block of zstd is longer. Tiny blocks cost much time,
/// and may give no output.
pub(super) const TAKEN_BYTES_MAX: usize = 4 * 1024;

/// Memory that a codec may keep from one run of bytes to the next. It fits the window of all but the highest levels of
/// zstd.
const KEPT_BYTES_MAX: usize = 9 * 1024 * 1024;

/// The result of one decompression step.
pub(super) enum Step {
    /// The next piece.
    Piece {
        /// Number of compressed bytes that were read for the piece.
        taken: usize,
        /// Position in the memory for pieces. May be empty.
        given: Range<usize>,
    },
    /// The end of the bytes, at a position where they may end.
    End,
}

/// A decompressor for one run of bytes after the other, a piece at a time. Each piece takes little time.
#[derive(Debug, Default)]
pub struct Decompressor {
    codec: Codec,
    bytes_max: usize,
    /// Compressed bytes up to the end of the last piece.
    taken: usize,
    /// Decompressed bytes up to the end of the last piece.
    given: usize,
    piece: Vec<u8>,
    /// The part of `piece` that was not returned yet.
    unread: Range<usize>,
    block_bytes_max: Option<usize>,
    #[cfg(feature = "gzip")]
    gzip: super::gzip::Stream,
    #[cfg(feature = "snappy")]
    snappy: super::snappy::Stream,
    #[cfg(feature = "lz4")]
    lz4: super::lz4::Stream,
    #[cfg(feature = "zstd")]
    zstd: super::zstandard::Stream,
}

impl Decompressor {
    /// Makes a block of LZ4 or snappy above `bytes_max` fail with [`CodecError::TooLarge`]. A block is held whole.
    pub fn limit_blocks(&mut self, bytes_max: usize) {
        self.block_bytes_max = Some(bytes_max);
    }

    /// Starts a run of bytes that may decompress to at most `bytes_max`.
    pub fn begin(&mut self, codec: Codec, bytes_max: usize) {
        (self.codec, self.bytes_max, self.taken, self.given) = (codec, bytes_max, 0, 0);
        self.unread = 0..0;
        if codec != Codec::None && self.piece.len() < PIECE_BYTES {
            self.piece.resize(PIECE_BYTES, 0);
        }
        match codec {
            #[cfg(feature = "gzip")]
            Codec::Gzip => self.gzip.begin(),
            #[cfg(feature = "snappy")]
            Codec::Snappy => self.snappy.begin(),
            #[cfg(feature = "lz4")]
            Codec::Lz4 => self.lz4.begin(),
            #[cfg(feature = "zstd")]
            Codec::Zstd => self.zstd.begin(),
            _ => {}
        }
    }

    /// Forgets the bytes of the last run.
    pub(crate) fn forget(&mut self) {
        self.given = 0;
    }

    /// Returns the next piece of `bytes`, which may be empty; `None` after the last one. `bytes` must be the same in
    /// every call since [`begin`](Self::begin).
    ///
    /// # Errors
    /// The bytes are malformed or decompress to more than allowed; the sender is at fault.
    pub fn next_piece<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, CodecError> {
        let rest = bytes.get(self.taken..).unwrap_or_default();
        let block_bytes_max = self.block_bytes_max.unwrap_or(usize::MAX);
        let step = match self.codec {
            _ if !self.unread.is_empty() => Step::Piece { taken: 0, given: self.unread.clone() },
            Codec::None => {
                let piece = rest.get(..PIECE_BYTES).unwrap_or(rest);
                self.taken += piece.len();
                self.given += piece.len();
                return match piece.is_empty() {
                    true => Ok(None),
                    false if self.given > self.bytes_max => Err(self.codec.too_large(self.bytes_max)),
                    false => Ok(Some(piece)),
                };
            }
            #[cfg(feature = "gzip")]
            Codec::Gzip => self.gzip.next(rest, &mut self.piece)?,
            #[cfg(feature = "snappy")]
            Codec::Snappy => self.snappy.next(rest, &mut self.piece, self.given, self.bytes_max, block_bytes_max)?,
            #[cfg(feature = "lz4")]
            Codec::Lz4 => self.lz4.next(rest, &mut self.piece, block_bytes_max)?,
            #[cfg(feature = "zstd")]
            Codec::Zstd => self.zstd.next(rest, &mut self.piece)?,
            #[cfg(not(all(feature = "gzip", feature = "lz4", feature = "snappy", feature = "zstd")))]
            codec => return Err(CodecError::Absent { codec }),
        };
        let Step::Piece { taken, given } = step else { return Ok(None) };
        self.unread = given.end.min(given.start + PIECE_BYTES)..given.end;
        let given = given.start..self.unread.start;
        self.taken += taken;
        self.given += given.len();
        if self.given > self.bytes_max {
            return Err(self.codec.too_large(self.bytes_max));
        }
        Ok(self.piece.get(given))
    }

    /// Frees the memory that only an unusual run of bytes needs. Call it at the end of a run.
    pub(crate) fn shrink(&mut self) {
        if self.piece.len() > KEPT_BYTES_MAX {
            self.piece = Vec::new();
        }
        #[cfg(feature = "zstd")]
        self.zstd.shrink(KEPT_BYTES_MAX);
    }

    /// Returns the number of decompressed bytes up to the end of the last piece.
    pub(crate) fn given(&self) -> usize {
        self.given
    }

    /// Returns the decompressed bytes that the codec holds. A window or a block takes memory only as it is filled.
    pub(crate) fn held_bytes(&self) -> usize {
        match self.codec {
            Codec::Snappy | Codec::Lz4 => self.given.min(self.piece.len()),
            #[cfg(feature = "zstd")]
            Codec::Zstd => self.given.min(self.zstd.allocated_bytes()),
            _ => 0,
        }
    }

    /// Decompresses a whole run of bytes into one buffer.
    pub(super) fn collect(codec: Codec, bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
        let mut decompressor = Self::default();
        decompressor.begin(codec, bytes_max);
        let mut out = Vec::with_capacity(bytes.len().saturating_mul(4).min(bytes_max));
        while let Some(piece) = decompressor.next_piece(bytes)? {
            out.extend_from_slice(piece);
        }
        Ok(out)
    }
}
