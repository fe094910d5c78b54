//! `ouzel produce --format json` reads the lines of `ouzel consume --format json`, and loses nothing.

use ouzel_client::{Client, ClientConfig, ConsumerConfig, PartitionIndex, Partitions, ProducerConfig, Record, StartAt};

use crate::common::{Broker, assert_refused, directory, stdout_of, words};

#[tokio::test]
async fn a_replayed_topic_has_the_same_records() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.stdout(&words("topic create source copy -p 3"));
    let client = Client::connect(&broker.native, ClientConfig::default()).await.expect("connected");
    let producer = client.producer(ProducerConfig::default()).expect("valid");
    let every_byte: Vec<u8> = (0..=255).collect();
    let fields = [None, Some(&b""[..]), Some("a\n\"\\\0€".as_bytes()), Some(&every_byte), Some(b"null")];
    let headers = fields.map(|value| ("same", value));
    let pairs = fields.iter().flat_map(|key| fields.map(|value| (*key, value)));
    for (index, (key, value)) in pairs.enumerate() {
        let record = Record::to("source").key(key).value(value).headers(&headers[..index % 6]);
        let record = if index == 7 { record.header(&every_byte[..], "binary name") } else { record };
        let timestamp = [0, 1_767_225_600_123, -1, 86_400_000][index % 4];
        let record = record.partition(PartitionIndex(index as u32 % 3)).timestamp(timestamp);
        producer.send(record).await.expect("sent");
    }
    let lines = broker.stdout(&words("consume source -e --format json"));
    stdout_of(&broker.produce(&words("copy --format json"), &lines));

    let mut topics = Vec::new();
    for topic in ["source", "copy"] {
        let mut consumer = client.consumer(ConsumerConfig::default()).expect("valid");
        consumer.assign(topic, Partitions::All, StartAt::Earliest).await.expect("assigned");
        let mut records = Vec::new();
        for _ in 0..fields.len().pow(2) {
            let read = consumer.recv().await.expect("a record");
            records.push((read.partition, read.offset, read.timestamp, read.key, read.value, read.headers));
        }
        records.sort_by_key(|record| (record.0, record.1));
        topics.push(records);
    }
    assert_eq!(topics[0], topics[1]);

    broker.stdout(&words("topic create small -p 1"));
    assert_refused(&broker.produce(&words("small -f json"), r#"{"value":"a","partition":2}"#), &["--repartition"]);
    stdout_of(&broker.produce(&words("small -f json --repartition"), &lines));
    stdout_of(&broker.produce(&words("small -f json -p 0"), &lines));
    assert_eq!(broker.stdout(&words("consume small -e -f json")).lines().count(), 50);
}

#[test]
fn a_line_that_is_no_record_is_refused_with_its_number() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create t"));
    for (line, reason) in [
        ("tea", "column"),
        (r#"{"item":"tea"}"#, "`value` is missing"),
        (r#"{"value":"a","kye":"b"}"#, "unknown field `kye`"),
        (r#"{"value":{"item":"tea"}}"#, "a string or null"),
        (r#"{"value_hex":"abc"}"#, "hexadecimal"),
        (r#"{"value":"a","value_hex":"61"}"#, "cannot be used together"),
        (r#"{"value":"a","headers":[{"value":"b"}]}"#, "no `name`"),
    ] {
        let output = broker.produce(&words("t -f json -H by=test"), &format!("{{\"value\":\"ok\"}}\n{line}\n"));
        assert_refused(&output, &["line 2", reason, "the record before it"]);
    }
    assert_eq!(broker.stdout(&words("consume t -e -f %h:%v;")), "by=test:ok;".repeat(7));
}
