//! The nodes and replica sets of a cluster as one admin port reports them, and their tables. Pure.

use serde::Deserialize;

use crate::output::{listed, table};

/// The id of the replica set that has the metadata.
const METADATA: u32 = 0;

/// The cluster as one node sees it. A single node has no replica sets.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Replication {
    pub(super) nodes: Vec<Node>,
    pub(super) replica_sets: Vec<ReplicaSet>,
    under_replicated_partitions: u64,
    leaderless_partitions: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    id: u32,
    live: bool,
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

    /// Returns the tables of nodes and replica sets, and the summary.
    pub(super) fn text(&self) -> String {
        let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let nodes = self.nodes.iter().map(|Node { id, rack, kafka, admin, .. }| {
            vec![id.to_string(), self.state_of(*id).to_owned(), or_dash(rack), or_dash(kafka), or_dash(admin)]
        });
        let sets = self.replica_sets.iter().map(|set| {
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
        let nodes = table(&["node", "state", "rack", "kafka", "admin"], &[0], nodes);
        let header = ["replica set", "leader", "term", "replicas", "in sync", "lag", "partitions"];
        format!("{nodes}\n\n{}\n\n{}", table(&header, &[0, 1, 2, 5, 6], sets), self.summary())
    }

    /// Returns the summary if these are the nodes of a cluster, and it is not whole.
    pub(crate) fn warning(&self) -> Option<String> {
        (!self.replica_sets.is_empty() && !self.is_whole()).then(|| self.summary())
    }

    /// Returns the health of the cluster in one line.
    pub(super) fn summary(&self) -> String {
        let up = self.nodes.iter().filter(|node| node.live).count();
        let all = self.nodes.len();
        if self.is_whole() {
            return format!("{up} of {all} nodes are up, and all replicas are in sync");
        }
        let under = self.under_replicated_partitions;
        let leaderless = self.leaderless_partitions;
        let metadata = if self.metadata_leader().is_none() { "; the metadata has no leader" } else { "" };
        format!("{up} of {all} nodes are up; partitions: {under} under-replicated, {leaderless} leaderless{metadata}")
    }

    /// Returns whether every node runs and keeps up, and everything has a leader.
    pub(super) fn is_whole(&self) -> bool {
        self.leaderless_partitions == 0
            && self.replica_sets.iter().all(|set| set.leader.is_some())
            && self.nodes.iter().all(|node| self.state_of(node.id) == "up")
    }

    pub(super) fn metadata_leader(&self) -> Option<u32> {
        self.replica_sets.iter().find(|set| set.id == METADATA)?.leader
    }

    /// Returns `up`, `behind` or `down`.
    pub(super) fn state_of(&self, id: u32) -> &'static str {
        let lacks = |set: &ReplicaSet| set.leader.is_some() && set.replicas.contains(&id) && !set.in_sync.contains(&id);
        match self.nodes.iter().any(|node| node.id == id && node.live) {
            false => "down",
            true if self.replica_sets.iter().any(lacks) => "behind",
            true => "up",
        }
    }
}
