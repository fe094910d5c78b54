//! Partition reassignments, and the cluster operations that cause them.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::{Decommission, MoveCause, MovePhase};

/// The reassignments in progress, and each node's share of the partitions.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Moves {
    pub level: u16,
    pub count: usize,
    pub seconds_left: Option<u64>,
    pub blocker: Option<String>,
    pub moves: Vec<Move>,
    pub nodes: Vec<NodeShare>,
}

/// A reassignment with its progress.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Move {
    #[serde(flatten)]
    pub planned: PlannedMove,
    pub phase: MovePhase,
    pub copied_bytes: u64,
    pub total_bytes: u64,
    pub blocker: Option<String>,
}

/// The reassignment of one partition.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct PlannedMove {
    pub topic: String,
    pub partition: u32,
    pub from: Vec<u32>,
    pub to: Vec<u32>,
    pub cause: MoveCause,
}

/// A node's share of the replicas and leaders.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct NodeShare {
    pub id: u32,
    pub live: bool,
    pub admin: Option<String>,
    pub departure: Option<Decommission>,
    pub weight: u64,
    pub copies: usize,
    pub preferred_leaders: usize,
}

/// A request to drain or remove a node. An explicit null cancels either.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["departure"]))]
pub struct NewDecommission {
    #[serde(deserialize_with = "Option::deserialize")]
    pub departure: Option<Decommission>,
}

/// The result of starting or cancelling a node's drain or removal.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeDecommission {
    pub node: u32,
    pub departure: Option<Decommission>,
}

/// A request to rebalance the partitions across the nodes.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Balance {
    pub dry_run: bool,
}

/// The reassignments that rebalance the cluster.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct BalancePlan {
    pub dry_run: bool,
    pub count: usize,
    pub moves: Vec<ExplainedMove>,
    /// The reassignments that were already in progress.
    pub in_progress: usize,
    /// The number of partitions that cannot be moved because they were assigned manually.
    pub pinned: usize,
    /// Each node's traffic. Empty if the plan could not take traffic into account.
    #[serde(default)]
    pub traffic: Vec<PlannedTraffic>,
    /// Why the plan could not take traffic into account.
    pub traffic_blocker: Option<String>,
}

/// A planned reassignment with its reason and its cost.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ExplainedMove {
    #[serde(flatten)]
    pub planned: PlannedMove,
    #[serde(default)]
    pub reason: String,
    /// Null if the size is unknown.
    pub copy_bytes: Option<u64>,
}

/// The bytes that a node receives and sends for its partitions, before and after a plan.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct PlannedTraffic {
    pub node: u32,
    pub bytes_per_second: u64,
    pub planned_bytes_per_second: u64,
}

/// A request for an unclean election in the partitions of lost nodes.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUncleanElection {
    #[serde(default)]
    pub lost_nodes: BTreeSet<u32>,
    pub accept_loss: bool,
    /// The plan's id, from an earlier response.
    pub plan: Option<String>,
}

/// The result of an unclean election, or the plan for one.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct UncleanElection {
    pub rescued: bool,
    /// Null if there is nothing to rescue.
    pub plan: Option<String>,
    pub lost_nodes: BTreeSet<u32>,
    pub skipped: usize,
    pub awaited_nodes: Vec<u32>,
    pub count: usize,
    pub without_copy: usize,
    pub replica_sets: Vec<u32>,
    pub partitions: Vec<ElectedPartition>,
}

/// A partition, and the node that has its longest replica.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ElectedPartition {
    pub topic: String,
    pub partition: u32,
    pub from: Vec<u32>,
    pub node: u32,
    pub end_offset: Option<u64>,
}

/// The feature level before and after an upgrade.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Upgrade {
    pub level: u16,
    pub level_before: u16,
}
