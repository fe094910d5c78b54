//! The part of a replica that follows every event: turns the output of the crate into writes and messages, applies the
//! entries that are the set's own, and checks the invariants.

use ouzel_protocol::ReplicaId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Payload, RaftKind, RaftMessage};
use raft::StateRole;
use raft::eraftpb::{self, EntryType};

use super::leadership::Leadership;
use super::{Replica, conversion, membership};

impl Replica {
    /// Draws the consequences of all events so far. Adds the messages to send to `out`. The caller fills in the content
    /// of snapshots.
    pub fn advance(&mut self, out: &mut Vec<RaftMessage>) {
        while !self.is_damaged {
            let is_leader = self.node.raft.state == StateRole::Leader;
            let old = self.leadership.take().filter(|leadership| is_leader && leadership.term == self.term());
            self.leadership =
                old.or_else(|| is_leader.then(|| Leadership::new(self.term(), self.last(), self.elections.differs)));
            if let Some(leadership) = &mut self.leadership {
                self.elections.heard_leader(self.config.id, 0);
                leadership.hand_over(&mut self.node, self.elections.is_fit);
                // A replica that has not responded in this term still has the entries that the last leader saw there.
                let matched = self.node.raft.prs().iter().map(|(_, progress)| progress.matched);
                self.everywhere =
                    matched.map(|index| if index == 0 { self.everywhere } else { index }).min().unwrap_or(0);
            }
            if self.node.has_ready() {
                self.take_ready(out);
            } else if let Some(number) = self.writes.release(out) {
                self.node.on_persist_ready(number);
            } else if !self.apply_own_entry() {
                break;
            }
        }
        if !self.writes.is_installing() && !self.is_damaged {
            self.end_recovery_if_caught_up();
            self.end_crash_if_caught_up();
            self.store_may_owe_entries();
            let settled = self.applied().min(self.settled);
            self.node.advance_apply_to(settled);
            let settled = if Mutation::TrimBeforeFlush.is_active() { self.applied() } else { settled };
            let pinned = self.leadership.as_ref().and_then(|leadership| leadership.pinned(self.node.store()));
            let droppable = pinned.map_or(settled, |pinned| pinned.min(settled));
            self.node.mut_store().trim(droppable, self.everywhere, self.config.window_bytes_max);
        }
        self.assert_invariants();
    }

    /// Checks the state that [`Self::advance`] leaves, in constant time. No check depends on the honesty of a peer.
    fn assert_invariants(&self) {
        let raft = &self.node.raft;
        let log = self.node.store();
        assert!(log.last_dropped() <= self.applied(), "entries stay in memory until they are applied");
        assert!(self.applied() <= self.committed(), "only committed entries are applied (rule G4)");
        assert!(self.committed() <= self.last(), "the commit lies within the log (rule G7)");

        assert!(log.last_dropped() <= self.settled, "entries stay in memory until they are flushed (rule G11)");
        assert!(self.settled <= self.committed(), "only committed entries are settled");
        assert!(raft.raft_log.applied <= self.applied(), "the crate learns of applied entries afterwards");
        assert!(log.state.commit <= self.committed(), "the stored commit is never ahead");
        log.assert_invariants();
        if self.is_damaged {
            assert!(self.leadership.is_none() && self.offer.is_none(), "a damaged replica neither leads nor copies");
            return;
        }

        assert_eq!(log.last(), self.last(), "every entry has its write");
        assert_eq!(log.state.term, raft.term, "the term has its write");
        assert_eq!(log.state.vote.map_or(raft::INVALID_ID, |id| id.0), raft.vote, "the vote has its write");
        self.writes.assert_invariants();
        assert_eq!(self.leadership.is_some(), raft.state == StateRole::Leader, "the role follows that of the crate");
        if let Some(leadership) = &self.leadership {
            assert_eq!(leadership.term, raft.term, "the knowledge of a leader ends with its term");
            assert_eq!(raft.raft_log.last_term(), raft.term, "a leader has an entry of its own term (rule G3)");
        }
    }

    /// Applies the next entry if it is empty or changes the members. Returns whether it was.
    fn apply_own_entry(&mut self) -> bool {
        let Some(entry) = self.next_entry().filter(|entry| entry.data.is_empty()) else { return false };
        let index = entry.index;
        if entry.entry_type == EntryType::EntryConfChange {
            if index > self.settled {
                return false;
            }
            let changed =
                membership::decode(&entry.context).and_then(|change| self.node.apply_conf_change(&change).ok());
            // Every replica skips the same impossible changes.
            if let Some(members) = changed {
                self.node.mut_store().state.members = conversion::from_members(&members);
                // A new member has no entries.
                self.everywhere = 0;
            }
            // Followers store the commit with an empty entry. Until then, a restart brings the old members back, who
            // may have no majority. If a leadership transfer refuses the entry, the successor's first entry does the
            // same.
            if self.node.raft.state == StateRole::Leader {
                let _ = self.append_unchecked(&LogEntry { term: 0, is_membership: false, body: Payload::default() });
            }
        }
        self.note_applied(index);
        true
    }

    fn take_ready(&mut self, out: &mut Vec<RaftMessage>) {
        let mut ready = self.node.ready();
        let term = self.term();
        let vote = self.node.raft.vote;
        let committed = self.committed();
        let log = self.node.mut_store();
        let vote = (vote != raft::INVALID_ID).then_some(ReplicaId(vote));
        if (term, vote) != (log.state.term, log.state.vote) {
            (log.state.term, log.state.vote) = (term, vote);
            self.writes.push_vote(&log.state);
        }
        if !ready.snapshot().is_empty() {
            // The entry at the snapshot's index differs, or the crate would have kept the log. Whether the snapshot has
            // the earlier ones is unknown.
            self.promises.discard(log, ready.snapshot().get_metadata().index);
            log.install(ready.snapshot().get_metadata());
            self.settled = log.state.applied;
            self.writes.push_snapshot(&log.state);
        }
        for entry in ready.take_entries() {
            self.promises.discard(log, entry.index);
            if entry.data.is_empty() {
                // After a restart, this replica must know every change of members that is committed by now.
                log.state.commit = committed.min(entry.index - 1);
                self.writes.push_progress(&log.state);
            }
            self.writes.push_entry(entry.index, conversion::from_entry(&entry));
            log.append(entry);
        }
        self.settled = ready.committed_entries().last().map_or(self.settled, |entry| entry.index);
        let mut deferred = Vec::new();
        let is_receipt_due = std::mem::take(&mut self.is_receipt_due);
        let of_leader = ready.take_messages().into_iter().map(|message| (message, true));
        for (message, is_of_leader) in of_leader.chain(ready.take_persisted_messages().into_iter().map(|m| (m, false)))
        {
            let message = self.stamped(message);
            if is_receipt_due {
                out.extend(self.receipt_for(&message));
            }
            // Rule G1. The response to a heartbeat promises only the term, so a slow disk deposes no leader.
            let is_free = is_of_leader
                || message.kind == RaftKind::HeartbeatResponse
                || Mutation::ResponseBeforeFlush.is_active();
            if is_free && self.writes.is_vote_flushed() { out.push(message) } else { deferred.push(message) }
        }
        self.writes.defer(ready.number(), deferred);
        self.node.advance_append_async(ready);
    }

    fn stamped(&mut self, message: eraftpb::Message) -> RaftMessage {
        let mut message = conversion::from_raft(self.config.set, &message);
        message.min_matched = self.everywhere;
        message.is_full = self.is_full();
        message.wants_receipt = self.wants_receipt(&message);
        message.has_crashed = self.crash.is_some();
        message.is_busy =
            self.offer.is_some() || self.writes.is_installing() || !self.elections.is_fit || self.elections.is_retired;
        if let Some(leadership) = &mut self.leadership {
            message.sent_ms = self.now_ms;
            if message.kind == RaftKind::TimeoutNow {
                message.transfer_deadline_ms = leadership.transfer_until_ms().unwrap_or(self.now_ms);
            }
            if let Some(snapshot) = &message.snapshot {
                leadership.offered(message.to, snapshot.index, self.node.store(), self.now_ms);
            }
        } else if message.is_leadership_transfer {
            message.transfer_deadline_ms = self.transfer_until_ms;
        } else if self.stamp.0 == message.term {
            message.echoed_ms = self.stamp.1;
        }
        if matches!(message.kind, RaftKind::AppendResponse | RaftKind::HeartbeatResponse) {
            message.records_differ = self.elections.differs;
        }
        message
    }
}
