//! Handles 100 records of a group, 16 at a time. A commit never passes a record that is not done.
//!
//! `cargo run --example concurrent -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use ouzel_client::{
    Client, ClientConfig, ClientError, ConsumedRecord, Done, GroupConsumerConfig, OutOfRange, Subscription,
};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    let config = GroupConsumerConfig::new("concurrent", Subscription::topics([topic]))
        .offset_reset(OutOfRange::Earliest)
        .done(Done::WhenMarked);
    let mut consumer = client.group_consumer(config)?;
    consumer.by_ref().take(100).try_for_each_concurrent(16, handle).await?;
    consumer.close().await?;
    Ok(())
}

async fn handle(record: ConsumedRecord) -> Result<(), ClientError> {
    // The wait stands for a call to another service.
    tokio::time::sleep(Duration::from_millis(record.offset.0 % 10)).await;
    println!("done: {} {}", record.partition, record.offset);
    record.mark_done();
    Ok(())
}
