//! Counts jobs in the stored state of a share partition. Together with the log's offsets, that gives the size of a
//! queue even while it has no workers. One count reads all runs of a partition, so a shard may have to yield after each.

use std::ops::Range;

use ouzel_groups::StoredProgress;
use ouzel_protocol::Offset;

/// The progress of a share group in one partition.
#[derive(Clone, Debug)]
pub enum ShareProgress {
    /// The state at a coordinator of this node.
    Stored(StoredProgress),
    /// The lag that the coordinator on another node has counted.
    Lag(u64),
}

impl ShareProgress {
    pub(super) fn state(&self) -> Option<&StoredProgress> {
        match self {
            Self::Stored(stored) => Some(stored),
            Self::Lag(_) => None,
        }
    }

    /// Returns the unfinished offsets that a log still has.
    pub(super) fn lag(&self, log: &Range<Offset>) -> u64 {
        match self {
            Self::Stored(stored) => stored.unfinished_count(log),
            Self::Lag(lag) => (*lag).min(log.end.0.saturating_sub(log.start.0)),
        }
    }
}
