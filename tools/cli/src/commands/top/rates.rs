//! Turns two samples into the numbers on the screen. All rates are computed here, and there are none if the broker
//! restarted between the samples.

use ouzel_admin_api::{GroupSummary, LatencyHistogram, NodeCounters, ShardDetails};

use super::picture::{GroupRow, Overview, ShardRow, TopSnapshot};
use super::sample::Sample;

/// The quantile of produce requests that is shown.
const PRODUCE_QUANTILE: f64 = 0.99;

/// Returns the numbers of `now`, with rates since `before`.
pub(super) fn picture(before: Option<&Sample>, now: &Sample) -> TopSnapshot {
    // The counters start at zero in every process.
    let before = before.filter(|before| before.counters.started_ms == now.counters.started_ms);
    let seconds = before.map_or(0.0, |before| now.at.saturating_duration_since(before.at).as_secs_f64());

    let shards = now.shards.iter().map(|shard| ShardRow {
        busy_ratio: busy_ratio(before, now, shard.status.shard, seconds),
        ..shard_row(before.and_then(|before| find_shard(before, shard.status.shard)), shard, seconds)
    });
    let groups = now
        .groups
        .iter()
        .map(|(name, group)| group_row(before.and_then(|before| before.groups.get(name)), group, seconds));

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
    let counters_before = before.map(|before| &before.counters);
    let rate = |of: fn(&NodeCounters) -> f64| rate(counters_before.map(of), Some(of(&now.counters)), seconds);
    let produce = counters_before.and_then(|before| {
        let between = between(&buckets(&before.produce_latency), &buckets(&now.counters.produce_latency));
        quantile(&between, PRODUCE_QUANTILE)
    });

    Overview {
        cluster_id: now.cluster_id.clone(),
        bucket: now.bucket.clone(),
        node: now.node.node.into(),
        node_count: now.node_count,
        version: now.node.version.clone(),
        phase: now.node.phase.to_string(),
        uptime_ms: now.node.uptime_ms,
        bytes_in_per_s: rate(|counters| counters.received_bytes as f64),
        bytes_out_per_s: rate(|counters| counters.sent_bytes as f64),
        requests_per_s: rate(|counters| counters.requests as f64),
        produce_p99_ms: produce.map(|seconds| seconds * 1e3),
        cpu_ratio: rate(|counters| counters.cpu_seconds),
        rss_bytes: now.counters.rss_bytes,
        connection_count: now.counters.connections,
        partition_count: now.partitions,
    }
}

fn find_shard(sample: &Sample, shard: u16) -> Option<&ShardDetails> {
    sample.shards.iter().find(|known| known.status.shard == shard)
}

fn busy_ratio(before: Option<&Sample>, now: &Sample, shard: u16, seconds: f64) -> Option<f64> {
    let shard = usize::from(shard);
    let cpu_before = before?.counters.shard_cpu_seconds.get(shard).copied();
    rate(cpu_before, now.counters.shard_cpu_seconds.get(shard).copied(), seconds)
}

/// Returns the growth of one of a shard's named counters per second.
fn counter_rate(before: Option<&ShardDetails>, now: &ShardDetails, name: &str, seconds: f64) -> Option<f64> {
    let count_before = *before?.status.counters.get(name)?;
    let count_now = *now.status.counters.get(name)?;
    rate(Some(count_before as f64), Some(count_now as f64), seconds)
}

/// Returns the share of the reads between two samples that were served from memory, or `None` if there were none.
fn cache_hit_ratio(before: Option<&ShardDetails>, now: &ShardDetails) -> Option<f64> {
    let before = before?.load.clone().unwrap_or_default().cache;
    let now = &now.load.as_ref()?.cache;
    let hits = now.hits.saturating_sub(before.hits);
    let reads = hits + now.misses.saturating_sub(before.misses);
    (reads > 0).then(|| hits as f64 / reads as f64)
}

/// Returns a shard's row without its CPU usage. A silent shard has only its state and its queues, and zeros elsewhere.
fn shard_row(before: Option<&ShardDetails>, now: &ShardDetails, seconds: f64) -> ShardRow {
    let load = now.load.clone().unwrap_or_default();
    ShardRow {
        shard: now.status.shard,
        state: now.status.state.to_string(),
        reason: now.status.reason.clone(),
        busy_ratio: None,
        payload_bytes_per_s: counter_rate(before, now, "payload_bytes", seconds),
        commits_per_s: counter_rate(before, now, "journal_commits", seconds),
        queued: now.queues.values().sum(),
        requests_in_flight: load.requests_in_flight,
        journal_ratio: load.journal.occupancy,
        dirty_bytes: load.memory.dirty_bytes,
        cache_bytes: load.memory.cache_bytes,
        connection_bytes: load.memory.connection_bytes,
        cache_hit_ratio: cache_hit_ratio(before, now),
        partitions: load.partitions,
        connections: now.status.counters.get("connections").copied().unwrap_or(0),
    }
}

fn group_row(before: Option<&GroupSummary>, now: &GroupSummary, seconds: f64) -> GroupRow {
    let lag_per_s = match (before.and_then(|before| before.lag), now.lag) {
        (Some(before), Some(now)) if seconds > 0.0 => Some((now as f64 - before as f64) / seconds),
        _ => None,
    };

    GroupRow {
        group: now.group.clone(),
        kind: now.kind.to_string(),
        state: now.state.to_string(),
        members: now.members as u64,
        lag: now.lag,
        lag_seconds: now.lag_seconds,
        jobs: now.jobs,
        lag_per_s,
    }
}

/// Returns each bucket's upper bound in seconds with its cumulative count, ending with a bucket for everything.
fn buckets(histogram: &LatencyHistogram) -> Vec<(f64, f64)> {
    let bounded = histogram.buckets.iter().map(|bucket| (bucket.up_to_us as f64 / 1e6, bucket.count as f64));
    bounded.chain([(f64::INFINITY, histogram.count as f64)]).collect()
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
    if all <= 0.0 {
        return None;
    }

    let wanted = all * share;
    let mut lower = 0.0;
    let mut below = 0.0;
    for (bound, count) in buckets.iter().copied() {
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
        now.counters.received_bytes += 1024;
        now.counters.cpu_seconds += 0.25;
        now.counters.shard_cpu_seconds[0] += 0.4;
        *now.shards[0].status.counters.get_mut("payload_bytes").expect("a counter") += 100;
        let cache = &mut now.shards[0].load.as_mut().expect("a load").cache;
        cache.hits += 3;
        cache.misses += 1;
        now.groups.get_mut("billing").expect("a group").lag = Some(3);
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
        now.counters.started_ms += 60_000;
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
