//! Handles incoming messages. Most of them end up in raft-rs, but first we drop those that are invalid or come at a bad
//! time, and act on the fields and kinds that raft-rs doesn't know about. Dropping is always safe, because Raft
//! tolerates the loss of any message.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

use super::elections::ELECTION_TICKS;
use super::leadership::FollowerResponse;
use super::{LeaderClock, Replica, conversion};

impl Replica {
    /// Handles a message from another replica. Silently drops it if this replica is damaged, or if the message is
    /// misaddressed, invalid, or comes at a bad time. Any response comes out of a later [`Self::advance`].
    pub fn step(&mut self, now_ms: u64, message: RaftMessage) {
        self.now_ms = now_ms;

        // These two kinds come from a replica that has just started, which may know this node by an old id.
        let is_for_us =
            message.to == self.config.id || matches!(message.kind, RaftKind::Inquiry | RaftKind::PositionRequest);
        if self.is_damaged || !is_for_us || !self.validate(&message) || !self.accepts(&message) {
            return;
        }

        match message.kind {
            RaftKind::Inquiry => self.handle_inquiry(&message),
            RaftKind::InquiryResponse => self.handle_inquiry_response(&message),
            RaftKind::Receipt => self.handle_receipt(&message),
            RaftKind::PositionRequest | RaftKind::PositionResponse => self.handle_position(&message),
            _ => {
                if let Some(message) = self.filter_during_recovery(message) {
                    self.handle_raft_message(message);
                }
            }
        }
    }

    /// Returns whether this replica can act on a valid message in its current state.
    fn accepts(&self, message: &RaftMessage) -> bool {
        match message.kind {
            RaftKind::Append => !self.is_backlog_full(),
            // In our own term, a follower cannot have entries that we don't.
            RaftKind::AppendResponse => message.index <= self.last() || message.term != self.term(),
            RaftKind::Snapshot => message.term >= self.term(),
            RaftKind::TimeoutNow => {
                self.is_electable()
                    && self.elections.wants_to_lead()
                    && self.is_transfer_current(message.term, message.transfer_deadline_ms)
            }
            // Two crashed replicas must not elect each other while a survivor may have more entries (rule G35).
            RaftKind::PreVote | RaftKind::Vote if message.has_crashed && self.is_waiting_after_crash() => false,
            // A transfer overrides the lease, because the leader of the previous term has asked for this election.
            RaftKind::Vote => {
                self.elections.may_vote()
                    || (message.is_leadership_transfer
                        && self.is_transfer_current(message.term - 1, message.transfer_deadline_ms))
            }
            // We only ask for votes once our log is flushed, and raft-rs panics if it wins an election before that.
            RaftKind::VoteResponse => message.reject || self.raw_node.raft.raft_log.persisted == self.last(),
            _ => true,
        }
    }

    /// Returns whether a follower has so many entries in memory that it must flush or apply some before it takes more.
    /// Always false with nothing to flush or apply, since waiting would free no memory.
    fn is_backlog_full(&self) -> bool {
        let log = self.raw_node.store();
        let has_work = self.applied() < self.committed() || !self.writes.is_flushed();

        // The window can exceed its limit, because entries cannot leave it before they are flushed.
        let window_excess = log.window_bytes.saturating_sub(self.config.window_bytes_max);
        has_work && log.pending_bytes + window_excess > self.config.window_bytes_max + self.config.pending_bytes_max
    }

    /// Returns whether the leader of `term` is still waiting for its leadership transfer, as far as we know. After the
    /// deadline it relies on its lease again, so we must not act on a transfer once we have seen its clock pass that
    /// time. A replica that hasn't heard from a leader since it started cannot tell, and refuses. `deadline_ms` is on
    /// that leader's clock.
    fn is_transfer_current(&self, term: u64, deadline_ms: u64) -> bool {
        self.leader_clock.term > 0 && self.leader_clock <= LeaderClock { term, ms: deadline_ms }
    }

    /// Handles one of Raft's standard messages, usually by passing it to raft-rs. There are three exceptions: a
    /// heartbeat that commits more than we have starts a recovery, an append that contradicts our committed entries
    /// takes this replica out of service, and a snapshot is held back as an offer to the caller.
    fn handle_raft_message(&mut self, message: RaftMessage) {
        let may_campaign = self.may_campaign();
        let is_current = message.term >= self.term();
        self.full_disks.note_message(&message);

        match message.kind {
            // A heartbeat only commits entries that we have acknowledged, so our disk must have lost some (rule G7).
            RaftKind::Heartbeat
                if is_current && message.commit > self.last() && !Mutation::LostWritesIgnored.is_active() =>
            {
                self.begin_recovery();
            }
            RaftKind::Append if is_current && self.is_contradicted_by(&message) => {
                self.has_diverged = true;
                self.damage();
            }
            RaftKind::Append | RaftKind::Heartbeat if is_current => {
                self.leader_clock = self.leader_clock.max(LeaderClock { term: message.term, ms: message.sent_ms });
                self.min_matched = message.min_matched;
                self.is_receipt_due |= message.wants_receipt;
                self.elections.note_leader(message.from, ELECTION_TICKS);
                self.step_raw_node(message);
            }
            RaftKind::AppendResponse | RaftKind::HeartbeatResponse => self.handle_follower_response(message),
            RaftKind::Snapshot => {
                // raft-rs only gets the snapshot in `end_snapshot_offer`, and we copy one at a time.
                if self.snapshot_offer.is_none() {
                    self.snapshot_offer = Some(message);
                }
            }
            RaftKind::TimeoutNow => {
                self.transfer_deadline_ms = message.transfer_deadline_ms;
                // A leader only hands over to a follower that has all of its entries, so we cannot be missing any.
                self.crash = None;
                self.step_raw_node(message);
            }
            RaftKind::PreVote => {
                self.elections.handle_pre_vote(&mut self.raw_node, conversion::to_raft(message), may_campaign);
            }
            _ => self.step_raw_node(message),
        }
    }

    /// Passes the response to an append or a heartbeat to raft-rs, unless that heartbeat may have overtaken entries or
    /// a snapshot. Either way, the leader of the response's term then updates its own view of that follower.
    fn handle_follower_response(&mut self, message: RaftMessage) {
        let RaftMessage { term, from, echoed_ms, is_busy, records_differ, .. } = message;
        if !self.has_overtaken(&message) {
            self.step_raw_node(message);
        }

        if let Some(leadership) = &mut self.leadership
            && leadership.term == term
        {
            leadership.note_response(&mut self.raw_node, FollowerResponse { from, echoed_ms, is_busy }, self.now_ms);
            leadership.note_records_differ(from, records_differ);
        }
    }

    /// Passes a message to raft-rs without further checks.
    fn step_raw_node(&mut self, message: RaftMessage) {
        // The only possible error is a response from a replica that is no longer a member.
        let _ = self.raw_node.step(conversion::to_raft(message));
    }
}
