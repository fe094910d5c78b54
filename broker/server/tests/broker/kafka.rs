//! Tests the basics of the Kafka listener: batches are fetched exactly as they were produced, responses are sent in
//! request order, and errors have the codes that Kafka uses.

use std::io::Write;

use ouzel_protocol::kafka::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, InitProducerIdRequest, InitProducerIdResponse, KafkaError,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, MetadataRequest,
    MetadataRequestTopic, MetadataResponse,
};
use ouzel_protocol::{BatchBuilder, Codec, DecodeLimits, DecodedBatch, Dialect, ErrorCode, batches};

use crate::support::kafka::{
    KafkaClient, as_sent, batch, fetch_request, fetch_result, produce_request, produce_result, read_frame, start,
};
use crate::support::{self, Client, directory, ends};

fn list_offset(client: &mut KafkaClient, version: i16, topic: &str, timestamp: i64) -> (KafkaError, i64, i64) {
    let partition = ListOffsetsPartition { partition_index: 0, timestamp, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: topic, partitions: [partition].into_iter().collect() };
    let request = ListOffsetsRequest { replica_id: -1, topics: [topic].into_iter().collect(), ..Default::default() };
    let response = client.ask(version, &request);
    let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    (result.error_code, result.offset, result.timestamp)
}

#[test]
fn every_version_of_api_versions_gets_a_response() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let request =
        ApiVersionsRequest { client_software_name: "test", client_software_version: "1", ..Default::default() };
    for version in 0..=5 {
        let response = client.ask(version, &request);
        let versions: ApiVersionsResponse<'_> = response.decode();
        assert_eq!(versions.error_code, KafkaError::NONE);
        let produce = versions.api_keys.iter().find(|api| api.api_key == 0).expect("produce");
        assert_eq!(produce.min_version, 0, "librdkafka before 2.11.1 asks for no less");
        let features: Vec<_> =
            versions.finalized_features.iter().map(|feature| (feature.name, feature.max_version_level)).collect();
        assert_eq!(
            features,
            if version >= 3 {
                vec![("group.version", 1), ("transaction.version", 2), ("share.version", 2), ("metadata.version", 33)]
            } else {
                vec![]
            }
        );
    }
    let nameless = client.ask(3, &ApiVersionsRequest { client_software_name: "-", ..request });
    assert_eq!(nameless.decode::<ApiVersionsResponse<'_>>().error_code, KafkaError::INVALID_REQUEST);
    // A request with an unknown version gets a response in the oldest version.
    client.stream.write_all(&[0, 0, 0, 11, 0, 18, 0, 99, 0, 0, 0, 77, 255, 255, 0]).expect("the broker reads");
    let response = read_frame(&mut client.stream);
    assert_eq!(response[..6], [0, 0, 0, 77, 0, 35]);
    // Bytes after the end of a message are ignored, because librdkafka sends some.
    client
        .stream
        .write_all(&[0, 0, 0, 16, 0, 3, 0, 1, 0, 0, 0, 78, 255, 255, 0, 0, 0, 0, 9, 9])
        .expect("the broker reads");
    assert_eq!(read_frame(&mut client.stream)[..4], [0, 0, 0, 78]);
    // The connection stays open.
    client.create("orders");
}

#[test]
fn a_batch_comes_back_byte_for_byte_in_every_codec_and_after_a_restart() {
    let dir = directory();
    let mut broker = start(dir.path(), 2);
    let long = "x".repeat(400);
    let sent: Vec<Vec<u8>> = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd]
        .iter()
        .map(|codec| batch(*codec, &["one", &long, "three"]))
        .collect();
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    for (count, bytes) in (0..).zip(&sent) {
        let result = client.produce("orders", 0, bytes);
        assert_eq!(
            (result.error_code, result.base_offset, result.log_append_time_ms),
            (KafkaError::NONE, count * 3, -1)
        );
    }
    for _ in 0..2 {
        let mut client = KafkaClient::connect(&broker);
        let (result, records) = client.fetch("orders", 0, 0);
        assert_eq!((result.error_code, result.high_watermark, result.log_start_offset), (KafkaError::NONE, 15, 0));
        let stored: Vec<_> = batches(&records).map(|batch| as_sent(batch.expect("a batch").1)).collect();
        let expected: Vec<_> = sent.iter().map(|bytes| as_sent(bytes)).collect();
        assert_eq!(stored, expected);
        // A fetch from an offset within a batch returns the whole batch.
        let (_, records) = client.fetch("orders", 0, 4);
        assert_eq!(batches(&records).next().expect("a batch").expect("whole").0.base_offset.0, 3);
        broker.stop().expect("a clean stop");
        broker = start(dir.path(), 1);
    }
}

#[test]
fn each_protocol_reads_the_records_of_the_other() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut native = Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    let topic = native.created("orders", 1, &[]);
    native.produced(topic, 0, &["first", "second"]);
    assert_eq!(client.produce("orders", 0, &batch(Codec::None, &["third"])).base_offset, 2);
    native.produced(topic, 0, &["fourth"]);
    let values = ["first", "second", "third", "fourth"];
    assert_eq!(native.read_all(topic, 0, 0), support::numbered(0, &values));
    let (_, records) = client.fetch("orders", 0, 0);
    let mut read = Vec::new();
    for batch in batches(&records) {
        let (header, bytes) = batch.expect("a batch");
        assert_eq!(header.magic as u8, 2, "Kafka's clients know no other");
        let decoded = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("its checksum fits");
        read.extend(decoded.records().map(|record| {
            let record = record.expect("a record");
            (record.offset.0, String::from_utf8(record.value.expect("a value").to_vec()).expect("text"))
        }));
    }
    let expected: Vec<_> = (0..).zip(values.map(str::to_owned)).collect();
    assert_eq!(read, expected);
}

#[test]
fn responses_leave_in_the_order_of_the_requests_even_behind_a_long_poll() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    let poll = client.send(11, &fetch_request("orders", 0, 0, 30_000));
    let produce = client.send(8, &produce_request("orders", 0, &batch(Codec::None, &["wakes it"]), -1));
    let again = client.send(11, &fetch_request("orders", 0, 0, 30_000));
    let metadata = client.send(9, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let polled = client.receive(ApiKey::Fetch, 11);
    assert_eq!(polled.correlation_id(), poll);
    assert!(!fetch_result(&polled).1.is_empty(), "the batch behind it woke it");
    assert_eq!(client.receive(ApiKey::Produce, 8).correlation_id(), produce);
    assert_eq!(client.receive(ApiKey::Fetch, 11).correlation_id(), again);
    assert_eq!(client.receive(ApiKey::Metadata, 9).correlation_id(), metadata);
}

#[test]
fn a_connection_has_64_requests_in_flight_and_192_more_with_large_batches() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let mut other = KafkaClient::connect(&broker);
    // Consecutive topics are on different shards.
    let topics = [("small", 100, 64), ("large", 4096, 256), ("far", 4096, 256)];
    topics.iter().for_each(|(topic, ..)| other.create(topic));
    for (topic, bytes, in_flight) in topics {
        let quiet = format!("{topic}-quiet");
        let batch = batch(Codec::None, &[&"x".repeat(bytes)]);
        other.create(&quiet);
        // No response can leave before that of the long poll.
        client.send(11, &fetch_request(&quiet, 0, 0, 30_000));
        for _ in 0..in_flight {
            client.send(8, &produce_request(topic, 0, &batch, -1));
        }
        let mut end = 0;
        for _ in 0..in_flight {
            let wait_ms = if end < in_flight - 1 { 100 } else { 1 };
            end = fetch_result(&other.ask(11, &fetch_request(topic, 0, end, wait_ms))).0.high_watermark;
        }
        assert_eq!(end, in_flight - 1, "{topic}");
        other.produce(&quiet, 0, &batch);
        client.receive(ApiKey::Fetch, 11);
        for offset in 0..in_flight {
            assert_eq!(produce_result(&client.receive(ApiKey::Produce, 8)).base_offset, offset);
        }
    }
}

#[test]
fn a_produce_with_acks_0_gets_no_response_and_an_error_ends_its_connection() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    client.send(8, &produce_request("orders", 0, &batch(Codec::None, &["silent"]), 0));
    assert_eq!(client.produce("orders", 0, &batch(Codec::None, &["heard"])).base_offset, 1, "the only response");
    client.send(8, &produce_request("orders", 0, b"no batch", 0));
    assert!(ends(&mut client.stream), "an error without a response ends the connection");
    let mut client = KafkaClient::connect(&broker);
    let refused = produce_result(&client.ask(8, &produce_request("orders", 0, &batch(Codec::None, &["x"]), 7)));
    assert_eq!(refused.error_code, KafkaError::INVALID_REQUIRED_ACKS);
}

#[test]
fn errors_of_a_client_have_kafkas_codes() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    let good = batch(Codec::None, &["one", "two"]);
    let mut damaged = good.clone();
    *damaged.last_mut().expect("a byte") ^= 1;
    let mut control = good.clone();
    control[22] |= 0x20;
    let crc = ouzel_protocol::batch::batch_crc(&control);
    control[17..21].copy_from_slice(&crc.to_be_bytes());
    let too_large = batch(Codec::None, &[&"x".repeat(1_100_000)]);
    let refused = [
        (0, damaged, KafkaError::CORRUPT_MESSAGE),
        (0, control, KafkaError::INVALID_RECORD),
        (0, [&good[..], &good].concat(), KafkaError::INVALID_RECORD),
        (0, too_large, KafkaError::MESSAGE_TOO_LARGE),
        (1, good.clone(), KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        (-1, good.clone(), KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
    ];
    for (partition, bytes, expected) in refused {
        let result = client.produce("orders", partition, &bytes);
        assert_eq!((result.error_code, result.base_offset), (expected, -1));
    }
    assert_eq!(client.produce("nowhere", 0, &good).error_code, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(client.produce("orders", 0, &good).base_offset, 0, "nothing of that was stored");
    assert_eq!(client.fetch("orders", 0, 3).0.error_code, KafkaError::OFFSET_OUT_OF_RANGE);
    assert_eq!(client.fetch("orders", 0, -5).0.error_code, KafkaError::OFFSET_OUT_OF_RANGE);
    assert_eq!(client.fetch("nowhere", 0, 0).0.error_code, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    let mut ahead = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    ahead.push(i64::MAX / 2, None, Some(b"from the far future"), &[]);
    let ahead = client.produce("orders", 0, &ahead.build().expect("a batch"));
    assert_eq!(ahead.error_code, KafkaError::INVALID_TIMESTAMP);
    let configs = [("message.timestamp.before.max.ms", "1h")];
    Client::connect(broker.addresses().native).created("recent", 1, &configs);
    assert_eq!(client.produce("recent", 0, &good).error_code, KafkaError::INVALID_TIMESTAMP, "a record of 1970");
    let zstd = batch(Codec::Zstd, &[&"z".repeat(500)]);
    let old = produce_result(&client.ask(6, &produce_request("orders", 0, &zstd, -1)));
    assert_eq!(old.error_code, KafkaError::UNSUPPORTED_COMPRESSION_TYPE);
}

#[test]
fn malformed_frames_end_their_own_connection_only() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut witness = KafkaClient::connect(&broker);
    witness.create("orders");
    let frames: [&[u8]; 6] = [
        &[0x80, 0, 0, 0, 0],
        &[0x7f, 0xff, 0xff, 0xff, 0, 0],
        &[0, 0, 0, 2, 0, 0],
        // An unknown API, and an unknown version.
        &[0, 0, 0, 10, 0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0xff, 0xff],
        &[0, 0, 0, 10, 0, 3, 0, 99, 0, 0, 0, 1, 0xff, 0xff],
        // A metadata request whose number of topics exceeds its bytes.
        &[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff],
    ];
    for frame in frames {
        let mut client = KafkaClient::connect(&broker);
        client.stream.write_all(frame).expect("the broker reads");
        assert!(ends(&mut client.stream), "{frame:?}");
    }
    assert_eq!(witness.produce("orders", 0, &batch(Codec::None, &["still here"])).base_offset, 0);
}

#[test]
fn topics_are_created_only_if_the_request_allows_it() {
    let dir = directory();
    let broker = start(dir.path(), 3);
    let mut client = KafkaClient::connect(&broker);
    let ask = |client: &mut KafkaClient, name: &str, may_create| {
        let topic_request = MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
        let request = MetadataRequest {
            topics: Some([topic_request].into_iter().collect()),
            allow_auto_topic_creation: may_create,
            ..MetadataRequest::default()
        };
        let response = client.ask(12, &request);
        let topic = response.decode::<MetadataResponse<'_>>().topics.iter().next().expect("one topic");
        (topic.error_code, topic.partitions.len())
    };
    assert_eq!(ask(&mut client, "orders", false), (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, 0));
    assert_eq!(ask(&mut client, "not/legal", true), (KafkaError::INVALID_TOPIC_EXCEPTION, 0));
    // If many clients ask at once, the topic is created once.
    let address = support::kafka::address(&broker);
    let found: Vec<_> = std::thread::scope(|scope| {
        let asking: Vec<_> =
            (0..8).map(|_| scope.spawn(|| ask(&mut KafkaClient::connect_to(address), "orders", true))).collect();
        asking.into_iter().map(|asking| asking.join().expect("a response")).collect()
    });
    assert_eq!(found, vec![(KafkaError::NONE, 1); 8]);
    let response = client.ask(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let metadata: MetadataResponse<'_> = response.decode();
    let node = metadata.brokers.iter().next().expect("a broker");
    assert_eq!((node.host, node.port), ("127.0.0.1", i32::from(support::kafka::address(&broker).port())));
    assert_eq!(metadata.controller_id, node.node_id, "clients look for it among the brokers");
    assert_eq!(
        metadata.topics.iter().filter_map(|topic| topic.name.map(str::to_owned)).collect::<Vec<_>>(),
        ["orders"]
    );
}

#[test]
fn offsets_are_found_by_time_within_a_batch() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    assert_eq!(list_offset(&mut client, 7, "orders", -3), (KafkaError::NONE, -1, -1), "nothing has a timestamp");
    client.produce("orders", 0, &batch(Codec::None, &["a", "b", "c"]));
    client.produce("orders", 0, &batch(Codec::Gzip, &["d", "e"]));
    for version in 1..=11 {
        assert_eq!(list_offset(&mut client, version, "orders", -2), (KafkaError::NONE, 0, -1));
        assert_eq!(list_offset(&mut client, version, "orders", -1), (KafkaError::NONE, 5, -1));
        assert_eq!(list_offset(&mut client, version, "orders", 1001), (KafkaError::NONE, 1, 1001));
        assert_eq!(list_offset(&mut client, version, "orders", 5000), (KafkaError::NONE, -1, -1));
    }
    assert_eq!(list_offset(&mut client, 7, "orders", -3), (KafkaError::NONE, 2, 1002));
    // Each of these special timestamps needs a minimum version. The broker has no remote storage, so two of them find
    // nothing.
    for (point, from, offset) in [(-3, 7, 2), (-4, 8, 0), (-5, 9, -1), (-6, 11, -1)] {
        assert_eq!(list_offset(&mut client, from - 1, "orders", point).0, KafkaError::UNSUPPORTED_VERSION, "{point}");
        let found = list_offset(&mut client, from, "orders", point);
        assert_eq!((found.0, found.1), (KafkaError::NONE, offset), "{point}");
    }
    assert_eq!(list_offset(&mut client, 7, "nowhere", -1).0, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn an_idempotent_producer_is_judged_by_its_sequence_through_a_restart() {
    let dir = directory();
    let stamped = |id: i64, sequence: i32, values: &[&str]| {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.set_producer(id, 0, sequence);
        for value in values {
            builder.push(1000, None, Some(value.as_bytes()), &[]);
        }
        builder.build().expect("a batch")
    };
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    let response = client.ask(4, &InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() });
    let InitProducerIdResponse { error_code, producer_id: id, producer_epoch, .. } = response.decode();
    assert_eq!((error_code, producer_epoch), (KafkaError::NONE, 0));
    assert_eq!(client.produce("orders", 0, &stamped(id, 0, &["a", "b"])).base_offset, 0);
    let gap = client.produce("orders", 0, &stamped(id, 5, &["no"]));
    assert_eq!(gap.error_code, KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER);
    broker.stop().expect("a clean stop");
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let again = client.produce("orders", 0, &stamped(id, 0, &["a", "b"]));
    assert_eq!((again.error_code, again.base_offset), (KafkaError::NONE, 0), "its first place");
    assert_eq!(client.produce("orders", 0, &stamped(id, 2, &["c"])).base_offset, 2);
    assert_eq!(client.fetch("orders", 0, 0).0.high_watermark, 3, "nothing twice");
}

#[test]
fn a_topic_can_store_the_time_of_the_append() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("events", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let mut client = KafkaClient::connect(&broker);
    let result = client.produce("events", 0, &batch(Codec::None, &["a", "b"]));
    assert!(result.error_code == KafkaError::NONE && result.log_append_time_ms > 1_700_000_000_000, "{result:?}");
    native.produced(topic, 0, &["c"]);
    let (_, records) = client.fetch("events", 0, 0);
    for batch in batches(&records) {
        let (header, bytes) = batch.expect("a batch");
        assert!(header.is_log_append_time());
        let decoded = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("its checksum was taken again");
        assert!(decoded.records().all(|record| record.expect("a record").timestamp == header.max_timestamp));
    }
    assert_eq!(
        list_offset(&mut client, 7, "events", result.log_append_time_ms),
        (KafkaError::NONE, 0, result.log_append_time_ms)
    );
}

#[test]
fn batches_are_stored_with_the_codec_of_their_topic() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut native = Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    let value = "a value that is compressed well ".repeat(50);
    for (name, codec) in
        [("uncompressed", Codec::None), ("gzip", Codec::Gzip), ("lz4", Codec::Lz4), ("zstd", Codec::Zstd)]
    {
        let topic = native.created(name, 1, &[("compression.type", name)]);
        for sent in [Codec::None, Codec::Snappy, codec] {
            assert_eq!(client.produce(name, 0, &batch(sent, &[&value, "second"])).error_code, KafkaError::NONE);
        }
        let mut builder = BatchBuilder::new(Dialect::Native, Codec::Snappy, None);
        builder.push(1000, Some(b"key"), Some(value.as_bytes()), &[("header", None)]);
        let sent = native.produce(-1, &[(topic, 0, &builder.build().expect("a batch"))]).remove(0);
        assert_eq!((sent.error, sent.base_offset.0), (ErrorCode::None, 6));
        let (_, stored) = client.fetch(name, 0, 0);
        for stored in batches(&stored) {
            let (header, stored) = stored.expect("whole batches");
            assert_eq!(header.codec(), Ok(codec), "{name} at {}", header.base_offset);
            let decoded = DecodedBatch::decode(stored, &DecodeLimits::default()).expect("sound");
            let first = decoded.records().next().expect("a record").expect("sound");
            assert_eq!(first.value, Some(value.as_bytes()));
        }
    }
    broker.stop().expect("a clean stop");
}
