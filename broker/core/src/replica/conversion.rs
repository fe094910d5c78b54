//! Converts between our types and those of raft-rs. We have our own encoding, so no protobuf from a socket or a file is
//! ever parsed.

use ouzel_protocol::peer::{LogEntry, Members, Payload, RaftKind, RaftMessage, Snapshot};
use ouzel_protocol::{ReplicaId, SetId};
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{self, ConfState, Entry, EntryType, Message, MessageType};

/// The raft-rs type for each kind of message. Inquiries, position requests and their responses are our own kinds, which
/// raft-rs never handles. We still put them into its outgoing queue, so that they wait for the same flushes as its own
/// messages, and there they borrow types that it would never send here. Receipts bypass it altogether.
const KINDS: [(RaftKind, MessageType); 14] = [
    (RaftKind::Append, MessageType::MsgAppend),
    (RaftKind::AppendResponse, MessageType::MsgAppendResponse),
    (RaftKind::Heartbeat, MessageType::MsgHeartbeat),
    (RaftKind::HeartbeatResponse, MessageType::MsgHeartbeatResponse),
    (RaftKind::PreVote, MessageType::MsgRequestPreVote),
    (RaftKind::PreVoteResponse, MessageType::MsgRequestPreVoteResponse),
    (RaftKind::Vote, MessageType::MsgRequestVote),
    (RaftKind::VoteResponse, MessageType::MsgRequestVoteResponse),
    (RaftKind::Snapshot, MessageType::MsgSnapshot),
    (RaftKind::TimeoutNow, MessageType::MsgTimeoutNow),
    (RaftKind::Inquiry, MessageType::MsgReadIndex),
    (RaftKind::InquiryResponse, MessageType::MsgReadIndexResp),
    (RaftKind::PositionRequest, MessageType::MsgBeat),
    (RaftKind::PositionResponse, MessageType::MsgCheckQuorum),
];

/// Returns the raft-rs type for a kind of message. Panics for a receipt, which has none.
pub(super) fn to_type(kind: RaftKind) -> MessageType {
    KINDS.iter().find(|(ours, _)| *ours == kind).expect("every kind that raft-rs sees is listed").1
}

/// Converts a message for raft-rs, dropping a snapshot's content and the fields that raft-rs doesn't know about.
pub(super) fn to_raft(message: RaftMessage) -> Message {
    let RaftMessage { term, log_term, index, commit, commit_term, reject, reject_hint, .. } = message;
    let snapshot = message.snapshot.map(|snapshot| to_snapshot(snapshot.index, snapshot.term, &snapshot.members));
    Message {
        msg_type: to_type(message.kind),
        from: message.from.0,
        to: message.to.0,
        context: if message.is_leadership_transfer { CAMPAIGN_TRANSFER.into() } else { Default::default() },
        entries: message.entries.iter().zip(index + 1..).map(|(entry, index)| to_entry(index, entry)).collect(),
        snapshot: snapshot.into(),
        term,
        log_term,
        index,
        commit,
        commit_term,
        reject,
        reject_hint,
        ..Message::default()
    }
}

/// Converts a message from raft-rs, and leaves the fields that raft-rs doesn't know about for the caller to fill in.
pub(super) fn from_raft(set: SetId, message: &Message) -> RaftMessage {
    let Message { term, log_term, index, commit, commit_term, reject, reject_hint, .. } = *message;
    // raft-rs would only send an unlisted type if a follower forwarded a proposal or a transfer request to its leader,
    // but we only make those on the leader.
    let kind = KINDS.iter().find(|(_, theirs)| *theirs == message.msg_type).expect("raft-rs sends only listed types").0;
    let snapshot = message.snapshot.as_ref().map(eraftpb::Snapshot::get_metadata).map(|metadata| Snapshot {
        index: metadata.index,
        term: metadata.term,
        members: from_members(metadata.get_conf_state()),
        content: Payload::default(),
    });

    // raft-rs has no field for `is_recovering`, so our own kinds keep it in `reject` while they are in its queue.
    let is_own_kind = matches!(
        kind,
        RaftKind::Inquiry | RaftKind::InquiryResponse | RaftKind::PositionRequest | RaftKind::PositionResponse
    );

    RaftMessage {
        set,
        kind,
        from: ReplicaId(message.from),
        to: ReplicaId(message.to),
        term,
        log_term,
        index,
        commit,
        commit_term,
        reject: reject && !is_own_kind,
        reject_hint,
        is_leadership_transfer: message.context == CAMPAIGN_TRANSFER,
        records_differ: false,
        is_recovering: reject && is_own_kind,
        is_busy: false,
        is_full: false,
        wants_receipt: false,
        has_crashed: false,
        sent_ms: 0,
        echoed_ms: 0,
        transfer_deadline_ms: 0,
        min_matched: 0,
        entries: message.entries.iter().map(from_entry).collect(),
        snapshot,
    }
}

/// Converts an entry for raft-rs, using `context` to carry the body's checksum. A membership change goes into `context`
/// itself, because raft-rs would try to parse `data` as protobuf. So `data` is only non-empty in entries that the
/// caller has proposed.
pub(super) fn to_entry(index: u64, entry: &LogEntry) -> Entry {
    let body = entry.body.bytes().clone();
    let blank = Entry { index, term: entry.term, ..Entry::default() };
    if entry.is_membership {
        return Entry { entry_type: EntryType::EntryConfChange, context: body, ..blank };
    }
    Entry { data: body, context: entry.body.checksum().to_le_bytes().to_vec().into(), ..blank }
}

/// Reverses [`to_entry`].
pub(super) fn from_entry(entry: &Entry) -> LogEntry {
    let is_membership = entry.entry_type == EntryType::EntryConfChange;
    let body = if is_membership {
        Payload::new(entry.context.clone())
    } else if let Some(checksum) = entry.context.first_chunk() {
        Payload::from_parts(entry.data.clone(), u32::from_le_bytes(*checksum))
    } else {
        // This is the no-op that raft-rs appends after an election.
        Payload::default()
    };
    LogEntry { term: entry.term, is_membership, body }
}

/// Builds a raft-rs snapshot that has only metadata, and no content.
pub(super) fn to_snapshot(index: u64, term: u64, members: &Members) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = index;
    metadata.term = term;
    metadata.set_conf_state(to_members(members));
    snapshot
}

pub(super) fn to_members(members: &Members) -> ConfState {
    let numbers = |ids: &[ReplicaId]| ids.iter().map(|id| id.0).collect();
    ConfState { voters: numbers(&members.voters), learners: numbers(&members.learners), ..ConfState::default() }
}

pub(super) fn from_members(members: &ConfState) -> Members {
    let ids = |numbers: &[u64]| numbers.iter().copied().map(ReplicaId).collect();
    Members { voters: ids(&members.voters), learners: ids(&members.learners) }
}
