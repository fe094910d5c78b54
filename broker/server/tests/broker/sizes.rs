//! Tests large requests and batches. Their size limits depend on the whole node rather than on one shard's share of it,
//! and a request that exceeds them gets an error response.

use std::net::SocketAddr;
use std::path::Path;

use ouzel_broker::{BrokerConfig, RunningBroker};
use ouzel_protocol::kafka::{
    ApiKey, KafkaError, ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records,
};
use ouzel_protocol::{Codec, ErrorCode};

use crate::support::kafka::{KafkaClient, RawResponse, batch, produce_request};
use crate::support::{self, Client, directory, ends};

const MIB: usize = 1024 * 1024;
const ANY_BATCH: (&str, &str) = ("max.message.bytes", "67108864");

/// Starts a broker whose shards have the least memory and journal.
fn start(data_dir: &Path, shards: u16, is_journal_auto: bool) -> RunningBroker {
    let config = BrokerConfig {
        kafka: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        memory_bytes_max: u64::from(shards) * BrokerConfig::MEMORY_BYTES_MIN,
        journal_bytes_max: u64::from(shards) * BrokerConfig::JOURNAL_BYTES_MIN,
        is_journal_auto,
        ..support::config(data_dir, shards)
    };
    support::try_start(config).expect("the broker starts")
}

fn batch_of(codec: Codec, bytes: usize) -> Vec<u8> {
    batch(codec, &[&"x".repeat(bytes)])
}

/// Returns a request with the same batch for the first partitions of each topic.
fn request<'a>(topics: &[&'a str], partitions: i32, batch: &'a [u8]) -> ProduceRequest<'a> {
    let partition = |index| ProducePartition { index, records: Records::Here(batch) };
    let topic = |name: &&'a str| ProduceTopic {
        name,
        partition_data: (0..partitions).map(partition).collect(),
        ..ProduceTopic::default()
    };
    ProduceRequest { topic_data: topics.iter().map(topic).collect(), ..produce_request("", 0, batch, -1) }
}

fn errors(response: &RawResponse) -> Vec<KafkaError> {
    let topics = response.decode::<ProduceResponse<'_>>().responses;
    let of_topics = topics.iter().map(|topic| topic.partition_responses.iter().map(|row| row.error_code).collect());
    of_topics.collect::<Vec<Vec<_>>>().concat()
}

#[test]
fn small_shards_take_the_largest_requests_at_once_and_keep_the_largest_batch_over_a_restart() {
    let dir = directory();
    let broker = start(dir.path(), 24, true);
    Client::connect(broker.addresses().native).created("wide", 100, &[]);
    Client::connect(broker.addresses().native).created("large", 1, &[ANY_BATCH]);
    let small = batch_of(Codec::None, MIB - 1024);
    let largest = batch_of(Codec::None, 64 * MIB - 1024);
    std::thread::scope(|scope| {
        for (topic, partitions, batch) in [("wide", 100, &small), ("wide", 100, &small), ("large", 1, &largest)] {
            let mut client = KafkaClient::connect(&broker);
            scope.spawn(move || {
                let response = client.ask(9, &request(&[topic], partitions, batch));
                assert_eq!(errors(&response), vec![KafkaError::NONE; partitions as usize]);
            });
        }
    });
    broker.stop().expect("a clean stop");
    let broker = start(dir.path(), 1, false);
    let (_, records) = KafkaClient::connect(&broker).fetch("large", 0, 0);
    assert!(records[64..] == largest[64..]);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_request_above_the_limit_gets_an_error_for_each_partition_in_every_version() {
    let dir = directory();
    let broker = start(dir.path(), 1, true);
    let mut client = KafkaClient::connect(&broker);
    client.create("one");
    client.create("two");
    let large = batch_of(Codec::None, 800_000);
    let small = batch_of(Codec::None, 10);
    let versions = ApiKey::Produce.api().versions.clone().filter(|version| ApiKey::Produce.is_offered(*version));
    for (offset, version) in (0..).zip(versions) {
        let response = client.ask(version, &request(&["one", "two"], 3, &large));
        assert_eq!(errors(&response), [KafkaError::MESSAGE_TOO_LARGE; 6], "version {version}");
        assert_eq!(client.produce("one", 0, &small).base_offset, offset, "the connection goes on");
    }
    let response = client.ask(9, &request(&["one"], 6, &large));
    assert!(String::from_utf8_lossy(&response.frame).contains("the request exceeds 4456448 bytes"));
    client.send(9, &ProduceRequest { acks: 0, ..request(&["one"], 6, &large) });
    assert!(ends(&mut client.stream), "without a response, only the end of the connection tells the client");

    let mut native = Client::connect(broker.addresses().native);
    let topic = native.created("native", 1, &[ANY_BATCH]);
    native.send_produce(-1, &[(topic, 0, &batch_of(Codec::None, 5 * MIB))]);
    assert_eq!(native.receive().0.error, ErrorCode::MessageTooLarge);
    assert_eq!(native.produced(topic, 0, &["small"]), 0);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_batch_above_the_limit_of_the_node_is_refused_also_after_recompression() {
    let dir = directory();
    let broker = start(dir.path(), 2, false);
    Client::connect(broker.addresses().native).created("plain", 1, &[ANY_BATCH, ("compression.type", "uncompressed")]);
    let mut client = KafkaClient::connect(&broker);
    for (codec, bytes, expected) in [
        (Codec::None, 2 * MIB - 1024, KafkaError::NONE),
        (Codec::None, 2 * MIB, KafkaError::MESSAGE_TOO_LARGE),
        (Codec::Lz4, MIB, KafkaError::NONE),
        (Codec::Lz4, 20 * MIB, KafkaError::MESSAGE_TOO_LARGE),
    ] {
        assert_eq!(client.produce("plain", 0, &batch_of(codec, bytes)).error_code, expected, "{codec}, {bytes}");
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn shards_that_take_turns_for_large_batches_serve_all_producers_and_consumers() {
    let dir = directory();
    let broker = start(dir.path(), 4, true);
    Client::connect(broker.addresses().native).created("large", 4, &[ANY_BATCH]);
    let large = batch_of(Codec::None, 16 * MIB);
    std::thread::scope(|scope| {
        for partition in 0..4 {
            let mut client = KafkaClient::connect(&broker);
            let large = &large;
            scope.spawn(move || assert_eq!(client.produce("large", partition, large).base_offset, 0));
        }
    });
    broker.stop().expect("a clean stop");
    let broker = start(dir.path(), 4, true);
    std::thread::scope(|scope| {
        for partition in 0..4 {
            let mut client = KafkaClient::connect(&broker);
            let large = &large;
            scope.spawn(move || {
                let mut fetched = (0..10).map(|_| client.fetch("large", partition, 0).1);
                assert!(fetched.find(|records| !records.is_empty()).is_some_and(|found| found[64..] == large[64..]));
            });
        }
    });
    broker.stop().expect("a clean stop");
}
