//! Feeds the counters of all shards into this node's history of the traffic. Lives on shard 0.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_broker_core::traffic::{BUSIEST_COUNT_MAX, PERIOD_COUNT, TrafficMeter};
use ouzel_runtime::timeout_at;

use super::cutover::of_all_shards;
use crate::cluster::member::ShardPeers;
use crate::requests::paced::offload_if;
use crate::shard::state::ShardState;

/// Runs until the stop. Another window begins a new history.
pub(crate) async fn measure(member: Rc<ShardPeers>) {
    let state = &member.state;
    state.topics.until(|| state.topics.leaders().is_started).await;
    while measure_with(state, period(state)).await.is_some() {
        state.traffic_report.take();
    }
}

/// Returns the duration of one period.
pub(super) fn period(state: &ShardState) -> Duration {
    Duration::from_millis(state.topics.setting(ClusterKey::BalanceWindowMs)) / PERIOD_COUNT as u32
}

/// Measures until the period has another duration. Returns `None` if a shard has stopped.
async fn measure_with(state: &ShardState, duration: Duration) -> Option<()> {
    let begin_period = || of_all_shards(state, |there| there.partitions.traffic.begin_period());
    let changed = || state.topics.until(|| period(state) != duration);
    let mut meter = TrafficMeter::default();
    begin_period().await.ok()?;

    let mut begun = state.shard.now();
    while timeout_at(&state.shard, begun + duration, changed()).await.is_err() {
        let counts = begin_period().await.ok()?;
        let now = state.shard.now();
        let elapsed_ms = (now.as_nanos() - begun.as_nanos()) / 1_000_000;
        begun = now;

        let image = state.topics.image();
        let is_large = counts.len() > BUSIEST_COUNT_MAX;
        let work = async move {
            let by_id = |((topic_id, index), bytes)| Some((image.partition(topic_id, index)?.partition_id, bytes));
            meter.end_period(elapsed_ms, counts.into_iter().filter_map(by_id));
            meter
        };
        meter = offload_if(is_large, &state.shard, work).await;
        state.traffic_report.replace(meter.report());
    }
    Some(())
}
