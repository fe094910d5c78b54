//! The 61-byte header of every batch, and the checks that a batch passes before it is stored or read.
//!
//! Owns the header's layout and its rules. Never opens records (that is `records`), except for the bytecheck of a
//! native archive from a client. Pure functions over bytes. Only the functions that copy a batch, and error paths,
//! allocate. Any core.

use crate::codec::{Codec, CodecError};
use crate::crc;
use crate::ids::{LeaderEpoch, Offset};
use crate::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::records::{DecodeLimits, native};

/// Bytes of the header.
pub const BATCH_HEADER_BYTES: usize = 61;
const _: () = assert!(BATCH_HEADER_BYTES < BATCH_BYTES_DEFAULT);

/// Bytes before the part that the length field counts: the base offset and the length field itself.
const LENGTH_COUNTS_FROM: usize = 12;

/// The first byte that the CRC covers: the attributes.
pub(crate) const CRC_COVERS_FROM: usize = 21;

/// The smallest value of the length field: a header and no records.
const BATCH_LENGTH_MIN: usize = BATCH_HEADER_BYTES - LENGTH_COUNTS_FROM;

/// Bits of [`BatchHeader::attributes`].
pub mod attributes {
    /// Codec of the records (magic 2) or of the blob (magic 79).
    pub const CODEC_MASK: u16 = 0x0007;
    /// The broker's time is the timestamp of every record: `max_timestamp` (Kafka's LogAppendTime).
    pub const LOG_APPEND_TIME: u16 = 0x0008;
    /// The batch is part of a transaction.
    pub const TRANSACTIONAL: u16 = 0x0010;
    /// A broker wrote the batch about a transaction. Always magic 2.
    pub const CONTROL: u16 = 0x0020;
    /// Set by compaction: the base timestamp is the time until which tombstones are kept (KIP-534).
    pub const DELETE_HORIZON: u16 = 0x0040;
    /// Layout version of the archive; magic 79 only.
    pub const LAYOUT_MASK: u16 = 0x0f00;
    /// Shift of [`LAYOUT_MASK`] in bits.
    pub const LAYOUT_SHIFT: u32 = 8;
    /// The marker commits its transaction; control batches only. Kafka's clients read the marker's key instead.
    pub const COMMIT: u16 = 0x1000;
}

/// The dialect of the bytes after the header.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, strum::FromRepr)]
#[repr(u8)]
pub enum Magic {
    /// Kafka's records, version 2.
    Kafka2 = 2,
    /// The native columnar archive (`'O'`).
    Native = 79,
}

/// Reason why bytes are not a valid batch. The sender, or the place where the bytes were stored, is at fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum BatchError {
    #[error("a batch needs {needed} bytes, got {got}")]
    Truncated { needed: usize, got: usize },
    #[error("the batch length must be at least {BATCH_LENGTH_MIN}, got {got}")]
    LengthTooSmall { got: i32 },
    #[error("a batch can be at most {max} bytes, got {got}")]
    TooLarge { max: usize, got: usize },
    /// Bytes follow the batch, but only one batch is allowed.
    #[error("the batch header declares {expected} bytes, got {got}")]
    TrailingBytes { expected: usize, got: usize },
    /// Kafka clients older than 0.11 send 0 or 1.
    #[error("the batch's magic byte must be 2 or 79, got {got}")]
    UnknownMagic { got: u8 },
    #[error("batch checksum mismatch: expected {expected:#010x}, got {got:#010x}")]
    Checksum { expected: u32, got: u32 },
    #[error("the batch header's {field} cannot be {got}")]
    Field { field: &'static str, got: i64 },
    /// The record count and the last offset delta disagree, in a batch from a client.
    #[error("a batch of {count} records must end at offset delta count - 1, got {last_offset_delta}")]
    SparseOffsets { count: u32, last_offset_delta: u32 },
    /// A control batch from a client, or a control batch that is not magic 2.
    #[error("clients must not write control batches, and a native batch cannot be a control batch")]
    Control,
    #[error("this version reads native layout {expected}, got {got}")]
    UnknownLayout { expected: u8, got: u8 },
    #[error("the native archive is malformed: {what}")]
    Archive { what: &'static str },
    /// The index counts from 0.
    #[error("record {index} of the batch is malformed: {what}")]
    Record { index: u32, what: &'static str },
    #[error("{got} bytes follow the last record of the batch")]
    TrailingRecords { got: usize },
    #[error("the records cannot be (de)compressed")]
    Codec(#[from] CodecError),
}

/// A batch's header, decoded.
///
/// Kafka's RecordBatch v2 header, big-endian throughout, the same for both dialects:
///
/// | Bytes | Field | Type | CRC | Notes |
/// |---|---|---|---|---|
/// | 0..8 | base offset | i64 | no | never negative here; 0 from a client, set on append |
/// | 8..12 | batch length | i32 | no | bytes after this field: total - 12 |
/// | 12..16 | leader epoch | i32 | no | -1 from a client, set on append |
/// | 16 | magic | u8 | no | 2 or 79 |
/// | 17..21 | CRC-32C (Castagnoli) | u32 | no | over bytes 21 to the end |
/// | 21..23 | attributes | u16 | yes | see [`attributes`] |
/// | 23..27 | last offset delta | i32 | yes | last offset - base offset |
/// | 27..35 | base timestamp | i64 | yes | ms; timestamp deltas count from here |
/// | 35..43 | max timestamp | i64 | yes | ms |
/// | 43..51 | producer id | i64 | yes | -1 = none |
/// | 51..53 | producer epoch | i16 | yes | -1 = none |
/// | 53..57 | base sequence | i32 | yes | -1 = none |
/// | 57..61 | record count | i32 | yes | |
///
/// On append, the broker changes only the base offset and the leader epoch. Both precede the bytes that the CRC covers,
/// so the sender's checksum stays valid for ever. The batch itself therefore does not protect bytes 0..21: a wrong
/// length, magic or CRC shows as a mismatch, but a wrong base offset or leader epoch does not. The store's side files
/// cover those.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the table explains the fields")]
pub struct BatchHeader {
    pub base_offset: Offset,
    pub batch_length: u32,
    pub leader_epoch: LeaderEpoch,
    pub magic: Magic,
    pub crc: u32,
    pub attributes: u16,
    pub last_offset_delta: u32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub record_count: u32,
}

impl BatchHeader {
    /// Returns a batch without records that takes the offsets `from..end`, or as many of them as a batch can. A replica
    /// stores it in place of records that its leader has already removed.
    #[must_use]
    pub fn placeholder(from: Offset, end: Offset, leader_epoch: LeaderEpoch) -> Self {
        let header = Self {
            base_offset: from,
            batch_length: BATCH_LENGTH_MIN as u32,
            leader_epoch,
            magic: Magic::Kafka2,
            crc: 0,
            attributes: 0,
            last_offset_delta: (end.0 - from.0 - 1).min(i32::MAX as u64 - 1) as u32,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        Self { crc: batch_crc(&header.to_bytes()), ..header }
    }

    /// Returns whether this is a [`placeholder`](Self::placeholder) batch.
    #[must_use]
    pub const fn is_placeholder(&self) -> bool {
        self.record_count == 0
    }

    /// Returns the size of the whole batch in bytes, header included.
    #[must_use]
    pub const fn total_bytes(&self) -> usize {
        self.batch_length as usize + LENGTH_COUNTS_FROM
    }

    /// Returns the offset of the last record.
    #[must_use]
    pub const fn last_offset(&self) -> Offset {
        Offset(self.base_offset.0 + self.last_offset_delta as u64)
    }

    /// Returns the offset after the last record.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.last_offset().next()
    }

    /// Returns the codec of the records (magic 2) or of the blob (magic 79).
    ///
    /// # Errors
    /// The attributes name no codec; the sender is at fault.
    pub const fn codec(&self) -> Result<Codec, CodecError> {
        let number = (self.attributes & attributes::CODEC_MASK) as u8;
        match Codec::from_repr(number) {
            Some(codec) => Ok(codec),
            None => Err(CodecError::Unknown { number }),
        }
    }

    /// Returns whether a broker wrote the batch about a transaction.
    #[must_use]
    pub const fn is_control(&self) -> bool {
        self.attributes & attributes::CONTROL != 0
    }

    /// Returns whether the batch is part of a transaction.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.attributes & attributes::TRANSACTIONAL != 0
    }

    /// Returns whether every record's timestamp is the batch's `max_timestamp`.
    #[must_use]
    pub const fn is_log_append_time(&self) -> bool {
        self.attributes & attributes::LOG_APPEND_TIME != 0
    }

    /// Returns the layout version of a native archive. Without meaning for magic 2.
    #[must_use]
    pub const fn layout_version(&self) -> u8 {
        ((self.attributes & attributes::LAYOUT_MASK) >> attributes::LAYOUT_SHIFT) as u8
    }

    /// Encodes the header unchanged, with the CRC that it has.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; BATCH_HEADER_BYTES] {
        let mut bytes = [0; BATCH_HEADER_BYTES];
        bytes[0..16].copy_from_slice(&patched_prefix(self, self.base_offset, self.leader_epoch));
        bytes[16] = self.magic as u8;
        bytes[17..21].copy_from_slice(&self.crc.to_be_bytes());
        bytes[21..23].copy_from_slice(&self.attributes.to_be_bytes());
        bytes[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        bytes[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        bytes[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        bytes[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        bytes[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        bytes[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        bytes[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        bytes
    }
}

/// Returns the CRC-32C that the header of a whole batch should have; 0 if there are no bytes that it covers.
#[must_use]
pub fn batch_crc(batch: &[u8]) -> u32 {
    crc::crc32c(batch.get(CRC_COVERS_FROM..).unwrap_or_default())
}

/// Decodes a header and checks its bounds, but nothing after it. The length field must be at least 49, and the whole
/// batch at most [`BATCH_BYTES_MAX`]. The magic must be known. Offset, delta and count must not be negative, and
/// offsets must fit Kafka's `i64`. The layout version of a native batch is not checked, so that the log can carry
/// batches that only newer readers open.
///
/// # Errors
/// The header is not valid. The sender, or the place where the bytes were stored, is at fault.
pub fn parse_header(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let Some(fixed) = bytes.first_chunk::<BATCH_HEADER_BYTES>() else {
        return Err(BatchError::Truncated { needed: BATCH_HEADER_BYTES, got: bytes.len() });
    };
    let batch_length = i32::from_be_bytes(take(fixed, 8));
    let length = usize::try_from(batch_length).unwrap_or(0);
    if length < BATCH_LENGTH_MIN {
        return Err(BatchError::LengthTooSmall { got: batch_length });
    }
    let total = length + LENGTH_COUNTS_FROM;
    if total > BATCH_BYTES_MAX {
        return Err(BatchError::TooLarge { max: BATCH_BYTES_MAX, got: total });
    }
    let Some(magic) = Magic::from_repr(fixed[16]) else {
        return Err(BatchError::UnknownMagic { got: fixed[16] });
    };
    let base_offset = i64::from_be_bytes(take(fixed, 0));
    let last_offset_delta = i32::from_be_bytes(take(fixed, 23));
    let record_count = i32::from_be_bytes(take(fixed, 57));
    // The last offset must be below the highest one, so that the end offset is an offset too.
    let last_offset = base_offset.checked_add(i64::from(last_offset_delta));
    if base_offset < 0 || last_offset.is_none_or(|last| last == i64::MAX) {
        return Err(BatchError::Field { field: "base offset", got: base_offset });
    }
    if last_offset_delta < 0 {
        return Err(BatchError::Field { field: "last offset delta", got: i64::from(last_offset_delta) });
    }
    if record_count < 0 {
        return Err(BatchError::Field { field: "record count", got: i64::from(record_count) });
    }
    Ok(BatchHeader {
        base_offset: Offset(base_offset.unsigned_abs()),
        batch_length: batch_length.unsigned_abs(),
        leader_epoch: LeaderEpoch(u32::from_be_bytes(take(fixed, 12))),
        magic,
        crc: u32::from_be_bytes(take(fixed, 17)),
        attributes: u16::from_be_bytes(take(fixed, 21)),
        last_offset_delta: last_offset_delta.unsigned_abs(),
        base_timestamp: i64::from_be_bytes(take(fixed, 27)),
        max_timestamp: i64::from_be_bytes(take(fixed, 35)),
        producer_id: i64::from_be_bytes(take(fixed, 43)),
        producer_epoch: i16::from_be_bytes(take(fixed, 51)),
        base_sequence: i32::from_be_bytes(take(fixed, 53)),
        record_count: record_count.unsigned_abs(),
    })
}

/// Returns the `N` bytes at `at` of a header. Both are constants and never come from input.
fn take<const N: usize>(header: &[u8; BATCH_HEADER_BYTES], at: usize) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&header[at..at + N]);
    bytes
}

/// Checks that `bytes` are exactly one whole batch: the header (see [`parse_header`]), the length and the CRC-32C.
///
/// # Errors
/// The bytes are not one valid batch. The sender, or the place where the bytes were stored, is at fault.
pub fn check_batch(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = parse_header(bytes)?;
    let expected = header.total_bytes();
    if bytes.len() < expected {
        return Err(BatchError::Truncated { needed: expected, got: bytes.len() });
    }
    if bytes.len() > expected {
        return Err(BatchError::TrailingBytes { expected, got: bytes.len() });
    }
    let crc = batch_crc(bytes);
    if crc != header.crc {
        return Err(BatchError::Checksum { expected: header.crc, got: crc });
    }
    Ok(header)
}

/// Checks a batch that a client wants to append: [`check_batch`], and a broker's rules for clients. The base offset
/// must be 0, and the record count between 1 and [`BATCH_RECORDS_MAX`]. The last offset delta must be count - 1
/// (KAFKA-6554). The codec must be known. A producer needs an epoch and a sequence. Attributes that only brokers set
/// are refused.
///
/// The archive of a native batch is checked completely (bytecheck, monotone ends within the blob, size and ratio caps),
/// since consumers get it unchanged. Kafka's records and a compressed blob are not opened:
/// [`Inspector`](crate::records::Inspector) does that.
///
/// Allocates only if it fails.
///
/// # Errors
/// The client broke a rule. The error names it.
pub fn check_produced(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = check_batch(bytes)?;
    let refused = |field, got| Err(BatchError::Field { field, got });
    if header.base_offset != Offset::ZERO {
        return refused("base offset", header.base_offset.0.cast_signed());
    }
    if header.record_count == 0 || header.record_count > BATCH_RECORDS_MAX {
        return refused("record count", header.record_count.into());
    }
    if header.last_offset_delta != header.record_count - 1 {
        return Err(BatchError::SparseOffsets {
            count: header.record_count,
            last_offset_delta: header.last_offset_delta,
        });
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    if header.attributes & (attributes::LOG_APPEND_TIME | attributes::DELETE_HORIZON) != 0 {
        return refused("attributes", header.attributes.into());
    }
    header.codec()?;
    if header.producer_id >= 0 && header.base_sequence < 0 {
        return refused("base sequence", header.base_sequence.into());
    }
    if header.producer_id >= 0 && header.producer_epoch < 0 {
        return refused("producer epoch", header.producer_epoch.into());
    }
    if header.is_transactional() && header.producer_id < 0 {
        return refused("producer id of a transaction", header.producer_id);
    }
    if header.magic == Magic::Native {
        native::check_archive(&header, bytes, &DecodeLimits::default())?;
    }
    Ok(header)
}

/// Returns bytes 0..16 of a batch with another base offset and leader epoch. An append changes no other bytes, and the
/// CRC covers none of these.
#[must_use]
pub fn patched_prefix(header: &BatchHeader, base: Offset, epoch: LeaderEpoch) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[0..8].copy_from_slice(&base.0.to_be_bytes());
    bytes[8..12].copy_from_slice(&header.batch_length.to_be_bytes());
    bytes[12..16].copy_from_slice(&epoch.0.to_be_bytes());
    bytes
}

/// Returns the header that `batch` gets if the broker's time is the time of its records (Kafka's LogAppendTime): with
/// the attribute for it, the highest timestamp `now_ms` (milliseconds since 1970), and a new CRC.
#[must_use]
pub fn with_append_time(header: &BatchHeader, batch: &[u8], now_ms: i64) -> BatchHeader {
    let attributes = header.attributes | attributes::LOG_APPEND_TIME;
    with_max_timestamp(&BatchHeader { attributes, ..*header }, batch, now_ms)
}

/// Returns the header that `batch` gets with another highest timestamp, for producers that leave it empty. It has the
/// attributes of `header` and a new CRC.
#[must_use]
pub fn with_max_timestamp(header: &BatchHeader, batch: &[u8], max_timestamp: i64) -> BatchHeader {
    let header = BatchHeader { max_timestamp, ..*header };
    let of_header = crc::crc32c(&header.to_bytes()[CRC_COVERS_FROM..]);
    BatchHeader { crc: crc::crc32c_append(of_header, batch.get(BATCH_HEADER_BYTES..).unwrap_or_default()), ..header }
}

/// Returns the header that `batch` gets without its producer and its transaction. It has a new CRC.
#[must_use]
pub fn without_producer(header: &BatchHeader, batch: &[u8]) -> BatchHeader {
    let attributes = header.attributes & !attributes::TRANSACTIONAL;
    let header = BatchHeader { attributes, producer_id: -1, producer_epoch: -1, base_sequence: -1, ..*header };
    with_max_timestamp(&header, batch, header.max_timestamp)
}

/// Replaces the attributes of a whole batch, and its CRC. Returns the new header.
///
/// # Panics
/// `batch` is shorter than a header.
pub fn with_attributes(header: &BatchHeader, batch: &mut [u8], attributes: u16) -> BatchHeader {
    let header = with_max_timestamp(&BatchHeader { attributes, ..*header }, batch, header.max_timestamp);
    batch[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
    header
}

/// Iterates over consecutive batches by their headers alone, without a check of the CRC. An incomplete batch at the end
/// ends the iteration without an error, since a fetch may cut a batch. An invalid header yields one error and ends the
/// iteration.
#[must_use]
pub fn batches(bytes: &[u8]) -> Batches<'_> {
    Batches { rest: bytes }
}

/// The iterator of [`batches`].
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
}

impl<'a> Batches<'a> {
    /// Returns the bytes that were not read yet. After the last item, they are the incomplete batch, if there is one.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<(BatchHeader, &'a [u8]), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.len() < BATCH_HEADER_BYTES {
            return None;
        }
        match parse_header(self.rest) {
            Ok(header) => {
                let (batch, rest) = self.rest.split_at_checked(header.total_bytes())?;
                self.rest = rest;
                Some(Ok((header, batch)))
            }
            Err(error) => {
                self.rest = &[];
                Some(Err(error))
            }
        }
    }
}
