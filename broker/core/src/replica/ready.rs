//! Turns raft-rs's output into writes and messages after every event, applies the entries that Raft itself creates, and
//! checks the invariants.

use ouzel_protocol::ReplicaId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Payload, RaftKind, RaftMessage};
use raft::eraftpb::{self, EntryType};
use raft::{Ready, StateRole};

use super::leadership::Leadership;
use super::{Replica, conversion, membership};

impl Replica {
    /// Processes raft-rs's `Ready` until nothing is left to do: queues journal writes, applies no-ops and membership
    /// changes, and adds the outgoing messages to `out`. The caller fills in the content of snapshots.
    ///
    /// Then, unless a snapshot is being installed, it ends a recovery or a crash that is over, updates the stored
    /// `may_owe_entries`, and trims the window. A damaged replica does none of this.
    pub fn advance(&mut self, out: &mut Vec<RaftMessage>) {
        // Each of these steps can produce more work for the others.
        while !self.is_damaged {
            self.update_leadership();
            if self.raw_node.has_ready() {
                self.process_ready(out);
            } else if let Some(ready_number) = self.writes.release(out) {
                self.raw_node.on_persist_ready(ready_number);
            } else if !self.apply_internal_entry() {
                break;
            }
        }

        if !self.writes.is_installing() && !self.is_damaged {
            self.end_recovery_if_caught_up();
            self.end_crash_if_caught_up();
            self.store_may_owe_entries();
            self.release_applied_entries();
        }
        self.assert_invariants();
    }

    /// Creates or drops the leader's state to match raft-rs's role. A leader also resets its election timers, tells its
    /// successor to take over if a transfer is ready for that, and recomputes `min_matched`.
    fn update_leadership(&mut self) {
        if self.raw_node.raft.state != StateRole::Leader {
            self.leadership = None;
            return;
        }
        let term = self.term();
        if self.leadership.as_ref().is_none_or(|leadership| leadership.term != term) {
            self.leadership = Some(Leadership::new(term, self.last(), self.elections.records_differ));
        }

        // The lease is a follower's promise not to vote while its leader is alive, so the leader itself needs none.
        let lease_ticks = 0;
        self.elections.note_leader(self.config.id, lease_ticks);
        if let Some(leadership) = &self.leadership {
            leadership.hand_over_if_drained(&mut self.raw_node, self.elections.is_fit);
        }
        self.update_min_matched();
    }

    /// Recomputes `min_matched`, the index up to which every replica has the log, from the leader's view of them.
    fn update_min_matched(&mut self) {
        // raft-rs reports 0 for a replica that hasn't responded in this term, but that replica still has the entries
        // that the previous leader saw there.
        let matched = self.raw_node.raft.prs().iter().map(|(_, progress)| progress.matched);
        self.min_matched = matched.map(|index| if index == 0 { self.min_matched } else { index }).min().unwrap_or(0);
    }

    /// Tells raft-rs which entries are both applied and flushed, and drops those that the window no longer needs.
    fn release_applied_entries(&mut self) {
        let applied_and_flushed = self.applied().min(self.durable_commit);
        self.raw_node.advance_apply_to(applied_and_flushed);

        let mut droppable = if Mutation::TrimBeforeFlush.is_active() { self.applied() } else { applied_and_flushed };
        if let Some(leadership) = &self.leadership
            && let Some(pinned) = leadership.pinned(self.raw_node.store())
        {
            droppable = droppable.min(pinned);
        }
        self.raw_node.mut_store().trim(droppable, self.min_matched, self.config.window_bytes_max);
    }

    /// Checks the state that [`Self::advance`] leaves, in constant time. No check depends on the honesty of a peer.
    fn assert_invariants(&self) {
        let raft = &self.raw_node.raft;
        let log = self.raw_node.store();
        assert!(log.last_dropped() <= self.applied(), "entries stay in memory until they are applied");
        assert!(self.applied() <= self.committed(), "only committed entries are applied (rule G4)");
        assert!(self.committed() <= self.last(), "the commit lies within the log (rule G7)");

        assert!(log.last_dropped() <= self.durable_commit, "entries stay in memory until they are flushed (rule G11)");
        assert!(self.durable_commit <= self.committed(), "the durable commit is never ahead");
        assert!(raft.raft_log.applied <= self.applied(), "raft-rs learns of applied entries afterwards");
        assert!(log.state.commit <= self.committed(), "the stored commit is never ahead");
        log.assert_invariants();
        if self.is_damaged {
            assert!(
                self.leadership.is_none() && self.snapshot_offer.is_none(),
                "a damaged replica neither leads nor copies"
            );
            return;
        }

        assert_eq!(log.last(), self.last(), "every entry has its write");
        assert_eq!(log.state.term, raft.term, "the term has its write");
        assert_eq!(log.state.vote.map_or(raft::INVALID_ID, |id| id.0), raft.vote, "the vote has its write");
        self.writes.assert_invariants();
        assert_eq!(self.leadership.is_some(), raft.state == StateRole::Leader, "the role follows that of raft-rs");
        if let Some(leadership) = &self.leadership {
            assert_eq!(leadership.term, raft.term, "the knowledge of a leader ends with its term");
            assert_eq!(raft.raft_log.last_term(), raft.term, "a leader has an entry of its own term (rule G3)");
        }
    }

    /// Applies the next entry if it is a no-op or a membership change, neither of which the caller ever sees. Returns
    /// whether it applied one. A membership change waits until it is flushed here. Applying it makes a removed leader
    /// step down, and any other leader append a no-op.
    fn apply_internal_entry(&mut self) -> bool {
        let Some(entry) = self.next_entry_to_apply() else { return false };
        if !entry.data.is_empty() {
            return false;
        }
        let index = entry.index;

        if entry.entry_type == EntryType::EntryConfChange {
            // Unlike other entries, a membership change has to be on our own disk before it takes effect.
            if index > self.durable_commit {
                return false;
            }

            // A malformed or impossible change is skipped, which is safe because every replica skips the same ones.
            if let Some(change) = membership::decode(&entry.context)
                && let Ok(members) = self.raw_node.apply_conf_change(&change)
            {
                self.raw_node.mut_store().state.members = conversion::from_members(&members);
                // A new member has no entries.
                self.min_matched = 0;
            }

            // No leader proposes its own removal, but a forged entry can, and raft-rs would then panic (rule G26).
            let raft = &mut self.raw_node.raft;
            if raft.state != StateRole::Follower && raft.prs().get(raft.id).is_none() {
                raft.become_follower(raft.term, raft::INVALID_ID);
            }

            // Follow up with a no-op, because that makes the followers store their commit index. Until they do, a
            // restart brings back the old members, who may have no majority. If a leadership transfer blocks the no-op,
            // the successor's first entry has the same effect.
            if self.raw_node.raft.state == StateRole::Leader {
                let _ = self.append_unchecked(&LogEntry { term: 0, is_membership: false, body: Payload::default() });
            }
        }

        self.note_applied(index);
        true
    }

    /// Takes one `Ready` from raft-rs and queues its writes. Messages that depend on those writes are held back until
    /// the flush, and the others go to `out`. Also advances `durable_commit`.
    fn process_ready(&mut self, out: &mut Vec<RaftMessage>) {
        let mut ready = self.raw_node.ready();
        self.queue_term_and_vote();
        self.queue_snapshot(&ready);
        self.queue_entries(&mut ready);

        // raft-rs only hands out committed entries once they are flushed. We apply from our own log, so all we need
        // from them is the index.
        if let Some(entry) = ready.committed_entries().last() {
            self.durable_commit = entry.index;
        }

        let deferred = self.route_messages(&mut ready, out);
        self.writes.defer(ready.number(), deferred);
        self.raw_node.advance_append_async(ready);
    }

    /// Copies raft-rs's term and vote into the log's state and queues its write, if either has changed.
    fn queue_term_and_vote(&mut self) {
        let term = self.term();
        let vote = match self.raw_node.raft.vote {
            raft::INVALID_ID => None,
            id => Some(ReplicaId(id)),
        };

        let state = &mut self.raw_node.mut_store().state;
        if state.term != term || state.vote != vote {
            state.term = term;
            state.vote = vote;
            self.writes.push_vote(state);
        }
    }

    /// Replaces the log with the snapshot in `ready`, if it has one, and queues the write. Records a loss if that drops
    /// promised entries.
    fn queue_snapshot(&mut self, ready: &Ready) {
        if ready.snapshot().is_empty() {
            return;
        }
        let metadata = ready.snapshot().get_metadata();
        let log = self.raw_node.mut_store();

        // Our entry at the snapshot's index must differ, or raft-rs would have kept the log. We cannot tell whether the
        // snapshot includes our earlier entries, so those don't count as lost.
        self.promises.note_truncation(log, metadata.index);
        log.install(metadata);
        self.durable_commit = log.state.applied;
        self.writes.push_snapshot(&log.state);
    }

    /// Appends the new entries to the log in memory, and queues their writes. They replace any entries from their index
    /// on, which is recorded as a loss if those were promised.
    fn queue_entries(&mut self, ready: &mut Ready) {
        let committed = self.committed();
        let log = self.raw_node.mut_store();
        for entry in ready.take_entries() {
            self.promises.note_truncation(log, entry.index);
            if entry.data.is_empty() {
                // Store the commit index ahead of each no-op or membership change, so that after a restart we know of
                // every membership change that is committed by now.
                log.state.commit = committed.min(entry.index - 1);
                self.writes.push_progress(&log.state);
            }
            self.writes.push_entry(entry.index, conversion::from_entry(&entry));
            log.append(entry);
        }
    }

    /// Adds the messages that can be sent immediately to `out`, and returns those that must wait for the flush. If the
    /// leader has asked for it, also sends a receipt, which says that we have the entries in memory so that the leader
    /// can acknowledge them early (rule G33). `receipt_for` checks that this is safe.
    ///
    /// A follower's response promises that its entries are durable, so it has to wait. A leader's messages and
    /// heartbeat responses only wait if the term and the vote aren't durable yet, which is why a slow disk doesn't
    /// depose a leader (rule G1).
    fn route_messages(&mut self, ready: &mut Ready, out: &mut Vec<RaftMessage>) -> Vec<RaftMessage> {
        let is_receipt_due = std::mem::take(&mut self.is_receipt_due);
        let leader_messages = ready.take_messages();
        let leader_message_count = leader_messages.len();
        let messages = leader_messages.into_iter().chain(ready.take_persisted_messages());

        let mut deferred = Vec::new();
        for (position, message) in messages.enumerate() {
            let message = self.prepare_message(message);
            if is_receipt_due {
                out.extend(self.receipt_for(&message));
            }

            let is_from_leader = position < leader_message_count;
            let may_skip_flush = is_from_leader
                || message.kind == RaftKind::HeartbeatResponse
                || Mutation::ResponseBeforeFlush.is_active();
            if may_skip_flush && self.writes.is_vote_flushed() {
                out.push(message);
            } else {
                deferred.push(message);
            }
        }
        deferred
    }

    /// Converts an outgoing message, and fills in the fields that raft-rs doesn't know about. If it carries a snapshot,
    /// this also starts a round of the follower's catch-up.
    fn prepare_message(&mut self, message: eraftpb::Message) -> RaftMessage {
        let mut message = conversion::from_raft(self.config.set, &message);
        message.min_matched = self.min_matched;
        message.is_full = self.is_full();
        message.wants_receipt = self.wants_receipt(&message);
        message.has_crashed = self.crash.is_some();
        message.is_busy = self.snapshot_offer.is_some()
            || self.writes.is_installing()
            || !self.elections.is_fit
            || self.elections.is_retired;
        if matches!(message.kind, RaftKind::AppendResponse | RaftKind::HeartbeatResponse) {
            message.records_differ = self.elections.records_differ;
        }

        if let Some(leadership) = &mut self.leadership {
            message.sent_ms = self.now_ms;
            if message.kind == RaftKind::TimeoutNow {
                message.transfer_deadline_ms = leadership.transfer_deadline_ms().unwrap_or(self.now_ms);
            }
            if let Some(snapshot) = &message.snapshot {
                leadership.note_snapshot_sent(message.to, snapshot.index, self.raw_node.store(), self.now_ms);
            }
        } else if message.is_leadership_transfer {
            // We are the successor, and pass the old leader's deadline on to the voters.
            message.transfer_deadline_ms = self.transfer_deadline_ms;
        } else if self.leader_clock.term == message.term {
            message.echoed_ms = self.leader_clock.ms;
        }
        message
    }
}
