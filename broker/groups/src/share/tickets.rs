//! The loads and stores of a share partition's leader (rules S2 and S3). Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::{ShareKey, ShareSequence, ShareTicket, StoredShare};

use super::ShareGroup;
use super::record::ShareRecord;
use super::table::ShareTable;
use crate::effects::Effects;
use crate::partition_set::TopicPartition;
use crate::room::{MemoryHeadroom, MemoryRequester};

/// The reason why a coordinator refuses the call of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TicketError {
    #[error("the request was superseded by a later load, store, reset or deletion")]
    Fenced,
    #[error("the share partition state is inconsistent")]
    Unsound,
    #[error("the node has no memory left for more share partition state")]
    MemoryFull,
}

impl ShareGroup {
    /// Fences all earlier writers of a partition, and returns its state; `None` if it has none.
    pub(crate) fn load(
        &mut self,
        room: &MemoryHeadroom,
        request: &LoadShareRequest,
        drawn: u64,
        effects: &mut Effects,
    ) -> Result<Option<LoadedShare>, TicketError> {
        let at = partition_of(&request.key);
        let Some(present) = self.table.get(at) else { return Ok(None) };
        if request.leader_epoch < present.loader_epoch {
            return Err(TicketError::Fenced);
        }

        // A counter would repeat its tickets after a deletion or a rescue. The ticket 0 is that of a new state.
        let ticket = ShareTicket(drawn.max(1));
        let state = present.state.clone();
        let loaded = LoadedShare { ticket, state: state.clone(), is_tight: is_tight(room) };
        let stored = StoredShare { ticket, sequence: ShareSequence(0), loader_epoch: request.leader_epoch, state };
        self.commit(ShareRecord::Partition(at, Some(Arc::new(stored))), effects);
        Ok(Some(loaded))
    }

    /// Stores the state of a partition, and returns whether memory is tight. A call with the present sequence only
    /// checks its ticket.
    pub(crate) fn store(
        &mut self,
        room: &MemoryHeadroom,
        request: &StoreShareRequest,
        effects: &mut Effects,
    ) -> Result<bool, TicketError> {
        let at = partition_of(&request.key);
        let present = self.table.get(at).ok_or(TicketError::Fenced)?;
        let is_deposed = request.ticket != present.ticket && !Mutation::ShareTicketIgnored.is_active();
        let is_late = request.sequence < present.sequence && !Mutation::ShareSequenceIgnored.is_active();
        if is_deposed || is_late {
            return Err(TicketError::Fenced);
        }
        if request.sequence == present.sequence {
            return Ok(is_tight(room));
        }

        if !request.state.is_sound() {
            return Err(TicketError::Unsound);
        }
        let growth = ShareTable::bytes_of(&request.state).saturating_sub(ShareTable::bytes_of(&present.state));
        room.grow_group(MemoryRequester::Resident, growth).map_err(|_| TicketError::MemoryFull)?;
        let stored = StoredShare { sequence: request.sequence, state: request.state.clone(), ..**present };
        self.commit(ShareRecord::Partition(at, Some(Arc::new(stored))), effects);
        Ok(is_tight(room))
    }
}

/// Returns whether the next store could be refused, unless its leader keeps to the tight lock limit (rule S13).
fn is_tight(room: &MemoryHeadroom) -> bool {
    !room.admits_growth(ShareTable::GROWTH_BYTES_MAX)
}

fn partition_of(key: &ShareKey) -> TopicPartition {
    TopicPartition { topic_id: key.topic_id, partition: key.partition }
}
