//! The state of the moves service on one shard.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_broker_core::traffic::TrafficReport;
use ouzel_protocol::PartitionId;
use ouzel_protocol::peer::{Extent, MoveEstimate, MoveProgress};

use crate::shard::state::ShardState;

/// The service that moves partitions between nodes.
pub(crate) struct Moves {
    pub(super) state: Rc<ShardState>,
    /// The partitions that are being copied to this shard.
    pub(super) arrivals: RefCell<BTreeMap<PartitionId, MoveProgress>>,
    /// The overall progress of all moves. Only shard 0 of the metadata leader updates it.
    pub(super) estimate: RefCell<MoveEstimate>,
    /// The traffic of the whole node, once it has been measured for a full window. Only shard 0 has it.
    pub(super) traffic_report: RefCell<Option<TrafficReport>>,
}

impl Moves {
    pub(super) fn new(state: &Rc<ShardState>) -> Self {
        Self {
            state: Rc::clone(state),
            arrivals: RefCell::default(),
            estimate: RefCell::default(),
            traffic_report: RefCell::default(),
        }
    }

    /// Returns the committed offsets that this shard stores for a partition.
    pub(super) fn extent(&self, partition: PartitionId) -> Option<Extent> {
        let offsets = self.state.store.offsets(partition).ok()?;
        Some(Extent { partition, from: offsets.log_start, end: offsets.high_watermark })
    }
}
