//! One shard's part of a node's health report. Each service adds what it knows, and `services/reports` collects the parts.

use std::path::PathBuf;

use ouzel_broker_core::tables::TableUsage;
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::{Fault, SetStatus};

/// The most warnings of each kind from one shard. The others appear when these are gone.
pub(crate) const WARNING_COUNT_MAX: usize = 3;

/// The health of one shard.
pub(crate) struct ShardReport {
    /// The replica sets that this shard leads.
    pub(crate) led: Vec<SetStatus>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) tables: Vec<TableUsage>,
    pub(crate) warnings: Vec<Finding>,
    /// The directories that are set aside, with their sizes in bytes.
    pub(crate) set_aside: Vec<(PathBuf, u64)>,
    /// Whether an fsync of the journal has just finished, which proves that the disk works.
    pub(crate) has_synced: bool,
}
