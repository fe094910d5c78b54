//! Starts a broker of its own, as a test does, and sends a record through it.
//!
//! `cargo run --example test_broker --features test-broker`, with `ouzel` on the PATH or named in `OUZEL_BIN`.

use ouzel_client::{ConsumerConfig, NewTopic, Partitions, ProducerConfig, Record, StartAt, TestBroker};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = TestBroker::start().await?;
    let client = broker.client().await?;
    client.admin().create_topic(NewTopic::named("orders")).await?;
    client.producer(ProducerConfig::default())?.send(Record::to("orders").value("tea")).await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign("orders", Partitions::All, StartAt::Earliest).await?;
    assert_eq!(consumer.recv().await?.value_str(), Some("tea"));
    println!("the record came back; Kafka's clients could use {}", broker.kafka_address());
    Ok(())
}
