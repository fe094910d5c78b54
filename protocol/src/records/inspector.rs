//! The inspection of a batch's records, which reads them once and keeps none. It checks the batches that a broker
//! stores unchanged, and finds a record by its time.
//!
//! Owns the order of the steps and the limits on the decompressed size. `codec` decompresses, and `kafka2` and `native`
//! know the layouts. Works in steps of about 64 KiB, so that the caller can let other tasks run between two steps. Does
//! not allocate for each batch. Any core.

use super::kafka2::RecordsCheck;
use super::rules::NO_TIMESTAMP;
use super::{DecodeLimits, InvalidRecord, RecordFault, RecordRules, native};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic};
use crate::codec::{Codec, CodecError, Decompressor};
use crate::ids::Offset;

/// A record to find: the first one that meets both conditions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordQuery {
    /// Lowest timestamp of the record, in ms.
    pub timestamp: i64,
    /// Lowest offset of the record.
    pub offset: Offset,
}

/// Offset and timestamp of the record that was found.
pub type OffsetAndTimestamp = (Offset, i64);

impl RecordQuery {
    #[inline]
    pub(super) fn meets(self, offset: u64, timestamp: i64) -> Option<OffsetAndTimestamp> {
        (timestamp >= self.timestamp && offset >= self.offset.0).then_some((Offset(offset), timestamp))
    }
}

/// The result of an inspection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inspection {
    /// The highest timestamp of the records that were read, from the query's offset on, in ms.
    pub newest_timestamp: i64,
    /// The lowest timestamp of the same records, in ms, except -1, which means none. `i64::MAX` for a native batch,
    /// until [`find_oldest_timestamp`](Self::find_oldest_timestamp) is called.
    pub oldest_timestamp: i64,
    /// The record to find, if the batch has it. The inspection then ends, and may not have read all records after it.
    pub found: Option<OffsetAndTimestamp>,
    /// Whether a record that was read has no key. A compacted topic cannot keep such records.
    pub has_null_key: bool,
}

impl Inspection {
    /// Returns a rule that one of the inspected records breaks, or `None` if all are valid.
    #[must_use]
    pub fn fault(&self, rules: &RecordRules) -> Option<RecordFault> {
        rules.fault(!self.has_null_key, self.oldest_timestamp, self.newest_timestamp)
    }

    /// Sets `oldest_timestamp` for a native batch. That takes another pass over its columns.
    ///
    /// # Errors
    /// The batch is not a sound native batch; the caller is at fault.
    pub fn find_oldest_timestamp(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        let columns = native::check_archive(header, batch, &DecodeLimits::default())?;
        let timestamps = columns.timestamps(header).filter(|timestamp| *timestamp != NO_TIMESTAMP);
        self.oldest_timestamp = timestamps.min().unwrap_or(i64::MAX);
        Ok(())
    }
}

impl Default for Inspection {
    /// Returns the result for no records.
    fn default() -> Self {
        Self { newest_timestamp: i64::MIN, oldest_timestamp: i64::MAX, found: None, has_null_key: false }
    }
}

/// An inspector of one batch after the other, which reuses its memory.
#[derive(Debug, Default)]
pub struct Inspector {
    decompressor: Decompressor,
    task: Task,
}

#[derive(Debug)]
enum Task {
    Kafka2(RecordsCheck),
    /// The columns were checked before. Only the length of the blob is still to check.
    NativeBlob {
        bytes: usize,
        newest_timestamp: i64,
        has_null_key: bool,
    },
    Done(Inspection),
}

impl Default for Task {
    fn default() -> Self {
        Self::Done(Inspection::default())
    }
}

impl Inspector {
    /// Returns whether a batch needs an inspection after [`check_produced`](crate::check_produced), which already
    /// checks the columns of a native archive.
    #[must_use]
    pub fn is_needed(header: &BatchHeader) -> bool {
        header.magic != Magic::Native || header.codec() != Ok(Codec::None)
    }

    /// Starts with a batch that [`check_produced`](crate::check_produced) accepted, now or before it was stored.
    ///
    /// # Errors
    /// The batch is not such a batch; the caller is at fault.
    pub fn begin(&mut self, header: &BatchHeader, batch: &[u8], query: Option<RecordQuery>) -> Result<(), BatchError> {
        let limits = DecodeLimits::default();
        let codec = header.codec()?;
        // A batch that needs no decompression must not report the bytes of the previous one.
        self.decompressor.forget();
        if header.magic == Magic::Kafka2 {
            let compressed_bytes = batch.len().saturating_sub(BATCH_HEADER_BYTES);
            self.decompressor.begin(codec, limits.cap(compressed_bytes));
            self.task = Task::Kafka2(RecordsCheck::new(header, query));
            return Ok(());
        }
        if let Some(query) = query {
            // Timestamps and offsets are never compressed.
            self.task = Task::Done(native::check_archive(header, batch, &limits)?.find(header, query));
            return Ok(());
        }
        let newest_timestamp = header.max_timestamp;
        let columns = native::ArchivedColumns::of(batch)?;
        let has_null_key = columns.has_null_key();
        self.task = match codec {
            Codec::None => Task::Done(Inspection { newest_timestamp, has_null_key, ..Inspection::default() }),
            _ => {
                self.decompressor.begin(codec, limits.cap(columns.blob().len()));
                Task::NativeBlob { bytes: columns.blob_bytes(), newest_timestamp, has_null_key }
            }
        };
        Ok(())
    }

    /// Makes the inspection that has just begun list the first `count_max` records that break `rules`. Only batches of
    /// magic 2 have such a list, because only Kafka's protocol can carry it (KIP-467).
    pub fn list_invalid(&mut self, rules: RecordRules, count_max: usize) {
        if let Task::Kafka2(check) = &mut self.task {
            check.list_invalid(rules, count_max);
        }
    }

    /// Takes the list of [`list_invalid`](Self::list_invalid), in the order of the batch.
    pub fn take_invalid(&mut self) -> Vec<InvalidRecord> {
        match &mut self.task {
            Task::Kafka2(check) => check.take_invalid(),
            Task::NativeBlob { .. } | Task::Done(_) => Vec::new(),
        }
    }

    /// Inspects the next piece of the batch; `None` if more pieces are left.
    ///
    /// # Errors
    /// The records are malformed, their number differs from the header's, or they exceed the limits; the producer is at
    /// fault.
    pub fn step(&mut self, batch: &[u8]) -> Result<Option<Inspection>, BatchError> {
        match &mut self.task {
            Task::Done(inspected) => Ok(Some(*inspected)),
            Task::Kafka2(check) => {
                let piece = self.decompressor.next_piece(batch.get(BATCH_HEADER_BYTES..).unwrap_or_default())?;
                let is_last = piece.is_none();
                let read = match piece {
                    Some([]) => Ok(()),
                    Some(piece) => check.piece(piece),
                    None => check.end(),
                };
                read.map_err(|what| BatchError::Record { index: check.index(), what })?;
                let inspected = check.inspected();
                Ok((is_last || inspected.found.is_some()).then_some(inspected))
            }
            &mut Task::NativeBlob { bytes, newest_timestamp, has_null_key } => {
                let blob = native::ArchivedColumns::of(batch)?.blob();
                let is_last = self.decompressor.next_piece(blob)?.is_none();
                let got = self.decompressor.given();
                if got > bytes || (is_last && got < bytes) {
                    return Err(CodecError::Length { expected: bytes, got }.into());
                }
                Ok(is_last.then_some(Inspection { newest_timestamp, has_null_key, ..Inspection::default() }))
            }
        }
    }

    /// Returns the number of bytes of this batch that were decompressed so far.
    #[must_use]
    pub fn inspected_bytes(&self) -> usize {
        self.decompressor.given()
    }

    /// Returns how many of the [inspected bytes](Self::inspected_bytes) the codec holds in memory.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.decompressor.held_bytes()
    }

    /// Returns the decompressor, so that other work can use its memory between two inspections.
    pub fn decompressor(&mut self) -> &mut Decompressor {
        &mut self.decompressor
    }

    /// Frees the memory that only an unusual batch needs. Call it at the end of a batch.
    pub fn shrink(&mut self) {
        self.decompressor.shrink();
        self.task = Task::default();
    }
}
