//! Computes a picture from two samples. This module owns every division by time, and detects a restart of the broker in
//! between. Pure.

use super::picture::{GroupRow, Overview, ShardRow, TopSnapshot};
use super::sample::{Group, Sample, Shard};

/// The quantile of produce requests that is shown.
const PRODUCE_QUANTILE: f64 = 0.99;

/// Returns the numbers of `now`, with rates since `before`.
pub(super) fn picture(before: Option<&Sample>, now: &Sample) -> TopSnapshot {
    // The counters start at zero in every process.
    let before = before.filter(|before| before.started_s == now.started_s);
    let seconds = before.map_or(0.0, |before| now.at.saturating_duration_since(before.at).as_secs_f64());
    let shards = now.shards.iter().map(|shard| {
        let known =
            before.and_then(|before| before.shards.iter().find(|known| known.status.shard == shard.status.shard));
        shard_row(known, shard, seconds)
    });
    let groups = now.groups.iter().map(|(name, group)| {
        let known = before.and_then(|before| before.groups.get(name));
        group_row(name, known, group, seconds)
    });
    TopSnapshot {
        overview: overview(before, now, seconds),
        shards: shards.collect(),
        topics: now.topics.clone(),
        groups: groups.collect(),
        connections: None,
        notes: now.notes.clone(),
    }
}

/// Returns the growth of a counter per second; `None` if a value is unknown or the counter was reset.
fn rate(before: Option<f64>, now: Option<f64>, seconds: f64) -> Option<f64> {
    let grown = now? - before?;
    (grown >= 0.0 && seconds > 0.0).then(|| grown / seconds)
}

fn overview(before: Option<&Sample>, now: &Sample, seconds: f64) -> Overview {
    let rate = |of: fn(&Sample) -> f64| rate(before.map(of), Some(of(now)), seconds);
    let produce = before.and_then(|before| {
        let between = between(&before.produce_buckets, &now.produce_buckets);
        quantile(&between, PRODUCE_QUANTILE)
    });
    Overview {
        cluster_id: now.cluster_id.clone(),
        bucket: now.bucket.clone(),
        node: now.node.node.into(),
        node_count: now.node_count,
        version: now.node.version.clone(),
        phase: now.node.phase.clone(),
        uptime_ms: now.node.uptime_ms,
        bytes_in_per_s: rate(|sample| sample.bytes_in),
        bytes_out_per_s: rate(|sample| sample.bytes_out),
        requests_per_s: rate(|sample| sample.requests),
        produce_p99_ms: produce.map(|seconds| seconds * 1e3),
        cpu_ratio: rate(|sample| sample.cpu_s),
        rss_bytes: now.rss_bytes as u64,
        connection_count: now.connections as u64,
        partition_count: now.partitions,
    }
}

fn shard_row(before: Option<&Shard>, now: &Shard, seconds: f64) -> ShardRow {
    let counter = |shard: &Shard, name| shard.status.counters.get(name).map(|value| *value as f64);
    let counted = |name| rate(before.and_then(|before| counter(before, name)), counter(now, name), seconds);
    let grown = |of: fn(&Shard) -> u64| before.map(|before| of(now).saturating_sub(of(before)));
    let hits = grown(|shard| shard.load.cache.hits).zip(grown(|shard| shard.load.cache.misses));
    let hits = hits.filter(|(hits, misses)| hits + misses > 0);
    ShardRow {
        shard: now.status.shard,
        state: now.status.state.clone(),
        reason: now.status.reason.clone(),
        busy_ratio: rate(before.map(|before| before.cpu_s), Some(now.cpu_s), seconds),
        payload_bytes_per_s: counted("payload_bytes"),
        commits_per_s: counted("journal_commits"),
        queued: now.queues.values().sum(),
        requests_in_flight: now.load.requests_in_flight,
        journal_ratio: now.load.journal.occupancy,
        dirty_bytes: now.load.memory.dirty_bytes,
        cache_bytes: now.load.memory.cache_bytes,
        connection_bytes: now.load.memory.connection_bytes,
        cache_hit_ratio: hits.map(|(hits, misses)| hits as f64 / (hits + misses) as f64),
        partitions: now.load.partitions,
        connections: now.status.counters.get("connections").copied().unwrap_or(0),
    }
}

fn group_row(name: &str, before: Option<&Group>, now: &Group, seconds: f64) -> GroupRow {
    let change = now.lag.zip(before.and_then(|before| before.lag)).map(|(now, before)| now - before);
    GroupRow {
        group: name.to_string(),
        kind: now.kind.clone(),
        state: now.state.clone(),
        members: now.members,
        lag: now.lag.map(|lag| lag as u64),
        lag_seconds: now.lag_seconds,
        jobs: now.jobs,
        lag_per_s: change.filter(|_| seconds > 0.0).map(|change| change / seconds),
    }
}

/// Returns the counts of a histogram between two samples. If a bucket is missing in the first sample, its count was
/// zero.
fn between(before: &[(f64, f64)], now: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let counted = |bound: f64| before.iter().find(|(known, _)| *known == bound).map_or(0.0, |(_, count)| *count);
    now.iter().map(|(bound, count)| (*bound, count - counted(*bound))).collect()
}

/// Returns the quantile `share` of a histogram. Like Prometheus, assumes that the values are evenly distributed within
/// a bucket.
fn quantile(buckets: &[(f64, f64)], share: f64) -> Option<f64> {
    let (_, all) = *buckets.last()?;
    let wanted = all * share;
    let mut lower = 0.0;
    let mut below = 0.0;
    for (bound, count) in buckets.iter().copied().filter(|_| all > 0.0) {
        if count >= wanted {
            let is_last = bound.is_infinite() || count == below;
            return Some(if is_last { lower } else { lower + (bound - lower) * (wanted - below) / (count - below) });
        }
        (lower, below) = (bound, count);
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::super::fixture;
    use super::*;

    #[test]
    fn counters_become_rates_of_the_time_between_the_samples() {
        let before = fixture::sample(Instant::now());
        let mut now = before.clone();
        now.at += Duration::from_millis(500);
        now.bytes_in += 1024.0;
        now.cpu_s += 0.25;
        now.shards[0].cpu_s += 0.4;
        *now.shards[0].status.counters.get_mut("payload_bytes").expect("a counter") += 100;
        now.shards[0].load.cache.hits += 3;
        now.shards[0].load.cache.misses += 1;
        now.groups.get_mut("billing").expect("a group").lag = Some(3.0);
        let shown = picture(Some(&before), &now);
        assert_eq!((shown.overview.bytes_in_per_s, shown.overview.bytes_out_per_s), (Some(2048.0), Some(0.0)));
        assert_eq!(shown.overview.cpu_ratio, Some(0.5));
        let shard = &shown.shards[0];
        assert_eq!((shard.payload_bytes_per_s, shard.cache_hit_ratio), (Some(200.0), Some(0.75)));
        assert!(shard.busy_ratio.is_some_and(|busy| (busy - 0.8).abs() < 1e-9), "{shard:?}");
        assert_eq!((shown.groups[0].lag, shown.groups[0].lag_per_s), (Some(3), Some(-8.0)));
    }

    #[test]
    fn there_are_no_rates_without_a_sample_before_or_across_a_restart() {
        let before = fixture::sample(Instant::now());
        let mut now = before.clone();
        now.at += Duration::from_secs(1);
        now.started_s += 60.0;
        for shown in [picture(None, &now), picture(Some(&before), &now), picture(Some(&now), &now)] {
            assert_eq!((shown.overview.requests_per_s, shown.overview.produce_p99_ms), (None, None));
            assert_eq!((shown.shards[0].busy_ratio, shown.groups[0].lag_per_s), (None, None));
            assert_eq!(shown.groups[0].lag, Some(7));
        }
    }

    #[test]
    fn a_quantile_is_within_its_bucket_and_below_the_last_bound() {
        let all = f64::INFINITY;
        assert_eq!(quantile(&[(0.1, 0.0), (0.2, 100.0), (all, 100.0)], 0.5), Some(0.15000000000000002));
        assert_eq!(quantile(&[(0.1, 1.0), (0.2, 1.0), (all, 100.0)], 0.99), Some(0.2));
        assert_eq!(quantile(&[(0.1, 0.0), (all, 0.0)], 0.99), None);
        assert_eq!(quantile(&[], 0.99), None);
        let before = [(0.1, 9.0), (all, 10.0)];
        let now = [(0.1, 9.0), (0.2, 12.0), (all, 14.0)];
        assert_eq!(between(&before, &now), [(0.1, 0.0), (0.2, 12.0), (all, 4.0)]);
        assert_eq!(between(&[], &now), now);
    }
}
