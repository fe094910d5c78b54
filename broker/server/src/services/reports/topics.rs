//! The size and traffic of a shard's partitions, summed by topic: as totals for this node's `/metrics`, and as recent
//! rates for the whole cluster.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_protocol::TopicId;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::Caller;

use super::reporter::Reporter;
use super::steps::Steps;
use crate::partitions::log::PartitionLog;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::GetTopicsReport;
use crate::peers::encoded::{Encoded, join_report};
use crate::peers::reports::{TopicPart, TopicsReport};
use crate::shard::state::ShardState;

/// Asks a shard for the totals of each topic in `kept`, and for one sum over all other topics.
pub(crate) struct GetTopicsSnapshot {
    pub(crate) kept: Arc<KeptTopics>,
}

impl ShardCall for GetTopicsSnapshot {
    type Output = TopicsSnapshot;
    const QUEUE: Queue = Queue::Requests;
}

/// The topics that have metrics of their own, with their names.
pub type KeptTopics = BTreeMap<TopicId, String>;

/// Sums over a shard's partitions of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct TopicTotals {
    pub led_partitions: u64,
    pub led_records: u64,
    pub led_bytes: u64,
    pub led_remote_bytes: u64,
    pub bytes_in: u64,
    pub records_in: u64,
    pub bytes_out: u64,
    pub stored_bytes: u64,
    pub segments: u64,
    pub uncompacted_bytes: u64,
}

impl TopicTotals {
    /// Adds the sums of another shard or topic.
    pub fn add(&mut self, other: &Self) {
        self.led_partitions += other.led_partitions;
        self.led_records += other.led_records;
        self.led_bytes += other.led_bytes;
        self.led_remote_bytes += other.led_remote_bytes;
        self.bytes_in += other.bytes_in;
        self.records_in += other.records_in;
        self.bytes_out += other.bytes_out;
        self.stored_bytes += other.stored_bytes;
        self.segments += other.segments;
        self.uncompacted_bytes += other.uncompacted_bytes;
    }
}

/// The sums of one shard for all topics.
#[derive(Clone, Debug, Default)]
pub struct TopicsSnapshot {
    /// The sums of each topic that has metrics of its own.
    pub kept: BTreeMap<TopicId, TopicTotals>,
    /// The sum of all topics that have no metrics of their own.
    pub others: TopicTotals,
}

impl Reporter {
    pub(super) async fn topics_snapshot(self: Rc<Self>, call: GetTopicsSnapshot, _: Caller) -> TopicsSnapshot {
        let state = &*self.state;
        let steps = Steps::new(state);
        let mut snapshot = TopicsSnapshot::default();
        for topic in state.topics.image().topics() {
            let totals = topic_totals(state, topic, &steps).await;
            if call.kept.contains_key(&topic.topic_id) {
                snapshot.kept.insert(topic.topic_id, totals);
            } else {
                snapshot.others.add(&totals);
            }
        }

        // These are counters, so they must not fall when one of the other topics is deleted.
        let others = &mut snapshot.others;
        [others.bytes_in, others.records_in, others.bytes_out] =
            state.metrics.others([others.bytes_in, others.records_in, others.bytes_out]);
        snapshot
    }

    pub(super) async fn topics_report(
        self: Rc<Self>,
        _: GetTopicsReport,
        _: Caller,
    ) -> CallResult<Encoded<TopicsReport>> {
        let row_count = self.state.topics.image().partition_count();
        let build = build_report(Rc::clone(&self.state));
        Ok(self.caches.topics.get(&self.state.shard, row_count, build).await?)
    }
}

async fn build_report(state: Rc<ShardState>) -> Encoded<TopicsReport> {
    let steps = Steps::new(&state);
    let now = state.shard.now();
    let mut rows = Vec::new();
    let mut count = 0_usize;
    for topic in state.topics.image().topics() {
        let totals = topic_totals(&state, topic, &steps).await;
        let traffic = state.metrics.traffic(topic.topic_id);
        let part = TopicPart {
            topic_id: topic.topic_id,
            partitions: totals.led_partitions,
            records: totals.led_records,
            bytes: totals.led_bytes,
            recent_bytes_in: traffic.bytes_in.recent(now),
            recent_records_in: traffic.records_in.recent(now),
            recent_bytes_out: traffic.bytes_out.recent(now),
        };
        if part.partitions + part.recent_bytes_in + part.recent_bytes_out > 0 {
            part.write(&mut rows);
            count += 1;
        }
    }
    join_report(&count, &[rows])
}

async fn topic_totals(state: &ShardState, topic: &Topic, steps: &Steps<'_>) -> TopicTotals {
    let traffic = state.metrics.traffic(topic.topic_id);
    let mut totals = TopicTotals {
        bytes_in: traffic.bytes_in.total,
        records_in: traffic.records_in.total,
        bytes_out: traffic.bytes_out.total,
        ..TopicTotals::default()
    };

    for (index, partition) in topic.indexed() {
        steps.step().await;
        if !state.topics.stores(partition) {
            continue;
        }

        // The partition may have been dropped since the caller took the image.
        let Ok(offsets) = PartitionLog::new(state, partition.partition_id).offsets() else { continue };
        let segments = state.store.segments(partition.partition_id).unwrap_or_default();
        let bytes = state.store.stored_bytes(partition.partition_id).unwrap_or(0);
        totals.stored_bytes += bytes;
        totals.segments += segments.count;
        totals.uncompacted_bytes += segments.uncompacted_bytes;

        let led = state.topics.resolve(partition);
        if (led.leader, led.shard) == (Some(state.node), state.index) {
            let skipped = topic.gap_offsets(index, offsets.log_start..offsets.high_watermark);
            totals.led_partitions += 1;
            totals.led_records += offsets.high_watermark.0.saturating_sub(offsets.log_start.0) - skipped;
            totals.led_bytes += bytes;
            totals.led_remote_bytes += state.topics.tier(partition.partition_id).map_or(0, |tier| tier.bytes);
        }
    }
    totals
}
