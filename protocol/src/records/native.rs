//! The records of magic 79: an rkyv archive of columns and one blob, read in place.
//!
//! Owns the archive's layout, its writing and its reading; `root` owns the pointers to the columns, and `check` the
//! other checks. Never decompresses the blob: `records` does, and passes it in. Reading allocates nothing. Any core.

mod check;
mod root;

use rkyv::rancor::Failure;
use rkyv::ser::allocator::SubAllocator;
use rkyv::{Archive, Serialize};
use zerocopy::little_endian::{I32, I64, U32};

use super::{Header, Inspection, Record, RecordQuery, Source};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader};
use crate::ids::Offset;

pub(crate) use check::check_archive;
use root::{FixedLayout, Root};
pub(crate) use root::{ROOT_BYTES, resize_blob};

/// The version of the layout below, in attribute bits 8 to 11 of the header.
pub(crate) const LAYOUT_VERSION: u8 = 1;

/// Start of the archive in the batch: after the header and three zero bytes.
pub(crate) const ARCHIVE_START: usize = 64;

/// Bits of [`ArchivedColumns::present`], for the columns that a batch may omit.
mod present {
    pub(super) const KEY_NULLS: u32 = 1;
    pub(super) const VALUE_NULLS: u32 = 1 << 1;
    pub(super) const WIDE_TIMESTAMPS: u32 = 1 << 2;
    pub(super) const OFFSETS: u32 = 1 << 3;
    pub(super) const HEADERS: u32 = 1 << 4;
    pub(super) const HEADER_NULLS: u32 = 1 << 5;
    pub(super) const ALL: u32 = (1 << 6) - 1;
}

/// The archive of a native batch, layout 1. Little-endian, no alignment, no padding.
///
/// The archive reaches from byte 64 of the batch to its end. It has the columns in the order of the fields below,
/// without gaps, and then the root, which is the last [`ROOT_BYTES`] bytes. An absent column has no bytes. `n` is the
/// header's record count, `h` the number of headers of all records.
///
/// | Column | Elements | Type | Present | Meaning |
/// |---|---|---|---|---|
/// | key_ends | n | u32 | always | where record i's key ends in the blob |
/// | value_ends | n | u32 | always | where its value ends |
/// | timestamps | n | i32 | bit 2 clear | timestamp - base timestamp, ms |
/// | timestamps_wide | n | i64 | bit 2 set | the same, when one delta needs more than 32 bits; wraps |
/// | offsets | n | u32 | bit 3 | offset - base offset, rising; absent = 0, 1, ... n-1 |
/// | key_nulls | ⌈n/8⌉ | u8 | bit 0 | bit i%8 of byte i/8: key i is null (and empty in the blob) |
/// | value_nulls | ⌈n/8⌉ | u8 | bit 1 | the same for values |
/// | header_ends | n | u32 | bit 4 | how many headers records 0..=i have together |
/// | header_key_ends | h | u32 | bit 4 | where header j's key ends in the blob |
/// | header_value_ends | h | u32 | bit 4 | where its value ends |
/// | header_nulls | ⌈h/8⌉ | u8 | bit 5 | header value j is null; only with bit 4 |
/// | blob | | u8 | always | compressed by the codec in the attributes; the columns never are |
///
/// The root has this layout:
///
/// | Bytes | Field | Type |
/// |---|---|---|
/// | 0..4 | present | u32, the bits above, others 0 |
/// | 4..8 | blob_bytes | u32, bytes of the blob when it is not compressed |
/// | 8..104 | the 12 columns in order, 8 bytes each | i32: start of the column, counted from this field; u32: number of elements |
///
/// The start of an empty column is the position that it would have. The decompressed blob has key 0, value 0, key 1,
/// value 1, ... value n-1, then header key 0, header value 0, header key 1, ... Every byte belongs to one of them. A
/// key therefore starts at the end of the previous value (the first key at 0), and the first header key at the end of
/// the last value.
///
/// The columns come first because the writer knows their positions only after writing them. The root comes last because
/// rkyv expects it there.
#[derive(Clone, Debug)]
pub(crate) struct ArchivedColumns<'a> {
    present: u32,
    blob_bytes: u32,
    key_ends: &'a [U32],
    value_ends: &'a [U32],
    timestamps: &'a [I32],
    timestamps_wide: &'a [I64],
    offsets: &'a [U32],
    key_nulls: &'a [u8],
    value_nulls: &'a [u8],
    header_ends: &'a [U32],
    header_key_ends: &'a [U32],
    header_value_ends: &'a [U32],
    header_nulls: &'a [u8],
    blob: &'a [u8],
}

/// The columns while a batch is built. rkyv writes them in the order of the fields, and then their [`Root`].
#[derive(Archive, Serialize, Default, Debug)]
#[rkyv(as = Root)]
pub(super) struct Columns {
    #[rkyv(with = FixedLayout)]
    pub(super) present: u32,
    #[rkyv(with = FixedLayout)]
    pub(super) blob_bytes: u32,
    #[rkyv(with = FixedLayout)]
    pub(super) key_ends: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) value_ends: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) timestamps: Vec<I32>,
    #[rkyv(with = FixedLayout)]
    pub(super) timestamps_wide: Vec<I64>,
    #[rkyv(with = FixedLayout)]
    pub(super) offsets: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) key_nulls: Vec<u8>,
    #[rkyv(with = FixedLayout)]
    pub(super) value_nulls: Vec<u8>,
    #[rkyv(with = FixedLayout)]
    pub(super) header_ends: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) header_key_ends: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) header_value_ends: Vec<U32>,
    #[rkyv(with = FixedLayout)]
    pub(super) header_nulls: Vec<u8>,
    #[rkyv(with = FixedLayout)]
    pub(super) blob: Vec<u8>,
}

const _: () = assert!(ARCHIVE_START == BATCH_HEADER_BYTES.next_multiple_of(64));

impl Columns {
    /// Empties every column, but keeps its memory.
    pub(super) fn clear(&mut self) {
        self.present = 0;
        self.blob_bytes = 0;
        self.key_ends.clear();
        self.value_ends.clear();
        self.timestamps.clear();
        self.timestamps_wide.clear();
        self.offsets.clear();
        self.key_nulls.clear();
        self.value_nulls.clear();
        self.header_ends.clear();
        self.header_key_ends.clear();
        self.header_value_ends.clear();
        self.header_nulls.clear();
        self.blob.clear();
    }

    /// Sets `present` from the columns that are not empty.
    pub(super) fn mark_present(&mut self) {
        let bit = |absent: bool, bit: u32| if absent { 0 } else { bit };
        self.present = bit(self.key_nulls.is_empty(), present::KEY_NULLS)
            | bit(self.value_nulls.is_empty(), present::VALUE_NULLS)
            | bit(self.timestamps_wide.is_empty(), present::WIDE_TIMESTAMPS)
            | bit(self.offsets.is_empty(), present::OFFSETS)
            | bit(self.header_ends.is_empty(), present::HEADERS)
            | bit(self.header_nulls.is_empty(), present::HEADER_NULLS);
    }

    /// Appends the archive to `out`.
    pub(super) fn archive_into(&self, out: &mut Vec<u8>) -> Result<(), BatchError> {
        let mut scratch = [];
        let written = rkyv::api::low::to_bytes_in_with_alloc::<_, _, Failure>(
            self,
            std::mem::take(out),
            SubAllocator::new(&mut scratch),
        );
        *out = written.map_err(|_| archive("it does not serialize"))?;
        Ok(())
    }
}

impl<'a> ArchivedColumns<'a> {
    /// Finds the columns of a whole batch. Their contents are sound only if [`check_archive`] has accepted the batch.
    pub(crate) fn of(batch: &'a [u8]) -> Result<Self, BatchError> {
        let columns = batch.get(ARCHIVE_START..).and_then(Self::locate);
        columns.ok_or_else(|| archive("its columns do not follow each other from its start to its root"))
    }

    fn locate(archive: &'a [u8]) -> Option<Self> {
        let (root, mut rest) = Root::split_off(archive)?;
        let columns = Self {
            present: root.present.to_native(),
            blob_bytes: root.blob_bytes.to_native(),
            key_ends: root.key_ends.take(&mut rest)?,
            value_ends: root.value_ends.take(&mut rest)?,
            timestamps: root.timestamps.take(&mut rest)?,
            timestamps_wide: root.timestamps_wide.take(&mut rest)?,
            offsets: root.offsets.take(&mut rest)?,
            key_nulls: root.key_nulls.take(&mut rest)?,
            value_nulls: root.value_nulls.take(&mut rest)?,
            header_ends: root.header_ends.take(&mut rest)?,
            header_key_ends: root.header_key_ends.take(&mut rest)?,
            header_value_ends: root.header_value_ends.take(&mut rest)?,
            header_nulls: root.header_nulls.take(&mut rest)?,
            blob: root.blob.take(&mut rest)?,
        };
        rest.is_empty().then_some(columns)
    }

    /// Returns the blob as it is stored, compressed or not.
    pub(crate) fn blob(&self) -> &'a [u8] {
        self.blob
    }

    /// Returns the length of the blob without compression.
    pub(crate) fn blob_bytes(&self) -> usize {
        self.blob_bytes as usize
    }

    /// Returns whether a record has no key.
    pub(crate) fn has_null_key(&self) -> bool {
        self.key_nulls.iter().any(|bits| *bits != 0)
    }

    /// Finds a record by its time and offset. Reads neither keys nor values.
    pub(crate) fn find(&self, header: &BatchHeader, query: RecordQuery) -> Inspection {
        let timestamp = header.is_log_append_time().then_some(header.max_timestamp);
        let mut inspected = Inspection { has_null_key: self.has_null_key(), ..Inspection::default() };
        for index in 0..self.key_ends.len() {
            let offset = header.base_offset.0.saturating_add(self.offset_delta(index));
            let timestamp =
                timestamp.unwrap_or_else(|| header.base_timestamp.wrapping_add(self.timestamp_delta(index)));
            if offset >= query.offset.0 {
                inspected.newest_timestamp = inspected.newest_timestamp.max(timestamp);
            }
            inspected.found = query.meets(offset, timestamp);
            if inspected.found.is_some() {
                break;
            }
        }
        inspected
    }

    /// Returns the timestamp that the producer gave to each record.
    pub(crate) fn timestamps(&self, header: &BatchHeader) -> impl Iterator<Item = i64> {
        (0..self.key_ends.len()).map(|index| header.base_timestamp.wrapping_add(self.timestamp_delta(index)))
    }

    #[inline]
    fn timestamp_delta(&self, index: usize) -> i64 {
        match self.timestamps.get(index) {
            Some(delta) => i64::from(delta.get()),
            None => self.timestamps_wide.get(index).map_or(0, |delta| delta.get()),
        }
    }

    #[inline]
    fn offset_delta(&self, index: usize) -> u64 {
        self.offsets.get(index).map_or(index as u64, |delta| u64::from(delta.get()))
    }
}

fn archive(what: &'static str) -> BatchError {
    BatchError::Archive { what }
}

/// Returns the end at `index`. Returns 0 beyond the column, which does not happen in a checked archive.
#[inline]
fn end_of(ends: &[U32], index: usize) -> usize {
    ends.get(index).map_or(0, |end| end.get() as usize)
}

/// Returns the start of pair `index`, which is the end of the previous pair's second part.
#[inline]
fn start_of(second: &[U32], index: usize, first_start: usize) -> usize {
    index.checked_sub(1).map_or(first_start, |before| end_of(second, before))
}

#[inline]
fn is_null(bits: &[u8], index: usize) -> bool {
    bits.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 != 0)
}

/// An iterator over the records of a checked archive.
#[derive(Clone)]
pub(crate) struct Records<'a> {
    columns: &'a ArchivedColumns<'a>,
    blob: &'a [u8],
    key_ends: &'a [U32],
    value_ends: &'a [U32],
    key_nulls: &'a [u8],
    value_nulls: &'a [u8],
    header_ends: &'a [U32],
    base_offset: u64,
    base_timestamp: i64,
    timestamp: Option<i64>,
    index: usize,
    start: usize,
    headers_start: u32,
}

impl std::fmt::Debug for Records<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Records")
            .field("index", &self.index)
            .field("count", &self.key_ends.len())
            .finish_non_exhaustive()
    }
}

impl<'a> Records<'a> {
    pub(crate) fn new(header: &BatchHeader, columns: &'a ArchivedColumns<'a>, blob: &'a [u8]) -> Self {
        Self {
            columns,
            blob,
            key_ends: columns.key_ends,
            value_ends: columns.value_ends,
            key_nulls: columns.key_nulls,
            value_nulls: columns.value_nulls,
            header_ends: columns.header_ends,
            base_offset: header.base_offset.0,
            base_timestamp: header.base_timestamp,
            timestamp: header.is_log_append_time().then_some(header.max_timestamp),
            index: 0,
            start: 0,
            headers_start: 0,
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let index = self.index;
        let key_end = self.key_ends.get(index)?.get() as usize;
        let value_end = end_of(self.value_ends, index);
        let (Some(key), Some(value)) = (self.blob.get(self.start..key_end), self.blob.get(key_end..value_end)) else {
            // The checks rule this out. If it happens, the iteration ends, not the process.
            self.index = self.key_ends.len();
            return Some(Err(archive("an end is outside the blob")));
        };
        let delta = self.columns.timestamp_delta(index);
        let offset_delta = self.columns.offset_delta(index);
        let headers_end = self.header_ends.get(index).map_or(0, |end| end.get());
        let headers = Headers { columns: self.columns, blob: self.blob, next: self.headers_start, end: headers_end };
        self.index = index + 1;
        self.start = value_end;
        self.headers_start = headers_end;
        Some(Ok(Record {
            offset: Offset(self.base_offset.saturating_add(offset_delta)),
            timestamp: self.timestamp.unwrap_or_else(|| self.base_timestamp.wrapping_add(delta)),
            key: (!is_null(self.key_nulls, index)).then_some(key),
            value: (!is_null(self.value_nulls, index)).then_some(value),
            headers: super::Headers(Source::Native(headers)),
        }))
    }
}

/// The headers of one record.
#[derive(Clone)]
pub(crate) struct Headers<'a> {
    columns: &'a ArchivedColumns<'a>,
    blob: &'a [u8],
    next: u32,
    end: u32,
}

impl<'a> Headers<'a> {
    pub(super) fn next(&mut self) -> Option<Header<'a>> {
        if self.next >= self.end {
            return None;
        }
        let index = self.next as usize;
        let columns = self.columns;
        let values_end = columns.value_ends.last().map_or(0, |end| end.get() as usize);
        let start = start_of(columns.header_value_ends, index, values_end);
        let key_end = end_of(columns.header_key_ends, index);
        let key = self.blob.get(start..key_end)?;
        let value = self.blob.get(key_end..end_of(columns.header_value_ends, index))?;
        self.next += 1;
        let value = (!is_null(columns.header_nulls, index)).then_some(value);
        Some(Header { key, value })
    }

    pub(super) fn remaining(&self) -> usize {
        self.end.saturating_sub(self.next) as usize
    }
}
