//! Records: building batches of either dialect, and reading them.
//!
//! Owns the common form of a record in both dialects, and the step from a batch's bytes to that form. `kafka2` owns the
//! layout of magic 2, `native` that of magic 79, and `builder` writes both. Reading allocates at most once for each
//! batch, for decompressed bytes. Any core.

mod builder;
mod inspector;
pub(crate) mod kafka2;
pub(crate) mod native;
mod payload;
mod rewriter;
mod rules;
mod varint;

use std::borrow::Cow;
use std::fmt;

use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic, check_batch};
use crate::codec::{Codec, decompressed_bytes_max};
use crate::ids::Offset;
use crate::limits::{DECOMPRESSED_BYTES_MAX, DECOMPRESSED_RATIO_MAX};

pub use builder::BatchBuilder;
pub use inspector::{Inspection, Inspector, OffsetAndTimestamp, RecordQuery};
pub use payload::Payload;
pub use rewriter::BatchRewriter;
pub use rules::{InvalidRecord, RecordFault, RecordRules};

/// The format of the records in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Dialect {
    /// Kafka's record format (magic 2).
    Kafka2,
    /// ouzel's native columnar format (magic 79).
    Native,
}

/// Limits for the decompressed size of records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecodeLimits {
    /// The largest size in bytes.
    pub bytes_max: usize,
    /// The largest ratio to the compressed size. It does not apply to small batches
    /// ([`DECOMPRESSED_RATIO_FREE_BYTES`](crate::limits::DECOMPRESSED_RATIO_FREE_BYTES)).
    pub ratio_max: usize,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { bytes_max: DECOMPRESSED_BYTES_MAX, ratio_max: DECOMPRESSED_RATIO_MAX }
    }
}

impl DecodeLimits {
    /// Returns whether compression has shrunk `bytes`, but not so much that a reader would refuse the result.
    #[must_use]
    pub fn is_worth_compressing(&self, bytes: usize, compressed_bytes: usize) -> bool {
        compressed_bytes < bytes && bytes <= self.cap(compressed_bytes)
    }

    /// Returns the size to which `compressed_bytes` may grow.
    #[must_use]
    pub fn cap(&self, compressed_bytes: usize) -> usize {
        decompressed_bytes_max(compressed_bytes, self.bytes_max, self.ratio_max)
    }
}

/// One record, borrowed from its batch.
#[derive(Clone, Debug)]
pub struct Record<'a> {
    /// Offset in the partition.
    pub offset: Offset,
    /// Milliseconds since 1970, from the producer or, with log-append time, from the broker.
    pub timestamp: i64,
    /// The key. `None` differs from an empty key.
    pub key: Option<&'a [u8]>,
    /// The value. `None` deletes the key in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// The headers in order. Keys may repeat.
    pub headers: Headers<'a>,
}

/// One header of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header<'a> {
    /// The key of the header. It should be UTF-8, but not every client ensures that.
    pub key: &'a [u8],
    /// The value.
    pub value: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    /// Returns the key as text; `None` if it is not UTF-8.
    #[must_use]
    pub fn key_str(&self) -> Option<&'a str> {
        std::str::from_utf8(self.key).ok()
    }
}

/// An iterator over the headers of a record. Clone it to start again. The headers were checked when the record was
/// read.
#[derive(Clone)]
pub struct Headers<'a>(Source<'a>);

#[derive(Clone)]
enum Source<'a> {
    Kafka2(kafka2::Headers<'a>),
    Native(native::Headers<'a>),
}

impl Default for Headers<'_> {
    fn default() -> Self {
        Headers(Source::Kafka2(kafka2::Headers::default()))
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        match &mut self.0 {
            Source::Kafka2(headers) => headers.next(),
            Source::Native(headers) => headers.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let count = match &self.0 {
            Source::Kafka2(headers) => headers.remaining(),
            Source::Native(headers) => headers.remaining(),
        };
        (count, Some(count))
    }
}

impl ExactSizeIterator for Headers<'_> {}

impl fmt::Debug for Headers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.clone()).finish()
    }
}

/// A whole batch that was checked and can be read. It holds the decompressed bytes, if there are any.
#[derive(Clone, Debug)]
pub struct DecodedBatch<'a> {
    header: BatchHeader,
    body: Body<'a>,
}

#[derive(Clone, Debug)]
enum Body<'a> {
    Kafka2(Cow<'a, [u8]>),
    Native(native::ArchivedColumns<'a>, Cow<'a, [u8]>),
}

impl<'a> DecodedBatch<'a> {
    /// Checks a whole batch ([`check_batch`]) and prepares it for reading: decompresses it within `limits`, and
    /// checks a native archive. No bytes may follow the batch in `bytes`.
    ///
    /// Gaps between offsets are accepted, since compacted topics have them.
    ///
    /// # Errors
    /// The bytes are not a valid batch, or exceed a limit; the broker or the producer is at fault.
    pub fn decode(bytes: &'a [u8], limits: &DecodeLimits) -> Result<Self, BatchError> {
        let header = check_batch(bytes)?;
        Self::decode_checked(header, bytes, limits)
    }

    /// Prepares a batch as [`decode`](Self::decode) does, but without a check of its checksum. `header` must be the
    /// result of [`check_batch`] for `bytes`.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub fn decode_checked(header: BatchHeader, bytes: &'a [u8], limits: &DecodeLimits) -> Result<Self, BatchError> {
        let codec = header.codec()?;
        let body = match header.magic {
            Magic::Kafka2 => {
                let records = bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
                Body::Kafka2(inflate(codec, records, limits)?)
            }
            Magic::Native => {
                let columns = native::check_archive(&header, bytes, limits)?;
                let blob = inflate(codec, columns.blob(), limits)?;
                columns.check_blob(blob.len())?;
                Body::Native(columns, blob)
            }
        };
        Ok(Self { header, body })
    }

    /// Returns the batch's header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Iterates over the records in order, without an allocation. The iteration ends with the first error.
    #[must_use]
    pub fn records(&self) -> Records<'_> {
        Records(match &self.body {
            Body::Kafka2(bytes) => IterState::Kafka2(kafka2::Records::new(&self.header, bytes)),
            Body::Native(columns, blob) => IterState::Native(native::Records::new(&self.header, columns, blob)),
        })
    }
}

fn inflate<'a>(codec: Codec, bytes: &'a [u8], limits: &DecodeLimits) -> Result<Cow<'a, [u8]>, BatchError> {
    match codec {
        Codec::None => Ok(Cow::Borrowed(bytes)),
        codec => Ok(Cow::Owned(codec.decompress(bytes, limits.cap(bytes.len()))?)),
    }
}

/// The iterator of [`DecodedBatch::records`].
#[derive(Clone, Debug)]
pub struct Records<'a>(IterState<'a>);

#[derive(Clone, Debug)]
enum IterState<'a> {
    Kafka2(kafka2::Records<'a>),
    Native(native::Records<'a>),
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            IterState::Kafka2(records) => records.next(),
            IterState::Native(records) => records.next(),
        }
    }
}
