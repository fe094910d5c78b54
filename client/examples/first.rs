//! Writes a greeting to the topic `greetings`, and reads the greetings up to that one as a member of a group.
//!
//! `cargo run --example first -- localhost:9192`. The topic must exist.

use ouzel_client::{Client, ClientConfig, GroupConsumerConfig, OutOfRange, ProducerConfig, Record, Subscription};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("give the address of a broker, such as localhost:9192")?;
    let client = Client::connect(address, ClientConfig::default()).await?;
    let greeting = "hello from Rust";

    let producer = client.producer(ProducerConfig::default())?;
    producer.send(Record::to("greetings").value(greeting)).await?;
    producer.close().await?;

    let group = GroupConsumerConfig::new("rust", Subscription::topics(["greetings"]));
    let mut consumer = client.group_consumer(group.offset_reset(OutOfRange::Earliest))?;
    loop {
        let record = consumer.recv().await?;
        let text = record.value_str().unwrap_or_default();
        println!("{text}");
        if text == greeting {
            break;
        }
    }
    consumer.close().await?; // Commits the position.
    Ok(())
}
