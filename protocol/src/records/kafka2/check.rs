//! The check of Kafka's records, piece by piece as a decompressor returns them.
//!
//! Owns the same rules as [`Records`](super::Records), for callers that need no values: every record's fields fit in
//! its length, offsets ascend, and the count is right. Skips keys, values and headers. Allocates only to list
//! invalid records. Any core.

use crate::batch::BatchHeader;
use crate::records::rules::{InvalidRecord, NO_TIMESTAMP, RecordFault, RecordRules};
use crate::records::varint::Cursor;
use crate::records::{Inspection, RecordQuery};

/// The largest number of bytes that one step reads: length, attributes, timestamp delta, offset delta and key length.
const STEP_BYTES_MAX: usize = 5 + 1 + 10 + 5 + 5;

const CUT: &str = "it is truncated";

/// The field to read next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NextField {
    /// All fields up to the key.
    Record,
    Value,
    HeaderCount,
    HeaderKey,
    HeaderValue,
}

/// The state of the check between two pieces.
#[derive(Clone, Debug)]
pub(crate) struct RecordsCheck {
    base_offset: u64,
    base_timestamp: i64,
    /// The timestamp of every record, if the batch has log-append time.
    timestamp: Option<i64>,
    last_offset_delta: u32,
    count: u32,
    index: u32,
    offset_delta_min: i64,
    next: NextField,
    /// Bytes of the record that were neither read nor skipped yet.
    left: usize,
    /// Bytes of a key or value to skip before `next`.
    pass: usize,
    headers: u32,
    query: Option<RecordQuery>,
    inspected: Inspection,
    rules: RecordRules,
    /// The first records that break `rules`.
    invalid: Vec<InvalidRecord>,
    invalid_count_max: usize,
    /// The end of the last piece, if it may have cut a field.
    partial: [u8; STEP_BYTES_MAX],
    partial_bytes: usize,
}

impl RecordsCheck {
    pub(crate) fn new(header: &BatchHeader, query: Option<RecordQuery>) -> Self {
        Self {
            base_offset: header.base_offset.0,
            base_timestamp: header.base_timestamp,
            timestamp: header.is_log_append_time().then_some(header.max_timestamp),
            last_offset_delta: header.last_offset_delta,
            count: header.record_count,
            index: 0,
            offset_delta_min: 0,
            next: NextField::Record,
            left: 0,
            pass: 0,
            headers: 0,
            query,
            inspected: Inspection::default(),
            rules: RecordRules::NONE,
            invalid: Vec::new(),
            invalid_count_max: 0,
            partial: [0; STEP_BYTES_MAX],
            partial_bytes: 0,
        }
    }

    /// Lists the first `count_max` records that break `rules`.
    pub(crate) fn list_invalid(&mut self, rules: RecordRules, count_max: usize) {
        self.rules = rules;
        self.invalid_count_max = count_max;
    }

    /// Takes the list of [`list_invalid`](Self::list_invalid).
    pub(crate) fn take_invalid(&mut self) -> Vec<InvalidRecord> {
        std::mem::take(&mut self.invalid)
    }

    /// Returns the index of the current record, which is at fault after an error.
    pub(crate) fn index(&self) -> u32 {
        self.index
    }

    /// Returns the result for the records so far.
    pub(crate) fn inspected(&self) -> Inspection {
        self.inspected
    }

    /// Checks the next piece.
    ///
    /// # Errors
    /// The record at [`index`](Self::index) breaks the rule that the error names.
    pub(crate) fn piece(&mut self, mut bytes: &[u8]) -> Result<(), &'static str> {
        if self.partial_bytes > 0 {
            // Join the cut field with as many new bytes as a field may have, so that the read ends among the new bytes.
            let partial_bytes = std::mem::take(&mut self.partial_bytes);
            let new = bytes.get(..STEP_BYTES_MAX).unwrap_or(bytes);
            let mut joined = [0; 2 * STEP_BYTES_MAX];
            let joined = &mut joined[..partial_bytes + new.len()];
            joined[..partial_bytes].copy_from_slice(&self.partial[..partial_bytes]);
            joined[partial_bytes..].copy_from_slice(new);
            let read = self.read(joined, STEP_BYTES_MAX)?;
            if read < partial_bytes {
                // The piece is very short.
                self.hold(&joined[read..]);
                return Ok(());
            }
            bytes = &bytes[read - partial_bytes..];
        }
        let read = self.read(bytes, STEP_BYTES_MAX)?;
        self.hold(&bytes[read..]);
        Ok(())
    }

    /// Keeps the start of a field for the next piece.
    fn hold(&mut self, bytes: &[u8]) {
        self.partial[..bytes.len()].copy_from_slice(bytes);
        self.partial_bytes = bytes.len();
    }

    /// Checks that the last record ended with the last piece.
    ///
    /// # Errors
    /// As [`piece`](Self::piece).
    pub(crate) fn end(&mut self) -> Result<(), &'static str> {
        let partial = self.partial;
        self.read(&partial[..self.partial_bytes], 1)?;
        match self.index == self.count && self.pass == 0 {
            true => Ok(()),
            false => Err("it is longer than its batch"),
        }
    }

    /// Reads fields while at least `bytes_min` bytes are left. Returns the number of bytes that were read.
    fn read(&mut self, bytes: &[u8], bytes_min: usize) -> Result<usize, &'static str> {
        let mut cursor = Cursor::new(bytes);
        loop {
            let passed = self.pass.min(cursor.rest.len());
            cursor.rest = cursor.rest.get(passed..).unwrap_or_default();
            self.pass -= passed;
            if cursor.rest.len() < bytes_min {
                return Ok(bytes.len() - cursor.rest.len());
            }
            match self.next {
                NextField::Record => {
                    self.record(&mut cursor)?;
                    self.rest_of_plain_record(&mut cursor);
                }
                NextField::Value => {
                    self.field(&mut cursor)?;
                    self.next = NextField::HeaderCount;
                }
                NextField::HeaderCount => {
                    let count = self.within(&mut cursor, Cursor::varint)?;
                    self.headers = u32::try_from(count).map_err(|_| "its header count is negative")?;
                    self.header_or_end()?;
                }
                NextField::HeaderKey => {
                    let length = self.within(&mut cursor, Cursor::varint)?;
                    self.pass_over(usize::try_from(length).map_err(|_| "a header has no key")?)?;
                    self.next = NextField::HeaderValue;
                }
                NextField::HeaderValue => {
                    self.field(&mut cursor)?;
                    self.headers -= 1;
                    self.header_or_end()?;
                }
            }
        }
    }

    /// Reads a record up to its key.
    #[inline]
    fn record(&mut self, cursor: &mut Cursor<'_>) -> Result<(), &'static str> {
        if self.index == self.count {
            return Err("the header counts fewer records");
        }
        let length = cursor.varint().ok_or("its length is truncated")?;
        self.left = usize::try_from(length).map_err(|_| "its length is negative")?;
        let (timestamp_delta, offset_delta) = self.within(cursor, |cursor| {
            cursor.byte()?;
            Some((cursor.varlong()?, i64::from(cursor.varint()?)))
        })?;
        if offset_delta < self.offset_delta_min || offset_delta > i64::from(self.last_offset_delta) {
            return Err("its offset is out of order");
        }
        self.offset_delta_min = offset_delta + 1;
        let timestamp = self.timestamp.unwrap_or_else(|| self.base_timestamp.wrapping_add(timestamp_delta));
        let offset = self.base_offset.saturating_add(offset_delta.unsigned_abs());
        if self.query.is_none_or(|query| offset >= query.offset.0) {
            self.inspected.newest_timestamp = self.inspected.newest_timestamp.max(timestamp);
            if timestamp != NO_TIMESTAMP {
                self.inspected.oldest_timestamp = self.inspected.oldest_timestamp.min(timestamp);
            }
        }
        if let Some(query) = self.query {
            self.inspected.found = self.inspected.found.or_else(|| query.meets(offset, timestamp));
        }
        let has_key = self.field(cursor)?;
        self.inspected.has_null_key |= !has_key;
        if let Some(fault) = self.rules.fault_of(has_key, timestamp) {
            self.note(fault);
        }
        self.next = NextField::Value;
        Ok(())
    }

    #[cold]
    fn note(&mut self, fault: RecordFault) {
        if self.invalid.len() < self.invalid_count_max {
            self.invalid.push(InvalidRecord { index: self.index, fault });
        }
    }

    /// Skips to the next record if the rest of this one is here, is sound and has no headers. Most records are such.
    #[inline]
    fn rest_of_plain_record(&mut self, cursor: &mut Cursor<'_>) {
        let mut behind = cursor.clone();
        let Some(mut rest) = behind.bytes(self.pass + self.left).map(Cursor::new) else { return };
        if rest.bytes(self.pass).is_some() && rest.nullable_bytes().is_some() && rest.rest == [0] {
            (*cursor, self.pass, self.left) = (behind, 0, 0);
            self.index += 1;
            self.next = NextField::Record;
        }
    }

    /// Reads the length of a key or value and skips its bytes. A negative length means null. Returns whether there is a
    /// value.
    #[inline]
    fn field(&mut self, cursor: &mut Cursor<'_>) -> Result<bool, &'static str> {
        let length = usize::try_from(self.within(cursor, Cursor::varint)?);
        self.pass_over(length.unwrap_or(0))?;
        Ok(length.is_ok())
    }

    #[inline]
    fn pass_over(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.left = self.left.checked_sub(bytes).ok_or(CUT)?;
        self.pass = bytes;
        Ok(())
    }

    /// Reads a value that must end within the record.
    #[inline]
    fn within<'a, T>(
        &mut self,
        cursor: &mut Cursor<'a>,
        read: impl FnOnce(&mut Cursor<'a>) -> Option<T>,
    ) -> Result<T, &'static str> {
        let before = cursor.rest.len();
        let value = read(cursor).ok_or(CUT)?;
        self.left = self.left.checked_sub(before - cursor.rest.len()).ok_or(CUT)?;
        Ok(value)
    }

    #[inline]
    fn header_or_end(&mut self) -> Result<(), &'static str> {
        if self.headers > 0 {
            self.next = NextField::HeaderKey;
            return Ok(());
        }
        if self.left > 0 {
            return Err("bytes follow its headers");
        }
        self.index += 1;
        self.next = NextField::Record;
        Ok(())
    }
}
