//! Produces a value as JSON, through serde, and reads it back.
//!
//! `cargo run --example json -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use ouzel_client::{Client, ClientConfig, ClientError, ConsumerConfig, Partitions, ProducerConfig, Record, StartAt};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    item: String,
    count: u32,
}

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    let order = Order { item: "tea".into(), count: 2 };
    let producer = client.producer(ProducerConfig::default())?;
    let sent = producer.send(Record::to(&topic).key("42").json(&order)?).await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign(&topic, Partitions::Only(vec![sent.partition]), StartAt::Offset(sent.offset)).await?;
    let order: Order = consumer.recv().await?.json()?;
    println!("{} x {}", order.count, order.item);
    Ok(())
}
