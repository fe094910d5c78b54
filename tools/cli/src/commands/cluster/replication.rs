//! The health, nodes and replica sets of a cluster as one admin port reports them, and their tables. Pure.

use ouzel_admin_api::{ClusterHealth, ClusterStatus, Finding, NodeState};

use crate::output::{listed, table};
use crate::printable::printable;
use crate::units::human_bytes;

/// The id of the replica set that has the metadata.
const METADATA: u32 = 0;

/// Returns the health summary, the problems and warnings, and the tables of nodes and replica sets.
pub(super) fn text(cluster: &ClusterStatus) -> String {
    let ClusterHealth { summary, problems, warnings, .. } = &cluster.health;
    let problems = problems.iter().map(|problem| ("problem", problem));
    let findings = problems.chain(warnings.iter().map(|warning| ("warning", warning)));
    let lines: String = findings
        .map(|(kind, Finding { what, advice })| format!("\n{kind}: {}\n  {}", printable(what), printable(advice)))
        .collect();
    let sets = if cluster.replica_sets.is_empty() { String::new() } else { format!("\n\n{}", sets_table(cluster)) };
    format!("{}{lines}\n\n{}{sets}", printable(summary), nodes_table(cluster))
}

fn nodes_table(cluster: &ClusterStatus) -> String {
    let mut nodes = Vec::from_iter(&cluster.nodes);
    nodes.sort_by_key(|node| node.id);

    let rows = nodes.iter().map(|node| {
        let disk = node.disk_free_bytes.zip(node.disk_total_bytes);
        let disk = disk.map(|(free, total)| format!("{} of {}", human_bytes(free), human_bytes(total)));
        let state = node.state.as_ref().map(NodeState::to_string);
        let state = state.map(|state| if node.maintenance { state + ", maintenance" } else { state });
        let cells = [&state, &disk, &node.rack, &node.kafka, &node.admin];
        let cells = cells.map(|cell| cell.clone().unwrap_or_else(|| "-".to_owned()));
        [node.id.to_string()].into_iter().chain(cells).collect()
    });
    table(&["node", "state", "free disk", "rack", "kafka", "admin"], &[0, 2], rows)
}

fn sets_table(cluster: &ClusterStatus) -> String {
    let rows = cluster.replica_sets.iter().map(|set| {
        vec![
            if set.id == METADATA { "metadata".to_owned() } else { set.id.to_string() },
            listed(set.leader.as_slice()),
            set.term.to_string(),
            listed(&set.replicas),
            listed(&set.in_sync),
            set.lag_entries.to_string(),
            set.partitions.to_string(),
        ]
    });
    table(&["replica set", "leader", "term", "replicas", "in sync", "lag", "partitions"], &[0, 1, 2, 5, 6], rows)
}

pub(super) fn metadata_leader(cluster: &ClusterStatus) -> Option<u32> {
    cluster.replica_sets.iter().find(|set| set.id == METADATA)?.leader
}

/// Returns the state of a node in one word.
pub(super) fn state_of(cluster: &ClusterStatus, id: u32) -> Option<&str> {
    cluster.nodes.iter().find(|node| node.id == id)?.state.as_ref().map(NodeState::as_str)
}
