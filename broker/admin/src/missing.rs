//! Describes which parts of the cluster are missing from a response.

use std::collections::BTreeSet;

use ouzel_admin_api::Missing;
use ouzel_broker::admin::{LogQuery, PartitionLog, View};
use ouzel_protocol::NodeId;
use ouzel_protocol::units::counted;

/// Describes the nodes that have not reported, and the partitions and group coordinators that are therefore unknown.
pub(super) fn describe(nodes: &BTreeSet<NodeId>, partitions: u64, coordinators: Vec<u32>) -> Missing {
    let mut facts = Vec::new();
    if !coordinators.is_empty() {
        facts.push(format!(
            "the groups in {} of __consumer_offsets are not shown",
            counted(coordinators.len(), "partition")
        ));
    }
    if partitions > 0 {
        facts.push(format!("statistics for {} are unavailable", counted(partitions as usize, "partition")));
    }
    if !nodes.is_empty() {
        let names: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
        facts.push(format!("nodes that are down or slow: {}", names.join(", ")));
    }

    let message = format!("{}; see `ouzel cluster status`", facts.join("; "));
    Missing { nodes: nodes.iter().map(|node| node.0).collect(), partitions, coordinators, message }
}

/// Describes the rows without a log, if there are any. Names their leaders, and their replicas that are down.
pub(super) fn of_logs(view: &View, rows: &[LogQuery], logs: &[Option<PartitionLog>]) -> Option<Missing> {
    let unknown = rows.iter().zip(logs).filter(|(_, log)| log.is_none());
    let mut nodes = BTreeSet::new();
    let mut count = 0;
    for partition in unknown.filter_map(|(row, _)| view.image.partition(row.topic_id, row.partition)) {
        count += 1;
        nodes.extend(view.resolve(partition).leader);
        nodes.extend(view.image.replicas(partition).iter().filter(|node| !view.leaders.is_live(**node)));
    }
    (count > 0).then(|| describe(&nodes, count, Vec::new()))
}
