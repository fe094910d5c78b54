//! Produces a value as Avro in Confluent's wire format, and reads it back. The schema goes to the broker's registry, so
//! start it with `ouzel serve --http 8081`.
//!
//! `cargo run -- [HOST:PORT] [REGISTRY_URL]` in this directory, by default 127.0.0.1:9192 and `http://127.0.0.1:8081`.
//! The topic `orders` must exist.

use ouzel_client::{Client, ClientConfig, ConsumerConfig, Partitions, ProducerConfig, Record, StartAt};
use schema_registry_converter::async_impl::avro::{AvroDecoder, AvroEncoder};
use schema_registry_converter::async_impl::schema_registry::SrSettings;
use schema_registry_converter::schema_registry_common::{SchemaType, SubjectNameStrategy, SuppliedSchema};

const TOPIC: &str = "orders";
const SCHEMA: &str = r#"{
    "type": "record",
    "name": "Order",
    "fields": [{"name": "item", "type": "string"}, {"name": "count", "type": "int"}]
}"#;

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    item: String,
    count: i32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "127.0.0.1:9192".into());
    let registry = SrSettings::new(arguments.next().unwrap_or_else(|| "http://127.0.0.1:8081".into()));
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;

    // The encoder registers the schema as `orders-value` on first use, and then remembers its id.
    let encoder = AvroEncoder::new(registry.clone());
    let schema = SuppliedSchema::new(None, SchemaType::Avro, SCHEMA.into());
    let is_key = false;
    let subject = SubjectNameStrategy::TopicNameStrategyWithSchema(TOPIC.into(), is_key, schema);
    let value = encoder.encode_struct(Order { item: "tea".into(), count: 2 }, &subject).await?;

    let producer = client.producer(ProducerConfig::default())?;
    let sent = producer.send(Record::to(TOPIC).key("42").value(value)).await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign(TOPIC, Partitions::Only(vec![sent.partition]), StartAt::Offset(sent.offset)).await?;
    let record = consumer.recv().await?;

    // The decoder looks up the schema whose id is in the value, once for each id.
    let decoder = AvroDecoder::new(registry);
    let decoded = decoder.decode(record.value.as_deref()).await?;
    let order: Order = apache_avro::from_value(&decoded.value)?;
    println!("{} x {}", order.count, order.item);
    Ok(())
}
