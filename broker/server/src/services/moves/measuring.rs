//! Measures what the planner needs to balance a cluster: the size of each disk, the sizes of the partitions, and their
//! traffic. Shard 0 collects these numbers from all shards of its node, and the driver collects them from all nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::planner::Usage;
use ouzel_broker_core::traffic::{BUSIEST_COUNT_MAX, ByteCounts, PERIOD_COUNT, TrafficMeter};
use ouzel_broker_core::{ClusterKey, Command};
use ouzel_protocol::peer::{Caller, DiskUse, NodeReport, ReportRequest};
use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, PartitionIndex, TopicId};
use ouzel_runtime::timeout_at;

use super::service::Moves;
use crate::peers::call::{CallResult, PeerCall, Queue, ShardCall};
use crate::peers::calls::{GetReport, GetUsage, MOVE_REPORT_WAIT, NodeUsage};
use crate::requests::paced::offload_if;
use crate::shard::calls::ShardGone;
use crate::shard::metadata_changes::propose;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The most partitions whose sizes a node reports.
const LARGEST_COUNT_MAX: usize = 1_024;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The bytes that the busiest partitions have received and sent in one period.
type PeriodCounts = Vec<((TopicId, PartitionIndex), ByteCounts)>;

/// Asks a shard for the stored bytes of each of its partitions.
#[derive(Clone)]
pub(super) struct GetPartitionSizes;

impl ShardCall for GetPartitionSizes {
    type Output = Vec<(PartitionId, u64)>;
    const QUEUE: Queue = Queue::Requests;
}

/// Tells a shard to reset its traffic counters, and returns their values.
#[derive(Clone)]
pub(super) struct BeginTrafficPeriod;

impl ShardCall for BeginTrafficPeriod {
    type Output = PeriodCounts;
    const QUEUE: Queue = Queue::Requests;
}

impl Moves {
    /// Returns the measurements of all members that respond in time. That includes drained nodes, because they still
    /// have the traffic history of their former partitions. Call it on shard 0.
    pub(crate) async fn usage(&self) -> Usage {
        let rpc = self.state.rpc();
        let image = self.state.topics.image();
        let nodes = image.members().keys();
        let responses = join_all(nodes.clone().map(|node| rpc.call(Target::Node(*node), GetUsage {}))).await;

        let mut usage = Usage { reports: self.node_reports().await, ..Usage::default() };
        for (&node, response) in nodes.zip(responses) {
            let Ok(NodeUsage { disk, traffic }) = response else { continue };
            usage.disks.insert(node, disk);
            if let Some(traffic) = traffic {
                usage.traffic.insert(node, traffic);
            }
        }
        usage
    }

    /// Returns the reports of the members that are not leaving and that respond in time. Call it on shard 0.
    pub(super) async fn node_reports(&self) -> BTreeMap<NodeId, NodeReport> {
        let rpc = self.state.rpc();
        let image = self.state.topics.image();
        let request = ReportRequest { version: MetadataVersion(0), probe_age_ms_max: u64::MAX };

        let responses = join_all(image.staying().map(async |node| {
            // This node is known to be running, so its own report is worth waiting for.
            let limit = if node == self.state.node { GetReport::TIME_LIMIT } else { MOVE_REPORT_WAIT };
            let response = rpc.call_within(Target::Node(node), GetReport { request }, limit).await;
            Some((node, response.ok()?.report))
        }));
        responses.await.into_iter().flatten().collect()
    }

    pub(super) async fn get_usage(self: Rc<Self>, _: GetUsage, _: Caller) -> CallResult<NodeUsage> {
        let mut sizes = self.state.rpc().call_all_shards(GetPartitionSizes).await?.concat();
        let stored_bytes = sizes.iter().map(|(_, bytes)| bytes).sum();

        sizes.sort_unstable_by_key(|(id, bytes)| (Reverse(*bytes), *id));
        sizes.truncate(LARGEST_COUNT_MAX);
        let disk = DiskUse { stored_bytes, largest: sizes };
        Ok(NodeUsage { disk, traffic: self.traffic_report.borrow().clone() })
    }

    pub(super) async fn get_partition_sizes(
        self: Rc<Self>,
        _: GetPartitionSizes,
        _: Caller,
    ) -> Vec<(PartitionId, u64)> {
        let image = self.state.topics.image();
        let ids = image.partitions().map(|(.., partition)| partition.partition_id);
        ids.filter_map(|id| Some((id, self.state.store.stored_bytes(id).ok()?))).collect()
    }

    pub(super) async fn begin_traffic_period(self: Rc<Self>, _: BeginTrafficPeriod, _: Caller) -> PeriodCounts {
        self.state.partitions.traffic.begin_period()
    }

    /// Keeps this node's traffic report up to date. If the balancing window is changed, the history starts again.
    pub(super) async fn measure_traffic(self: Rc<Self>) {
        let topics = &self.state.topics;
        topics.until(|| topics.leaders().is_started).await;

        while self.measure_periods(self.traffic_period()).await.is_ok() {
            self.traffic_report.take();
        }
    }

    /// Returns how long traffic is counted before the counters are collected.
    pub(super) fn traffic_period(&self) -> Duration {
        Duration::from_millis(self.state.topics.setting(ClusterKey::BalanceWindowMs)) / PERIOD_COUNT as u32
    }

    /// Measures one period after another, until the setting for their length changes.
    async fn measure_periods(&self, period: Duration) -> Result<(), ShardGone> {
        let state = &self.state;
        let mut meter = TrafficMeter::default();
        state.rpc().call_all_shards(BeginTrafficPeriod).await?;

        let mut begun = state.shard.now();
        loop {
            let changed = state.topics.until(|| self.traffic_period() != period);
            if timeout_at(&state.shard, begun + period, changed).await.is_ok() {
                return Ok(());
            }

            let counts = state.rpc().call_all_shards(BeginTrafficPeriod).await?.concat();
            let now = state.shard.now();
            let elapsed_ms = (now.as_nanos() - begun.as_nanos()) / 1_000_000;
            begun = now;

            let image = state.topics.image();
            let is_large = counts.len() > BUSIEST_COUNT_MAX;
            let work = async move {
                let counts = counts.into_iter().filter_map(|((topic_id, index), bytes)| {
                    Some((image.partition(topic_id, index)?.partition_id, bytes))
                });
                meter.end_period(elapsed_ms, counts);
                meter
            };
            meter = offload_if(is_large, &state.shard, work).await;
            self.traffic_report.replace(meter.report());
        }
    }
}

/// Tells the cluster the size of this node's disk, which limits the node's share of the partitions.
pub(super) async fn report_disk_size(state: Rc<ShardState>) {
    let node = state.node;
    state.topics.until(|| state.topics.leaders().is_started).await;

    // If the size is unknown, the planner goes by the number of cores alone.
    let Ok(bytes) = state.shard.fs().total_bytes(state.store.data_dir()).await else { return };
    while state.topics.image().traits(node).disk_bytes != Some(bytes)
        && propose(&state, Command::SetDiskSize { node, bytes }).await.is_err()
    {
        state.shard.sleep(RETRY_PAUSE).await;
    }
}
