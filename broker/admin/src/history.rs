//! The cluster's traffic over the last hour, for the plots in the console. Every node keeps its own ring of samples in
//! memory. A sample is cheap, because it costs each shard one copy of its request counters, however many partitions it
//! has.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use axum::extract::State;
use ouzel_admin_api::{self as api, ClusterSample, NodeTraffic, Sample};
use ouzel_broker::admin::{Lag, RequestsReport, Scope};
use ouzel_protocol::NodeId;
use tokio::sync::watch;

use super::Admin;
use super::responses::Json;

pub(super) const EVERY_MS: u64 = 5_000;
pub(super) const KEPT_MS: u64 = 3_600_000;
/// The number of nodes that fit into one chart. A larger cluster only keeps the latest traffic of each node.
const CHARTED_NODE_COUNT_MAX: usize = 6;

#[derive(Debug, Default)]
pub(super) struct History {
    /// The samples, the oldest first.
    samples: Mutex<VecDeque<ClusterSample>>,
    ticks: watch::Sender<Tick>,
}

/// The news that a sample has been taken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tick {
    pub(super) at_ms: u64,
    /// Whether all nodes have reported, and none has exchanged a byte with a client since the last tick.
    pub(super) is_idle: bool,
}

impl History {
    pub(super) fn ticks(&self) -> watch::Receiver<Tick> {
        self.ticks.subscribe()
    }

    fn add(&self, sample: ClusterSample) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = samples.back_mut()
            && last.nodes.len() > CHARTED_NODE_COUNT_MAX
        {
            last.nodes = Vec::new();
        }
        push(&mut samples, EVERY_MS, sample);
    }
}

/// The counters of each node by shard. A node with a silent shard has none.
type Counters = BTreeMap<NodeId, Vec<RequestsReport>>;
/// The counters of one shard at the start and at the end of a sample.
type Interval<'a> = (&'a RequestsReport, &'a RequestsReport);

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<api::ClusterHistory> {
    let samples = admin.history.samples.lock().unwrap_or_else(PoisonError::into_inner).clone().into();
    Json(api::ClusterHistory { every_ms: EVERY_MS, samples, lags: admin.lag_history.totals() })
}

/// Takes samples until the admin thread ends.
pub(super) async fn record(admin: Arc<Admin>) {
    let mut before = Counters::new();
    loop {
        let at_ms = next_tick(EVERY_MS).await;
        let now = counters(&admin).await.unwrap_or_default();
        let mut is_idle = false;
        if let Some(sample) = sample(at_ms, &before, &now, admin.lag_history.total()) {
            is_idle = sample.missing_nodes.is_empty() && sample.traffic.received + sample.traffic.sent == 0.0;
            admin.history.add(sample);
        }
        admin.history.ticks.send_replace(Tick { at_ms, is_idle });
        before = now;
    }
}

/// Returns the traffic between two readings of the counters, or `None` if it is unknown for every node.
fn sample(at_ms: u64, before: &Counters, now: &Counters, lag: Lag) -> Option<ClusterSample> {
    let mut known = Vec::new();
    let mut nodes = Vec::new();
    let mut missing_nodes = Vec::new();
    for (node, shards) in now {
        match intervals(before.get(node).map_or(&[], Vec::as_slice), shards) {
            Some(intervals) => {
                let Sample { received, sent, .. } = sum(at_ms, &intervals);
                nodes.push(NodeTraffic { node: node.0, received, sent });
                known.extend(intervals);
            }
            None => missing_nodes.push(node.0),
        }
    }
    if known.is_empty() {
        return None;
    }

    let traffic = sum(at_ms, &known);
    Some(ClusterSample { traffic, missing_nodes, lag: lag.records(), lag_seconds: lag.seconds(), nodes })
}

/// Waits for the next multiple of `every_ms` since 1970, and returns it. All nodes then ask at the same time, so they
/// show the same samples, and share the cached responses.
pub(super) async fn next_tick(every_ms: u64) -> u64 {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    // The last wait may have ended early by this clock.
    let at_ms = (now_ms + every_ms / 10).next_multiple_of(every_ms);
    tokio::time::sleep(Duration::from_millis(at_ms - now_ms)).await;
    at_ms
}

/// Adds a sample to a ring of one hour.
pub(super) fn push<T>(samples: &mut VecDeque<T>, every_ms: u64, sample: T) {
    if samples.len() as u64 == KEPT_MS / every_ms {
        samples.pop_front();
    }
    samples.push_back(sample);
}

async fn counters(admin: &Admin) -> Option<Counters> {
    let mut calls = admin.calls();
    let view = calls.view().await.ok()?;
    let responses = calls.reports(&view, |shard| shard.requests_reports(Scope::Cluster)).await.ok()?;

    let mut counters = Counters::new();
    let silent = responses.read(|node, report| counters.entry(node).or_default().push(report));
    counters.extend(silent.into_iter().map(|node| (node, Vec::new())));
    Some(counters)
}

/// Returns the interval of each shard of a node; `None` if a start or an end is unknown.
fn intervals<'a>(before: &'a [RequestsReport], now: &'a [RequestsReport]) -> Option<Vec<Interval<'a>>> {
    static AT_START: RequestsReport = RequestsReport {
        uptime_ms: 0,
        received_bytes: 0,
        sent_bytes: 0,
        requests: 0,
        connections: 0,
        produce_buckets: Vec::new(),
        produce_count: 0,
    };

    let of_shard = |(shard, now): (usize, &'a RequestsReport)| {
        let before = before.get(shard).filter(|before| before.uptime_ms < now.uptime_ms);
        Some((before.or((now.uptime_ms < 2 * EVERY_MS).then_some(&AT_START))?, now))
    };
    now.first()?;
    now.iter().enumerate().map(of_shard).collect()
}

fn sum(at_ms: u64, intervals: &[Interval<'_>]) -> Sample {
    let rate = |of: fn(&RequestsReport) -> u64| {
        let rates = intervals.iter().map(|(before, now)| {
            of(now).saturating_sub(of(before)) as f64 * 1e3 / (now.uptime_ms - before.uptime_ms).max(1) as f64
        });
        (rates.sum::<f64>() * 10.0).round() / 10.0
    };

    Sample {
        at_ms,
        received: rate(|shard| shard.received_bytes),
        sent: rate(|shard| shard.sent_bytes),
        requests: rate(|shard| shard.requests),
        connections: intervals.iter().map(|(_, now)| now.connections).fold(0, u64::saturating_add),
        p50_us: percentile(intervals, 0.5),
        p99_us: percentile(intervals, 0.99),
    }
}

/// Returns the time that this share of the produce requests did not exceed, interpolated within its bucket; `None` if
/// there were no requests.
fn percentile(intervals: &[Interval<'_>], share: f64) -> Option<u64> {
    let mut buckets: BTreeMap<u64, f64> = BTreeMap::new();
    let mut rank = 0.0;
    for (before, now) in intervals {
        rank += share * now.produce_count.saturating_sub(before.produce_count) as f64;
        for (index, (end, count)) in now.produce_buckets.iter().enumerate() {
            let earlier = before.produce_buckets.get(index).map_or(0, |(_, count)| *count);
            *buckets.entry(*end).or_default() += count.saturating_sub(earlier) as f64;
        }
    }
    if rank == 0.0 {
        return None;
    }

    let mut start = 0;
    let mut below = 0.0;
    for (end, up_to) in buckets {
        if up_to >= rank {
            return Some(start + ((end - start) as f64 * (rank - below) / (up_to - below)) as u64);
        }
        (start, below) = (end, up_to);
    }
    Some(start)
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::Histogram;

    use super::*;

    fn report(uptime_ms: u64, requests: u64, produce: &Histogram) -> RequestsReport {
        RequestsReport {
            uptime_ms,
            received_bytes: 0,
            sent_bytes: 0,
            requests,
            connections: 0,
            produce_buckets: produce.counts().cumulative().collect(),
            produce_count: produce.counts().count(),
        }
    }

    #[test]
    fn the_ring_keeps_the_last_hour() {
        let mut samples = VecDeque::new();
        (0..7_200_000).step_by(EVERY_MS as usize).for_each(|at_ms| push(&mut samples, EVERY_MS, at_ms));
        assert_eq!(samples[0], 3_600_000);
    }

    #[test]
    fn a_node_that_restarts_or_returns_causes_no_peak() {
        let at = |uptime_ms, requests| [report(uptime_ms, requests, &Histogram::default())];
        let rate = |before: &[_], now: &[_]| intervals(before, now).map(|all| sum(0, &all).requests);
        assert_eq!(rate(&at(60_000, 900), &at(65_000, 950)), Some(10.0));
        assert_eq!(rate(&at(60_000, 900), &at(2_000, 20)), Some(10.0));
        assert_eq!((rate(&[], &at(60_000, 900)), rate(&at(60_000, 900), &[])), (None, None));
    }

    #[test]
    fn a_large_cluster_only_keeps_the_latest_traffic_of_each_node() {
        for (node_count, expected) in [(6, [6, 6]), (7, [0, 7])] {
            let shard = RequestsReport { received_bytes: 50, ..report(5_000, 0, &Histogram::default()) };
            let now = (1..=node_count).map(|node| (NodeId(node), vec![shard.clone()])).collect();
            let sample = sample(0, &Counters::new(), &now, Lag::default()).expect("all nodes have reported");
            assert_eq!((sample.traffic.received, sample.nodes[0].received), (f64::from(node_count) * 10.0, 10.0));

            let history = History::default();
            history.add(sample.clone());
            history.add(sample);
            let samples = history.samples.into_inner().expect("no panic");
            assert_eq!(Vec::from_iter(samples.iter().map(|sample| sample.nodes.len())), expected);
        }
    }

    #[test]
    fn percentiles_count_only_the_values_since_the_last_sample() {
        let histogram = Histogram::default();
        (0..1000).for_each(|_| histogram.count(10));
        let before = report(0, 0, &histogram);
        assert_eq!(percentile(&[(&before, &before)], 0.5), None);
        [1000, 1000, 1000, 50_000].into_iter().for_each(|value| histogram.count(value));
        let now = report(0, 0, &histogram);
        let [p50, p99] = [0.5, 0.99].map(|share| percentile(&[(&before, &now)], share).expect("values"));
        assert!((500..2000).contains(&p50) && (25_000..100_000).contains(&p99), "{p50} {p99}");
    }
}
