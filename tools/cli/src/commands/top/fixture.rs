//! A broker for tests: two shards, two topics, one group.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ouzel_admin_api::{
    Cache, Connection, GroupKind, GroupState, GroupSummary, Journal, LatencyBucket, LatencyHistogram, Memory,
    NodeCounters, NodePhase, NodeStatus, Protocol, ShardDetails, ShardLoad, ShardState, ShardStatus,
};

use super::picture::{TopSnapshot, TopicRow};
use super::rates;
use super::sample::Sample;

pub(super) fn sample(at: Instant) -> Sample {
    let shard = |shard| ShardDetails {
        status: ShardStatus {
            shard,
            reason: String::new(),
            state: ShardState::Online,
            counters: BTreeMap::from([("payload_bytes".to_string(), 1 << 20), ("journal_commits".to_string(), 10)]),
        },
        queues: BTreeMap::from([("produce".to_string(), 2), ("groups".to_string(), 1)]),
        load: Some(ShardLoad {
            uptime_ms: 0,
            partitions: 3,
            requests_in_flight: 5,
            journal: Journal { occupancy: 0.25, ..Journal::default() },
            memory: Memory { dirty_bytes: 1 << 20, cache_bytes: 1 << 25, connection_bytes: 4096 },
            cache: Cache { hits: 10, misses: 0 },
        }),
    };
    let topic = |name: &str, bytes_in_per_s, stored_bytes| TopicRow {
        topic: name.to_string(),
        partitions: 3,
        bytes_in_per_s: Some(bytes_in_per_s),
        bytes_out_per_s: Some(0.0),
        records_in_per_s: Some(0.0),
        stored_bytes: Some(stored_bytes),
    };
    let group = GroupSummary {
        group: "billing".to_string(),
        state: GroupState::Stable,
        kind: GroupKind::Consumer,
        members: 2,
        lag: Some(7),
        lag_seconds: Some(9.0),
        ..GroupSummary::default()
    };
    Sample {
        at,
        node: NodeStatus {
            node: 1,
            version: "0.1.0".to_string(),
            phase: NodePhase::Serving,
            uptime_ms: 3_723_000,
            ..NodeStatus::default()
        },
        node_count: 1,
        bucket: None,
        cluster_id: Some("AAAAAAAAAAAAAAAAAAAAAA".to_string()),
        partitions: 6,
        counters: NodeCounters {
            started_ms: 1_000_000,
            cpu_seconds: 1.0,
            shard_cpu_seconds: vec![0.0, 0.0],
            rss_bytes: 64 << 20,
            received_bytes: 4096,
            sent_bytes: 8192,
            requests: 100,
            connections: 2,
            produce_latency: produce_latency(10, 10),
        },
        shards: vec![shard(0), shard(1)],
        topics: vec![topic("clicks", f64::from(1 << 20), 5 << 20), topic("orders", 0.0, 4096)],
        groups: BTreeMap::from([("billing".to_string(), group)]),
        notes: Vec::new(),
    }
}

fn produce_latency(within_1_ms: u64, within_2_ms: u64) -> LatencyHistogram {
    let buckets = vec![
        LatencyBucket { up_to_us: 1_000, count: within_1_ms },
        LatencyBucket { up_to_us: 2_000, count: within_2_ms },
    ];
    LatencyHistogram { buckets, count: within_2_ms }
}

/// Returns the picture one second later: 3 MiB have arrived, and 200 requests were handled.
pub(super) fn picture() -> TopSnapshot {
    let before = sample(Instant::now());
    let mut now = before.clone();
    now.at += Duration::from_secs(1);
    now.counters.received_bytes += 3 << 20;
    now.counters.requests += 200;
    now.counters.cpu_seconds += 0.5;
    now.counters.produce_latency = produce_latency(10, 110);
    now.counters.shard_cpu_seconds[1] += 0.42;
    now.groups.get_mut("billing").expect("a group").lag = Some(4);
    let connection = |port: u16| Connection {
        peer: format!("127.0.0.1:{port}"),
        client: Some("rdkafka".to_string()),
        protocol: Protocol::Kafka,
        requests_in_flight: 1,
        age_ms: u64::from(port),
        shard: 1,
    };
    TopSnapshot { connections: Some((5_000..5_050).map(connection).collect()), ..rates::picture(Some(&before), &now) }
}
