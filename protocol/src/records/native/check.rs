//! The checks that a native archive passes before it is read.
//!
//! Owns the rules of the layout, each with its own error. Every pass covers whole columns without a branch for each
//! record, so that the check costs about as much as reading the columns. Allocates nothing. Any core.

use zerocopy::little_endian::U32;

use super::{ARCHIVE_START, ArchivedColumns, LAYOUT_VERSION, archive, end_of, present, start_of};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic};
use crate::codec::{Codec, CodecError};
use crate::records::DecodeLimits;

/// Reads a native batch's archive in place: checks every rule of [`ArchivedColumns`]. Rules that need the
/// decompressed blob are left to [`ArchivedColumns::check_blob`].
///
/// `header` is the decoded header of `bytes`, and `bytes` is the whole batch.
///
/// # Errors
/// The archive breaks the rule that the error names; the sender is at fault.
pub(crate) fn check_archive<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    limits: &DecodeLimits,
) -> Result<ArchivedColumns<'a>, BatchError> {
    if header.layout_version() != LAYOUT_VERSION {
        let got = header.layout_version();
        return Err(BatchError::UnknownLayout { expected: LAYOUT_VERSION, got });
    }
    if header.is_control() || header.magic != Magic::Native {
        return Err(BatchError::Control);
    }
    if bytes.get(BATCH_HEADER_BYTES..ARCHIVE_START) != Some(&[0; 3]) {
        return Err(archive("the padding after the header is not three zero bytes"));
    }
    let columns = ArchivedColumns::of(bytes)?;
    columns.check_lengths(header)?;
    columns.check_ends()?;
    columns.check_offsets(header)?;
    columns.check_timestamps(header)?;
    let blob_bytes = columns.blob_bytes();
    let capped = match header.codec()? {
        Codec::None => blob_bytes == columns.blob.len(),
        _ => blob_bytes <= limits.cap(columns.blob.len()),
    };
    match capped {
        true => Ok(columns),
        false => Err(archive("its blob has the wrong size or exceeds the limits")),
    }
}

impl ArchivedColumns<'_> {
    /// Checks that the decompressed blob has the length that the columns give.
    pub(crate) fn check_blob(&self, got: usize) -> Result<(), BatchError> {
        let expected = self.blob_bytes();
        match got == expected {
            true => Ok(()),
            false => Err(CodecError::Length { expected, got }.into()),
        }
    }

    fn has(&self, bit: u32) -> bool {
        self.present & bit != 0
    }

    /// Checks that every column has the length that follows from its `present` bit and the record count.
    fn check_lengths(&self, header: &BatchHeader) -> Result<(), BatchError> {
        let n = header.record_count as usize;
        let h = self.header_key_ends.len();
        let wide = self.has(present::WIDE_TIMESTAMPS);
        let headers = self.has(present::HEADERS);
        let when = |present: bool, length: usize| if present { length } else { 0 };
        let sound = self.present & !present::ALL == 0
            && self.key_ends.len() == n
            && self.value_ends.len() == n
            && self.timestamps.len() == when(!wide, n)
            && self.timestamps_wide.len() == when(wide, n)
            && self.offsets.len() == when(self.has(present::OFFSETS), n)
            && self.key_nulls.len() == when(self.has(present::KEY_NULLS), n.div_ceil(8))
            && self.value_nulls.len() == when(self.has(present::VALUE_NULLS), n.div_ceil(8))
            && self.header_ends.len() == when(headers, n)
            && (headers || h == 0)
            && self.header_value_ends.len() == h
            && self.header_nulls.len() == when(self.has(present::HEADER_NULLS), h.div_ceil(8));
        match sound {
            true => Ok(()),
            false => Err(archive("a column's length does not match the record count")),
        }
    }

    /// Checks that all ends rise, that the last end is the end of the blob, that null keys and values are empty, and
    /// that the header counts rise to the number of headers.
    fn check_ends(&self) -> Result<(), BatchError> {
        let values_end = check_chain(self.key_ends, self.value_ends, 0)?;
        let end = check_chain(self.header_key_ends, self.header_value_ends, values_end)?;
        if end != self.blob_bytes {
            return Err(archive("its last end is not the end of the blob"));
        }
        check_nulls(self.key_nulls, self.key_ends.len(), |record| {
            start_of(self.value_ends, record, 0) == end_of(self.key_ends, record)
        })?;
        check_nulls(self.value_nulls, self.value_ends.len(), |record| {
            end_of(self.key_ends, record) == end_of(self.value_ends, record)
        })?;
        check_nulls(self.header_nulls, self.header_key_ends.len(), |header| {
            end_of(self.header_key_ends, header) == end_of(self.header_value_ends, header)
        })?;
        let mut before = 0;
        let rising = self.header_ends.iter().fold(true, |rising, end| {
            let end = end.get();
            let still = rising & (before <= end);
            before = end;
            still
        });
        match rising && before as usize == self.header_key_ends.len() {
            true => Ok(()),
            false => Err(archive("its header counts do not rise to the number of headers")),
        }
    }

    fn check_offsets(&self, header: &BatchHeader) -> Result<(), BatchError> {
        if !self.has(present::OFFSETS) {
            return match header.last_offset_delta == header.record_count.saturating_sub(1) || header.record_count == 0 {
                true => Ok(()),
                false => Err(archive("its offsets have gaps and no column for them")),
            };
        }
        let mut lowest = 0;
        let rising = self.offsets.iter().fold(true, |rising, delta| {
            let delta = u64::from(delta.get());
            let still = rising & (lowest <= delta);
            lowest = delta + 1;
            still
        });
        match rising && lowest <= u64::from(header.last_offset_delta) + 1 {
            true => Ok(()),
            false => Err(archive("its offsets do not rise to the last offset delta")),
        }
    }

    /// Checks that the header's highest timestamp is that of the records, since the time index and retention rely on
    /// it.
    fn check_timestamps(&self, header: &BatchHeader) -> Result<(), BatchError> {
        if header.is_log_append_time() || header.record_count == 0 {
            return Ok(());
        }
        let base = header.base_timestamp;
        let newest = match self.has(present::WIDE_TIMESTAMPS) {
            true => self.timestamps_wide.iter().map(|d| base.wrapping_add(d.get())).max(),
            // The sum wraps only if base timestamp and delta together exceed 64 bits.
            false => self.timestamps.iter().map(|d| base.wrapping_add(i64::from(d.get()))).max(),
        };
        match newest == Some(header.max_timestamp) {
            true => Ok(()),
            false => Err(archive("its newest timestamp is not the header's")),
        }
    }
}

/// Checks that the `first` and `second` ends, taken in turn from `start` on, never fall. Returns the last end. There is
/// no branch for each record, so that the loop costs little more than reading the columns.
fn check_chain(first: &[U32], second: &[U32], start: u32) -> Result<u32, BatchError> {
    let mut before = start;
    let mut rising = true;
    for (a, b) in first.iter().zip(second) {
        let a = a.get();
        let b = b.get();
        rising &= (before <= a) & (a <= b);
        before = b;
    }
    match rising {
        true => Ok(before),
        false => Err(archive("its ends do not rise")),
    }
}

/// Checks a bitmap of `count` bits: marked entries must be empty, and no bit after the last entry may be set.
fn check_nulls(bits: &[u8], count: usize, is_empty: impl Fn(usize) -> bool) -> Result<(), BatchError> {
    for (position, &byte) in bits.iter().enumerate() {
        let mut byte = byte;
        while byte != 0 {
            let index = position * 8 + byte.trailing_zeros() as usize;
            if index >= count || !is_empty(index) {
                return Err(archive("a null flag marks a non-empty field or a missing record"));
            }
            byte &= byte - 1;
        }
    }
    Ok(())
}
