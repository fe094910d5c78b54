//! The Rust client as a program uses it, against the broker of `TestBroker`.

mod exits;
mod groups;
mod queues;
mod sinks;
mod streams;
mod values;

use std::ops::Range;
use std::time::Duration;

use ouzel_client::{
    Client, ConsumedRecord, Consumer, ConsumerConfig, NewTopic, Partitions, ProducerConfig, Record, StartAt,
    TestBroker, TestBrokerConfig,
};

use crate::admin::get_at;
use crate::common::OUZEL;

/// Time limit for a step of a test. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

fn settings() -> TestBrokerConfig {
    TestBrokerConfig::default()
        .program(OUZEL)
        .setting("group.consumer.heartbeat.interval.ms", "50")
        .setting("group.share.heartbeat.interval.ms", "50")
}

/// Starts a broker with the topic `t`.
async fn start(partitions: u32) -> (TestBroker, Client) {
    let broker = TestBroker::start_with(settings()).await.expect("a broker");
    let client = broker.client().await.expect("a client");
    client.admin().create_topic(NewTopic::named("t").partitions(partitions)).await.expect("created");
    (broker, client)
}

/// Produces numbers to a partition of `t`, in small batches. Each number is also the timestamp of its record.
async fn produce(client: &Client, partition: u32, numbers: Range<u32>) {
    let producer = client.producer(ProducerConfig::default().batch_bytes(300)).expect("a producer");
    for number in numbers {
        let record = Record::to("t").partition(partition).timestamp(number.into()).value(number.to_string());
        producer.enqueue(record).await.expect("taken");
    }
    producer.close().await.expect("acknowledged");
}

async fn consumer(client: &Client) -> Consumer {
    let mut consumer = client.consumer(ConsumerConfig::default()).expect("a consumer");
    consumer.assign("t", Partitions::All, StartAt::Earliest).await.expect("assigned");
    consumer
}

async fn in_time<T>(step: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, step).await.expect("the step ends in time")
}

fn number(record: &ConsumedRecord) -> u32 {
    record.value_str().expect("text").trim().parse().expect("a number")
}

#[tokio::test]
async fn a_test_broker_ends_when_it_is_dropped() {
    let (broker, _) = start(1).await;
    let addresses = [broker.address(), broker.kafka_address(), broker.admin_address()].map(str::to_owned);
    let mut sockets = Vec::new();
    for address in addresses {
        sockets.push(tokio::net::TcpStream::connect(address).await.expect("the port is open"));
    }
    drop(broker);
    for mut socket in sockets {
        let read = in_time(tokio::io::AsyncReadExt::read(&mut socket, &mut [0])).await;
        assert_eq!(read.unwrap_or(0), 0, "the connection has ended");
    }
}

#[tokio::test]
async fn a_test_broker_has_an_empty_schema_registry() {
    let (broker, _) = start(1).await;
    let address = broker.schema_registry_url().strip_prefix("http://").expect("a URL");
    assert_eq!(get_at(address, "/subjects"), "[]");
}

#[tokio::test]
async fn a_test_broker_that_cannot_start_says_why() {
    for (config, words) in
        [(settings().program("/nonexistent"), "OUZEL_BIN"), (settings().setting("no.such.key", "1"), "no.such.key")]
    {
        let error = TestBroker::start_with(config).await.expect_err("no broker").to_string();
        assert!(error.contains(words), "{error}");
    }
}
