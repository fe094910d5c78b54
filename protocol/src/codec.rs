//! The codecs for compressed batches, in the framings that Kafka's Java client writes and reads.
//!
//! Owns compression and decompression within caps. Never trusts a length that the compressed bytes claim: a
//! decompression bomb is an error before memory is allocated for it. Each thread keeps its zstd contexts. Any core.
//! Each codec is a cargo feature.
// Some shared parts serve only one codec.
#![cfg_attr(not(all(feature = "gzip", feature = "lz4", feature = "snappy", feature = "zstd")), allow(unused))]

mod compressor;
#[cfg(feature = "gzip")]
mod gzip;
#[cfg(feature = "lz4")]
mod lz4;
mod pieces;
#[cfg(feature = "snappy")]
mod snappy;
#[cfg(feature = "zstd")]
mod zstandard;

use std::fmt;

use crate::limits::DECOMPRESSED_RATIO_FREE_BYTES;

pub use compressor::Compressor;
pub use pieces::Decompressor;

/// A compression codec. The numbers match a batch's attributes, and the names match Kafka's `compression.type`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, strum::Display, strum::EnumString, strum::FromRepr)]
#[strum(serialize_all = "lowercase", parse_err_ty = CodecNameError, parse_err_fn = no_codec)]
#[repr(u8)]
pub enum Codec {
    /// No compression.
    #[default]
    None = 0,
    /// gzip (RFC 1952).
    Gzip = 1,
    /// Snappy in xerial's framing.
    Snappy = 2,
    /// LZ4 in its frame format.
    Lz4 = 3,
    /// Zstandard (RFC 8878).
    Zstd = 4,
}

/// Reason why bytes could not be compressed or decompressed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum CodecError {
    /// The attributes of a batch name no codec. The sender is at fault.
    #[error("unknown compression codec {number}")]
    Unknown { number: u8 },
    /// The program was built without this codec.
    #[error("this program was built without {codec}; enable the `{codec}` cargo feature of ouzel-client")]
    Absent { codec: Codec },
    /// The bytes decompress, or claim to decompress, to more than is allowed. The sender is at fault.
    #[error("{codec} data decompresses to more than the limit of {bytes_max} bytes")]
    TooLarge { codec: Codec, bytes_max: usize },
    /// The sender is at fault.
    #[error("{codec} data is malformed: {reason}")]
    Malformed { codec: Codec, reason: String },
    /// The bytes decompress to fewer or more bytes than the batch says.
    #[error("expected a blob of {expected} bytes, got {got}")]
    Length { expected: usize, got: usize },
    /// The encoder refused its input, for example an unknown level. The caller is at fault.
    #[error("{codec} compression failed: {reason}")]
    Compress { codec: Codec, reason: String },
}

impl Codec {
    /// Every codec.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    /// Returns the codec's number in a batch's attributes.
    #[must_use]
    pub const fn to_wire(self) -> u8 {
        self as u8
    }

    /// Returns whether the codec's Cargo feature is enabled.
    #[must_use]
    pub const fn is_built_in(self) -> bool {
        match self {
            Codec::None => true,
            Codec::Gzip => cfg!(feature = "gzip"),
            Codec::Snappy => cfg!(feature = "snappy"),
            Codec::Lz4 => cfg!(feature = "lz4"),
            Codec::Zstd => cfg!(feature = "zstd"),
        }
    }

    /// Compresses `bytes` and appends the result to `out`.
    ///
    /// `level` uses the codec's own scale: gzip 0 to 9 (default 6), zstd up to 22 (default 3). Snappy and LZ4 have no
    /// levels and ignore it.
    ///
    /// # Errors
    /// Fails if the encoder rejects its input, for example because of an invalid level. `out` may then contain a
    /// partial result, and must be discarded.
    pub fn compress_into(self, bytes: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        match self {
            Codec::None => out.extend_from_slice(bytes),
            #[cfg(feature = "gzip")]
            Codec::Gzip => gzip::compress(bytes, level, out)?,
            #[cfg(feature = "snappy")]
            Codec::Snappy => snappy::compress(bytes, out)?,
            #[cfg(feature = "lz4")]
            Codec::Lz4 => lz4::compress(bytes, out)?,
            #[cfg(feature = "zstd")]
            Codec::Zstd => zstandard::compress(bytes, level, out)?,
            #[cfg(not(all(feature = "gzip", feature = "lz4", feature = "snappy", feature = "zstd")))]
            codec => return Err(CodecError::Absent { codec }),
        }
        Ok(())
    }

    /// Decompresses `bytes` to at most `bytes_max` bytes.
    ///
    /// # Errors
    /// Fails if the bytes are malformed or decompress to more than `bytes_max`, or if the codec is not enabled.
    pub fn decompress(self, bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
        let out = match self {
            Codec::None if bytes.len() <= bytes_max => bytes.to_vec(),
            Codec::None => return Err(self.too_large(bytes_max)),
            Codec::Gzip | Codec::Lz4 => Decompressor::collect(self, bytes, bytes_max)?,
            #[cfg(feature = "snappy")]
            Codec::Snappy => snappy::decompress(bytes, bytes_max)?,
            #[cfg(feature = "zstd")]
            Codec::Zstd => zstandard::decompress(bytes, bytes_max)?,
            #[cfg(not(all(feature = "snappy", feature = "zstd")))]
            codec => return Err(CodecError::Absent { codec }),
        };
        Ok(out)
    }

    fn too_large(self, bytes_max: usize) -> CodecError {
        CodecError::TooLarge { codec: self, bytes_max }
    }

    fn malformed(self, reason: impl fmt::Display) -> CodecError {
        CodecError::Malformed { codec: self, reason: reason.to_string() }
    }

    fn refused(self, reason: impl fmt::Display) -> CodecError {
        CodecError::Compress { codec: self, reason: reason.to_string() }
    }
}

/// Returns the size to which `compressed_bytes` may grow. The size cap always applies, and the ratio cap applies above
/// a free allowance.
#[must_use]
pub fn decompressed_bytes_max(compressed_bytes: usize, bytes_max: usize, ratio_max: usize) -> usize {
    compressed_bytes.saturating_mul(ratio_max).max(DECOMPRESSED_RATIO_FREE_BYTES).min(bytes_max)
}

/// A text that names no codec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the codec must be `none`, `gzip`, `snappy`, `lz4` or `zstd`, got {0:?}")]
pub struct CodecNameError(String);

fn no_codec(text: &str) -> CodecNameError {
    CodecNameError(text.to_owned())
}
