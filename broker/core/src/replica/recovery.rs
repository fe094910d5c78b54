//! A replica that may have lost writes is *recovering* (rule G17). It may have forgotten a vote, a term, and entries
//! that it had acknowledged. The other voters together know an upper bound for all of these:
//!
//! 1. The replica asks every other voter for its term and its last entry, and is silent until all have responded. A
//!    majority is not enough, because the missing voter may be a candidate that counts on the forgotten vote. The
//!    silence also ends when a leader has committed a new entry without the replica: such a candidate cannot win then.
//! 2. It takes the highest term, as if it had voted in it. It then follows a leader, and votes as if its log ended with
//!    the highest of the entries. It does not campaign.
//! 3. The recovery ends when its own log reaches that entry. Until then that state is stored, so a restart repeats step
//!    1.
//!
//! A leader that is asked forgets the entries that the replica has acknowledged. `docs/design/repair.md` has the
//! reasons.

use std::collections::BTreeMap;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, LogPosition, Members, Payload, RaftKind, RaftMessage, ReplicaState};
use ouzel_protocol::{NodeId, ReplicaId};
use raft::Progress;
use raft::eraftpb::Message;

use super::{Replica, Role, conversion};

/// Ticks between two inquiries.
const INQUIRY_TICKS: usize = 4;
/// The terms and the entries that a sole voter skips after a loss. Its learners cannot be that far ahead.
const SKIPPED: LogPosition = LogPosition { term: 1 << 10, index: 1 << 32 };

/// The part of its stored state that a replica may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The last writes. The rest is a state that the replica once had.
    LastWrites,
    /// Any writes, but no effect of an applied entry. The entries must be dropped.
    Entries,
    /// Effects of applied entries too. The entries must be dropped, and only a snapshot brings the effects back.
    Effects,
}

/// The progress of the queries of a recovering replica.
#[derive(Default)]
pub(super) struct RecoveryQueries {
    /// The last response of each node.
    responses: BTreeMap<NodeId, Response>,
    /// The sender of the last heartbeat. Old metadata may not have it as a voter.
    leader: Option<ReplicaId>,
    /// An entry that a leader lacked at its first response, and that is therefore younger than the loss.
    new_entry: Option<LogPosition>,
    /// Set once all other voters have responded, or the new entry is committed.
    is_complete: bool,
    /// Set if a heartbeat has counted on entries that this replica may lack.
    is_overrated: bool,
    wait_ticks: usize,
    has_found_majority: bool,
}

struct Response {
    term: u64,
    last: LogPosition,
    is_recovering: bool,
}

impl RecoveryQueries {
    /// Notes the commit in a response, which only a leader sets. Returns whether the new entry is committed.
    fn note_commit(&mut self, response: &RaftMessage) -> bool {
        if response.commit > 0 && self.new_entry.is_none_or(|entry| entry.term < response.term) {
            self.new_entry = Some(LogPosition { term: response.term, index: response.index + 1 });
        }
        self.new_entry.is_some_and(|entry| entry.term == response.term && entry.index <= response.commit)
    }
}

/// Returns the state with which a replica starts after a loss. `state` and `last_entry` are the remains of its log.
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

/// Returns the state with which the only voter of a set starts after a loss, without entries. No other replica can
/// restore it, so it goes on from its state machine, and its learners get a snapshot of that.
pub fn state_of_sole_voter_after_loss(id: ReplicaId, state: ReplicaState) -> ReplicaState {
    let term = state.term + SKIPPED.term;
    let applied = state.applied + SKIPPED.index;
    let members = Members { voters: vec![id], learners: Vec::new() };
    ReplicaState { term, vote: None, commit: applied, applied, applied_term: term, members, recovery: None, ..state }
}

impl Replica {
    /// Returns whether this replica may have lost writes, and has not caught up since.
    pub fn is_recovering(&self) -> bool {
        self.node.store().state.recovery.is_some()
    }

    /// Returns whether this replica has found a majority of the voters recovering. Entries that only they had are lost.
    pub fn has_found_recovering_majority(&self) -> bool {
        self.inquiries.has_found_majority
    }

    /// Drops the log, because the state machine lacks the effects of applied entries. A snapshot then restores them.
    pub fn start_over(&mut self) {
        if self.is_damaged || self.plan.voters == [self.config.id] {
            return self.damage();
        }
        let state = state_after_loss(Loss::Effects, self.node.store().state.clone(), self.last_position());
        self.writes.start_over(&state);
        let mut blank = Self::new(self.config, state, Vec::new(), self.plan.clone()).expect("a blank state is sound");
        blank.writes = std::mem::take(&mut self.writes);
        blank.elections.is_retired = self.elections.is_retired;
        blank.promises.are_wanted = self.promises.are_wanted;
        blank.crash = self.crash.take();
        *self = blank;
    }

    /// Begins a recovery, because a leader counts on entries that this replica lacks (rule G7).
    pub(super) fn begin_recovery(&mut self) {
        self.node.raft.become_follower(self.term(), raft::INVALID_ID);
        self.inquiries = RecoveryQueries::default();
        self.node.mut_store().state.recovery = Some(self.last_position());
        self.writes.push_vote(&self.node.store().state);
    }

    /// Ends the recovery if the log has caught up. Every entry must have its write.
    pub(super) fn end_recovery_if_caught_up(&mut self) {
        if self.inquiries.is_complete && self.is_recovering() && self.last_position() >= self.promised() {
            self.node.mut_store().state.recovery = None;
            self.writes.push_progress(&self.node.store().state);
        }
    }

    /// Asks the other voters from time to time. Without a leader, it goes on after they have responded, because a
    /// crash may have taken the highest of their entries.
    pub(super) fn inquire(&mut self) {
        let RecoveryQueries { is_complete, is_overrated, wait_ticks, .. } = &mut self.inquiries;
        *wait_ticks = wait_ticks.saturating_sub(1);
        if *wait_ticks > 0 || (*is_complete && !*is_overrated && !self.elections.may_vote()) {
            return;
        }
        (*wait_ticks, *is_overrated) = (INQUIRY_TICKS, false);
        let wanted = self.inquiries.new_entry.filter(|_| !self.inquiries.is_complete).map_or(0, |entry| entry.index);
        for asked in self.asked().collect::<Vec<_>>() {
            self.send_position(RaftKind::Inquiry, asked, wanted);
        }
    }

    pub(super) fn handle_inquiry(&mut self, message: &RaftMessage) {
        let from = message.from;
        let next = self.last() + 1;
        if let Some(leadership) = &mut self.leadership
            && let Some(progress) = self.node.raft.mut_prs().get_mut(from.0)
        {
            *progress = Progress::new(next, super::IN_FLIGHT_COUNT_MAX);
            leadership.forget(from.node());
            self.everywhere = 0;
        }
        if message.commit == next {
            // Only a serving leader appends. The inquiry is repeated.
            let _ = self.append(&LogEntry { term: 0, is_membership: false, body: Payload::default() });
        }

        let commit = if self.role() == Role::Leading { self.committed() } else { 0 };
        self.send_position(RaftKind::InquiryResponse, from, commit);
    }

    pub(super) fn handle_inquiry_response(&mut self, message: &RaftMessage) {
        let node = message.from.node();
        if !self.is_recovering() || self.asked().all(|asked| asked.node() != node) {
            return;
        }
        let last = LogPosition { term: message.log_term, index: message.index };
        self.inquiries
            .responses
            .insert(node, Response { term: message.term, last, is_recovering: message.is_recovering });
        let has_new_entry = self.inquiries.note_commit(message);
        let responses = &self.inquiries.responses;
        let have_all_responded = self.other_voters().all(|voter| responses.contains_key(&voter.node()));
        if self.inquiries.is_complete || !(have_all_responded || has_new_entry) {
            return;
        }

        let term = responses.values().map(|response| response.term).fold(self.term(), u64::max);
        let sound = responses.values().filter(|response| !response.is_recovering).count();
        self.inquiries.has_found_majority = !has_new_entry && sound <= self.plan.voters.len() / 2;
        self.inquiries.is_complete = true;
        let raft = &mut self.node.raft;
        raft.become_follower(term, raft::INVALID_ID);
        if raft.vote == raft::INVALID_ID {
            raft.vote = raft.id;
        }
    }

    /// Returns the message as far as a recovery allows this replica to handle it.
    pub(super) fn allowed_by_recovery(&mut self, message: RaftMessage) -> Option<RaftMessage> {
        if !self.is_recovering() {
            return Some(message);
        }
        if message.kind == RaftKind::Heartbeat {
            self.inquiries.leader = Some(message.from);
        }
        let is_vote = matches!(message.kind, RaftKind::PreVote | RaftKind::Vote);
        if is_vote && Mutation::VoteInDoubt.is_active() {
            return Some(message);
        }
        let position = LogPosition { term: message.log_term, index: message.index };
        if !self.inquiries.is_complete || (is_vote && position < self.promised()) {
            return None;
        }
        // A late acknowledgement from before the loss may have reached the leader, and the own entries may differ.
        let has_commit = self.last_position().term == message.term && message.commit <= self.last();
        if message.kind == RaftKind::Heartbeat && message.commit > self.committed() && !has_commit {
            self.inquiries.is_overrated = true;
            return Some(RaftMessage { commit: self.committed(), ..message });
        }
        Some(message)
    }

    /// Returns a position at or above every entry that this replica has acknowledged, and that may still count.
    fn promised(&self) -> LogPosition {
        self.inquiries.responses.values().map(|response| response.last).fold(self.known(), LogPosition::max)
    }

    /// Returns the highest entry that this replica has, or knows that it had.
    fn known(&self) -> LogPosition {
        self.last_position().max(self.node.store().state.recovery.unwrap_or_default())
    }

    pub(super) fn last_position(&self) -> LogPosition {
        LogPosition { term: self.node.raft.raft_log.last_term(), index: self.last() }
    }

    /// Returns the replicas that get inquiries.
    fn asked(&self) -> impl Iterator<Item = ReplicaId> {
        let is_unknown = |leader: &ReplicaId| self.other_voters().all(|voter| voter.node() != leader.node());
        self.other_voters().chain(self.inquiries.leader.filter(is_unknown))
    }

    fn other_voters(&self) -> impl Iterator<Item = ReplicaId> {
        self.plan.voters.iter().copied().filter(|voter| voter.node() != self.config.id.node())
    }

    /// Queues a message among those of the crate, so that it waits for the same flushes (rule G1).
    pub(super) fn send_position(&mut self, kind: RaftKind, to: ReplicaId, commit: u64) {
        let LogPosition { term: log_term, index } = self.known();
        let message = Message {
            msg_type: conversion::to_type(kind),
            from: self.config.id.0,
            to: to.0,
            term: self.term(),
            log_term,
            index,
            commit,
            reject: self.is_recovering(),
            ..Message::default()
        };
        self.node.raft.msgs.push(message);
    }
}
