//! The part of a replica that deals with slow and broken links. Entries and snapshots travel apart from all other
//! messages, so a heartbeat may overtake them.

use ouzel_protocol::peer::{RaftKind, RaftMessage};
use ouzel_protocol::{NodeId, ReplicaId};
use raft::StateRole;

use super::Replica;

/// Ticks after a leader's last message at which a heartbeat is missing.
const MISSING_TICKS: usize = 3;

impl Replica {
    /// Returns whether a majority has responded to a message that this leader sent at `since_ms` or later. No other
    /// replica led before that time. Unlike the lease, this relies on no promise of a follower (rule G22).
    pub fn is_confirmed(&self, since_ms: u64) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.is_confirmed(&self.node, since_ms))
    }

    /// Returns whether [`Self::ask_followers`] was called at `since_ms` or later, or needs no call.
    pub fn has_asked(&self, since_ms: u64) -> bool {
        self.leadership.as_ref().is_none_or(|leadership| leadership.asked_ms >= since_ms)
    }

    /// Sends heartbeats at once, for [`Self::is_confirmed`].
    pub fn ask_followers(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        if let Some(leadership) = &mut self.leadership {
            leadership.asked_ms = now_ms;
            self.node.ping();
        }
    }

    /// Notes that entries or a snapshot for a follower still wait for its link. Call it right before the step of that
    /// follower's response to a heartbeat.
    pub fn note_waiting(&mut self, now_ms: u64, follower: ReplicaId) {
        if let Some(leadership) = &mut self.leadership {
            leadership.note_waiting(&self.node, follower, now_ms);
        }
    }

    /// Returns whether a message responds to a heartbeat that has overtaken entries or a snapshot. The crate would take
    /// those for lost, and send them again after each heartbeat.
    pub(super) fn has_overtaken(&self, message: &RaftMessage) -> bool {
        let leadership = self.leadership.as_ref().filter(|leadership| leadership.term == message.term);
        message.kind == RaftKind::HeartbeatResponse
            && leadership.is_some_and(|leadership| leadership.is_overtaken(message.from, message.echoed_ms))
    }

    /// Returns the number of voters that are in sync, or that lack entries only because their link is slow. Producers
    /// wait for these voters, and are not refused.
    pub fn keeping_up_count(&self) -> usize {
        let voters = self.members().voters.iter();
        voters.filter(|id| self.is_receiving(**id) || self.in_sync().any(|other| other == **id)).count()
    }

    /// Returns whether entries are on their way over a slow link.
    pub fn waits_for_links(&self) -> bool {
        self.members().voters.iter().any(|id| self.is_receiving(*id))
    }

    /// Returns whether a follower is in sync, but falls behind the majority because its link is slow.
    pub fn has_trailing_follower(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.has_trailing_follower(self.now_ms))
    }

    /// Returns whether producers may have to wait for the link to a node: its replica is in sync, and responds.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.awaits(node, self.now_ms))
    }

    fn is_receiving(&self, id: ReplicaId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.is_receiving(id, self.now_ms))
    }

    /// Returns the node of this follower's leader, if a heartbeat is missing.
    pub fn silent_leader(&self) -> Option<NodeId> {
        let raft = &self.node.raft;
        let follows = raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID;
        (follows && raft.election_elapsed >= MISSING_TICKS).then(|| ReplicaId(raft.leader_id).node())
    }
}
