//! Works on a topic as a queue, until no job has come for two seconds. Any number of workers can run at once.
//!
//! `cargo run --example queue -- [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and `example`, which must exist.

use std::time::Duration;

use ouzel_client::{Client, ClientConfig, ClientError};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let topic = arguments.next().unwrap_or_else(|| "example".into());
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    // Without this setting, a new group starts at the end of the topic.
    let start = ("share.auto.offset.reset".to_owned(), Some("earliest".to_owned()));
    client.admin().alter_group("workers", &[start]).await?;

    let mut queue = client.queue("workers", [topic]).await?;
    let mut accepted = 0;
    while let Ok(jobs) = tokio::time::timeout(Duration::from_secs(2), queue.poll(100)).await {
        for job in jobs? {
            let Some(text) = job.value_str() else {
                // Another attempt would fail too.
                job.reject();
                continue;
            };
            println!("attempt {}: {text}", job.delivery_count());
            job.accept();
            accepted += 1;
        }
    }
    // Sends the last acknowledgements, and leaves the group.
    queue.close().await;
    println!("{accepted} jobs accepted");
    Ok(())
}
