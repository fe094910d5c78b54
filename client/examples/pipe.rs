//! Forwards a stream into a sink: copies 100 records of a topic to its own end, in capital letters.
//!
//! `cargo run --example pipe -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use futures_util::{StreamExt, TryStreamExt};
use ouzel_client::{Client, ClientConfig, ClientError, ConsumerConfig, Partitions, ProducerConfig, Record, StartAt};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign(&topic, Partitions::All, StartAt::Earliest).await?;
    let mut producer = client.producer(ProducerConfig::default())?;
    consumer
        .take(100)
        .map_ok(|record| Record::to(&topic).value(record.value_str().map(str::to_uppercase)).key(record.key))
        .forward(&mut producer)
        .await?;
    println!("{} records copied", producer.statistics().acknowledged);
    Ok(())
}
