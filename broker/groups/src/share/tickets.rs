//! The loads and stores of a share partition's leader (rules S2 and S3). Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::{
    OffsetRange, ShareKey, ShareSequence, ShareState, ShareTicket, StoredShare, UNFINISHED_COUNT_MAX,
};

use super::ShareGroup;
use super::progress::StoredProgress;
use super::record::ShareRecord;
use super::table::ShareTable;
use crate::effects::Effects;
use crate::limits::TIGHT_UNFINISHED_COUNT_MAX;
use crate::partition_set::TopicPartition;
use crate::room::{MemoryHeadroom, MemoryRequester};

/// The reason why a coordinator refuses the call of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TicketError {
    #[error("the request was superseded by a later load, store, reset or deletion")]
    Fenced,
    #[error("the previous leader may still store its locks")]
    StillOpen,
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
        let Some(progress) = self.table.progress(at) else { return Ok(None) };
        if request.leader_epoch < progress.main.loader_epoch {
            return Err(TicketError::Fenced);
        }
        if request.awaits_close && progress.main.is_open {
            return Err(TicketError::StillOpen);
        }

        // A counter would repeat its tickets after a deletion or a rescue. The ticket 0 is that of a new state.
        let ticket = ShareTicket(drawn.max(1));
        let stored = StoredShare {
            ticket,
            sequence: ShareSequence(0),
            loader_epoch: request.leader_epoch,
            is_open: true,
            ..StoredShare::clone(&progress.main)
        };
        self.commit(ShareRecord::Partition(at, Some(Arc::new(stored))), effects);
        Ok(Some(LoadedShare { ticket, state: progress.to_state(), is_tight: is_tight(room) }))
    }

    /// Applies changes to a partition, and returns whether memory is tight. A call with the current sequence only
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
        // After a rescue, our own log may be missing stores that we have confirmed.
        let is_ahead = request.base > present.sequence && request.ticket == present.ticket;
        if is_deposed || is_late || is_ahead {
            return Err(TicketError::Fenced);
        }
        if request.sequence == present.sequence {
            return Ok(is_tight(room));
        }

        let StoreShareRequest { sequence, replaced, state, is_closed, .. } = request;
        let records = self.plan_store(room, at, replaced, state, *sequence, !is_closed)?;
        self.end_copying_on_progress(at, request, effects);
        for record in records {
            self.commit(record, effects);
        }
        Ok(is_tight(room))
    }

    /// Returns the records of a store: new pages first, then the main record, and last the pages that it has freed.
    pub(super) fn plan_store(
        &self,
        room: &MemoryHeadroom,
        at: TopicPartition,
        replaced: &[OffsetRange],
        state: &ShareState,
        sequence: ShareSequence,
        is_open: bool,
    ) -> Result<Vec<ShareRecord>, TicketError> {
        let bounds = replaced.iter().flat_map(|range| [range.start, range.end]);
        if !state.is_valid() || !bounds.chain([Offset::MAX]).is_sorted() {
            return Err(TicketError::Unsound);
        }

        let StoredProgress { main, pages, .. } = self.table.progress(at).expect("the caller has checked the ticket");
        let pages = pages.unwrap_or_default();
        let rewrite = pages.rewrite(&main.state.unfinished, replaced, &state.unfinished);
        let totals = pages.totals_after(&rewrite).with(&rewrite.tail);
        if totals.record_count > u64::from(UNFINISHED_COUNT_MAX) || pages.end_after(&rewrite) > state.next_offset {
            return Err(TicketError::Unsound);
        }

        let first_pages = pages.first_after(&rewrite, TIGHT_UNFINISHED_COUNT_MAX as usize + 1);
        let first_runs = first_pages.into_iter().flat_map(|page| page.iter()).chain(&rewrite.tail);
        let growth = ShareTable::bytes_of(first_runs, totals.run_count).saturating_sub(self.table.bytes_at(at));
        room.grow_group(MemoryRequester::Resident, growth).map_err(|_| TicketError::MemoryFull)?;

        let (index, numbers) = pages.index_after(&main.pages, &rewrite);
        let state = ShareState { unfinished: rewrite.tail, ..*state };
        let stored = StoredShare { sequence, is_open, state, pages: index, ..*main };
        let added =
            numbers.into_iter().zip(rewrite.added).map(|(number, page)| ShareRecord::Page(at, number, Some(page)));
        let removed = rewrite.removed.into_iter().map(|number| ShareRecord::Page(at, number, None));
        Ok(added.chain([ShareRecord::Partition(at, Some(Arc::new(stored)))]).chain(removed).collect())
    }
}

/// Returns whether the next store could be refused, unless its leader keeps to the tight limit (rule S13).
fn is_tight(room: &MemoryHeadroom) -> bool {
    !room.admits_growth(ShareTable::GROWTH_BYTES_MAX)
}

pub(crate) fn partition_of(key: &ShareKey) -> TopicPartition {
    TopicPartition { topic_id: key.topic_id, partition: key.partition }
}
