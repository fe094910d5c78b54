//! The last hour of this node's traffic, for the plots of the console. Owns a ring of samples in memory. A sample costs
//! each shard one copy of its request counters, however many partitions it has.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use axum::extract::State;
use ouzel_admin_api::{self as api, Sample};
use ouzel_broker::handle::ShardHandle;
use ouzel_runtime::HistogramCounts;

use super::Admin;
use super::responses::Json;

const EVERY_MS: u64 = 5_000;
const SAMPLE_COUNT_MAX: usize = (3_600_000 / EVERY_MS) as usize;

/// The samples, the oldest first. Only the admin thread locks them.
#[derive(Debug, Default)]
pub(super) struct History(Mutex<VecDeque<Sample>>);

/// The sums over all shards since their start.
#[derive(Default)]
struct Totals {
    received: u64,
    sent: u64,
    requests: u64,
    connections: u64,
    produce: HistogramCounts,
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<api::History> {
    let samples = admin.history.0.lock().unwrap_or_else(PoisonError::into_inner);
    Json(api::History { every_ms: EVERY_MS, samples: samples.iter().cloned().collect() })
}

/// Takes samples until the admin thread ends. Skips a sample unless all shards respond.
pub(super) async fn record(admin: Arc<Admin>) {
    let mut before = Totals::default();
    let mut before_at = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(EVERY_MS)).await;
        let Some(now) = totals(&admin).await else { continue };
        let seconds = before_at.elapsed().as_secs_f64();
        let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds * 10.0).round() / 10.0;
        admin.history.push(Sample {
            at_ms: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            received: rate(now.received, before.received),
            sent: rate(now.sent, before.sent),
            requests: rate(now.requests, before.requests),
            connections: now.connections,
            p50_us: percentile(&before.produce, &now.produce, 0.5),
            p99_us: percentile(&before.produce, &now.produce, 0.99),
        });
        (before, before_at) = (now, Instant::now());
    }
}

impl History {
    fn push(&self, sample: Sample) {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == SAMPLE_COUNT_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

async fn totals(admin: &Admin) -> Option<Totals> {
    let shards = admin.calls().all(ShardHandle::metrics).await;
    let mut totals = Totals::default();
    for metrics in &shards {
        let metrics = metrics.as_ref().ok()?;
        for protocol in &metrics.protocols {
            totals.received += protocol.received_bytes;
            totals.sent += protocol.sent_bytes;
            totals.connections += protocol.open;
        }
        for (kind, count, times) in &metrics.apis {
            totals.requests += count;
            if kind.name().eq_ignore_ascii_case("produce") {
                totals.produce.merge(times);
            }
        }
    }
    (!shards.is_empty()).then_some(totals)
}

/// Returns the value that this share of the new values did not exceed, interpolated within its bucket; `None` if there
/// are no new values.
fn percentile(before: &HistogramCounts, now: &HistogramCounts, share: f64) -> Option<u64> {
    let rank = share * now.count().checked_sub(before.count()).filter(|count| *count > 0)? as f64;
    let mut start = 0;
    let mut below = 0.0;
    for ((end, now), (_, before)) in now.cumulative().zip(before.cumulative()) {
        let up_to = now.saturating_sub(before) as f64;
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

    #[test]
    fn the_ring_keeps_the_last_hour() {
        let history = History::default();
        (0..7_200_000).step_by(EVERY_MS as usize).for_each(|at_ms| history.push(Sample { at_ms, ..Sample::default() }));
        assert_eq!(history.0.lock().expect("no panic")[0].at_ms, 3_600_000);
    }

    #[test]
    fn percentiles_count_only_the_values_since_the_last_sample() {
        let histogram = Histogram::default();
        (0..1000).for_each(|_| histogram.count(10));
        let before = histogram.counts();
        assert_eq!(percentile(&before, &before, 0.5), None);
        [1000, 1000, 1000, 50_000].into_iter().for_each(|value| histogram.count(value));
        let [p50, p99] = [0.5, 0.99].map(|share| percentile(&before, &histogram.counts(), share).expect("values"));
        assert!((500..2000).contains(&p50) && (25_000..100_000).contains(&p99), "{p50} {p99}");
    }
}
