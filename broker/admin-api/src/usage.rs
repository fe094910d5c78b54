//! The use of the shared tables, and their largest holders.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::UsageUnit;

/// The tables of the cluster and of each node that has reported.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Usage {
    pub tables: Vec<TableUsage>,
    pub missing_nodes: BTreeSet<u32>,
}

/// The use of a table, in `bytes` or `entries`. A table of the cluster has no node.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct TableUsage {
    pub table: String,
    pub node: Option<u32>,
    pub unit: UsageUnit,
    pub used: u64,
    pub limit: u64,
    pub holders: Vec<Holding>,
}

/// One holder's part of a table.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Holding {
    pub holder: String,
    pub held: u64,
}

/// The topics with their holders, the one with the most partitions first.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct HeldTopics {
    pub topics: Vec<HeldTopic>,
    pub left_out: usize,
}

/// A topic with its holder.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct HeldTopic {
    pub topic: String,
    pub holder: String,
    pub partitions: usize,
}
