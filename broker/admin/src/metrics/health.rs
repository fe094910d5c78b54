//! Metrics for the cluster's health, the progress of its moves, and the free space on this node's disk.

use ouzel_broker::admin::Reports;
use ouzel_protocol::NodeId;
use ouzel_protocol::native::{Health, TopicHealth};

use super::table;
use super::text::Text;

/// Writes the metrics of `node`. If the health check has failed, the cluster is reported as unhealthy.
pub(super) fn write(text: &mut Text, node: NodeId, reports: Option<&Reports>) {
    let health = reports.map(Reports::judge);
    text.family(&table::HEALTHY).sample(&[], u8::from(health.as_ref().is_some_and(Health::is_healthy)));
    let Some(health) = health else { return };
    text.family(&table::UNDER_REPLICATED).sample(&[], health.total(|topic| topic.under_replicated));
    text.family(&table::LEADERLESS).sample(&[], health.total(|topic| topic.leaderless));
    text.family(&table::CLUSTER_DAMAGED).sample(&[], health.total(|topic| topic.damaged));
    text.family(&table::ONE_REPLICA).sample(&[], health.total(TopicHealth::with_one_replica));
    if let Some(estimate) = reports.and_then(|reports| reports.estimate.as_ref()) {
        text.family(&table::MOVES_BLOCKED).sample(&[], u64::from(estimate.blocked_count));
        text.family(&table::MOVES_LACKING).sample(&[], estimate.total_bytes.saturating_sub(estimate.copied_bytes));
        estimate.seconds_left.into_iter().for_each(|seconds| text.family(&table::MOVES_LEFT).sample(&[], seconds));
    }
    if let Some(disk) = health.nodes.iter().find(|own| own.node == node).and_then(|own| own.disk) {
        text.family(&table::DISK_FREE).sample(&[], disk.free_bytes);
        text.family(&table::DISK_TOTAL).sample(&[], disk.total_bytes);
    }
}
