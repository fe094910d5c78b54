//! Tests malformed batches and decompression bombs from Kafka clients. A bad batch is rejected with Kafka's error code
//! and a message, nothing of it is stored, and the connection stays open. To catch these, the broker decompresses the
//! records once before storing them, which must not delay other connections.

use std::net::SocketAddr;

use ouzel_broker::BrokerConfig;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, batch_crc};
use ouzel_protocol::kafka::{ApiKey, KafkaError, ProduceResponse};
use ouzel_protocol::{BatchBuilder, Codec, DecodeLimits, DecodedBatch, Dialect, ErrorCode};

use crate::support;
use crate::support::Client;
use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch, produce_request, produce_result, start};

const CORRUPT: KafkaError = KafkaError::CORRUPT_MESSAGE;
const INVALID: KafkaError = KafkaError::INVALID_RECORD;

/// Positions of the fields in the header of a batch.
const LENGTH: usize = 8;
const MAGIC: usize = 16;
const CRC: usize = 17;
const ATTRIBUTES: usize = 21;
const LAST_OFFSET_DELTA: usize = 23;
const BASE_TIMESTAMP: usize = 27;
const PRODUCER_ID: usize = 43;
const BASE_SEQUENCE: usize = 53;
const RECORD_COUNT: usize = 57;

fn put(bytes: &mut [u8], at: usize, value: impl IntoIterator<Item = u8>) {
    bytes[at..].iter_mut().zip(value).for_each(|(byte, value)| *byte = value);
}

/// Corrects the checksum.
fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = batch_crc(&bytes).to_be_bytes();
    put(&mut bytes, CRC, crc);
    bytes
}

/// Changes a valid batch of three records and corrects its checksum.
fn changed(change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = batch(Codec::None, &["one", "two", "three"]);
    change(&mut bytes);
    sealed(bytes)
}

fn set(at: usize, value: impl IntoIterator<Item = u8>) -> Vec<u8> {
    changed(|bytes| put(bytes, at, value))
}

/// Returns a batch with other bytes in place of its records. The header has their length.
fn with_records(records: &[u8]) -> Vec<u8> {
    changed(|bytes| {
        bytes.truncate(BATCH_HEADER_BYTES);
        bytes.extend_from_slice(records);
        let length = u32::try_from(bytes.len() - 12).expect("small");
        put(bytes, LENGTH, length.to_be_bytes());
    })
}

fn with_count(count: u32) -> Vec<u8> {
    changed(|bytes| {
        put(bytes, LAST_OFFSET_DELTA, count.wrapping_sub(1).to_be_bytes());
        put(bytes, RECORD_COUNT, count.to_be_bytes());
    })
}

/// Malformed batches with the error codes of their refusals.
fn cases() -> Vec<(&'static str, Vec<u8>, KafkaError)> {
    let good = batch(Codec::None, &["one", "two", "three"]);
    let mut flipped = good.clone();
    *flipped.last_mut().expect("it has records") ^= 1;
    let mut wrong_crc = good.clone();
    wrong_crc[CRC] ^= 0x80;
    let longer = u32::try_from(good.len() - 12 + 1).expect("small").to_be_bytes();
    let shorter = u32::try_from(good.len() - 12 - 1).expect("small").to_be_bytes();
    vec![
        ("a checksum that does not fit", wrong_crc, CORRUPT),
        ("a flipped bit in a record", flipped, CORRUPT),
        ("a length beyond the bytes", set(LENGTH, longer), INVALID),
        ("a length of 2 GiB", set(LENGTH, 0x7fff_ffff_u32.to_be_bytes()), KafkaError::MESSAGE_TOO_LARGE),
        ("a negative length", set(LENGTH, [0xff; 4]), CORRUPT),
        ("a length of less than a header", set(LENGTH, 48_u32.to_be_bytes()), CORRUPT),
        ("a length that leaves bytes behind", set(LENGTH, shorter), INVALID),
        ("two batches", [&good[..], &good].concat(), INVALID),
        ("no batch", Vec::new(), INVALID),
        ("magic 0", set(MAGIC, [0]), INVALID),
        ("magic 1", set(MAGIC, [1]), INVALID),
        ("magic 3", set(MAGIC, [3]), INVALID),
        ("the native magic", set(MAGIC, [79]), INVALID),
        ("a base offset", set(0, 7_u64.to_be_bytes()), INVALID),
        ("a codec that nobody knows", set(ATTRIBUTES + 1, [7]), KafkaError::UNSUPPORTED_COMPRESSION_TYPE),
        ("a control batch", set(ATTRIBUTES + 1, [0x20]), INVALID),
        ("the broker's own time", set(ATTRIBUTES + 1, [0x08]), INVALID),
        ("a last offset that contradicts the count", set(LAST_OFFSET_DELTA, 3_u32.to_be_bytes()), INVALID),
        ("a count that contradicts the last offset", set(RECORD_COUNT, 2_u32.to_be_bytes()), INVALID),
        ("a negative count", set(RECORD_COUNT, [0xff; 4]), INVALID),
        ("a negative last offset", set(LAST_OFFSET_DELTA, [0xff; 4]), INVALID),
        ("no records", with_count(0), INVALID),
        ("fewer records than there are", with_count(2), INVALID),
        ("more records than there are", with_count(4), INVALID),
        ("2 billion records", with_count(0x7fff_ffff), INVALID),
        ("records that are not there", with_records(&[]), INVALID),
        ("a record longer than the batch", with_records(&[0xfe, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0]), INVALID),
        ("a record of negative length", with_records(&[0x01, 0, 0, 0, 0, 0, 0]), INVALID),
        ("a length without an end", with_records(&[0xff; 40]), INVALID),
        ("zeros for records", with_records(&[0; 64]), INVALID),
        ("a producer without a sequence", set(PRODUCER_ID, 7_u64.to_be_bytes()), INVALID),
        (
            "a producer without an epoch",
            {
                changed(|bytes| {
                    put(bytes, PRODUCER_ID, 7_u64.to_be_bytes());
                    put(bytes, BASE_SEQUENCE, 0_u32.to_be_bytes());
                })
            },
            INVALID,
        ),
        ("the far future", set(BASE_TIMESTAMP, (i64::MAX / 2).to_be_bytes()), KafkaError::INVALID_TIMESTAMP),
        (
            "a batch larger than its topic takes",
            batch(Codec::None, &[&"x".repeat(1_100_000)]),
            KafkaError::MESSAGE_TOO_LARGE,
        ),
    ]
}

/// Sends one batch. Returns the error code, the base offset and the message of the response.
fn refusal(client: &mut KafkaClient, batch: &[u8]) -> (KafkaError, i64, String) {
    let response = client.ask(8, &produce_request("orders", 0, batch, -1));
    let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
    let result = topic.partition_responses.iter().next().expect("one partition");
    (result.error_code, result.base_offset, result.error_message.unwrap_or_default().to_owned())
}

#[test]
fn malformed_batches_are_refused_with_their_error_code_and_not_stored() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    for (what, bytes, expected) in cases() {
        let (error, offset, sentence) = refusal(&mut client, &bytes);
        assert_eq!((error, offset), (expected, -1), "{what}: {sentence}");
        assert!(!sentence.is_empty(), "{what} is refused without a word");
    }
    assert_eq!(client.produce("orders", 0, &batch(Codec::None, &["good"])).base_offset, 0, "nothing was stored");
    broker.stop().expect("a clean stop");
}

#[test]
fn a_truncated_batch_is_refused_and_the_connection_stays_open() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let whole = batch(codec, &["x".repeat(300).as_str(), "two", "three"]);
        for cut in 0..whole.len() {
            let (error, _, sentence) = refusal(&mut client, &whole[..cut]);
            assert_eq!(error, INVALID, "{codec:?} cut at {cut}: {sentence}");
        }
    }
    assert_eq!(client.produce("orders", 0, &batch(Codec::None, &["good"])).base_offset, 0, "nothing was stored");
    broker.stop().expect("a clean stop");
}

#[test]
fn an_unacknowledged_batch_that_is_refused_ends_its_connection() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    let corrupt = set(RECORD_COUNT, 2_u32.to_be_bytes());
    client.send(8, &produce_request("orders", 0, &corrupt, 0));
    assert!(support::ends(&mut client.stream));
    let mut again = KafkaClient::connect(&broker);
    assert_eq!(again.produce("orders", 0, &batch(Codec::None, &["good"])).base_offset, 0, "nothing was stored");
    broker.stop().expect("a clean stop");
}

/// Builds a batch of one record. Its value has `value_bytes` bytes, nearly all of them zeros. The size has no limit,
/// unlike with `BatchBuilder`.
fn zeros(codec: Codec, value_bytes: usize) -> Vec<u8> {
    let mut value = vec![0; value_bytes];
    // Some noise, so that no codec compresses the value to less than a thousandth.
    let mut state = 1_u32;
    value[..64 << 10].fill_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    });
    // The attributes, both deltas and no key. Then the value, and no headers.
    let record = [&[0, 0, 0, 1][..], &varint(value_bytes), &value, &[0]].concat();
    let records = [&varint(record.len())[..], &record].concat();
    let header = batch(Codec::None, &["one"]);
    compressed(codec, &[&header[..BATCH_HEADER_BYTES], &records].concat())
}

/// Encodes a length as Kafka's records do: zigzag, then seven bits in each byte.
fn varint(length: usize) -> Vec<u8> {
    let mut rest = length << 1;
    let mut bytes = Vec::new();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// Compresses the records of a plain batch.
fn compressed(codec: Codec, plain: &[u8]) -> Vec<u8> {
    let mut records = Vec::new();
    codec.compress_into(&plain[BATCH_HEADER_BYTES..], None, &mut records).expect("bytes");
    with_codec(codec, plain, &records)
}

/// Returns a batch with the fields of `header` and these compressed records.
fn with_codec(codec: Codec, header: &[u8], records: &[u8]) -> Vec<u8> {
    let mut bytes = [&header[..BATCH_HEADER_BYTES], records].concat();
    let length = u32::try_from(bytes.len() - 12).expect("small");
    put(&mut bytes, LENGTH, length.to_be_bytes());
    put(&mut bytes, ATTRIBUTES, u16::from(codec.to_wire()).to_be_bytes());
    sealed(bytes)
}

#[test]
fn compressed_records_that_no_consumer_can_decompress_are_refused_by_both_protocols() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let mut native = Client::connect(broker.addresses().native);
    client.create("orders");
    let topic = native.topic("orders").topic_id;
    let plain = batch(Codec::None, &["one", "two", "three"]);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let good = compressed(codec, &plain);
        let records = &good[BATCH_HEADER_BYTES..];
        let mut twice = Vec::new();
        codec.compress_into(records, None, &mut twice).expect("bytes");
        let mut counts_more = good.clone();
        put(&mut counts_more, LAST_OFFSET_DELTA, 3_u32.to_be_bytes());
        put(&mut counts_more, RECORD_COUNT, 4_u32.to_be_bytes());
        let mut counts_millions = good.clone();
        put(&mut counts_millions, LAST_OFFSET_DELTA, 15_999_999_u32.to_be_bytes());
        put(&mut counts_millions, RECORD_COUNT, 16_000_000_u32.to_be_bytes());
        let cases = [
            ("garbage", with_codec(codec, &plain, &b"\xff\0garbage".repeat(10))),
            ("records cut short", with_codec(codec, &plain, &records[..records.len() - 5])),
            ("records compressed twice", with_codec(codec, &plain, &twice)),
            ("one record fewer than the header says", sealed(counts_more)),
            ("millions of records that are not there", sealed(counts_millions)),
        ];
        for (what, bytes) in cases {
            let (error, offset, sentence) = refusal(&mut client, &bytes);
            assert_eq!((error, offset), (INVALID, -1), "{codec}: {what}: {sentence}");
            assert_eq!(native.produce(-1, &[(topic, 0, &bytes)])[0].error, ErrorCode::InvalidRecord, "{codec}: {what}");
        }
    }
    assert_eq!(client.produce("orders", 0, &batch(Codec::None, &["good"])).base_offset, 0, "nothing was stored");
    broker.stop().expect("a clean stop");
}

#[test]
fn a_decompression_bomb_is_refused_and_a_large_batch_is_not() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let bomb = zeros(codec, 150 << 20);
        assert_eq!(client.produce("orders", 0, &bomb).error_code, KafkaError::MESSAGE_TOO_LARGE, "{codec}");
    }
    let large = zeros(Codec::Gzip, 30 << 20);
    assert!(DecodedBatch::decode(&large, &DecodeLimits::default()).is_ok());
    assert_eq!(client.produce("orders", 0, &large).base_offset, 0);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_small_request_cannot_grow_beyond_the_memory_for_requests() {
    const PARTITIONS: u32 = 200;
    let dir = directory();
    let kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let config = BrokerConfig { kafka, memory_bytes_max: 32 << 20, ..support::config(dir.path(), 1) };
    let broker = support::try_start(config).expect("the broker starts");
    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("orders", PARTITIONS, &[("compression.type", "uncompressed")]);
    // Together they have 180 MB without compression.
    let numbers: String = (0..1000_u64).map(|number| (number * number * 7919).to_string()).collect();
    let batch = batch(Codec::Zstd, &[&(numbers + &"v".repeat(900_000))]);
    let partitions: Vec<_> = (0..PARTITIONS).map(|partition| (topic, partition, batch.as_slice())).collect();
    let errors: Vec<_> = native.produce(-1, &partitions).iter().map(|result| result.error).collect();
    let count = |error: ErrorCode| errors.iter().filter(|got| **got == error).count();
    let stored = count(ErrorCode::None);
    let refused = count(ErrorCode::Overloaded);
    assert!(stored > 0 && refused > PARTITIONS as usize / 2 && stored + refused == errors.len(), "{errors:?}");
    assert_eq!(native.produce(-1, &partitions[199..])[0].error, ErrorCode::None, "the memory is free again");
    broker.stop().expect("a clean stop");
}

#[test]
fn a_slow_compression_delays_no_other_connection_and_keeps_the_order_of_its_own() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let settings = [("compression.type", "gzip"), ("compression.gzip.level", "9")];
    Client::connect(broker.addresses().native).created("orders", 1, &settings);
    let mut client = KafkaClient::connect(&broker);
    let mut other = KafkaClient::connect(&broker);
    // This level takes about a second for a random text of two letters.
    let letter = |index: u32| char::from(b'a' + (u64::from(index).pow(3) % 1_000_003 % 2) as u8);
    let text: String = (0..150_000).map(letter).collect();
    client.send(8, &produce_request("orders", 0, &batch(Codec::Zstd, &[&text]), -1));
    client.send(8, &produce_request("orders", 0, &batch(Codec::None, &["behind it"]), -1));
    for offset in 0..2 {
        assert_eq!(other.produce("orders", 0, &batch(Codec::None, &["beside it"])).base_offset, offset);
    }
    let offsets = [(); 2].map(|()| produce_result(&client.receive(ApiKey::Produce, 8)).base_offset);
    assert_eq!(offsets, [2, 3]);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_fetch_holds_only_one_batch_that_its_conversion_has_enlarged() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("orders", 1, &[]);
    // The blob is just small enough for any ratio. Kafka's record is longer, and must stay uncompressed.
    let mut builder = BatchBuilder::new(Dialect::Native, Codec::Zstd, None);
    builder.push(1000, None, Some(&vec![0; 1 << 20]), &[]);
    let small = builder.build().expect("a batch");
    for _ in 0..3 {
        assert_eq!(native.produce(-1, &[(topic, 0, &small)])[0].error, ErrorCode::None);
    }

    let mut client = KafkaClient::connect(&broker);
    for offset in 0..3_u8 {
        let (_, fetched) = client.fetch("orders", 0, offset.into());
        let decoded = DecodedBatch::decode(&fetched, &DecodeLimits::default()).expect("exactly one batch");
        assert_eq!(decoded.header().base_offset.0, u64::from(offset));
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_slow_decompression_delays_no_other_connection_and_keeps_the_order_of_its_own() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let mut other = KafkaClient::connect(&broker);
    client.create("orders");
    // A hundred megabytes take at least a tenth of a second to decompress.
    let large = zeros(Codec::Gzip, 100 << 20);
    client.send(8, &produce_request("orders", 0, &large, -1));
    client.send(8, &produce_request("orders", 0, &batch(Codec::None, &["behind it"]), -1));
    assert_eq!(other.produce("orders", 0, &batch(Codec::None, &["beside it"])).base_offset, 0, "it did not wait");
    let offsets = [(); 2].map(|()| produce_result(&client.receive(ApiKey::Produce, 8)).base_offset);
    assert_eq!(offsets, [1, 2]);
    broker.stop().expect("a clean stop");
}
