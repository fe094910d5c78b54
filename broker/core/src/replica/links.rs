//! Deals with slow and broken links: confirms a leadership without trusting the lease, and tells a follower behind a
//! slow link from one that has failed. Entries and snapshots travel on a different connection than all other messages,
//! so a heartbeat can overtake them.

use ouzel_protocol::peer::{RaftKind, RaftMessage};
use ouzel_protocol::{NodeId, ReplicaId};
use raft::StateRole;

use super::Replica;

/// Ticks after a leader's last message at which its next heartbeat is overdue.
const HEARTBEAT_OVERDUE_TICKS: usize = 3;

impl Replica {
    /// Returns whether a majority has responded to a message that this leader sent at `since_ms` or later, which proves
    /// that no other replica had taken over by then. Unlike the lease, this doesn't rely on followers withholding their
    /// votes (rule G22). Always false on a follower.
    pub fn is_confirmed(&self, since_ms: u64) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.is_confirmed(&self.raw_node, since_ms))
    }

    /// Returns whether [`Self::ask_followers`] was called at `since_ms` or later. Always true on a follower, which has
    /// nobody to ask.
    pub fn has_asked(&self, since_ms: u64) -> bool {
        self.leadership.as_ref().is_none_or(|leadership| leadership.confirmation_requested_ms >= since_ms)
    }

    /// Sends heartbeats immediately, so that [`Self::is_confirmed`] doesn't have to wait for the next regular ones.
    /// Does nothing on a follower.
    pub fn ask_followers(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        if let Some(leadership) = &mut self.leadership {
            leadership.confirmation_requested_ms = now_ms;
            self.raw_node.ping();
        }
    }

    /// Notes that entries or a snapshot are still queued on the link to a follower. Call it right before passing that
    /// follower's heartbeat response to [`Self::step`]. Does nothing unless this replica is the leader.
    pub fn note_waiting(&mut self, now_ms: u64, follower: ReplicaId) {
        if let Some(leadership) = &mut self.leadership {
            leadership.note_waiting(&self.raw_node, follower, now_ms);
        }
    }

    /// Returns whether a message is the response to a heartbeat of this leader that may have overtaken entries or a
    /// snapshot. raft-rs must not see it, because it would conclude that those were lost, and resend them after every
    /// heartbeat.
    pub(super) fn has_overtaken(&self, message: &RaftMessage) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        message.kind == RaftKind::HeartbeatResponse
            && message.term == leadership.term
            && leadership.may_have_overtaken(message.from, message.echoed_ms)
    }

    /// Returns the number of voters that are in sync, or that are only behind because their link is slow. Producers
    /// wait for such voters instead of getting an error. The count includes the leader, and is 0 on a follower.
    pub fn keeping_up_count(&self) -> usize {
        let voters = self.members().voters.iter();
        voters.filter(|id| self.is_receiving(**id) || self.in_sync().any(|other| other == **id)).count()
    }

    /// Returns whether this leader has recently seen entries queued on a slow link to any voter.
    pub fn waits_for_links(&self) -> bool {
        self.members().voters.iter().any(|id| self.is_receiving(*id))
    }

    /// Returns whether a follower is in sync, but falls behind the majority because its link is slow.
    pub fn has_trailing_follower(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.has_trailing_follower(self.now_ms))
    }

    /// Returns whether a node's replica is in sync and responsive, which makes its link worth holding producers back
    /// for. Always false on a follower, and for the leader's own node.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.awaits(node, self.now_ms))
    }

    /// Returns whether this replica leads, and has recently seen that only a slow link holds the follower `id` back.
    fn is_receiving(&self, id: ReplicaId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.is_receiving(id, self.now_ms))
    }

    /// Returns the node of this follower's leader if its heartbeat is overdue.
    pub fn silent_leader(&self) -> Option<NodeId> {
        let raft = &self.raw_node.raft;
        let has_leader = raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID;
        if !has_leader || raft.election_elapsed < HEARTBEAT_OVERDUE_TICKS {
            return None;
        }
        Some(ReplicaId(raft.leader_id).node())
    }
}
