//! A user's program. Prints an archive of its own as hex, and checks the client against the golden batches in the
//! directory that its argument names. Then it sends archives through a broker, and prints whether it has read all of
//! them without a copy.

use ouzel_client::{ConsumerConfig, NewTopic, Partitions, ProducerConfig, Record, StartAt, TestBroker};
use ouzel_protocol::{BatchBuilder, Codec, DecodeLimits, DecodedBatch, Dialect};

type Order = (String, Vec<u64>);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let archive = rkyv::to_bytes::<rkyv::rancor::Error>(&(1u8, 1000usize))?;
    println!("{}", archive.iter().map(|byte| format!("{byte:02x}")).collect::<String>());

    let directory = std::env::args().nth(1).expect("a directory");
    for name in ["plain", "wide", "gaps", "zstd"] {
        let golden = std::fs::read(format!("{directory}/native_{name}.bin"))?;
        let batch = DecodedBatch::decode(&golden, &DecodeLimits::default())?;
        let mut copy = BatchBuilder::new(Dialect::Native, Codec::None, None);
        batch.records().for_each(|record| copy.push_record(&record.expect("a valid record")));
        assert_eq!(copy.len(), batch.header().record_count as usize);
        assert!(name != "plain" || copy.build()? == golden, "the client writes other bytes");
    }

    let broker = TestBroker::start().await?;
    let client = broker.client().await?;
    let absent = client.producer(ProducerConfig::default().compression(Codec::Gzip)).expect_err("gzip is left out");
    assert!(absent.to_string().contains("`gzip` cargo feature"), "{absent}");
    client.admin().create_topic(NewTopic::named("orders").partitions(1)).await?;
    let producer = client.producer(ProducerConfig::default())?;
    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign("orders", Partitions::All, StartAt::Earliest).await?;
    let order: Order = ("a pot of green tea".into(), vec![3, 4]);
    // Each length of the key gives the value another alignment.
    for length in 0..16 {
        producer.enqueue(Record::to("orders").key(vec![0; length]).rkyv(&order)?).await?;
    }
    let mut is_in_place = true;
    for _ in 0..16 {
        let record = consumer.recv().await?;
        let archived = record.rkyv::<Order>()?;
        assert!(archived.0 == order.0 && archived.1[1] == 4);
        is_in_place &= record.value.as_ref().is_some_and(|value| value.as_ptr_range().contains(&archived.0.as_ptr()));
    }
    println!("{}", if is_in_place { "in-place" } else { "copied" });
    Ok(())
}
