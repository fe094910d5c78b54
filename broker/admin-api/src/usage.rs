//! How full the size-limited tables are, and who uses the most of them.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::UsageUnit;

/// The usage of the cluster-wide tables, and of the tables on each node that reported.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Usage {
    pub tables: Vec<TableUsage>,
    pub missing_nodes: BTreeSet<u32>,
}

/// The usage of one table. `node` is null for a cluster-wide table.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct TableUsage {
    pub table: String,
    pub node: Option<u32>,
    pub unit: UsageUnit,
    pub used: u64,
    pub limit: u64,
    pub holders: Vec<Holding>,
}

/// The share of a table that is charged to one user or client address.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Holding {
    pub holder: String,
    pub held: u64,
}

/// The topics and who they are charged to, in descending order of partition count.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct HeldTopics {
    pub topics: Vec<HeldTopic>,
    pub left_out: usize,
}

/// A topic, and the user or client address that it is charged to.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct HeldTopic {
    pub topic: String,
    pub holder: String,
    pub partitions: usize,
}
