//! Copies a topic to another one in capital letters, exactly once, until no record has come for ten seconds. Kill it at
//! any moment and start it again: a consumer of committed records still gets each result once.
//!
//! `cargo run --example transform -- [HOST:PORT] [FROM] [TO]`, by default 127.0.0.1:9192, `example` and `capitals`.
//! Both topics must exist.

use std::time::Duration;

use ouzel_client::{
    Client, ClientConfig, CommitError, GroupConsumerConfig, OutOfRange, ProducerConfig, Record, Subscription,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let from = arguments.next().unwrap_or_else(|| "example".into());
    let to = arguments.next().unwrap_or_else(|| "capitals".into());

    let client = Client::connect(bootstrap, ClientConfig::default()).await?;
    client.admin().partition_count(&to).await?;
    // Each instance needs an id of its own. The producer comes first, because it aborts the transaction that a killed
    // instance has left open.
    let mut producer = client.transactional_producer("transform-0", ProducerConfig::default()).await?;
    let mut consumer = client.group_consumer(
        GroupConsumerConfig::new("transform", Subscription::topics([from]))
            .auto_commit_interval(None)
            .offset_reset(OutOfRange::Earliest),
    )?;

    let mut count = 0;
    // After a kill, the first records come only when the session of the old member has expired.
    let mut patience = Duration::from_secs(60);
    while let Ok(records) = tokio::time::timeout(patience, consumer.poll(1000)).await {
        patience = Duration::from_secs(10);
        let records = records?;
        let transaction = producer.begin();
        for record in &records {
            let value = record.value.as_deref().map(<[u8]>::to_ascii_uppercase);
            let result = Record::to(&to).key(record.key.as_ref()).value(value);
            if transaction.enqueue(result).await.is_err() {
                // The commit aborts, and returns the error.
                break;
            }
        }
        transaction.consumed(&consumer)?;
        let mut outcome = transaction.commit().await;
        while let Err(CommitError::Unknown(pending)) = outcome {
            if !pending.error().is_retriable() {
                return Err(pending.error().clone().into());
            }
            outcome = pending.retry().await;
        }
        match outcome {
            Ok(()) => count += records.len(),
            Err(CommitError::Aborted(reason)) if !reason.is_denied() => {
                eprintln!("aborted: {reason}");
                consumer.rewind_to_committed().await?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    consumer.close().await?;
    eprintln!("{count} records");
    Ok(())
}
