//! Tests creating, altering, describing and deleting topics over the native protocol, including the errors for invalid
//! requests.

use std::time::SystemTime;

use ouzel_protocol::{BatchBuilder, Codec, Dialect, ErrorCode};

use crate::support::{Client, batch, directory, fetch_one, numbered, start};

#[test]
fn a_created_topic_is_known_on_every_shard_before_the_response() {
    let dir = directory();
    let broker = start(dir.path(), 3);
    let mut clients: Vec<Client> = broker.addresses().shards.iter().map(|address| Client::connect(*address)).collect();
    for round in 0..10 {
        let name = format!("topic-{round}");
        let which = round % clients.len();
        let topic = clients[which].created(&name, 3, &[]);
        for client in &mut clients {
            assert_eq!(client.topic(&name).topic_id, topic);
            for partition in 0..3 {
                client.produced(topic, partition, &["at once"]);
            }
        }
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn altering_adds_partitions_and_changes_settings_without_touching_records() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    client.produced(topic, 0, &["old"]);
    let response = client.alter("orders", &[("ouzel.durability", Some("written")), ("segment.bytes", Some("1048576"))]);
    assert_eq!((response.error, response.message.as_str()), (ErrorCode::None, ""));
    assert_eq!(client.grow("orders", 3).error, ErrorCode::None);
    client.produced(topic, 2, &["new"]);
    assert_eq!(client.read_all(topic, 0, 0), numbered(0, &["old"]));
    // With `ouzel.durability=written` a record is acknowledged before readers see it, so the test waits for it.
    assert_eq!(client.fetch(&fetch_one(topic, 2, 0, 60_000, 1)).partitions[0].high_watermark.0, 1);
    let described = client.describe("orders");
    let config = |key: &str| described.configs.iter().find(|(name, _, _)| name == key).cloned();
    assert_eq!(config("ouzel.durability"), Some(("ouzel.durability".into(), "written".into(), false)));
    assert_eq!(config("max.message.bytes"), Some(("max.message.bytes".into(), "1048588".into(), true)));
    let ends: Vec<u64> = described.partitions.iter().map(|partition| partition.end_offset.0).collect();
    assert_eq!(ends, [1, 0, 1]);
    assert!(described.partitions.iter().all(|partition| partition.state == "online" && partition.leader.is_some()));
    assert!(described.partitions[0].bytes >= batch(&["old"]).len() as u64);
    let reset = client.alter("orders", &[("ouzel.durability", None)]);
    assert_eq!(reset.error, ErrorCode::None);
    assert!(client.describe("orders").configs.iter().any(|entry| entry.0 == "ouzel.durability" && entry.2));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_deleted_topic_is_unknown_on_every_shard_and_its_name_can_be_used_again() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut clients: Vec<Client> = broker.addresses().shards.iter().map(|address| Client::connect(*address)).collect();
    let old = clients[0].created("orders", 2, &[]);
    for partition in 0..2 {
        clients[0].produced(old, partition, &["gone"]);
    }
    assert_eq!(clients[1].delete("orders").error, ErrorCode::None);
    for client in &mut clients {
        for partition in 0..2 {
            let refused = client.produce(1, &[(old, partition, &batch(&["x"]))]).remove(0);
            assert_eq!(refused.error, ErrorCode::UnknownTopicId);
            let unread = client.fetch(&fetch_one(old, partition, 0, 60_000, 1)).partitions.remove(0);
            assert_eq!(unread.error, ErrorCode::UnknownTopicId);
        }
        assert_eq!(client.topic("orders").error, ErrorCode::UnknownTopicOrPartition);
    }
    let new = clients[0].created("orders", 2, &[]);
    assert_ne!(new, old);
    assert_eq!(clients[1].read_all(new, 1, 0), []);
    assert_eq!(clients[1].produced(new, 1, &["again"]), 0);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_long_poll_reports_that_its_topic_was_deleted() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut waiter = Client::connect(broker.addresses().shards[0]);
    let mut other = Client::connect(broker.addresses().shards[1]);
    for partition in 0..2 {
        let topic = other.created("orders", 2, &[]);
        waiter.send_fetch(&fetch_one(topic, partition, 0, 60_000, 1));
        assert_eq!(waiter.topic("orders").topic_id, topic, "the poll holds up nothing");
        assert_eq!(other.delete("orders").error, ErrorCode::None);
        assert_eq!(waiter.receive_fetch().partitions.remove(0).error, ErrorCode::UnknownTopicId);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn illegal_requests_are_refused_with_an_error_code_and_a_message() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    client.created("orders", 2, &[]);
    let too_long = "x".repeat(250);
    for name in ["", ".", "..", "a b", "a/b", "täglich", &too_long] {
        let response = client.create(name, 1, &[]);
        assert_eq!((response.error, response.error.is_retriable()), (ErrorCode::InvalidTopic, false), "{name:?}");
        assert!(!response.message.is_empty());
    }
    let cases = [
        (client.create("orders", 1, &[]).error, ErrorCode::TopicAlreadyExists),
        (client.create("new", 10_001, &[]).error, ErrorCode::PolicyViolation),
        (client.create("new", 1, &[("ouzel.durability", "maybe")]).error, ErrorCode::InvalidConfig),
        (client.create("new", 1, &[("no.such.key", "1")]).error, ErrorCode::InvalidConfig),
        (client.delete("bills").error, ErrorCode::UnknownTopicOrPartition),
        (client.grow("bills", 2).error, ErrorCode::UnknownTopicOrPartition),
        (client.grow("orders", 2).error, ErrorCode::InvalidPartitions),
        (client.alter("orders", &[("segment.bytes", Some("1"))]).error, ErrorCode::InvalidConfig),
        (client.describe("bills").error, ErrorCode::UnknownTopicOrPartition),
        (client.topic("bills").error, ErrorCode::UnknownTopicOrPartition),
        (client.topic("a/b").error, ErrorCode::InvalidTopic),
    ];
    for (index, (got, expected)) in cases.into_iter().enumerate() {
        assert_eq!(got, expected, "case {index}");
    }
    let topics = client.metadata(None).topics;
    let names: Vec<_> = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
    assert_eq!(names, [("orders", 2)], "nothing that was refused exists");
    broker.stop().expect("a clean stop");
}

#[test]
fn the_bound_for_old_timestamps_holds_for_each_record_in_both_formats() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("recent", 2, &[("message.timestamp.before.max.ms", "1h")]);
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
    for (dialect, codec) in
        [(Dialect::Native, Codec::None), (Dialect::Native, Codec::Lz4), (Dialect::Kafka2, Codec::None)]
    {
        for (age_ms, expected) in [(1_000, ErrorCode::None), (7_200_000, ErrorCode::InvalidTimestamp)] {
            let mut builder = BatchBuilder::new(dialect, codec, None);
            for timestamp in [now_ms, now_ms - age_ms, now_ms] {
                builder.push(timestamp, None, Some(b"value"), &[]);
            }
            let batch = builder.build().expect("a legal batch");
            for partition in 0..2 {
                assert_eq!(
                    client.produce(-1, &[(topic, partition, &batch)])[0].error,
                    expected,
                    "{dialect:?} {codec:?}"
                );
            }
        }
    }
}
