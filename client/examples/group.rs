//! Reads a topic as a member of a group, until no record has come for two seconds. The next run continues there.
//!
//! `cargo run --example group -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use std::time::Duration;

use ouzel_client::{Client, ClientConfig, ClientError, GroupConsumerConfig, OutOfRange, Subscription};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    let config = GroupConsumerConfig::new("example", Subscription::topics([topic])).offset_reset(OutOfRange::Earliest);
    let mut consumer = client.group_consumer(config)?;
    consumer.until_assigned().await?;
    while let Ok(record) = tokio::time::timeout(Duration::from_secs(2), consumer.recv()).await {
        let record = record?;
        println!("{} {} {}", record.partition, record.offset, record.value_str().unwrap_or("-"));
    }
    let statistics = consumer.statistics();
    println!("{} records, lag {}", statistics.records, statistics.lag());
    // Commits and leaves the group. After an early return, the consumer still leaves, but does not commit.
    consumer.close().await?;
    Ok(())
}
