//! This node's main counters as JSON, from which `ouzel top` computes its rates. They come from the same snapshots as
//! `/metrics`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{RequestsReport, ShardHandle};
use ouzel_protocol::counters::RSS_BYTES;

use super::responses::Json;
use super::{Admin, process};

pub(super) async fn describe(State(admin): State<Arc<Admin>>) -> Json<api::NodeCounters> {
    let responses = admin.calls().all(ShardHandle::snapshot).await;
    let responses: Vec<_> = responses.into_iter().map(|response| response.map(Arc::from)).collect();
    let last_known = admin.snapshot_cache.remember_shards(&responses);
    let shards: Vec<_> = last_known.iter().map(|shard| shard.request_totals()).collect();
    let open = responses.iter().flatten().flat_map(|shard| &shard.requests.protocols).map(|protocol| protocol.open);

    let resources = process::counters();
    Json(api::NodeCounters {
        started_ms: admin.started.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64,
        cpu_seconds: process::cpu_seconds(&resources).unwrap_or(0.0),
        shard_cpu_seconds: shard_cpu_seconds(responses.len()),
        rss_bytes: resources.get(RSS_BYTES).copied().unwrap_or(0),
        received_bytes: shards.iter().map(|shard| shard.received_bytes).sum(),
        sent_bytes: shards.iter().map(|shard| shard.sent_bytes).sum(),
        requests: shards.iter().map(|shard| shard.requests).sum(),
        connections: open.sum(),
        produce_latency: produce_latency(&shards),
    })
}

/// Asks the kernel rather than the shards, so that a shard that is too busy to respond still shows as busy.
fn shard_cpu_seconds(shard_count: usize) -> Vec<f64> {
    let threads = process::thread_cpu_nanos();
    let nanos = (0..shard_count).map(|shard| threads.get(&format!("shard-{shard}")).copied().unwrap_or(0));
    nanos.map(|nanos| nanos as f64 / 1e9).collect()
}

fn produce_latency(shards: &[RequestsReport]) -> api::LatencyHistogram {
    let mut buckets = BTreeMap::<u64, u64>::new();
    for (up_to_us, count) in shards.iter().flat_map(|shard| &shard.produce_buckets) {
        *buckets.entry(*up_to_us).or_default() += count;
    }

    api::LatencyHistogram {
        buckets: buckets.into_iter().map(|(up_to_us, count)| api::LatencyBucket { up_to_us, count }).collect(),
        count: shards.iter().map(|shard| shard.produce_count).sum(),
    }
}
