//! A broker for tests: two shards, two topics, one group.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ouzel_admin_api::{Cache, Connection, Journal, Memory, NodeStatus, ShardLoad, ShardStatus};

use super::picture::{TopSnapshot, TopicRow};
use super::rates;
use super::sample::{Group, Sample, Shard};

pub(super) fn sample(at: Instant) -> Sample {
    let shard = |shard| Shard {
        status: ShardStatus {
            shard,
            reason: String::new(),
            state: "online".to_string(),
            counters: BTreeMap::from([("payload_bytes".to_string(), 1 << 20), ("journal_commits".to_string(), 10)]),
        },
        queues: BTreeMap::from([("produce".to_string(), 2), ("groups".to_string(), 1)]),
        load: ShardLoad {
            uptime_ms: 0,
            partitions: 3,
            requests_in_flight: 5,
            journal: Journal { occupancy: 0.25, ..Journal::default() },
            memory: Memory { dirty_bytes: 1 << 20, cache_bytes: 1 << 25, connection_bytes: 4096 },
            cache: Cache { hits: 10, misses: 0 },
        },
        cpu_s: 0.0,
    };
    let topic = |name: &str, bytes_in_per_s, stored_bytes| TopicRow {
        topic: name.to_string(),
        partitions: 3,
        bytes_in_per_s: Some(bytes_in_per_s),
        bytes_out_per_s: Some(0.0),
        records_in_per_s: Some(0.0),
        stored_bytes: Some(stored_bytes),
    };
    let group = Group {
        state: "Stable".to_string(),
        kind: "consumer".to_string(),
        members: 2,
        lag: Some(7.0),
        lag_seconds: Some(9.0),
        jobs: None,
    };
    Sample {
        at,
        node: NodeStatus {
            node: 1,
            version: "0.1.0".to_string(),
            phase: "serving".to_string(),
            uptime_ms: 3_723_000,
            ..NodeStatus::default()
        },
        node_count: 1,
        bucket: None,
        cluster_id: Some("AAAAAAAAAAAAAAAAAAAAAA".to_string()),
        partitions: 6,
        started_s: 1_000.0,
        cpu_s: 1.0,
        rss_bytes: f64::from(64 << 20),
        bytes_in: 4096.0,
        bytes_out: 8192.0,
        requests: 100.0,
        connections: 2.0,
        produce_buckets: vec![(0.001, 10.0), (0.002, 10.0), (f64::INFINITY, 10.0)],
        shards: vec![shard(0), shard(1)],
        topics: vec![topic("clicks", f64::from(1 << 20), 5 << 20), topic("orders", 0.0, 4096)],
        groups: BTreeMap::from([("billing".to_string(), group)]),
        notes: Vec::new(),
    }
}

/// Returns the picture one second later: 3 MiB have arrived, and 200 requests were handled.
pub(super) fn picture() -> TopSnapshot {
    let before = sample(Instant::now());
    let mut now = before.clone();
    now.at += Duration::from_secs(1);
    now.bytes_in += f64::from(3 << 20);
    now.requests += 200.0;
    now.cpu_s += 0.5;
    now.produce_buckets = vec![(0.001, 10.0), (0.002, 110.0), (f64::INFINITY, 110.0)];
    now.shards[1].cpu_s += 0.42;
    now.groups.get_mut("billing").expect("a group").lag = Some(4.0);
    let connection = |port: u16| Connection {
        peer: format!("127.0.0.1:{port}"),
        client: Some("rdkafka".to_string()),
        protocol: "kafka".to_string(),
        requests_in_flight: 1,
        age_ms: u64::from(port),
        shard: 1,
    };
    TopSnapshot { connections: Some((5_000..5_050).map(connection).collect()), ..rates::picture(Some(&before), &now) }
}
