//! A shard's counters and histograms: all of them for this node's `/metrics`, and a few totals for the whole cluster.

use std::rc::Rc;

use ouzel_broker_core::StateKind;
use ouzel_broker_core::tables::TableUsage;
use ouzel_protocol::peer::Caller;
use ouzel_runtime::{HistogramCounts, Stalls};
use ouzel_storage::{StoreMeasures, StoreStats};

use super::reporter::Reporter;
use super::tables;
use crate::memory::state_memory::StateUsage;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::GetRequestsReport;
use crate::peers::calls::MadeBackup;
use crate::peers::encoded::Encoded;
use crate::peers::reports::RequestsReport;
use crate::services::transactions::TransactionStats;
use crate::shard::bucket::status::BucketStatus;
use crate::shard::metrics::MetricsSnapshot;
use crate::shard::status::{self, ShardStatus};

/// Asks a shard for all of its counters, except those of individual topics.
pub(crate) struct GetShardSnapshot;

impl ShardCall for GetShardSnapshot {
    type Output = Box<ShardSnapshot>;
    const QUEUE: Queue = Queue::Requests;
}

/// The counters of one shard at one moment.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShardSnapshot {
    pub described: ShardStatus,
    pub uptime_ms: u64,
    pub stats: StoreStats,
    pub store: StoreMeasures,
    pub requests: MetricsSnapshot,
    pub stalls: Stalls,
    pub requests_in_flight: u64,
    pub connection_bytes: u64,
    /// The sum of the times that fetches have waited for memory.
    pub fetch_memory_wait_ms: u64,
    pub compared_bytes: u64,
    pub set_aside_bytes: u64,
    pub differing_partitions: usize,
    /// The partitions in which the shard has recently found that acknowledged records were lost.
    pub partitions_with_losses: usize,
    pub transactions: TransactionStats,
    pub bucket: Option<BucketSnapshot>,
    /// The age of the oldest ongoing transaction in the shard's partitions, including those that it only follows.
    /// It is 0 if there is none.
    pub last_stable_age_ms: u64,
    /// The shard's part for [`TableUsage::of_node`].
    pub tables: Vec<TableUsage>,
    /// The memory of the whole node's state, by kind.
    pub state_memory: [StateUsage; StateKind::ALL.len()],
}

impl ShardSnapshot {
    /// Returns the request counters, summed over all protocols and APIs.
    pub fn request_totals(&self) -> RequestsReport {
        request_totals(&self.requests, self.uptime_ms)
    }
}

/// One shard's numbers about the bucket.
#[derive(Debug)]
pub struct BucketSnapshot {
    /// The requests and the faults of the whole node.
    pub status: BucketStatus,
    /// The bytes that the shard still has to upload as a leader.
    pub untiered_bytes: u64,
    /// The memory of the shard's running uploads, and of its cache for reads from the bucket.
    pub memory_bytes: usize,
    /// The partitions in which a read has run into a missing or damaged chunk.
    pub unreadable_partitions: usize,
    /// The newest backup. Only shard 0 knows it.
    pub last_backup: Option<MadeBackup>,
}

impl Reporter {
    /// Copies all counters without yielding, so that they are consistent with each other.
    pub(super) async fn shard_snapshot(self: Rc<Self>, _: GetShardSnapshot, _: Caller) -> Box<ShardSnapshot> {
        let state = &*self.state;
        let opened_ms = state.store.ongoing_transactions().iter().map(|range| range.opened_ms).min();
        let age_ms = opened_ms.map_or(0, |opened_ms| state.shard.wall_ms().saturating_sub(opened_ms));

        Box::new(ShardSnapshot {
            described: status::describe(state),
            uptime_ms: status::uptime_ms(state),
            stats: state.store.stats(),
            store: state.store.measures(),
            requests: state.metrics.snapshot(),
            stalls: state.shard.stalls(),
            requests_in_flight: state.requests_in_flight.count() as u64,
            set_aside_bytes: state.topics.set_aside.bytes(),
            compared_bytes: self.comparisons.read_bytes(),
            differing_partitions: self.comparisons.differing_count(),
            partitions_with_losses: self.losses.partition_count(),
            connection_bytes: state.memory.connection_bytes() as u64,
            fetch_memory_wait_ms: state.memory.records.waits.total().as_millis() as u64,
            transactions: self.transactions.stats(),
            bucket: state.bucket.as_ref().map(|bucket| BucketSnapshot {
                status: bucket.status(),
                untiered_bytes: self.tiers.untiered_bytes(),
                memory_bytes: bucket.used_bytes(),
                unreadable_partitions: self.tiers.unreadable_partition_count(),
                last_backup: self.backups.newest(),
            }),
            last_stable_age_ms: u64::try_from(age_ms).unwrap_or(0),
            tables: tables::of_shard(state),
            state_memory: StateKind::ALL.map(|kind| state.memory.node_state.usage(kind)),
        })
    }

    pub(super) async fn requests_report(
        self: Rc<Self>,
        _: GetRequestsReport,
        _: Caller,
    ) -> CallResult<Encoded<RequestsReport>> {
        let state = &self.state;
        Ok(Encoded::new(request_totals(&state.metrics.snapshot(), status::uptime_ms(state))))
    }
}

fn request_totals(metrics: &MetricsSnapshot, uptime_ms: u64) -> RequestsReport {
    let mut produce = HistogramCounts::default();
    for (kind, _, times) in &metrics.apis {
        // Kafka's protocol calls the API `Produce`, and the native one `produce`.
        if kind.name().eq_ignore_ascii_case("produce") {
            produce.merge(times);
        }
    }

    RequestsReport {
        uptime_ms,
        received_bytes: metrics.protocols.iter().map(|protocol| protocol.received_bytes).sum(),
        sent_bytes: metrics.protocols.iter().map(|protocol| protocol.sent_bytes).sum(),
        requests: metrics.apis.iter().map(|(_, count, _)| count).sum(),
        connections: metrics.protocols.iter().map(|protocol| protocol.open).sum(),
        produce_buckets: produce.cumulative().collect(),
        produce_count: produce.count(),
    }
}
