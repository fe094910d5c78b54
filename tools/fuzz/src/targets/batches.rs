//! Targets of batches: the header, the records of both dialects with each codec, and the codecs alone.
//!
//! A batch is tried unchanged, and again with a corrected length, magic and CRC, so that the rules behind them are
//! reached. Decoded records are built into a new batch and read again. The broker's inspection and a reader must see
//! the same records.

use ouzel_protocol::codec::decompressed_bytes_max;
use ouzel_protocol::limits::{DECOMPRESSED_BYTES_MAX, DECOMPRESSED_RATIO_MAX};
use ouzel_protocol::records::Inspector;
use ouzel_protocol::{
    BATCH_HEADER_BYTES, BatchBuilder, BatchError, Codec, DecodeLimits, DecodedBatch, Dialect, Magic, batches,
    check_produced,
};

use crate::oracle::{Heap, bounded};
use crate::reseal;

/// Memory for an error: the text of a decoder.
const REFUSAL: Heap = Heap { fixed: 512, times: 0 };

/// Memory for an inspection of the records: the largest block of LZ4 and its history, a window of deflate, and a bare
/// block of snappy, which claims no more than 64 times its bytes.
const INSPECTION: Heap = Heap { fixed: 5 * 1024 * 1024, times: 64 };

/// Walks over batches by their headers. The walk must cover all bytes once, and every header must be encoded to the
/// same bytes.
pub(super) fn header(bytes: &[u8]) -> bool {
    let mut walked = 0;
    let mut walk = batches(bytes);
    while let Some(batch) = bounded(Heap::NONE, bytes.len(), || walk.next()) {
        let Ok((header, batch)) = batch else { return walked > 0 };
        assert_eq!(batch.get(..BATCH_HEADER_BYTES), Some(&header.to_bytes()[..]), "{header:?}");
        assert_eq!(batch.len(), header.total_bytes());
        assert!(header.end_offset() > header.base_offset, "{header:?}");
        walked += batch.len();
    }
    assert_eq!(walked + walk.rest().len(), bytes.len());
    walked > 0
}

/// Inspects records that the input has in uncompressed form, after one byte for the codec and one for their number.
/// Mutations of compressed bytes would hardly ever reach the rules behind a codec.
pub(super) fn inspected(bytes: &[u8]) -> bool {
    let Some((&[codec, count], plain)) = bytes.split_first_chunk::<2>() else { return false };
    let codec = Codec::ALL[usize::from(codec) % Codec::ALL.len()];
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(0, None, None, &[]);
    let mut batch = builder.build().expect("a batch of one record builds");
    batch.truncate(BATCH_HEADER_BYTES);
    batch[22] = codec.to_wire();
    batch[26] = count.saturating_sub(1);
    batch[60] = count;
    codec.compress_into(plain, None, &mut batch).expect("every codec takes its default level");
    let batch = reseal::batch(&batch, Magic::Kafka2 as u8);
    let decoded = DecodedBatch::decode(&batch, &DecodeLimits::default());
    let is_readable = decoded.is_ok_and(|decoded| decoded.records().all(|record| record.is_ok()));
    let newest = check_produced(&batch).ok().and_then(|_| newest_timestamp(&batch));
    assert_eq!(newest.is_some(), is_readable && count > 0, "{codec}");
    newest.is_some()
}

/// Returns the newest timestamp in a batch; `None` if a broker refuses the batch.
fn newest_timestamp(batch: &[u8]) -> Option<i64> {
    let header = check_produced(batch).ok()?;
    bounded(INSPECTION, batch.len(), || {
        let mut inspector = Inspector::default();
        inspector.begin(&header, batch, None).ok()?;
        loop {
            if let Some(inspected) = inspector.step(batch).ok()? {
                return Some(inspected.newest_timestamp);
            }
        }
    })
}

/// Checks one batch as a broker does, and then reads its records. Returns whether all of them were read.
pub(super) fn batch(bytes: &[u8]) -> bool {
    let produced = bounded(REFUSAL, bytes.len(), || check_produced(bytes));
    let newest = newest_timestamp(bytes);
    let limits = DecodeLimits::default();
    let decoded = bounded(inflated(bytes.len()), bytes.len(), || DecodedBatch::decode(bytes, &limits));
    let Ok(decoded) = decoded else {
        assert_eq!(newest, None, "a batch was taken that nobody can open");
        return false;
    };
    if let Ok(header) = &produced {
        assert_eq!(header, decoded.header());
    }
    let records: Result<Vec<_>, BatchError> = decoded.records().collect();
    let walked: usize =
        bounded(Heap::NONE, bytes.len(), || decoded.records().take(1 << 20).map(|r| usize::from(r.is_ok())).sum());
    if produced.is_ok() {
        let timestamps = records.as_ref().ok().map(|records| records.iter().map(|record| record.timestamp).max());
        assert_eq!(newest, timestamps.flatten(), "a broker and a reader see different records");
    }
    let Ok(records) = records else { return false };
    assert_eq!(records.len(), walked);
    assert_eq!(records.len(), decoded.header().record_count as usize);
    for pair in records.windows(2) {
        assert!(pair[0].offset < pair[1].offset, "offsets rise: {pair:?}");
    }
    for record in &records {
        assert!((decoded.header().base_offset..=decoded.header().last_offset()).contains(&record.offset));
        assert_eq!(record.headers.len(), record.headers.clone().count(), "{record:?}");
    }
    for dialect in [Dialect::Kafka2, Dialect::Native] {
        rebuild(&decoded, dialect);
    }
    true
}

/// Builds a new batch of the records in the given dialect. Everything except their offsets must stay the same.
fn rebuild(decoded: &DecodedBatch<'_>, dialect: Dialect) {
    let records = || decoded.records().map(|record| record.expect("they were all read before"));
    let mut builder = BatchBuilder::new(dialect, Codec::None, None);
    records().for_each(|record| builder.push_record(&record));
    if builder.is_empty() {
        return;
    }
    let built = builder.build().expect("a batch of records that were read builds");
    let header = check_produced(&built).expect("what is built may be produced");
    let again = DecodedBatch::decode(&built, &DecodeLimits::default()).expect("what is built is read");
    assert_eq!(Some(header.max_timestamp), records().map(|record| record.timestamp).max());
    assert_eq!(again.records().count(), records().count());
    for (was, is) in records().zip(again.records()) {
        let is = is.expect("what is built is read");
        assert_eq!((was.timestamp, was.key, was.value), (is.timestamp, is.key, is.value));
        assert!(was.headers.clone().eq(is.headers), "{:?}", was.headers);
    }
}

/// Returns the memory for decompression: the output within its limit, in a buffer that grows by doubling, and the
/// decoder itself. The largest decoder takes two blocks of 4 MiB, for LZ4.
fn inflated(compressed_bytes: usize) -> Heap {
    let cap = decompressed_bytes_max(compressed_bytes, DECOMPRESSED_BYTES_MAX, DECOMPRESSED_RATIO_MAX);
    Heap { fixed: 3 * cap + 9 * 1024 * 1024, times: 0 }
}

/// Checks that decompression stays within its limit, and that the output is the same after it is compressed and
/// decompressed again.
pub(super) fn codec(codec: Codec, bytes: &[u8]) -> bool {
    let cap = decompressed_bytes_max(bytes.len(), DECOMPRESSED_BYTES_MAX, DECOMPRESSED_RATIO_MAX);
    let Ok(plain) = bounded(inflated(bytes.len()), bytes.len(), || codec.decompress(bytes, cap)) else { return false };
    assert!(plain.len() <= cap, "{} bytes passed the cap of {cap}", plain.len());
    if let Some(less) = plain.len().checked_sub(1) {
        assert!(codec.decompress(bytes, less).is_err(), "{} bytes passed the cap of {less}", plain.len());
    }
    let mut compressed = Vec::new();
    codec.compress_into(&plain, None, &mut compressed).expect("decompressed bytes can be compressed");
    assert!(codec.decompress(&compressed, plain.len()).as_ref() == Ok(&plain), "other bytes came back");
    true
}
