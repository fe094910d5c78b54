//! Tells a reader of many batches which of them are aborted. Lives on the owner shard.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use ouzel_protocol::{BatchHeader, Offset, PartitionId, ProducerId};

use crate::core::Core;
use crate::error::StorageError;
use crate::read::aborted::aborted;

/// Offsets whose aborted transactions are in memory at once.
const WINDOW_OFFSET_COUNT: u64 = 64 * 1024;

/// The aborted transactions near the position of a reader.
pub(crate) struct Outcomes {
    id: PartitionId,
    offsets: Range<Offset>,
    /// The first offset of each aborted transaction, by its producer and the offset of its marker.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
}

impl Outcomes {
    pub(crate) fn new(id: PartitionId) -> Self {
        Self { id, offsets: Range::default(), aborted: BTreeMap::new() }
    }

    /// Returns whether a batch below the last stable offset is aborted. No batch below the log start is.
    pub(crate) async fn is_aborted(&mut self, core: &Rc<Core>, header: &BatchHeader) -> Result<bool, StorageError> {
        let Some(producer) = header.transaction() else { return Ok(false) };
        let offset = header.last_offset();
        if !self.offsets.contains(&offset) {
            let handle = core.partitions.find(self.id)?;
            let offsets = offset..(offset + WINDOW_OFFSET_COUNT).min(handle.borrow().last_stable());
            if offsets.is_empty() || offset < handle.borrow().log_start {
                return Ok(false);
            }
            let found = aborted(core, self.id, offsets.clone()).await?;
            self.aborted = found.iter().map(|one| ((one.producer, one.marker_offset), one.first_offset)).collect();
            self.offsets = offsets;
        }
        let next_abort = self.aborted.range((producer.id, offset)..=(producer.id, Offset::MAX)).next();
        Ok(next_abort.is_some_and(|(_, first_offset)| *first_offset <= offset))
    }
}
