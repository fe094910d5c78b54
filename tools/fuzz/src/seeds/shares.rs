//! Seeds of share groups: the calls between leaders and coordinators.

use ouzel_protocol::peer::*;
use ouzel_protocol::share::{
    DeadCause, DeliveryHistory, OffsetRange, ShareKey, ShareSequence, ShareState, ShareTicket, UnfinishedRun,
};
use ouzel_protocol::{LeaderEpoch, Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::targets::calls::{ShareCalls, ShareResponses};

const TICKET: ShareTicket = ShareTicket(7);
const EPOCH: LeaderEpoch = LeaderEpoch(4);

pub(super) fn calls() -> ShareCalls {
    let key = ShareKey { group: "mail".to_owned(), topic_id: TopicId(2), partition: PartitionIndex(3) };
    let load = LoadShareRequest { key: key.clone(), leader_epoch: EPOCH, awaits_close: true };
    let store = StoreShareRequest {
        key,
        ticket: TICKET,
        sequence: ShareSequence(1),
        base: ShareSequence(0),
        replaced: vec![OffsetRange { start: Offset(0), end: Offset(9) }],
        state: state(),
        is_closed: false,
    };
    ((load, store), (OffsetSpec::Latest, BatchBytes(super::store::stored(20))))
}

pub(super) fn responses() -> ShareResponses {
    let loaded = LoadedShare { ticket: TICKET, state: state(), is_tight: true };
    (Some(loaded), FoundOffset { offset: Offset(9), leader_epoch: EPOCH })
}

fn state() -> ShareState {
    let archiving = Some(DeadCause::Rejected);
    let history = DeliveryHistory { failure_count: 3, return_count: 1, was_abandoned: true };
    let run = UnfinishedRun { first_offset: Offset(5), record_count: 2, history, due_ms: 6, archiving };
    ShareState { unfinished: vec![run], ..ShareState::starting_at(Offset(9), EPOCH) }
}
