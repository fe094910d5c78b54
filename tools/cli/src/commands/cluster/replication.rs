//! The health, nodes and replica sets of a cluster as one admin port reports them, and their tables. Pure.

use serde::Deserialize;

use crate::output::{listed, table};
use crate::printable::printable;
use crate::units::human_bytes;

/// The id of the replica set that has the metadata.
const METADATA: u32 = 0;

/// The cluster as one node sees it. A single node has no replica sets.
#[derive(Debug, Deserialize)]
pub(crate) struct Replication {
    pub(super) health: Health,
    pub(super) nodes: Vec<Node>,
    replica_sets: Vec<ReplicaSet>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Health {
    pub(super) is_well: bool,
    pub(super) verdict: String,
    problems: Vec<Finding>,
    warnings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    what: String,
    advice: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Node {
    id: u32,
    state: Option<String>,
    disk_free_bytes: Option<u64>,
    disk_total_bytes: Option<u64>,
    rack: Option<String>,
    kafka: Option<String>,
    admin: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ReplicaSet {
    id: u32,
    leader: Option<u32>,
    term: u64,
    replicas: Vec<u32>,
    in_sync: Vec<u32>,
    lag_entries: u64,
    partitions: u64,
}

impl Replication {
    pub(crate) fn parse(body: &[u8]) -> serde_json::Result<Self> {
        let mut parsed: Self = serde_json::from_slice(body)?;
        parsed.nodes.sort_by_key(|node| node.id);
        Ok(parsed)
    }

    /// Returns the verdict, its reasons, and the tables of nodes and replica sets.
    pub(super) fn text(&self) -> String {
        let Health { verdict, problems, warnings, .. } = &self.health;
        let problems = problems.iter().map(|problem| ("problem", problem));
        let findings = problems.chain(warnings.iter().map(|warning| ("warning", warning)));
        let lines: String = findings
            .map(|(kind, Finding { what, advice })| format!("\n{kind}: {}\n  {}", printable(what), printable(advice)))
            .collect();
        let sets = if self.replica_sets.is_empty() { String::new() } else { format!("\n\n{}", self.sets_table()) };
        format!("{}{lines}\n\n{}{sets}", printable(verdict), self.nodes_table())
    }

    fn nodes_table(&self) -> String {
        let rows = self.nodes.iter().map(|node| {
            let disk = node.disk_free_bytes.zip(node.disk_total_bytes);
            let disk = disk.map(|(free, total)| format!("{} of {}", human_bytes(free), human_bytes(total)));
            let cells = [&node.state, &disk, &node.rack, &node.kafka, &node.admin];
            let cells = cells.map(|cell| cell.clone().unwrap_or_else(|| "-".to_owned()));
            [node.id.to_string()].into_iter().chain(cells).collect()
        });
        table(&["node", "state", "free disk", "rack", "kafka", "admin"], &[0, 2], rows)
    }

    fn sets_table(&self) -> String {
        let rows = self.replica_sets.iter().map(|set| {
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

    /// Returns the verdict unless all is well.
    pub(crate) fn warning(&self) -> Option<String> {
        (!self.health.is_well).then(|| self.health.verdict.clone())
    }

    pub(super) fn metadata_leader(&self) -> Option<u32> {
        self.replica_sets.iter().find(|set| set.id == METADATA)?.leader
    }

    /// Returns the state of a node in one word.
    pub(super) fn state_of(&self, id: u32) -> Option<&str> {
        self.nodes.iter().find(|node| node.id == id)?.state.as_deref()
    }
}
