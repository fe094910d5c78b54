//! The rewriting of a stored batch in Kafka's dialect: with some of its records for compaction, or with all.
//!
//! Owns the layout of the new batch. Never decides which records stay. The new batch always has Kafka's dialect, since
//! [`BatchBuilder`](super::BatchBuilder) writes native batches only without gaps between offsets. Any core.

use super::{Record, kafka2};
use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Magic, attributes, with_attributes};

/// A collector of the records that stay from one stored batch.
///
/// The new batch keeps the first and last offset, the producer, the sequence and the leader epoch of the old one, and
/// every record keeps its offset and timestamp.
#[derive(Debug)]
pub struct BatchRewriter {
    /// The header of the new batch, without the fields that depend on its records.
    header: BatchHeader,
    /// Room for the header, and the records.
    bytes: Vec<u8>,
    count: u32,
    max_timestamp: i64,
}

impl BatchRewriter {
    /// Starts with the header of the old batch. `delete_horizon_ms` is the time from which its tombstones may be
    /// removed, in milliseconds since 1970. `None` keeps the time that the old batch has, if any.
    #[must_use]
    pub fn new(old: &BatchHeader, delete_horizon_ms: Option<i64>) -> Self {
        let kept = attributes::LOG_APPEND_TIME | attributes::TRANSACTIONAL | attributes::DELETE_HORIZON;
        let horizon = if delete_horizon_ms.is_some() { attributes::DELETE_HORIZON } else { 0 };
        let header = BatchHeader {
            magic: Magic::Kafka2,
            attributes: old.attributes & kept | horizon,
            base_timestamp: delete_horizon_ms.unwrap_or(old.base_timestamp),
            ..*old
        };
        Self { header, bytes: vec![0; BATCH_HEADER_BYTES], count: 0, max_timestamp: i64::MIN }
    }

    /// Allocates memory for records of `bytes` in one step.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// Keeps a record. Push the records in the order of their offsets.
    pub fn push(&mut self, record: &Record<'_>) {
        let offset_delta = record.offset.0.saturating_sub(self.header.base_offset.0) as u32;
        let timestamp_delta = record.timestamp.wrapping_sub(self.header.base_timestamp);
        let headers = record.headers.clone();
        kafka2::put_record(&mut self.bytes, timestamp_delta, offset_delta, record.key, record.value, headers);
        self.count += 1;
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
    }

    /// Returns the new batch without compression, or `None` if no record stays. Its size is not checked.
    #[must_use]
    pub fn build(mut self) -> Option<(BatchHeader, Vec<u8>)> {
        if self.count == 0 {
            return None;
        }
        let header = BatchHeader {
            batch_length: (self.bytes.len() - 12) as u32,
            max_timestamp: self.max_timestamp,
            record_count: self.count,
            ..self.header
        };
        Some((with_attributes(&header, &mut self.bytes, header.attributes), self.bytes))
    }
}
