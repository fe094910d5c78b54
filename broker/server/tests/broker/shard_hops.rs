//! Tests what requests cost when their partitions are on other shards, and that the shortcuts for them lose nothing.

use std::time::{Duration, Instant};

use ouzel_broker::{BrokerConfig, RunningBroker};
use ouzel_protocol::native::FetchRequest;
use ouzel_protocol::{ErrorCode, TopicId};
use tempfile::TempDir;

use crate::support::http::Metrics;
use crate::support::{self, Client, batch, directory, fetch_one, stamped, values};

const SHARD_COUNT: u32 = 4;
/// Time limit for a step of a test. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// A broker with a topic that has one partition on each shard.
struct Fixture {
    broker: RunningBroker,
    topic: TopicId,
    /// Connected to shard 0, which counts its hops.
    consumer: Client,
    /// Connected to shard 1.
    producer: Client,
    _directory: TempDir,
}

impl Fixture {
    fn start(topic_configs: &[(&str, &str)]) -> Self {
        let directory = directory();
        let config = support::config(directory.path(), SHARD_COUNT as u16);
        let config = BrokerConfig { memory_bytes_max: 1 << 30, ..config };
        let broker = support::try_start(config).expect("the broker starts");

        let consumer = Client::connect(broker.addresses().shards[0]);
        let mut producer = Client::connect(broker.addresses().shards[1]);
        let topic = producer.created("spread", SHARD_COUNT, topic_configs);
        Self { broker, topic, consumer, producer, _directory: directory }
    }

    /// Returns a long poll for all partitions, from these offsets on.
    fn fetch_all(&self, offsets: [u64; 4], min_bytes: u32) -> FetchRequest {
        let fetch =
            |partition, offset| fetch_one(self.topic, partition, offset, PATIENCE.as_millis() as u32, min_bytes);
        let partitions = (0..).zip(offsets).flat_map(|(partition, offset)| fetch(partition, offset).partitions);
        FetchRequest { partitions: partitions.collect(), ..fetch(0, 0) }
    }

    /// Waits for a fetch response, and returns the number of records from each partition.
    fn receive_counts(&mut self) -> Vec<usize> {
        let partitions = self.consumer.receive_fetch().partitions;
        assert!(partitions.iter().all(|partition| partition.error == ErrorCode::None), "{partitions:?}");
        partitions.iter().map(|partition| values(&partition.records, 0).len()).collect()
    }

    fn metric(&self, name: &str, shard: &str) -> u64 {
        let metrics = Metrics::scrape(self.broker.addresses().admin.expect("it has an admin server"));
        metrics.sum(name, &[("shard", shard)]).expect("every shard has the metric") as u64
    }

    fn consumer_hops(&self) -> u64 {
        self.metric("ouzel_shard_hops_total", "0")
    }

    fn await_consumer_hops(&self, count: u64) {
        let started = Instant::now();
        while self.consumer_hops() < count {
            assert!(started.elapsed() < PATIENCE, "the fetch did not ask every owner");
        }
    }
}

#[test]
fn a_long_poll_only_asks_the_owner_that_has_woken_it() {
    let mut fixture = Fixture::start(&[]);
    let mut offsets = [0; 4];

    for partition in 0..4 {
        let before = fixture.consumer_hops();
        fixture.consumer.send_fetch(&fixture.fetch_all(offsets, 1));
        fixture.await_consumer_hops(before + 3);
        fixture.producer.produced(fixture.topic, partition as u32, &["news"]);

        let mut expected = [0; 4];
        expected[partition] = 1;
        assert_eq!(fixture.receive_counts(), expected);
        assert!(fixture.consumer_hops() <= before + 4);
        offsets[partition] += 1;
    }
}

#[test]
fn a_long_poll_for_more_than_one_record_collects_them_from_all_owners() {
    let mut fixture = Fixture::start(&[]);
    let value = "v".repeat(1_000);

    // The small record is too little to wake the fetch, but it belongs in the response.
    fixture.consumer.send_fetch(&fixture.fetch_all([0; 4], 1_000));
    fixture.await_consumer_hops(3);
    fixture.producer.produced(fixture.topic, 1, &["small"]);
    fixture.producer.produced(fixture.topic, 2, &[&value]);

    assert_eq!(fixture.receive_counts(), [0, 1, 1, 0]);
}

#[test]
fn an_owner_with_more_than_its_share_of_a_response_returns_all_of_it() {
    // One batch that exceeds a share, and many that do so together.
    for (batch_count, value_bytes) in [(1, 30_000), (30, 1_000)] {
        for partition in 0..4 {
            let mut fixture = Fixture::start(&[]);
            fixture.producer.produced(fixture.topic, 0, &["small"]);
            fixture.consumer.send_fetch(&fixture.fetch_all([0; 4], 1));
            assert_eq!(fixture.receive_counts(), [1, 0, 0, 0]);

            let value = "v".repeat(value_bytes);
            for _ in 0..batch_count {
                fixture.producer.produced(fixture.topic, partition as u32, &[&value]);
            }
            fixture.consumer.send_fetch(&FetchRequest { max_bytes: 40_000, ..fixture.fetch_all([1, 0, 0, 0], 1) });

            let mut expected = [0; 4];
            expected[partition] = batch_count;
            assert_eq!(fixture.receive_counts(), expected);
        }
    }
}

#[test]
fn a_request_for_several_shards_gets_each_result_in_its_place() {
    let mut fixture = Fixture::start(&[]);
    let topic = fixture.topic;
    let intact = batch(&["a"]);
    let mut damaged = intact.clone();
    *damaged.last_mut().expect("a batch") ^= 1;

    let batches = [(3, &intact), (0, &intact), (3, &damaged), (1, &intact), (3, &intact), (0, &intact), (2, &intact)];
    let results = fixture.producer.produce(-1, &batches.map(|(partition, batch)| (topic, partition, &batch[..])));

    let offsets: Vec<_> = results.iter().map(|result| result.error.is_none().then_some(result.base_offset.0)).collect();
    assert_eq!(offsets, [Some(0), Some(0), None, Some(0), Some(1), Some(1), Some(0)]);
}

/// The broker only coalesces the reads of a producer that keeps up a high rate without a gap.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_stream_of_small_requests_is_coalesced_and_stays_in_order() {
        let mut fixture = Fixture::start(&[("ouzel.durability", "written")]);
        let started = Instant::now();
        let mut sequence = 0;
        let mut acknowledged = 0;

        while fixture.metric("ouzel_coalesced_requests_total", "1") == 0 {
            assert!(started.elapsed() < PATIENCE, "no request was coalesced");
            // One long burst shows the broker how many requests we can have in flight. Short ones follow at a fixed rate.
            let first_due = Instant::now();
            for tick in 0..500 {
                std::thread::sleep((first_due + Duration::from_millis(tick)).saturating_duration_since(Instant::now()));
                for _ in 0..if sequence == 0 { 10 } else { 1 } {
                    let batch = stamped(7, 0, sequence, &["v"]);
                    for partition in 0..SHARD_COUNT {
                        fixture.producer.send_produce(-1, &[(fixture.topic, partition, &batch)]);
                    }
                    sequence += 1;
                }
            }

            for _ in acknowledged..sequence * SHARD_COUNT {
                assert_eq!(fixture.producer.try_receive_produced(), Some(ErrorCode::None));
            }
            acknowledged = sequence * SHARD_COUNT;
        }

        for partition in 0..SHARD_COUNT {
            assert_eq!(fixture.consumer.read_all(fixture.topic, partition, 0).len(), sequence as usize);
        }
    }
}
