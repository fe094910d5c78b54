//! Tests of the inspection of batches in pieces. It must accept exactly the batches that a reader can read, and find
//! the same newest timestamp.

use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, with_append_time, with_max_timestamp};
use ouzel_protocol::records::{Inspection, Inspector, RecordQuery};
use ouzel_protocol::{
    BatchError, BatchHeader, Codec, CodecError, DecodeLimits, DecodedBatch, Dialect, Offset, check_batch,
    check_produced, parse_header,
};
use proptest::prelude::*;

use crate::support::{DIALECTS, OwnedRecord, TIMESTAMP, build, golden, many_records, odd_records, owned, read, reseal};

const COMPRESSING: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

fn inspect_with(inspector: &mut Inspector, batch: &[u8], query: Option<RecordQuery>) -> Result<Inspection, BatchError> {
    let header = parse_header(batch)?;
    inspector.begin(&header, batch, query)?;
    loop {
        if let Some(inspected) = inspector.step(batch)? {
            return Ok(inspected);
        }
    }
}

/// Checks a batch as a broker does when a client sends it. Returns its newest timestamp.
fn inspect(batch: &[u8]) -> Result<i64, BatchError> {
    check_produced(batch)?;
    inspect_with(&mut Inspector::default(), batch, None).map(|inspected| inspected.newest_timestamp)
}

/// Returns the batch with other bytes for its records, and with this codec.
fn with_records(batch: &[u8], codec: Codec, records: &[u8]) -> Vec<u8> {
    let mut batch = [&batch[..61], records].concat();
    batch[22] = batch[22] & !7 | codec.to_wire();
    reseal(&mut batch);
    batch
}

/// Returns a Kafka batch that is always compressed, even if that makes it larger.
fn compressed(codec: Codec, records: &[OwnedRecord]) -> Vec<u8> {
    let plain = build(Dialect::Kafka2, Codec::None, records);
    let mut bytes = Vec::new();
    codec.compress_into(&plain[61..], None, &mut bytes).unwrap();
    with_records(&plain, codec, &bytes)
}

/// Returns records with sizes around that of a piece, some of them with headers.
fn large_records() -> Vec<OwnedRecord> {
    let mut state = 1_u32;
    (0..60)
        .map(|offset| {
            let mut random = || {
                state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                state >> 16
            };
            let bytes = [0, 1, 60, 1000, 32_768, 65_530, 65_536, 70_000][random() as usize % 8] + random() as usize % 7;
            let value: Vec<u8> = (0..bytes).map(|i| if i % 4 == 0 { random() as u8 } else { b'a' }).collect();
            let headers = [("name", Some(&b"value"[..])), ("none", None)];
            let headers = &headers[..offset as usize % 3];
            owned(offset, TIMESTAMP + i64::from(random() % 1000), Some(&value[..bytes / 3]), Some(&value), headers)
        })
        .collect()
}

#[test]
fn batches_of_every_codec_dialect_and_size_are_accepted() {
    // One inspector for all batches, to check that it keeps nothing of the previous one.
    let mut inspector = Inspector::default();
    for records in [odd_records(), many_records(), large_records()] {
        let newest = records.iter().map(|record| record.timestamp).max().unwrap();
        let mut batches: Vec<_> = Codec::ALL.iter().map(|&codec| compressed(codec, &records)).collect();
        batches.extend(DIALECTS.iter().flat_map(|&dialect| Codec::ALL.map(|codec| build(dialect, codec, &records))));
        for batch in batches {
            let header = check_produced(&batch).unwrap();
            let inspected = inspect_with(&mut inspector, &batch, None);
            let has_null_key = records.iter().any(|record| record.key.is_none());
            let inspected = inspected.expect("sound");
            let found = (inspected.newest_timestamp, inspected.found, inspected.has_null_key);
            assert_eq!(found, (newest, None, has_null_key), "{header:?}");
            let oldest = records.iter().map(|record| record.timestamp).filter(|time| *time != -1).min();
            let oldest = oldest.unwrap_or(i64::MAX);
            assert!([oldest, i64::MAX].contains(&inspected.oldest_timestamp), "{header:?}");
        }
    }
}

#[test]
fn batches_of_the_java_client_are_accepted() {
    for codec in Codec::ALL {
        assert_eq!(inspect(&golden(&format!("kafka2_{codec}"))), Ok(TIMESTAMP + 10_000_000_000), "{codec}");
    }
}

#[test]
fn the_first_record_at_or_after_a_time_and_an_offset_is_found() {
    let records = large_records();
    for dialect in DIALECTS {
        for codec in Codec::ALL {
            let batch = build(dialect, codec, &records);
            for (timestamp, offset) in [(0, 0), (TIMESTAMP + 500, 0), (TIMESTAMP + 990, 7), (0, 59), (i64::MAX, 0)] {
                let first = records.iter().find(|record| record.timestamp >= timestamp && record.offset >= offset);
                let query = RecordQuery { timestamp, offset: Offset(offset) };
                let inspected = inspect_with(&mut Inspector::default(), &batch, Some(query)).unwrap();
                assert_eq!(inspected.found, first.map(|record| (Offset(record.offset), record.timestamp)));
            }
            let header = check_produced(&batch).unwrap();
            let header = with_append_time(&header, &batch, TIMESTAMP + 7);
            let batch = with_header(&header, &batch);
            assert_eq!(check_batch(&batch), Ok(header));
            let query = |timestamp| Some(RecordQuery { timestamp, offset: Offset(3) });
            let found = |timestamp| inspect_with(&mut Inspector::default(), &batch, query(timestamp)).unwrap().found;
            assert_eq!(found(TIMESTAMP + 7), Some((Offset(3), TIMESTAMP + 7)));
            assert_eq!(found(TIMESTAMP + 8), None);
        }
    }
}

fn with_header(header: &BatchHeader, batch: &[u8]) -> Vec<u8> {
    [&header.to_bytes(), &batch[BATCH_HEADER_BYTES..]].concat()
}

#[test]
fn a_missing_newest_timestamp_is_computed_from_the_records() {
    for codec in Codec::ALL {
        let batch = compressed(codec, &many_records());
        let header = with_max_timestamp(&parse_header(&batch).unwrap(), &batch, -1);
        let empty = with_header(&header, &batch);
        assert_eq!(check_produced(&empty), Ok(header));
        let newest = inspect(&empty).unwrap();
        assert_eq!(newest, TIMESTAMP + 10_000_000_000);
        assert_eq!(with_header(&with_max_timestamp(&header, &empty, newest), &empty), batch);
    }
}

#[test]
fn a_header_that_contradicts_its_records_is_refused_despite_a_valid_checksum() {
    for codec in Codec::ALL {
        let one = compressed(codec, &odd_records());
        let refused = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = one.clone();
            change(&mut bytes);
            reseal(&mut bytes);
            inspect(&bytes).expect_err("a contradiction")
        };
        let counts = |change: i8| {
            refused(&move |bytes: &mut Vec<u8>| {
                bytes[26] = bytes[26].wrapping_add_signed(change);
                bytes[60] = bytes[60].wrapping_add_signed(change);
            })
        };
        assert!(matches!(counts(-1), BatchError::Record { index: 3, .. }), "{codec}");
        assert!(matches!(counts(1), BatchError::Record { index: 4, .. }), "{codec}");
        assert!(matches!(counts(100), BatchError::Record { index: 4, .. }), "{codec}");
        assert!(matches!(refused(&|bytes| bytes[26] += 1), BatchError::SparseOffsets { .. }));
    }
}

#[test]
fn records_that_no_reader_can_decompress_are_refused() {
    let good = compressed(Codec::Gzip, &odd_records());
    let plain = build(Dialect::Kafka2, Codec::None, &odd_records());
    for codec in COMPRESSING {
        let mut once = Vec::new();
        codec.compress_into(&plain[61..], None, &mut once).unwrap();
        let mut twice = Vec::new();
        codec.compress_into(&once, None, &mut twice).unwrap();
        let cases = [
            ("not compressed at all", plain[61..].to_vec()),
            ("garbage", b"\xff\x00garbage".repeat(10)),
            ("nothing", Vec::new()),
            ("cut short", once[..once.len() - 3].to_vec()),
            ("with bytes behind", [&once[..], b"more"].concat()),
            ("compressed twice", twice),
        ];
        for (what, records) in cases {
            assert!(inspect(&with_records(&good, codec, &records)).is_err(), "{codec}: {what}");
        }
        assert_eq!(inspect(&with_records(&good, codec, &once)), Ok(TIMESTAMP + 10_000_000_000), "{codec}");
    }
}

#[test]
fn a_bomb_is_refused_without_the_memory_it_claims() {
    // One record, whose value has 130 MiB of zeros: length, attributes, timestamp, offset, no key, length of the value.
    let value_bytes = 130_u32 << 20;
    let varint =
        |value: u32| [0, 7, 14, 21, 28].map(|shift| ((value * 2) >> shift) as u8 | if shift < 28 { 0x80 } else { 0 });
    let mut content = [&varint(value_bytes + 10)[..], &[0, 0, 0, 1], &varint(value_bytes)].concat();
    content.resize(content.len() + value_bytes as usize + 1, 0);
    let one = build(Dialect::Kafka2, Codec::None, &odd_records()[..1]);
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let mut bytes = Vec::new();
        codec.compress_into(&content, None, &mut bytes).unwrap();
        let bomb = with_records(&one, codec, &bytes);
        let info = allocation_counter::measure(|| {
            let got = inspect(&bomb);
            assert!(matches!(got, Err(BatchError::Codec(CodecError::TooLarge { .. }))), "{codec}: {got:?}");
        });
        assert!(info.bytes_max < 1 << 20, "{codec}: {} bytes", info.bytes_max);
    }
}

#[test]
fn the_second_batch_of_a_codec_allocates_nothing() {
    let mut inspector = Inspector::default();
    let batches: Vec<_> = Codec::ALL.map(|codec| compressed(codec, &large_records())).into();
    for batch in &batches {
        inspect_with(&mut inspector, batch, None).unwrap();
    }
    for batch in &batches {
        let info = allocation_counter::measure(|| {
            inspect_with(&mut inspector, batch, None).unwrap();
        });
        assert_eq!(info.count_total, 0, "{:?}", parse_header(batch).unwrap().codec());
        inspector.shrink();
    }
}

/// LZ4 frames as other clients write them. librdkafka, Sarama and franz-go choose different options.
#[test]
fn lz4_frames_of_every_shape_are_read() {
    let plain = build(Dialect::Kafka2, Codec::None, &large_records());
    for mode in [BlockMode::Independent, BlockMode::Linked] {
        for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
            for (checksums, content_bytes) in [(false, None), (true, Some((plain.len() - 61) as u64))] {
                let info = FrameInfo::new()
                    .block_mode(mode)
                    .block_size(size)
                    .block_checksums(checksums)
                    .content_checksum(checksums)
                    .content_size(content_bytes);
                let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
                encoder.write_all(&plain[61..]).unwrap();
                let frame = encoder.finish().unwrap();
                let batch = with_records(&plain, Codec::Lz4, &frame);
                assert!(inspect(&batch).is_ok(), "{mode:?} {size:?} {checksums}: {:?}", inspect(&batch));
                assert_eq!(read(&batch), Ok(large_records()));
                if checksums {
                    for at in [6, frame.len() / 2, frame.len() - 1] {
                        let mut damaged = frame.clone();
                        damaged[at] ^= 1;
                        assert!(inspect(&with_records(&plain, Codec::Lz4, &damaged)).is_err(), "byte {at}");
                    }
                }
            }
        }
    }
}

/// A bare snappy block may copy from the whole batch before it, and franz-go's encoder does so.
#[test]
fn a_large_snappy_block_with_copies_from_far_back_is_read() {
    let far = owned(1, TIMESTAMP, None, Some(&[b'b'; 10]), &[]);
    let records = [owned(0, TIMESTAMP, None, Some(&large_records().concat_values()), &[]), far];
    let plain = build(Dialect::Kafka2, Codec::None, &records);
    let content = &plain[61..];
    let bare = snap::raw::Encoder::new().compress_vec(content).unwrap();
    assert!(inspect(&with_records(&plain, Codec::Snappy, &bare)).is_ok());

    // Appends the same content again, as copies of 64 bytes with offsets of four bytes.
    let length = content.len() / 64 * 64;
    let mut block = Vec::new();
    let mut claimed = 2 * length;
    while claimed >= 0x80 {
        block.push(claimed as u8 | 0x80);
        claimed >>= 7;
    }
    block.push(claimed as u8);
    block.push(63 << 2);
    block.extend_from_slice(&(length as u32 - 1).to_le_bytes());
    block.extend_from_slice(&content[..length]);
    for _ in 0..length / 64 {
        block.push(63 << 2 | 3);
        block.extend_from_slice(&(length as u32).to_le_bytes());
    }
    let expected = content[..length].repeat(2);
    assert_eq!(Codec::Snappy.decompress(&block, expected.len()).as_ref(), Ok(&expected));
    // One record, whose value is the whole content.
    let value = owned(0, TIMESTAMP, None, Some(&expected), &[]);
    let one = build(Dialect::Kafka2, Codec::None, &[value]);
    let head = one[61..].len() - expected.len() - 1;
    let framed = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    let small = |bytes: &[u8]| framed(&snap::raw::Encoder::new().compress_vec(bytes).unwrap());
    let stream = [
        b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01".to_vec(),
        small(&one[61..61 + head]),
        framed(&block),
        small(&one[one.len() - 1..]),
    ];
    let batch = with_records(&one, Codec::Snappy, &stream.concat());
    assert_eq!(inspect(&batch), Ok(TIMESTAMP));
    assert_eq!(read(&batch).map(|records| records[0].value.as_ref() == Some(&expected)), Ok(true));
}

trait Values {
    fn concat_values(&self) -> Vec<u8>;
}

impl Values for Vec<OwnedRecord> {
    fn concat_values(&self) -> Vec<u8> {
        self.iter().flat_map(|record| record.value.clone().unwrap_or_default()).collect()
    }
}

/// Returns the newest timestamp that a reader finds in a batch, or `None` if it cannot read all records.
fn newest_read(header: &BatchHeader, batch: &[u8]) -> Option<i64> {
    let decoded = DecodedBatch::decode(batch, &DecodeLimits::default()).ok()?;
    let times: Vec<i64> = decoded.records().map(|record| Some(record.ok()?.timestamp)).collect::<Option<_>>()?;
    assert_eq!(times.len(), header.record_count as usize);
    times.into_iter().max()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_batch_is_taken_only_if_it_can_be_read(
        which in 0_usize..16,
        at in any::<prop::sample::Index>(),
        flip in 1_u8..,
        is_inside in any::<bool>(),
    ) {
        let records = &many_records()[..12];
        let codec = Codec::ALL[which % 5];
        let mut batch = match which {
            0..10 => compressed(codec, records),
            10..15 => build(Dialect::Native, codec, records),
            _ => golden("native_wide"),
        };
        if is_inside && which < 10 {
            // Damages the records before they are compressed, so that the codec cannot notice it.
            let mut plain = build(Dialect::Kafka2, Codec::None, records);
            let at = 61 + at.index(plain.len() - 61);
            plain[at] ^= flip;
            let mut bytes = Vec::new();
            codec.compress_into(&plain[61..], None, &mut bytes).unwrap();
            batch = with_records(&plain, codec, &bytes);
        } else {
            let at = 61 + at.index(batch.len() - 61);
            batch[at] ^= flip;
            reseal(&mut batch);
        }
        let Ok(header) = check_produced(&batch) else { return Ok(()) };
        prop_assert_eq!(inspect(&batch).ok(), newest_read(&header, &batch), "{:?}", inspect(&batch));
    }
}
