//! Reads the last hour of a topic, one partition after another. It seeks by time, pauses and resumes.
//!
//! `cargo run --example replay -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use std::time::{Duration, SystemTime};

use ouzel_client::{Client, ClientConfig, ClientError, ConsumerConfig, Partitions, StartAt};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign(&topic, Partitions::All, StartAt::Latest).await?;
    let ends = consumer.statistics().partitions;
    consumer.seek_all(&topic, StartAt::time(SystemTime::now() - Duration::from_secs(3600))).await?;
    for end in &ends {
        consumer.pause(&end.topic_partition)?;
    }
    for end in &ends {
        consumer.resume(&end.topic_partition)?;
        consumer.stop_at(&end.topic_partition, end.position)?;
        while let Some(record) = consumer.recv_before_stop().await? {
            println!("{} {} at {} ms", record.partition, record.offset, record.timestamp);
        }
    }
    Ok(())
}
