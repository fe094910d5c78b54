//! The parts of the cluster that are missing from a response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The part of the cluster that the responding node could not reach. Null in a complete response.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Missing {
    /// The nodes that are down or did not respond in time.
    pub nodes: Vec<u32>,
    /// The number of partitions with unknown values. A list of groups counts a partition once for each group.
    pub partitions: u64,
    /// The internal topic's partitions whose groups or transactions are missing from the response.
    pub coordinators: Vec<u32>,
    pub message: String,
}
