//! Compression piece by piece, so that the caller can let other work run between two pieces, or give up. Any core.

use std::io::Write;

use super::{Codec, CodecError};

const KIB: usize = 1024;

/// A compressor for one run of bytes. Dropping it frees all its memory.
pub struct Compressor {
    codec: Codec,
    encoder: Encoder,
}

enum Encoder {
    Plain(Vec<u8>),
    #[cfg(feature = "gzip")]
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    #[cfg(feature = "snappy")]
    Snappy(Vec<u8>),
    #[cfg(feature = "lz4")]
    Lz4(Box<lz4_flex::frame::FrameEncoder<Vec<u8>>>),
    #[cfg(feature = "zstd")]
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl Compressor {
    /// Starts to compress exactly `bytes` bytes, at least one, to the end of `out`. See [`Codec::compress_into`] for
    /// `level`.
    ///
    /// # Errors
    /// The codec has no such level; the caller is at fault.
    pub fn new(codec: Codec, level: Option<i32>, bytes: usize, mut out: Vec<u8>) -> Result<Self, CodecError> {
        let encoder = match codec {
            Codec::None => Encoder::Plain(out),
            #[cfg(feature = "gzip")]
            Codec::Gzip => Encoder::Gzip(Box::new(super::gzip::encoder(level, out)?)),
            #[cfg(feature = "snappy")]
            Codec::Snappy => {
                out.extend_from_slice(&super::snappy::STREAM_HEADER);
                Encoder::Snappy(out)
            }
            #[cfg(feature = "lz4")]
            Codec::Lz4 => Encoder::Lz4(Box::new(super::lz4::encoder(out))),
            #[cfg(feature = "zstd")]
            Codec::Zstd => {
                Encoder::Zstd(super::zstandard::encoder(level, bytes, out).map_err(|error| codec.refused(error))?)
            }
            #[cfg(not(all(feature = "gzip", feature = "lz4", feature = "snappy", feature = "zstd")))]
            codec => return Err(CodecError::Absent { codec }),
        };
        Ok(Self { codec, encoder })
    }

    /// Returns whether a level is above the codec's default.
    #[must_use]
    pub fn is_high_level(codec: Codec, level: Option<i32>) -> bool {
        matches!((codec, level), (Codec::Gzip, Some(7..)) | (Codec::Zstd, Some(4..)))
    }

    /// Returns how many bytes of any content a codec compresses within a few milliseconds. At a high level, a later
    /// piece of a run may take much longer: it is compared with earlier ones, and zstd collects 128 KiB first.
    #[must_use]
    pub fn piece_bytes(codec: Codec, level: Option<i32>) -> usize {
        match (codec, level) {
            (Codec::Gzip, Some(7..)) | (Codec::Zstd, Some(10..)) => KIB,
            (Codec::Gzip, _) | (Codec::Zstd, Some(4..)) => 16 * KIB,
            _ => 128 * KIB,
        }
    }

    /// Returns about the most memory that the compression of `bytes` bytes takes beside its input and output.
    #[must_use]
    pub fn memory_bytes(codec: Codec, level: Option<i32>, bytes: usize) -> usize {
        match codec {
            Codec::Zstd if Self::is_high_level(codec, level) => bytes.saturating_mul(32).min(10 * KIB * KIB),
            Codec::Zstd => bytes.saturating_mul(8).min(4 * KIB * KIB),
            _ => 512 * KIB,
        }
    }

    /// Compresses the next piece. Returns the length of the output so far.
    ///
    /// # Errors
    /// The encoder refused its input; the caller is at fault.
    pub fn push(&mut self, piece: &[u8]) -> Result<usize, CodecError> {
        let written = match &mut self.encoder {
            Encoder::Plain(out) => out.write_all(piece).map(|()| out.len()),
            #[cfg(feature = "gzip")]
            Encoder::Gzip(encoder) => encoder.write_all(piece).map(|()| encoder.get_ref().len()),
            #[cfg(feature = "snappy")]
            Encoder::Snappy(out) => return super::snappy::append_blocks(piece, out).map(|()| out.len()),
            #[cfg(feature = "lz4")]
            Encoder::Lz4(encoder) => encoder.write_all(piece).map(|()| encoder.get_ref().len()),
            #[cfg(feature = "zstd")]
            Encoder::Zstd(encoder) => encoder.write_all(piece).map(|()| encoder.get_ref().len()),
        };
        written.map_err(|error| self.codec.refused(error))
    }

    /// Ends the run, and returns the output.
    ///
    /// # Errors
    /// As [`push`](Self::push).
    pub fn finish(self) -> Result<Vec<u8>, CodecError> {
        let Self { codec, encoder } = self;
        match encoder {
            Encoder::Plain(out) => Ok(out),
            #[cfg(feature = "gzip")]
            Encoder::Gzip(encoder) => encoder.finish().map_err(|error| codec.refused(error)),
            #[cfg(feature = "snappy")]
            Encoder::Snappy(out) => Ok(out),
            #[cfg(feature = "lz4")]
            Encoder::Lz4(encoder) => encoder.finish().map_err(|error| codec.refused(error)),
            #[cfg(feature = "zstd")]
            Encoder::Zstd(encoder) => encoder.finish().map_err(|error| codec.refused(error)),
        }
    }
}
