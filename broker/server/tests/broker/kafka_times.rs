//! Tests record timestamps, and looking up offsets by time with ListOffsets. A lookup must go by the timestamps of the
//! records themselves, even if the batch header claims something else.

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, with_max_timestamp};
use ouzel_protocol::kafka::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, KafkaError, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ouzel_protocol::{BatchBuilder, Codec, Dialect, ErrorCode, parse_header};

use crate::kafka_admin::delete_records;
use crate::support::kafka::{KafkaClient, batch, listed_offset, start};
use crate::support::{Client, directory};

/// The special timestamp that asks for the newest record.
const NEWEST: i64 = -3;

/// Returns the error, offset and timestamp of the first record at or after a time.
fn find(client: &mut KafkaClient, topic: &str, timestamp: i64) -> (KafkaError, i64, i64) {
    let partition = ListOffsetsPartition { partition_index: 0, timestamp, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: topic, partitions: [partition].into_iter().collect() };
    let request = ListOffsetsRequest { replica_id: -1, topics: [topic].into_iter().collect(), ..Default::default() };
    let response = client.ask(7, &request);
    let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    (result.error_code, result.offset, result.timestamp)
}

fn found(offset: i64, timestamp: i64) -> (KafkaError, i64, i64) {
    (KafkaError::NONE, offset, timestamp)
}

const NOTHING: (KafkaError, i64, i64) = (KafkaError::NONE, -1, -1);

/// Returns a batch of a thousand records, one for each millisecond. The record with the newest time is in the middle.
fn dense(codec: Codec, from: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, codec, None);
    for step in 0..1000 {
        let time = if step == 500 { from + 5000 } else { from + step };
        builder.push(time, None, Some(&[b'x'; 100]), &[]);
    }
    builder.build().expect("a batch")
}

#[test]
fn records_are_found_by_time_when_their_producer_left_the_newest_time_empty() {
    let dir = directory();
    let mut broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("times");
    for (step, codec) in (0..).zip(Codec::ALL) {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, codec, None);
        builder.push(10_000 + 1000 * step, None, Some(&[b'v'; 500]), &[]);
        let batch = builder.build().expect("a batch");
        let header = with_max_timestamp(&parse_header(&batch).expect("a header"), &batch, -1);
        let batch = [&header.to_bytes(), &batch[BATCH_HEADER_BYTES..]].concat();
        assert_eq!(client.produce("times", 0, &batch).base_offset, step);
    }
    for _ in 0..2 {
        for step in 0..5 {
            assert_eq!(find(&mut client, "times", 9001 + 1000 * step), found(step, 10_000 + 1000 * step));
        }
        assert_eq!(find(&mut client, "times", 14_001), NOTHING);
        assert_eq!(find(&mut client, "times", NEWEST), found(4, 14_000));
        let (_, records) = client.fetch("times", 0, 3);
        assert_eq!(parse_header(&records).expect("a header").max_timestamp, 13_000, "the true time is stored");
        // After a restart the responses come from the disk. They must be the same.
        broker.stop().expect("a clean stop");
        broker = start(dir.path(), 1);
        client = KafkaClient::connect(&broker);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_record_is_found_by_its_time_inside_a_dense_batch_of_every_codec() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("dense");
    for (number, codec) in (0..).zip(Codec::ALL) {
        let from = 100_000 * (number + 1);
        let base = 1000 * number;
        assert_eq!(client.produce("dense", 0, &dense(codec, from)).base_offset, base);
        for step in [0, 1, 499, 777, 999] {
            let expected = if step > 500 { found(base + 500, from + 5000) } else { found(base + step, from + step) };
            assert_eq!(find(&mut client, "dense", from + step), expected, "{codec}");
        }
        assert_eq!(find(&mut client, "dense", NEWEST), found(base + 500, from + 5000), "{codec}");
        assert_eq!(find(&mut client, "dense", from + 5001), NOTHING, "{codec}");
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_search_for_the_newest_record_skips_deleted_records() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("cut");
    client.produce("cut", 0, &dense(Codec::Zstd, 100_000));
    client.produce("cut", 0, &batch(Codec::None, &["old", "older"]));
    assert_eq!(find(&mut client, "cut", NEWEST), found(500, 105_000));
    let mut delete = |offset| {
        let partition = DeleteRecordsPartition { partition_index: 0, offset };
        let topic = DeleteRecordsTopic { name: "cut", partitions: [partition].into_iter().collect() };
        client.ask(1, &DeleteRecordsRequest { topics: [topic].into_iter().collect(), timeout_ms: 1000 });
        find(&mut client, "cut", NEWEST)
    };
    assert_eq!(delete(501), found(999, 100_999));
    assert_eq!(delete(1000), found(1001, 1001));
    assert_eq!(delete(1002), NOTHING);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_listed_offset_has_the_leader_epoch_under_which_it_was_written() {
    let dir = directory();
    // Each start begins an epoch. The first three write 1,000 records each, and the second has the newest one.
    for from in [100_000, 300_000, 200_000] {
        let broker = start(dir.path(), 1);
        let mut client = KafkaClient::connect(&broker);
        client.create("orders");
        client.produce("orders", 0, &dense(Codec::Lz4, from));
        broker.stop().expect("a clean stop");
    }
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let cases = [
        (-2, (0, 0)),
        (-4, (0, 0)),
        (100_007, (7, 0)),
        (200_000, (1000, 1)),
        (NEWEST, (1500, 1)),
        (400_000, (-1, -1)),
        (-1, (3000, 3)),
    ];
    for (timestamp, expected) in cases {
        assert_eq!(listed_offset(&mut client, "orders", timestamp), expected, "{timestamp}");
    }
    for (start, epoch) in [(999, 0), (1000, 1), (2999, 2), (3000, 3)] {
        assert_eq!(delete_records(&mut client, 0, start), (KafkaError::NONE, start));
        assert_eq!([-2; 2].map(|earliest| listed_offset(&mut client, "orders", earliest)), [(start, epoch); 2]);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_batch_that_is_sent_again_has_the_append_time_of_its_first_copy() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    Client::connect(broker.addresses().native).created("stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let mut client = KafkaClient::connect(&broker);
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.set_producer(7, 0, 0);
    builder.push(1000, None, Some(b"a"), &[]);
    let idempotent = builder.build().expect("a batch");
    let first = client.produce("stamped", 0, &idempotent);
    while client.produce("stamped", 0, &batch(Codec::None, &["b"])).log_append_time_ms == first.log_append_time_ms {}
    assert_eq!(client.produce("stamped", 0, &idempotent), first);
}

#[test]
fn a_topic_refuses_records_of_the_far_future_from_native_clients_too() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("times", 1, &[]);
    for (timestamp, expected) in [(1000, ErrorCode::None), (i64::MAX / 2, ErrorCode::InvalidTimestamp)] {
        let mut builder = BatchBuilder::new(Dialect::Native, Codec::None, None);
        builder.push(timestamp, None, Some(b"value"), &[]);
        let batch = builder.build().expect("a batch");
        assert_eq!(client.produce(-1, &[(topic, 0, &batch)])[0].error, expected, "{timestamp}");
    }
    broker.stop().expect("a clean stop");
}
