//! Tests produce and fetch over real sockets, both when the client is connected to the shard that owns the partition
//! and when the request has to hop to another shard.

use bytes::Bytes;
use ouzel_protocol::kafka::KafkaError;
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, ProducePartition, ProduceRequest, ProduceResponse};
use ouzel_protocol::{Durability, ErrorCode, Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::support::http::Metrics;
use crate::support::{self, Client, batch, directory, ends, fetch_one, numbered, start, values};

#[test]
fn every_shard_serves_the_records_of_every_partition() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let ports: Vec<_> = broker.addresses().shards.clone();
    let mut clients: Vec<Client> = ports.iter().map(|address| Client::connect(*address)).collect();
    let topic = clients[0].created("orders", 4, &[]);
    for partition in 0..4 {
        for (which, client) in clients.iter_mut().enumerate() {
            let base = client.produced(topic, partition, &["a", "b"]);
            assert_eq!(base, 2 * which as u64, "the owner assigns offsets for all shards");
        }
    }
    for client in &mut clients {
        for partition in 0..4 {
            assert_eq!(client.read_all(topic, partition, 0), numbered(0, &["a", "b", "a", "b"]));
            assert_eq!(client.read_all(topic, partition, 3), numbered(3, &["b"]));
            assert_eq!(client.read_all(topic, partition, 4), []);
        }
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn the_public_port_serves_from_any_shard_and_metadata_names_the_owners_port() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let addresses = broker.addresses().clone();
    let (mut client, hello) = Client::hello(addresses.native);
    assert_eq!(hello.shards, 2);
    client.created("orders", 4, &[]);
    let metadata = client.metadata(None);
    let node = &metadata.nodes[0];
    assert_eq!((node.host.as_str(), node.port), ("127.0.0.1", addresses.native.port()));
    let topic = &metadata.topics[0];
    let mut shards_seen = Vec::new();
    for partition in &topic.partitions {
        let port = node.shard_ports[usize::from(partition.shard.0)];
        let (_, hello) = Client::hello((addresses.native.ip(), port).into());
        assert_eq!(hello.shard, partition.shard, "the port leads to the owner");
        shards_seen.push(partition.shard.0);
    }
    assert_eq!(shards_seen, [0, 1, 0, 1]);
    broker.stop().expect("a clean stop");
}

#[test]
fn acks_one_and_all_report_the_durability_and_acks_zero_gets_no_response() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let disk = client.created("disk", 1, &[]);
    let written = client.created("written", 1, &[("ouzel.durability", "written")]);
    for acks in [1, -1] {
        for (topic, durability) in [(disk, Durability::Disk), (written, Durability::Written)] {
            let result = client.produce(acks, &[(topic, 0, &batch(&["x"]))]).remove(0);
            assert_eq!((result.error, result.durability), (ErrorCode::None, durability));
        }
    }
    client.send_produce(0, &[(disk, 0, &batch(&["quiet"]))]);
    // The produce before got no response, but its offset: this response has offset 3.
    let result = client.produce(-1, &[(disk, 0, &batch(&["loud"]))]).remove(0);
    assert_eq!(result.base_offset, Offset(3));
    assert_eq!(client.read_all(disk, 0, 2), numbered(2, &["quiet", "loud"]));
    broker.stop().expect("a clean stop");
}

#[test]
fn an_unacknowledged_produce_that_fails_closes_its_connection() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    client.send_produce(0, &[(TopicId(404), 0, &batch(&["x"]))]);
    assert!(ends(client.stream()));
    Client::connect(broker.addresses().native).created("still", 1, &[]);
    broker.stop().expect("a clean stop");
}

#[test]
fn pipelined_produces_keep_their_order_on_the_owner_and_across_shards() {
    const REQUESTS: u64 = 300;
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().shards[0]);
    let topic = client.created("orders", 2, &[]);
    let mut writer = client.stream().try_clone().expect("a second handle");
    let sender = std::thread::spawn(move || {
        for number in 0..REQUESTS {
            let value = number.to_string();
            let partitions = (0..2).map(|partition| ProducePartition {
                topic_id: topic,
                partition: PartitionIndex(partition),
                batch: Bytes::from(batch(&[&value])),
            });
            let request = ProduceRequest { acks: 1, timeout_ms: 0, timings: false, partitions: partitions.collect() };
            let correlation = ouzel_protocol::CorrelationId(1000 + number);
            let frame = ouzel_protocol::native::request_frame(Api::Produce, correlation, |out| request.encode(out));
            std::io::Write::write_all(&mut writer, &frame).expect("the broker reads on while responses are due");
        }
    });
    for _ in 0..REQUESTS {
        let (header, body) = client.receive();
        let number = header.correlation.0 - 1000;
        let response = ProduceResponse::decode(&body).expect("a produce response");
        for result in response.partitions {
            assert_eq!((result.error, result.base_offset.0), (ErrorCode::None, number));
        }
    }
    sender.join().expect("the sender ends");
    let expected: Vec<_> = (0..REQUESTS).map(|number| (number, number.to_string())).collect();
    for partition in 0..2 {
        assert_eq!(client.read_all(topic, partition, 0), expected);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_long_poll_is_woken_by_a_produce_on_its_own_and_on_another_shard() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut waiter = Client::connect(broker.addresses().shards[0]);
    let mut producer = Client::connect(broker.addresses().shards[1]);
    let topic = producer.created("orders", 2, &[]);
    for partition in 0..2 {
        waiter.send_fetch(&fetch_one(topic, partition, 0, 60_000, 1));
        // A long poll does not delay the other requests of its connection.
        assert_eq!(waiter.topic_via_metadata("orders"), topic);
        producer.produced(topic, partition, &["awake"]);
        let result = waiter.receive_fetch().partitions.remove(0);
        assert_eq!(values(&result.records, 0), numbered(0, &["awake"]));
        assert_eq!(result.high_watermark, Offset(1));
    }
    broker.stop().expect("a clean stop");
}

trait MetadataLookup {
    fn topic_via_metadata(&mut self, name: &str) -> TopicId;
}

impl MetadataLookup for Client {
    fn topic_via_metadata(&mut self, name: &str) -> TopicId {
        self.topic(name).topic_id
    }
}

#[test]
fn a_long_poll_waits_for_min_bytes_and_returns_fewer_at_its_deadline() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let empty = client.fetch(&fetch_one(topic, 0, 0, 20, 1)).partitions.remove(0);
    assert_eq!((empty.error, empty.records.len()), (ErrorCode::None, 0));

    let one = batch(&["x"]);
    let mut waiter = Client::connect(broker.addresses().native);
    waiter.send_fetch(&fetch_one(topic, 0, 0, 60_000, 2 * one.len() as u32));
    client.produced(topic, 0, &["x"]);
    client.produced(topic, 0, &["y"]);
    let both = waiter.receive_fetch().partitions.remove(0);
    assert_eq!(values(&both.records, 0), numbered(0, &["x", "y"]));

    let late = client.fetch(&fetch_one(topic, 0, 0, 20, 1_000_000)).partitions.remove(0);
    assert_eq!(values(&late.records, 0).len(), 2, "the available records are returned at the deadline");
    broker.stop().expect("a clean stop");
}

#[test]
fn a_long_poll_is_not_read_again_at_each_append_but_ends_with_the_last_missing_byte() {
    const PARTITION_COUNT: u32 = 8;
    const BATCH_COUNT: u32 = 200;
    for (shards, busy_partition_count) in [(1, PARTITION_COUNT), (2, PARTITION_COUNT), (2, 1)] {
        let dir = directory();
        let broker = start(dir.path(), shards);
        let mut client = Client::connect(broker.addresses().native);
        let topic = client.created("orders", PARTITION_COUNT, &[]);

        let mut request = fetch_one(topic, 0, 0, 600_000, BATCH_COUNT * batch(&["x"]).len() as u32);
        let first = request.partitions.remove(0);
        request
            .partitions
            .extend((0..PARTITION_COUNT).map(|at| FetchPartition { partition: PartitionIndex(at), ..first }));
        let mut waiter = Client::connect(broker.addresses().native);
        waiter.send_fetch(&request);
        for count in 0..BATCH_COUNT {
            client.produced(topic, count % busy_partition_count, &["x"]);
        }

        let response = waiter.receive_fetch();
        let record_count: usize = response.partitions.iter().map(|partition| values(&partition.records, 0).len()).sum();
        assert_eq!(record_count, BATCH_COUNT as usize);

        // With two shards, each read of the fetch at least halves the missing bytes.
        let metrics = Metrics::scrape(broker.addresses().admin.expect("an admin listener"));
        let read_count = metrics.sum("ouzel_cache_hits_total", &[]).expect("a counter");
        let reads_per_partition = read_count / f64::from(busy_partition_count);
        assert!(reads_per_partition <= 12.0, "{read_count} reads, {shards} shards, {busy_partition_count} partitions");
        broker.stop().expect("a clean stop");
    }
}

#[test]
fn a_long_poll_ends_when_its_response_is_full_or_its_topic_is_deleted() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let mut waiter = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 3, &[]);

    let nine_batches = 9 * batch(&["x"]).len() as u32;
    for (partition, partition_bytes_max, bytes_max) in [(0, nine_batches, 1_000_000), (1, 1_000_000, nine_batches)] {
        let mut request = fetch_one(topic, partition, 0, 600_000, 500_000);
        (request.partitions[0].max_bytes, request.max_bytes) = (partition_bytes_max, bytes_max);
        waiter.send_fetch(&request);
        for _ in 0..10 {
            client.produced(topic, partition, &["x"]);
        }
        assert_eq!(values(&waiter.receive_fetch().partitions[0].records, 0).len(), 9);
    }

    waiter.send_fetch(&fetch_one(topic, 2, 0, 600_000, 500_000));
    for _ in 0..10 {
        client.produced(topic, 2, &["x"]);
    }
    client.delete("orders");
    assert_ne!(waiter.receive_fetch().partitions[0].error, ErrorCode::None);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_consumer_with_a_backlog_never_waits_for_min_bytes() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    for value in ["small", &"x".repeat(100_000), "last"] {
        client.produced(topic, 0, &[value]);
    }

    // Either limit ends the read after the small batch, far below both the limit and the minimum.
    for (partition_bytes_max, bytes_max) in [(50_000, 1_000_000), (1_000_000, 50_000)] {
        let mut request = fetch_one(topic, 0, 0, 600_000, 40_000);
        (request.partitions[0].max_bytes, request.max_bytes) = (partition_bytes_max, bytes_max);
        assert_eq!(values(&client.fetch(&request).partitions[0].records, 0), numbered(0, &["small"]));
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_fetch_stops_at_max_bytes_but_returns_at_least_one_batch() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 2, &[]);
    let large = "x".repeat(100_000);
    for partition in 0..2 {
        for _ in 0..3 {
            client.produced(topic, partition, &[&large]);
        }
    }
    let to_partition = |partition| FetchPartition {
        topic_id: topic,
        partition: PartitionIndex(partition),
        offset: Offset(0),
        max_bytes: 1_000_000,
    };
    for (max_bytes, batches_expected) in [(1, 1), (250_000, 2), (10_000_000, 6)] {
        let request = FetchRequest {
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes,
            partitions: vec![to_partition(0), to_partition(1)],
            isolation: ouzel_protocol::IsolationLevel::ReadUncommitted,
        };
        let response = client.fetch(&request);
        let counts: Vec<usize> = response.partitions.iter().map(|result| values(&result.records, 0).len()).collect();
        assert_eq!(counts.iter().sum::<usize>(), batches_expected, "max_bytes {max_bytes} gave {counts:?}");
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn large_bodies_travel_whole_and_the_limit_of_the_topic_holds() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("large", 1, &[("max.message.bytes", "4000000")]);
    let small = client.created("small", 1, &[("max.message.bytes", "1000")]);
    let value = "y".repeat(3_000_000);
    assert_eq!(client.produced(topic, 0, &[&value]), 0);
    assert_eq!(client.read_all(topic, 0, 0), [(0, value.clone())]);
    let results = client.produce(-1, &[(small, 0, &batch(&[&value])), (topic, 0, &batch(&["fits"]))]);
    assert_eq!(results[0].error, ErrorCode::MessageTooLarge);
    assert!(!results[0].error.is_retriable());
    assert_eq!((results[1].error, results[1].base_offset), (ErrorCode::None, Offset(1)));
    broker.stop().expect("a clean stop");
}

#[test]
fn offsets_are_found_by_position_and_by_time() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().shards[0]);
    let topic = client.created("orders", 2, &[]);
    for partition in 0..2 {
        client.produced(topic, partition, &["a", "b", "c"]);
        let found = |client: &mut Client, at| {
            let result = client.offset("orders", partition, at);
            (result.error_code, result.offset, result.timestamp)
        };
        assert_eq!(found(&mut client, OffsetSpec::Earliest), (KafkaError::NONE, 0, -1));
        assert_eq!(found(&mut client, OffsetSpec::Latest), (KafkaError::NONE, 3, -1));
        assert_eq!(found(&mut client, OffsetSpec::Timestamp(1001)), (KafkaError::NONE, 1, 1001));
        assert_eq!(found(&mut client, OffsetSpec::Timestamp(0)), (KafkaError::NONE, 0, 1000));
        assert_eq!(
            found(&mut client, OffsetSpec::Timestamp(5000)),
            (KafkaError::NONE, -1, -1),
            "no record is that new"
        );
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_malformed_batch_is_refused_and_the_other_batches_of_the_request_are_not() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let sound = batch(&["sound"]);
    let mut damaged = sound.clone();
    *damaged.last_mut().expect("a batch has bytes") ^= 1;
    let results = client.produce(
        -1,
        &[(topic, 0, &damaged), (topic, 0, &sound), (topic, 0, b""), (topic, 7, &sound), (TopicId(404), 0, &sound)],
    );
    let errors: Vec<_> = results.iter().map(|result| (result.error, result.error.is_retriable())).collect();
    let expected = [
        (ErrorCode::CorruptMessage, true),
        (ErrorCode::None, false),
        (ErrorCode::CorruptMessage, true),
        (ErrorCode::UnknownTopicOrPartition, true),
        (ErrorCode::UnknownTopicId, true),
    ];
    assert_eq!(errors, expected);
    assert_eq!(client.read_all(topic, 0, 0), numbered(0, &["sound"]));
    let beyond = client.fetch(&fetch_one(topic, 0, 9, 60_000, 1)).partitions.remove(0);
    assert_eq!((beyond.error, beyond.error.is_retriable()), (ErrorCode::OffsetOutOfRange, false));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_reader_that_catches_up_from_disk_gets_all_records_in_responses_within_its_limit() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("old", 1, &[]);
    let value = "v".repeat(60_000);
    // Twice the memory of the shard, so that the first records are only on the disk.
    let count = 2200;
    for _ in 0..count {
        client.produced(topic, 0, &[&value]);
    }

    let mut at = 0;
    while at < count {
        // A response takes several small reads while the journal is busy.
        client.produced(topic, 0, &["live"]);
        let request = FetchRequest { max_bytes: 1 << 20, ..fetch_one(topic, 0, at, 0, 1) };
        let result = client.fetch(&request).partitions.remove(0);
        let bytes: usize = result.records.iter().map(Bytes::len).sum();
        assert!((60_000..=1 << 20).contains(&bytes), "{bytes} bytes in one response");

        for (offset, _) in values(&result.records, 0) {
            assert_eq!(offset, at, "no record is skipped or repeated");
            at += 1;
        }
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_fetch_of_many_partitions_ends_early_if_the_background_budget_is_small() {
    let dir = directory();
    let slow = || ouzel_broker::BrokerConfig {
        background_bytes_per_second_max: Some(1 << 20),
        ..support::config(dir.path(), 1)
    };
    let broker = support::try_start(slow()).expect("the broker starts");
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("old", 30, &[]);
    let value = "x".repeat(100_000);
    let mut request = fetch_one(topic, 0, 0, 0, 1);
    let first = request.partitions.remove(0);
    request.max_bytes = 8 << 20;
    for partition in 0..30 {
        client.produced(topic, partition, &[&value]);
        request.partitions.push(FetchPartition { partition: partition.into(), ..first });
    }
    broker.stop().expect("a clean stop");
    let broker = support::try_start(slow()).expect("the broker starts");
    let response = Client::connect(broker.addresses().native).fetch(&request);
    let read =
        response.partitions.iter().filter(|partition| partition.records.iter().any(|piece| !piece.is_empty())).count();
    assert!((1..16).contains(&read), "{read} partitions of 100 kB were read within a second");
    broker.stop().expect("a clean stop");
}
