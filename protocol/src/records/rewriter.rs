//! The rewriting of a stored batch in Kafka's dialect: with some of its records for compaction, or with all.
//!
//! Owns the layout of the new batch. Never decides which records stay. The new batch always has Kafka's dialect, since
//! [`BatchBuilder`](super::BatchBuilder) writes native batches only without gaps between offsets. Any core.

use super::builder::shrink;
use super::{Record, kafka2};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic, attributes, batch_crc};
use crate::codec::Codec;
use crate::limits::BATCH_BYTES_MAX;

/// A collector of the records that stay from one stored batch.
///
/// The new batch keeps the first and last offset, the producer, the sequence and the leader epoch of the old one, and
/// every record keeps its offset and timestamp.
#[derive(Debug)]
pub struct BatchRewriter {
    /// The header of the new batch, without the fields that depend on its records.
    header: BatchHeader,
    codec: Codec,
    records: Vec<u8>,
    count: u32,
    max_timestamp: i64,
}

impl BatchRewriter {
    /// Starts with the header of the old batch. `delete_horizon_ms` is the time from which its tombstones may be
    /// removed, in milliseconds since 1970. `None` keeps the time that the old batch has, if any.
    ///
    /// # Errors
    /// The header names no codec.
    pub fn new(old: &BatchHeader, delete_horizon_ms: Option<i64>) -> Result<Self, BatchError> {
        let codec = old.codec()?;
        let kept = attributes::LOG_APPEND_TIME | attributes::TRANSACTIONAL | attributes::DELETE_HORIZON;
        let horizon = if delete_horizon_ms.is_some() { attributes::DELETE_HORIZON } else { 0 };
        let header = BatchHeader {
            magic: Magic::Kafka2,
            attributes: old.attributes & kept | horizon,
            base_timestamp: delete_horizon_ms.unwrap_or(old.base_timestamp),
            ..*old
        };
        Ok(Self { header, codec, records: Vec::new(), count: 0, max_timestamp: i64::MIN })
    }

    /// Allocates memory for records of `bytes` in one step.
    pub fn reserve(&mut self, bytes: usize) {
        self.records.reserve(bytes);
    }

    /// Keeps a record. Push the records in the order of their offsets.
    pub fn push(&mut self, record: &Record<'_>) {
        let offset_delta = record.offset.0.saturating_sub(self.header.base_offset.0) as u32;
        let timestamp_delta = record.timestamp.wrapping_sub(self.header.base_timestamp);
        let headers = record.headers.clone();
        kafka2::put_record(&mut self.records, timestamp_delta, offset_delta, record.key, record.value, headers);
        self.count += 1;
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
    }

    /// Returns the new batch, or `None` if no record stays.
    ///
    /// # Errors
    /// The batch would exceed [`BATCH_BYTES_MAX`], or the codec fails.
    pub fn build(self) -> Result<Option<Vec<u8>>, BatchError> {
        if self.count == 0 {
            return Ok(None);
        }
        let mut compressed = Vec::new();
        let codec = shrink(self.codec, None, &self.records, &mut compressed)?;
        let records = if codec == Codec::None { &self.records } else { &compressed };
        let bytes = BATCH_HEADER_BYTES + records.len();
        if bytes > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge { max: BATCH_BYTES_MAX, got: bytes });
        }
        let mut header = BatchHeader {
            batch_length: (bytes - 12) as u32,
            attributes: self.header.attributes | u16::from(codec.to_wire()),
            max_timestamp: self.max_timestamp,
            record_count: self.count,
            crc: 0,
            ..self.header
        };
        let mut out = Vec::with_capacity(bytes);
        out.extend_from_slice(&header.to_bytes());
        out.extend_from_slice(records);
        header.crc = batch_crc(&out);
        out[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        Ok(Some(out))
    }
}
