//! A builder for batches of either dialect, record by record.
//!
//! Owns the records pushed so far, already in the layout of the batch. Never keeps a caller's slice, never reads a
//! clock. A builder that is used again keeps its memory from batch to batch. Any core.

use zerocopy::little_endian::{I64, U32};

use super::native::{self, Columns};
use super::{DecodeLimits, Dialect, Header, Record, kafka2};
use crate::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Magic, attributes, batch_crc};
use crate::codec::Codec;
use crate::ids::{LeaderEpoch, Offset};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};

/// Size of a batch before its first record, in bytes.
const KAFKA2_BYTES_FIXED: usize = BATCH_HEADER_BYTES;
const NATIVE_BYTES_FIXED: usize = native::ARCHIVE_START + native::ROOT_BYTES;

/// A collector of records that lays them out as one batch. The batch has base offset 0, offsets 0 to n-1 and no leader
/// epoch, as a broker expects it from a client.
///
/// The base timestamp is that of the first record. Records stay uncompressed if compression does not shrink them, or
/// shrinks them so much that a reader would take them for a decompression bomb. The attributes say whether the records
/// are compressed.
#[derive(Debug)]
pub struct BatchBuilder {
    codec: Codec,
    level: Option<i32>,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    is_transactional: bool,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
    /// Size of the batch that a refused record would have caused. Such a batch cannot be built.
    refused_bytes: Option<usize>,
    body: Body,
    /// Buffer for compressed bytes.
    compressed: Vec<u8>,
}

#[derive(Debug)]
enum Body {
    Kafka2(Vec<u8>),
    Native(Box<NativeBody>),
}

#[derive(Debug, Default)]
struct NativeBody {
    columns: Columns,
    /// Header keys and values. They are appended to the blob when the batch is built.
    header_bytes: Vec<u8>,
}

impl BatchBuilder {
    /// Creates a builder without records. `level` uses the codec's own scale, see [`Codec::compress_into`].
    #[must_use]
    pub fn new(dialect: Dialect, codec: Codec, level: Option<i32>) -> Self {
        Self {
            codec,
            level,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            is_transactional: false,
            count: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            refused_bytes: None,
            body: match dialect {
                Dialect::Kafka2 => Body::Kafka2(Vec::new()),
                Dialect::Native => Body::Native(Box::default()),
            },
            compressed: Vec::new(),
        }
    }

    /// Appends a record. `timestamp` is in ms.
    ///
    /// If the record would exceed a limit of the batch ([`BATCH_BYTES_MAX`], [`BATCH_RECORDS_MAX`]), it is dropped, and
    /// building the batch returns an error. Check [`bytes_estimate`](Self::bytes_estimate) first.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) {
        let headers = headers.iter().map(|&(key, value)| Header { key: key.as_bytes(), value });
        self.push_with(timestamp, key, value, headers);
    }

    /// Appends a copy of a record from another batch, without its offset.
    pub fn push_record(&mut self, record: &Record<'_>) {
        self.push_with(record.timestamp, record.key, record.value, record.headers.clone());
    }

    /// Appends a record like [`push`](Self::push), with headers whose names are any bytes.
    pub fn push_with<'h>(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = Header<'h>> + Clone,
    ) {
        let field = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let payload: usize =
            field(key) + field(value) + headers.clone().map(|h| h.key.len() + field(h.value)).sum::<usize>();
        let bytes = self.bytes_estimate().saturating_add(payload);
        if bytes > BATCH_BYTES_MAX || self.count >= BATCH_RECORDS_MAX {
            self.refused_bytes = Some(bytes);
            return;
        }
        if self.count == 0 {
            self.base_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let delta = timestamp.wrapping_sub(self.base_timestamp);
        match &mut self.body {
            Body::Kafka2(records) => {
                kafka2::put_record(records, delta, self.count, key, value, headers);
            }
            Body::Native(body) => body.push(self.count as usize, delta, key, value, headers),
        }
        self.count += 1;
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the size that the batch would have now without compression, in bytes and with its header.
    #[must_use]
    pub fn bytes_estimate(&self) -> usize {
        match &self.body {
            Body::Kafka2(records) => KAFKA2_BYTES_FIXED + records.len(),
            Body::Native(body) => NATIVE_BYTES_FIXED + body.bytes(),
        }
    }

    /// Sets the idempotent producer and the sequence of the first record, for one batch.
    pub fn set_producer(&mut self, id: i64, epoch: i16, sequence: i32) {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = sequence;
    }

    /// Makes one batch a part of its producer's open transaction.
    pub fn set_transactional(&mut self) {
        self.is_transactional = true;
    }

    /// Builds the batch.
    ///
    /// # Errors
    /// There is no record, there are too many bytes, or the codec refused its input; the caller is at fault.
    pub fn build(mut self) -> Result<Vec<u8>, BatchError> {
        let mut out = Vec::new();
        self.build_into(&mut out)?;
        Ok(out)
    }

    /// Builds the batch into `out`, which is cleared first, and empties the builder for the next batch. Both keep their
    /// memory.
    ///
    /// # Errors
    /// As [`build`](Self::build). The builder is emptied then too.
    pub fn build_into(&mut self, out: &mut Vec<u8>) -> Result<(), BatchError> {
        let built = self.write(out);
        self.clear();
        built
    }

    /// Removes all records and the producer.
    pub fn clear(&mut self) {
        self.count = 0;
        self.refused_bytes = None;
        self.set_producer(-1, -1, -1);
        self.is_transactional = false;
        match &mut self.body {
            Body::Kafka2(records) => records.clear(),
            Body::Native(body) => {
                body.columns.clear();
                body.header_bytes.clear();
            }
        }
    }

    fn write(&mut self, out: &mut Vec<u8>) -> Result<(), BatchError> {
        out.clear();
        if let Some(got) = self.refused_bytes {
            return Err(BatchError::TooLarge { max: BATCH_BYTES_MAX, got });
        }
        if self.count == 0 {
            return Err(BatchError::Field { field: "record count", got: 0 });
        }
        out.extend_from_slice(&[0; BATCH_HEADER_BYTES]);
        let (magic, codec) = match &mut self.body {
            Body::Kafka2(records) => {
                let codec = shrink(self.codec, self.level, records, &mut self.compressed)?;
                out.extend_from_slice(match codec {
                    Codec::None => records,
                    _ => &self.compressed,
                });
                (Magic::Kafka2, codec)
            }
            Body::Native(body) => {
                out.resize(native::ARCHIVE_START, 0);
                let codec = body.write(self.codec, self.level, &mut self.compressed, out)?;
                (Magic::Native, codec)
            }
        };
        if out.len() > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge { max: BATCH_BYTES_MAX, got: out.len() });
        }
        let layout = match magic {
            Magic::Kafka2 => 0,
            Magic::Native => u16::from(native::LAYOUT_VERSION) << attributes::LAYOUT_SHIFT,
        };
        let transactional = if self.is_transactional { attributes::TRANSACTIONAL } else { 0 };
        let mut header = BatchHeader {
            base_offset: Offset::ZERO,
            batch_length: (out.len() - 12) as u32,
            leader_epoch: LeaderEpoch::NONE,
            magic,
            crc: 0,
            attributes: u16::from(codec.to_wire()) | layout | transactional,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            record_count: self.count,
        };
        out[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        header.crc = batch_crc(out);
        out[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        Ok(())
    }
}

/// Compresses `raw` into `compressed` and returns the codec. Returns [`Codec::None`] if `raw` should stay uncompressed.
fn shrink(codec: Codec, level: Option<i32>, raw: &[u8], compressed: &mut Vec<u8>) -> Result<Codec, BatchError> {
    if codec == Codec::None {
        return Ok(Codec::None);
    }
    compressed.clear();
    codec.compress_into(raw, level, compressed)?;
    Ok(if DecodeLimits::default().is_worth_compressing(raw.len(), compressed.len()) { codec } else { Codec::None })
}

impl NativeBody {
    fn push<'h>(
        &mut self,
        index: usize,
        delta: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = Header<'h>>,
    ) {
        let columns = &mut self.columns;
        if key.is_none() {
            set_bit(&mut columns.key_nulls, index);
        }
        columns.blob.extend_from_slice(key.unwrap_or_default());
        columns.key_ends.push(end(&columns.blob));
        if value.is_none() {
            set_bit(&mut columns.value_nulls, index);
        }
        columns.blob.extend_from_slice(value.unwrap_or_default());
        columns.value_ends.push(end(&columns.blob));
        match i32::try_from(delta) {
            Ok(delta) if columns.timestamps_wide.is_empty() => {
                columns.timestamps.push(delta.into());
            }
            _ => {
                let widened = columns.timestamps.drain(..).map(I64::from);
                columns.timestamps_wide.extend(widened);
                columns.timestamps_wide.push(delta.into());
            }
        }
        self.push_headers(index, headers);
    }

    fn push_headers<'h>(&mut self, index: usize, headers: impl ExactSizeIterator<Item = Header<'h>>) {
        let columns = &mut self.columns;
        if headers.len() == 0 && columns.header_ends.is_empty() {
            return;
        }
        // The records before the first one with headers have no headers.
        columns.header_ends.resize(index, U32::ZERO);
        for header in headers {
            if header.value.is_none() {
                set_bit(&mut columns.header_nulls, columns.header_key_ends.len());
            }
            self.header_bytes.extend_from_slice(header.key);
            columns.header_key_ends.push(end(&self.header_bytes));
            self.header_bytes.extend_from_slice(header.value.unwrap_or_default());
            columns.header_value_ends.push(end(&self.header_bytes));
        }
        let total = columns.header_key_ends.len() as u32;
        columns.header_ends.push(total.into());
    }

    /// Returns the current size of the columns and the blob in bytes.
    fn bytes(&self) -> usize {
        let columns = &self.columns;
        let records = columns.key_ends.len();
        let bitmap = |bits: &[u8]| {
            if bits.is_empty() { 0 } else { records.div_ceil(8) }
        };
        8 * records
            + 4 * columns.timestamps.len()
            + 8 * columns.timestamps_wide.len()
            + bitmap(&columns.key_nulls)
            + bitmap(&columns.value_nulls)
            + 4 * columns.header_ends.len()
            + 8 * columns.header_key_ends.len()
            + columns.header_nulls.len()
            + columns.blob.len()
            + self.header_bytes.len()
    }

    fn write(
        &mut self,
        codec: Codec,
        level: Option<i32>,
        compressed: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<Codec, BatchError> {
        let columns = &mut self.columns;
        let headers_start = columns.blob.len() as u32;
        let ends = columns.header_key_ends.iter_mut().chain(&mut columns.header_value_ends);
        for end in ends {
            *end += headers_start;
        }
        columns.blob.extend_from_slice(&self.header_bytes);
        columns.blob_bytes = end(&columns.blob).get();
        let records = columns.key_ends.len();
        for bits in [&mut columns.key_nulls, &mut columns.value_nulls] {
            if !bits.is_empty() {
                bits.resize(records.div_ceil(8), 0);
            }
        }
        if !columns.header_nulls.is_empty() {
            columns.header_nulls.resize(columns.header_key_ends.len().div_ceil(8), 0);
        }
        columns.mark_present();
        let codec = shrink(codec, level, &columns.blob, compressed)?;
        if codec != Codec::None {
            std::mem::swap(&mut columns.blob, compressed);
        }
        columns.archive_into(out)?;
        Ok(codec)
    }
}

/// Returns the end of the bytes that were appended last. The limit on a batch's size keeps it within 32 bits.
fn end(bytes: &[u8]) -> U32 {
    U32::new(bytes.len() as u32)
}

fn set_bit(bits: &mut Vec<u8>, index: usize) {
    if bits.len() <= index / 8 {
        bits.resize(index / 8 + 1, 0);
    }
    bits[index / 8] |= 1 << (index % 8);
}
