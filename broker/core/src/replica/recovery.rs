//! Brings a replica back safely after it may have lost writes (rule G17).
//!
//! Raft assumes that a disk never forgets. A *recovering* replica may have forgotten a term, a vote, or entries that it
//! acknowledged, so it could vote twice, or elect a leader that is missing committed entries. But together, the other
//! voters know an upper bound for everything that it has forgotten:
//!
//! 1. The replica sends an *inquiry* to every other voter for its term and its last entry, and stays silent until all
//!    of them have responded. A majority is not enough, because the missing voter may be a candidate that is counting
//!    on the forgotten vote. It can also stop waiting once a leader has committed a new entry without it, since such a
//!    candidate can then no longer win.
//! 2. It adopts the highest term, as if it had already voted in it. From then on it follows a leader, and votes as if
//!    its log ended with the highest of the reported entries, but it doesn't campaign.
//! 3. The recovery ends when its own log reaches that entry. Until then the stored state says that it is recovering, so
//!    a restart goes back to step 1.
//!
//! A leader that gets an inquiry forgets what the replica has acknowledged. `docs/design/repair.md` explains the
//! design.

use std::collections::BTreeMap;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, LogPosition, Members, Payload, RaftKind, RaftMessage, ReplicaState};
use ouzel_protocol::{NodeId, ReplicaId};
use raft::Progress;
use raft::eraftpb::Message;

use super::{Replica, Role, conversion};

/// Ticks between two inquiries.
const INQUIRY_TICKS: usize = 4;
/// How far a sole voter jumps ahead after a loss. Its learners may have entries that it has lost, but not this many.
const SKIPPED: LogPosition = LogPosition { term: 1 << 10, index: 1 << 32 };

/// The part of its stored state that a replica may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Only the newest writes, so what remains is a state that the replica once had.
    LastWrites,
    /// Any writes, so the entries must be dropped. The effects of the applied entries are intact.
    Entries,
    /// The effects of applied entries too, which only a snapshot can bring back.
    Effects,
}

/// What a recovering replica has learned from its inquiries.
#[derive(Default)]
pub(super) struct Recovery {
    /// The last response of each node.
    responses: BTreeMap<NodeId, Response>,
    /// The sender of the last heartbeat. We ask it too, because our metadata may be too old to list it as a voter.
    leader: Option<ReplicaId>,
    /// The next entry of the leader as of its first response. It didn't exist yet, so it is newer than our loss.
    new_entry: Option<LogPosition>,
    /// Set once all other voters have responded or `new_entry` is committed, which completes step 1.
    has_upper_bound: bool,
    /// Set if a heartbeat shows that the leader still counts on entries that we may have lost. Another inquiry makes it
    /// forget them.
    is_leader_mistaken: bool,
    /// Ticks until the next round of inquiries.
    wait_ticks: usize,
    /// Set if step 1 ended without a newly committed entry, and the voters with intact logs were not a majority.
    has_found_recovering_majority: bool,
}

/// Another voter's response to an inquiry.
struct Response {
    term: u64,
    /// The highest entry that the voter has, or knows that it had.
    last: LogPosition,
    is_recovering: bool,
}

impl Recovery {
    /// Notes the commit index in a response, which only a serving leader sets. The first such response of each newer
    /// term sets `new_entry` to that leader's next entry. Returns whether the leader has committed `new_entry`, which
    /// is newer than our loss.
    fn note_commit(&mut self, response: &RaftMessage) -> bool {
        if response.commit > 0 && self.new_entry.is_none_or(|entry| entry.term < response.term) {
            self.new_entry = Some(LogPosition { term: response.term, index: response.index + 1 });
        }
        self.new_entry.is_some_and(|entry| entry.term == response.term && entry.index <= response.commit)
    }
}

/// Returns the state with which a replica starts after a loss, given the `state` and the `last_entry` that survived.
/// The state is marked as recovering, and remembers the highest entry that the replica is known to have had.
pub fn state_after_loss(loss: Loss, state: ReplicaState, last_entry: LogPosition) -> ReplicaState {
    let applied = LogPosition { term: state.applied_term, index: state.applied };
    let known = last_entry.max(applied).max(state.recovery.unwrap_or_default());
    let state = ReplicaState { recovery: Some(known), ..state };
    match loss {
        Loss::LastWrites => state,
        Loss::Entries => ReplicaState { commit: state.applied, ..state },
        Loss::Effects => ReplicaState { commit: 0, applied: 0, applied_term: 0, members: Members::default(), ..state },
    }
}

/// Returns the state with which a set's only voter starts after a loss, without any entries. Nobody can restore it, so
/// it carries on from its state machine, and jumps far enough ahead that its learners need a snapshot.
pub fn state_of_sole_voter_after_loss(id: ReplicaId, state: ReplicaState) -> ReplicaState {
    let term = state.term + SKIPPED.term;
    let applied = state.applied + SKIPPED.index;
    let members = Members { voters: vec![id], learners: Vec::new() };
    ReplicaState { term, vote: None, commit: applied, applied, applied_term: term, members, recovery: None, ..state }
}

impl Replica {
    /// Returns whether this replica may have lost writes, and has not caught up since.
    pub fn is_recovering(&self) -> bool {
        self.raw_node.store().state.recovery.is_some()
    }

    /// Returns whether the latest recovery's inquiries showed that the voters with intact logs were not a majority. If
    /// so, any entries that only the recovering voters had are lost. It stays true after that recovery has ended.
    pub fn has_found_recovering_majority(&self) -> bool {
        self.recovery.has_found_recovering_majority
    }

    /// Drops the log and starts a recovery, because the state machine is missing the effects of applied entries, which
    /// a snapshot will restore. This rebuilds the replica as a follower, so it also forgets what was set with
    /// [`Self::set_disk_full`], [`Self::set_records_differ`] and [`Self::set_followers_read`].
    ///
    /// The only planned voter has nobody to restore it, so it keeps its log and becomes damaged instead. A replica that
    /// is already damaged stays as it is.
    pub fn start_over(&mut self) {
        if self.is_damaged || self.plan.voters == [self.config.id] {
            return self.damage();
        }

        let state = state_after_loss(Loss::Effects, self.raw_node.store().state.clone(), self.last_position());
        self.writes.start_over(&state);

        // Keep only the state that doesn't describe the old log.
        let mut blank =
            Self::new(self.config, state, Vec::new(), self.plan.clone()).expect("a blank state is consistent");
        blank.writes = std::mem::take(&mut self.writes);
        blank.elections.is_retired = self.elections.is_retired;
        blank.promises.is_enabled = self.promises.is_enabled;
        blank.maintenance_count = self.maintenance_count;
        blank.crash = self.crash.take();
        *self = blank;
    }

    /// Starts a recovery, because the leader is counting on entries that this replica doesn't have (rule G7). The
    /// replica keeps its log, becomes a follower without a leader, and queues a write of the new state.
    pub(super) fn begin_recovery(&mut self) {
        self.raw_node.raft.become_follower(self.term(), raft::INVALID_ID);
        self.recovery = Recovery::default();
        self.raw_node.mut_store().state.recovery = Some(self.last_position());
        self.writes.push_vote(&self.raw_node.store().state);
    }

    /// Ends the recovery if the log has reached the upper bound. The writes of all entries must already be queued, so
    /// that the new state reaches the disk after them.
    pub(super) fn end_recovery_if_caught_up(&mut self) {
        if self.recovery.has_upper_bound && self.is_recovering() && self.last_position() >= self.upper_bound() {
            self.raw_node.mut_store().state.recovery = None;
            self.writes.push_progress(&self.raw_node.store().state);
        }
    }

    /// Sends inquiries every [`INQUIRY_TICKS`]. Called on every tick while this replica is recovering, in addition to
    /// the election timer.
    ///
    /// We stop asking while all of these hold: we know the upper bound, we have recently heard from a leader, and that
    /// leader isn't counting on entries that we may have lost.
    pub(super) fn tick_recovery(&mut self) {
        let recovery = &mut self.recovery;
        recovery.wait_ticks = recovery.wait_ticks.saturating_sub(1);

        // Without a leader we keep asking even after everyone has responded, because the voter with the highest entry
        // may since have lost it in a crash.
        //
        // We withhold our vote after hearing from a leader, and also briefly after a restart, which only delays us.
        let has_leader = !self.elections.may_vote();
        let has_nothing_to_ask = recovery.has_upper_bound && !recovery.is_leader_mistaken && has_leader;
        if recovery.wait_ticks > 0 || has_nothing_to_ask {
            return;
        }
        recovery.wait_ticks = INQUIRY_TICKS;
        // If this inquiry is lost, the leader's next heartbeat sets the flag again.
        recovery.is_leader_mistaken = false;

        // Tell the leader which entry we are waiting for, so that it appends a no-op if the set is idle. 0 means none.
        let awaited_commit = match recovery.new_entry {
            Some(entry) if !recovery.has_upper_bound => entry.index,
            _ => 0,
        };
        for target in self.inquiry_targets().collect::<Vec<_>>() {
            self.send_position(RaftKind::Inquiry, target, awaited_commit);
        }
    }

    /// Tells a recovering replica our term and our highest known entry, and if we are a serving leader, our commit
    /// index. A leader first forgets what the sender has acknowledged, and appends a no-op if the sender is waiting for
    /// an entry that doesn't exist yet.
    pub(super) fn handle_inquiry(&mut self, message: &RaftMessage) {
        let from = message.from;
        let next = self.last() + 1;

        // A leader can no longer rely on anything that the sender has acknowledged.
        if let Some(leadership) = &mut self.leadership
            && let Some(progress) = self.raw_node.raft.mut_prs().get_mut(from.0)
        {
            *progress = Progress::new(next, super::IN_FLIGHT_COUNT_MAX);
            leadership.forget(from.node());
            self.min_matched = 0;
        }

        // The sender is waiting for our next entry to be committed, and an idle set would never write one. The append
        // fails unless we are a serving leader, which is fine because the sender will ask again.
        if message.commit == next {
            let _ = self.append(&LogEntry { term: 0, is_membership: false, body: Payload::default() });
        }

        let commit = if self.role() == Role::Leading { self.committed() } else { 0 };
        self.send_position(RaftKind::InquiryResponse, from, commit);
    }

    /// Records a response to our inquiry, unless we aren't recovering or wouldn't ask its sender. Once all other
    /// planned voters have responded, or a leader has committed an entry that is newer than our loss, the upper bound
    /// is known. The replica then becomes a follower in the highest reported term, and uses up its vote in that term.
    pub(super) fn handle_inquiry_response(&mut self, message: &RaftMessage) {
        let node = message.from.node();
        if !self.is_recovering() || self.inquiry_targets().all(|target| target.node() != node) {
            return;
        }

        let last = LogPosition { term: message.log_term, index: message.index };
        self.recovery
            .responses
            .insert(node, Response { term: message.term, last, is_recovering: message.is_recovering });
        let is_new_entry_committed = self.recovery.note_commit(message);

        let responses = &self.recovery.responses;
        let have_all_responded = self.other_planned_voters().all(|voter| responses.contains_key(&voter.node()));
        if self.recovery.has_upper_bound || !(have_all_responded || is_new_entry_committed) {
            return;
        }

        let term = responses.values().map(|response| response.term).fold(self.term(), u64::max);
        let intact_count = responses.values().filter(|response| !response.is_recovering).count();
        self.recovery.has_found_recovering_majority =
            !is_new_entry_committed && intact_count <= self.plan.voters.len() / 2;
        self.recovery.has_upper_bound = true;

        // We may already have voted in this term, so we use up the vote by giving it to ourselves.
        let raft = &mut self.raw_node.raft;
        raft.become_follower(term, raft::INVALID_ID);
        if raft.vote == raft::INVALID_ID {
            raft.vote = raft.id;
        }
    }

    /// Drops a message that a recovering replica must not act on, or lowers a commit index that it cannot trust, in
    /// which case another inquiry will follow. Also remembers a heartbeat's sender as the leader to ask, even if the
    /// heartbeat is dropped. Returns the message unchanged if this replica isn't recovering.
    pub(super) fn filter_during_recovery(&mut self, message: RaftMessage) -> Option<RaftMessage> {
        if !self.is_recovering() {
            return Some(message);
        }
        if message.kind == RaftKind::Heartbeat {
            self.recovery.leader = Some(message.from);
        }

        // Stay silent until we have the upper bound, and then only vote for candidates whose log reaches it.
        let is_vote = matches!(message.kind, RaftKind::PreVote | RaftKind::Vote);
        if is_vote && Mutation::VoteInDoubt.is_active() {
            return Some(message);
        }
        let candidate_last = LogPosition { term: message.log_term, index: message.index };
        if !self.recovery.has_upper_bound || (is_vote && candidate_last < self.upper_bound()) {
            return None;
        }

        // A delayed acknowledgement from before the loss can make the leader believe that our log matches its own. So
        // we only trust a heartbeat's commit index if our log reaches it, and ends with an entry from that leader.
        let is_commit_safe = self.last_position().term == message.term && message.commit <= self.last();
        if message.kind == RaftKind::Heartbeat && message.commit > self.committed() && !is_commit_safe {
            self.recovery.is_leader_mistaken = true;
            return Some(RaftMessage { commit: self.committed(), ..message });
        }
        Some(message)
    }

    /// Returns a position at or above every entry that this replica has acknowledged, and that may still count. That
    /// only holds once `has_upper_bound` is set.
    fn upper_bound(&self) -> LogPosition {
        self.recovery.responses.values().map(|response| response.last).fold(self.highest_known(), LogPosition::max)
    }

    /// Returns the highest entry that this replica has, or knows that it had.
    fn highest_known(&self) -> LogPosition {
        self.last_position().max(self.raw_node.store().state.recovery.unwrap_or_default())
    }

    /// Returns the term and the index of the last entry in the log, whether or not it is flushed.
    pub(super) fn last_position(&self) -> LogPosition {
        LogPosition { term: self.raw_node.raft.raft_log.last_term(), index: self.last() }
    }

    /// Returns the replicas to ask: the other planned voters, and the leader if it isn't one of them.
    fn inquiry_targets(&self) -> impl Iterator<Item = ReplicaId> {
        let unplanned_leader = match self.recovery.leader {
            Some(leader) if self.other_planned_voters().all(|voter| voter.node() != leader.node()) => Some(leader),
            _ => None,
        };
        self.other_planned_voters().chain(unplanned_leader)
    }

    /// Returns the voters on other nodes according to the metadata, because our own log may have lost the members.
    fn other_planned_voters(&self) -> impl Iterator<Item = ReplicaId> {
        self.plan.voters.iter().copied().filter(|voter| voter.node() != self.config.id.node())
    }

    /// Queues a message with our term, our highest known entry, and whether we are recovering. It goes through
    /// raft-rs's outgoing queue, so that it waits for the same flushes as any other response (rule G1).
    ///
    /// `commit` is the index whose commit an inquiry is waiting for, or a serving leader's commit index in the
    /// response. Otherwise it is 0.
    pub(super) fn send_position(&mut self, kind: RaftKind, to: ReplicaId, commit: u64) {
        let LogPosition { term: log_term, index } = self.highest_known();
        let message = Message {
            msg_type: conversion::to_type(kind),
            from: self.config.id.0,
            to: to.0,
            term: self.term(),
            log_term,
            index,
            commit,
            // `conversion::from_raft` turns this into `is_recovering`.
            reject: self.is_recovering(),
            ..Message::default()
        };
        self.raw_node.raft.msgs.push(message);
    }
}
