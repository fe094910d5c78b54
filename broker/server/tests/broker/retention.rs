//! Tests retention and compaction on a real broker. Old segments are deleted by size and by age, clients see the new
//! log start offset, and a compacted topic keeps the latest record for each key.

use std::time::{Duration, Instant};

use ouzel_broker::RunningBroker;
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{Codec, ErrorCode, TopicId};

use crate::support::{self, Client, directory, fetch_one};

const RECORD_BYTES: usize = 500_000;

fn start(dir: &std::path::Path) -> RunningBroker {
    let mut config = support::config(dir, 2);
    config.cluster_settings.set_number(ClusterKey::RetentionCheckMs, 50);
    support::try_start(config).expect("the broker starts")
}

/// Waits until `is_there` returns true for the only partition. Returns its log start, end offset and stored bytes.
fn until(client: &mut Client, topic: &str, is_there: impl Fn(u64, u64, u64) -> bool) -> (u64, u64, u64) {
    let began = Instant::now();
    loop {
        let partition = client.describe(topic).partitions.remove(0);
        let start = partition.log_start.0;
        let end = partition.end_offset.0;
        let bytes = partition.bytes;
        if is_there(start, end, bytes) {
            return (start, end, bytes);
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{topic}: {start}..{end}, {bytes} bytes");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn error_at(client: &mut Client, topic: TopicId, offset: u64) -> ErrorCode {
    client.fetch(&fetch_one(topic, 0, offset, 0, 1)).partitions[0].error
}

#[test]
fn the_oldest_segments_are_deleted_beyond_the_size_limit_of_the_topic() {
    let dir = directory();
    let broker = start(dir.path());
    let mut client = Client::connect(broker.addresses().native);
    // The records of these tests have timestamps of 1970, so limits of time would apply at once.
    let configs =
        [("segment.bytes", "1MiB"), ("retention.bytes", "2MiB"), ("retention.ms", "-1"), ("segment.ms", "36500d")];
    let topic = client.created("orders", 1, &configs);
    let value = "x".repeat(RECORD_BYTES);
    // Each segment has two records.
    for _ in 0..12 {
        client.produced(topic, 0, &[&value]);
    }
    // The log start moves first, and the segments leave after it.
    let (start_offset, end, _) = until(&mut client, "orders", |_, _, bytes| bytes < 7 * RECORD_BYTES as u64);
    assert_eq!((start_offset, end), (6, 12), "three segments are the fewest that hold 2 MiB");
    assert_eq!(error_at(&mut client, topic, 5), ErrorCode::OffsetOutOfRange);
    assert_eq!(client.read_all(topic, 0, 6).len(), 6);
    broker.stop().expect("a clean stop");
    let broker = self::start(dir.path());
    let mut client = Client::connect(broker.addresses().native);
    assert_eq!(until(&mut client, "orders", |_, _, _| true).0, 6, "it stays there");
    assert_eq!(client.produced(topic, 0, &["next"]), 12);
    broker.stop().expect("a clean stop");
}

#[test]
fn an_idle_topic_loses_its_old_records_and_continues_with_the_next_offset() {
    let dir = directory();
    let mut broker = start(dir.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("quiet", 1, &[("retention.ms", "300")]);
    let kept = client.created("kept", 1, &[("retention.ms", "-1")]);
    client.produced(kept, 0, &["stays"]);
    for round in 0..3 {
        assert_eq!(client.produced(topic, 0, &["a", "b"]), 2 * round);
        let end = 2 * (round + 1);
        assert_eq!(until(&mut client, "quiet", |start, _, _| start == end).1, end);
        assert_eq!(error_at(&mut client, topic, end - 1), ErrorCode::OffsetOutOfRange);
        assert_eq!(error_at(&mut client, topic, end), ErrorCode::None, "a reader of the end waits for more");
        broker.stop().expect("a clean stop");
        broker = start(dir.path());
        client = Client::connect(broker.addresses().native);
    }
    assert_eq!(client.read_all(kept, 0, 0).len(), 1);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_compacted_topic_keeps_the_latest_record_of_each_key_and_refuses_records_without_one() {
    let dir = directory();
    let broker = start(dir.path());
    let mut client = Client::connect(broker.addresses().native);
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1MiB"), ("min.cleanable.dirty.ratio", "0.1")];
    let topic = client.created("prices", 1, &configs);
    let keyed = |dialect, key: &str, value: Option<&str>| {
        let mut builder = BatchBuilder::new(dialect, Codec::Lz4, None);
        builder.push(1000, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        builder.build().expect("small")
    };
    for dialect in [Dialect::Native, Dialect::Kafka2] {
        let mut builder = BatchBuilder::new(dialect, Codec::None, None);
        builder.push(1000, Some(b"k"), Some(b"v"), &[]);
        builder.push(1000, None, Some(b"v"), &[]);
        let refused = client.produce(-1, &[(topic, 0, &builder.build().expect("small"))]).remove(0);
        assert_eq!(refused.error, ErrorCode::MissingKey, "{dialect:?}");
    }
    // These values are compressed badly, so that segments become full.
    let noise = |round: u64| {
        (0..RECORD_BYTES as u64 / 8).map(|at| format!("{:08x}", (at * 2_654_435_761) ^ round)).collect::<String>()
    };
    for round in 0..30 {
        let dialect = if round % 2 == 0 { Dialect::Native } else { Dialect::Kafka2 };
        let value = format!("{round} {}", noise(round));
        let batch = keyed(dialect, ["bread", "milk"][round as usize % 2], Some(&value));
        assert_eq!(client.produce(-1, &[(topic, 0, &batch)]).remove(0).error, ErrorCode::None);
    }
    let (start_offset, end, _) = until(&mut client, "prices", |_, _, bytes| bytes < 5 * RECORD_BYTES as u64);
    assert_eq!((start_offset, end), (0, 30), "offsets stay");
    broker.stop().expect("a clean stop");
    let broker = self::start(dir.path());
    let mut client = Client::connect(broker.addresses().native);
    let left: Vec<u64> = client.read_all(topic, 0, 0).iter().map(|(offset, _)| *offset).collect();
    assert!(left.ends_with(&[28, 29]) && left.len() < 8, "{left:?}");
    broker.stop().expect("a clean stop");
}

#[test]
fn short_times_hold_with_the_default_interval_and_a_deleted_value_leaves_all_files() {
    let dir = directory();
    let broker = support::start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let brief = client.created("brief", 1, &[("retention.ms", "300")]);
    let people = client.created("people", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "300")]);
    let old = client.created("old", 1, &[]);
    client.produced(brief, 0, &["expires"]);
    client.produced(old, 0, &["from 1970"]);
    for value in [Some("the secret"), None] {
        assert_eq!(client.produce(-1, &[(people, 0, &support::keyed(-1, "person", value))])[0].error, ErrorCode::None);
    }
    until(&mut client, "brief", |start, _, _| start == 1);
    until(&mut client, "people", |_, _, _| support::files::containing(dir.path(), "the secret").is_empty());
    assert!(!support::files::containing(dir.path(), "from 1970").is_empty(), "the search finds other records");
    assert_eq!(client.read_all(old, 0, 0).len(), 1, "an old timestamp counts only after the interval");
    broker.stop().expect("a clean stop");
}
