//! The *awaited* state: the producers that the source of a copy had at an offset that this log has not reached yet
//! (rule G30). They replace the own producers at that offset, whether a copy, an entry or replay brings the last batch.
//!
//! The aborted index stays. It describes the batches of this replica, and the source may have removed some of them.

use ouzel_protocol::Offset;

use super::{PreviousState, ProducerState, Undo};
use crate::config::OWN_PRODUCER_COUNT;
use crate::format::producers::ProducerSnapshot;

impl ProducerState {
    /// Returns the state that a log with this end still awaits.
    pub(crate) fn awaited(&self, end_offset: Offset) -> Option<&ProducerSnapshot> {
        self.awaited.as_deref().filter(|awaited| awaited.end_offset > end_offset)
    }

    /// Returns the number of awaited producers that will take memory from the pool of the shard.
    pub(crate) fn awaited_count(&self) -> usize {
        self.awaited.as_ref().map_or(0, |awaited| awaited.producers.len().saturating_sub(OWN_PRODUCER_COUNT))
    }

    /// Replaces the awaited state. Its offset must be beyond the end of the log.
    pub(crate) fn set_awaited(&mut self, awaited: Option<ProducerSnapshot>) {
        self.awaited = awaited.map(Box::new);
    }

    /// Takes the awaited producers over if a batch ends at their offset. Returns whether it does.
    pub(crate) fn reach(&mut self, end_offset: Offset) -> bool {
        let Some(awaited) = self.awaited.as_deref().filter(|awaited| awaited.end_offset == end_offset) else {
            return false;
        };

        // A checkpoint may still need the state before this batch.
        let undo = |id, before| Undo { end_offset, id, before };
        self.undo.extend(self.producers.drain().map(|(id, own)| undo(id, PreviousState::Was(Box::new(own)))));
        self.undo.extend(awaited.producers.iter().map(|(id, _)| undo(*id, PreviousState::Unknown)));

        self.producers.extend(awaited.producers.iter().copied());
        if awaited.transactions.is_some() {
            self.transactions.get_or_insert_default();
        }
        self.reorder();
        true
    }
}
