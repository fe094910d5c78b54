//! Seeds of share groups: the calls between leaders and coordinators.

use ouzel_protocol::peer::*;
use ouzel_protocol::share::{DeadCause, ShareKey, ShareSequence, ShareState, ShareTicket, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset, OffsetSpec, PartitionId, PartitionIndex, TopicId};

const TICKET: ShareTicket = ShareTicket(7);
const EPOCH: LeaderEpoch = LeaderEpoch(4);

pub(super) fn calls() -> [OwnerCall; 4] {
    let key = || ShareKey { group: "mail".to_owned(), topic_id: TopicId(2), partition: PartitionIndex(3) };
    let store = StoreShareRequest { key: key(), ticket: TICKET, sequence: ShareSequence(1), state: state() };
    let requests = [
        OwnerRequest::LoadShare(LoadShareRequest { key: key(), leader_epoch: EPOCH }),
        OwnerRequest::StoreShare(store),
        OwnerRequest::FindOffset(OffsetSpec::Latest),
        OwnerRequest::AppendDeadLetters(DeadLetterBatch(super::store::stored(20))),
    ];
    requests.map(|request| OwnerCall { to: PartitionId(1), request })
}

pub(super) fn responses() -> [OwnerResponse; 4] {
    [
        OwnerResponse::ShareLoaded(Some(LoadedShare { ticket: TICKET, state: state(), is_tight: true })),
        OwnerResponse::OffsetFound(FoundOffset { offset: Offset(9), leader_epoch: EPOCH }),
        OwnerResponse::Done,
        OwnerResponse::ShareStored(true),
    ]
}

fn state() -> ShareState {
    let archiving = Some(DeadCause::Rejected);
    let run = UnfinishedRun { first_offset: Offset(5), record_count: 2, delivery_count: 3, due_ms: 6, archiving };
    ShareState { unfinished: vec![run], ..ShareState::starting_at(Offset(9), EPOCH) }
}
