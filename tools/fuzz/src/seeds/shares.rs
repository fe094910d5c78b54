//! Seeds of share groups: the calls between leaders and coordinators.

use ouzel_protocol::peer::*;
use ouzel_protocol::share::{DeadCause, ShareKey, ShareSequence, ShareState, ShareTicket, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::targets::calls::{ShareCalls, ShareResponses};

const TICKET: ShareTicket = ShareTicket(7);
const EPOCH: LeaderEpoch = LeaderEpoch(4);

pub(super) fn calls() -> ShareCalls {
    let key = ShareKey { group: "mail".to_owned(), topic_id: TopicId(2), partition: PartitionIndex(3) };
    let load = LoadShareRequest { key: key.clone(), leader_epoch: EPOCH };
    let store = StoreShareRequest { key, ticket: TICKET, sequence: ShareSequence(1), state: state() };
    ((load, store), (OffsetSpec::Latest, DeadLetterBatch(super::store::stored(20))))
}

pub(super) fn responses() -> ShareResponses {
    let loaded = LoadedShare { ticket: TICKET, state: state(), is_tight: true };
    (Some(loaded), FoundOffset { offset: Offset(9), leader_epoch: EPOCH })
}

fn state() -> ShareState {
    let archiving = Some(DeadCause::Rejected);
    let run = UnfinishedRun { first_offset: Offset(5), record_count: 2, delivery_count: 3, due_ms: 6, archiving };
    ShareState { unfinished: vec![run], ..ShareState::starting_at(Offset(9), EPOCH) }
}
