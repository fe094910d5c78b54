//! Typed values. `ci/tests/dependent` checks that rkyv's feature `unaligned` avoids every copy.

use ouzel_client::{ClientError, Codec, Dialect, ProducerConfig, Record};

use super::{consumer, in_time, start};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize, rkyv::Archive, rkyv::Serialize)]
struct Order {
    item: String,
    prices: Vec<u64>,
}

fn order() -> Order {
    Order { item: "a pot of green tea".into(), prices: vec![3, u64::MAX] }
}

#[tokio::test]
async fn an_archive_is_read_at_every_alignment() {
    let (_broker, client) = start(1).await;
    let mut consumer = consumer(&client).await;
    let mut in_place = 0;
    for (dialect, codec) in [(Dialect::Native, Codec::None), (Dialect::Kafka2, Codec::Zstd)] {
        let config = ProducerConfig::default().dialect(dialect).compression(codec);
        let producer = client.producer(config).expect("a producer");
        // Each key moves its value by one more byte.
        for _ in 0..16 {
            producer.enqueue(Record::to("t").key("k").rkyv(&order()).expect("an archive")).await.expect("taken");
        }
        producer.flush().await.expect("acknowledged");
        for _ in 0..16 {
            let record = in_time(consumer.recv()).await.expect("a record");
            let archived = record.rkyv::<Order>().expect("a valid archive");
            assert_eq!(archived.item, order().item);
            assert_eq!(archived.prices[1], u64::MAX);
            let value = record.value.as_ref().expect("a value");
            in_place += u32::from(value.as_ptr_range().contains(&archived.item.as_ptr()));
        }
    }
    assert!((1..32).contains(&in_place), "{in_place}: only a misaligned value is copied");
}

#[tokio::test]
async fn a_value_of_another_type_is_an_error_with_its_offset() {
    let (_broker, client) = start(1).await;
    let producer = client.producer(ProducerConfig::default()).expect("a producer");
    let json = Record::to("t").header("format", "old").header("format", "json").json(&order()).expect("JSON");
    for record in [Record::to("t").value([0xbf; 64]), Record::to("t"), json] {
        producer.send(record).await.expect("sent");
    }
    let mut consumer = consumer(&client).await;
    for offset in 0..2 {
        let record = in_time(consumer.recv()).await.expect("a record");
        for error in [record.json::<Order>().err(), record.rkyv::<Order>().err()] {
            assert!(matches!(&error, Some(ClientError::Deserialize { offset: at, .. }) if at.0 == offset), "{error:?}");
        }
    }
    let record = in_time(consumer.recv()).await.expect("a record");
    assert_eq!(record.json::<Order>().expect("JSON"), order());
    assert_eq!(record.header("format"), Some(&b"json"[..]));
}
