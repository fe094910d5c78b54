//! Decides when a follower campaigns. Time-outs follow from ranks and are never random (rule G16). If the leader's
//! process is known to have ended, nobody waits for a time-out.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Members;
use ouzel_protocol::{NodeId, ReplicaId};
use raft::eraftpb::Message;
use raft::{RawNode, StateRole};

use super::log::Log;

/// Ticks after a leader's last message in which a follower votes for nobody else.
pub(super) const ELECTION_TICKS: usize = 10;
/// Ticks between the campaigns of two ranks.
const RANK_TICKS: usize = 3;
/// Highest multiple of the time-out for a candidate whose elections do not end in time, because disks are slow.
const PATIENCE_MAX: u64 = 8;

pub(super) struct Elections {
    pub(super) is_retired: bool,
    pub(super) is_fit: bool,
    /// Set while records of this replica differ from those of the others (rule G32).
    pub(super) differs: bool,
    /// The last leader that was heard.
    leader: Option<ReplicaId>,
    /// The term at the first tick without a leader.
    leaderless_since: Option<u64>,
    /// Ticks since it became known that there is no leader.
    vacant_ticks: Option<usize>,
    /// Ticks until this replica may vote. It has extended a lease, or may have just before its restart. The crate
    /// forgets a lease when it learns of a higher term.
    silent_ticks: usize,
    /// A request for a pre-vote that arrived after the leader's last message.
    early_request: Option<Message>,
}

impl Elections {
    /// Creates the state of a replica that has just started. `is_vacant` says that no other replica can have a lease
    /// from this one.
    pub(super) fn new(is_vacant: bool) -> Self {
        Self {
            is_retired: false,
            is_fit: true,
            differs: false,
            leader: None,
            leaderless_since: None,
            vacant_ticks: is_vacant.then_some(0),
            silent_ticks: if is_vacant { 0 } else { ELECTION_TICKS },
            early_request: None,
        }
    }

    pub(super) fn wants_to_lead(&self) -> bool {
        self.is_fit && !self.differs
    }

    pub(super) fn may_vote(&self) -> bool {
        self.silent_ticks == 0
    }

    pub(super) fn heard_leader(&mut self, leader: ReplicaId, silent_ticks: usize) {
        (self.leader, self.silent_ticks) = (Some(leader), silent_ticks);
        (self.leaderless_since, self.vacant_ticks, self.early_request) = (None, None, None);
    }

    pub(super) fn tick(&mut self, node: &mut RawNode<Log>, plan: &Members, may_campaign: bool) {
        self.silent_ticks = self.silent_ticks.saturating_sub(1);
        if !may_campaign {
            // The lease of the last leader still expires.
            node.raft.election_elapsed += 1;
            return;
        }
        let rank = self.rank(node, plan);
        let failed = node.raft.term - *self.leaderless_since.get_or_insert(node.raft.term);
        let patience = failed.clamp(1, PATIENCE_MAX) as usize;
        if !Mutation::RandomElectionTimeout.is_active() {
            node.raft.set_randomized_election_timeout(patience * (ELECTION_TICKS + 1 + rank * RANK_TICKS));
        }
        node.tick();
        self.vacant_ticks =
            self.vacant_ticks.map(|ticks| ticks + 1).filter(|ticks| *ticks < ELECTION_TICKS && failed == 0);
        // Each rank has some ticks for itself. In a new set, they all belong to the preferred leader.
        let turn = self.vacant_ticks.map(|ticks| if self.leader.is_some() { ticks / RANK_TICKS } else { 0 });
        if turn == Some(rank) {
            campaign(node);
        }
    }

    pub(super) fn node_ended(&mut self, node: &mut RawNode<Log>, plan: &Members, ended: NodeId, may_campaign: bool) {
        if self.leader.is_none_or(|leader| leader.node() != ended || leader.0 != node.raft.leader_id) {
            return;
        }
        // This ends the lease here. An election still needs a majority that has seen the same.
        (node.raft.leader_id, self.silent_ticks) = (raft::INVALID_ID, 0);
        (self.vacant_ticks, self.leaderless_since) = (Some(0), Some(node.raft.term));
        match self.early_request.take() {
            Some(request) => self.pre_vote(node, request, may_campaign),
            None if may_campaign && self.rank(node, plan) == 0 => campaign(node),
            None => {}
        }
    }

    /// Handles a request for a pre-vote. Campaigns at once if there is no leader and the candidate lacks entries.
    /// Among more than three voters, that would split the votes, so each rank waits for its turn.
    pub(super) fn pre_vote(&mut self, node: &mut RawNode<Log>, request: Message, may_campaign: bool) {
        let is_behind = !node.raft.raft_log.is_up_to_date(request.index, request.log_term);
        self.early_request = Some(request.clone());
        if !self.may_vote() {
            return;
        }
        node.step(request).expect("a request is neither a local message nor a response");
        let is_vacant = self.vacant_ticks.is_some() && self.leaderless_since == Some(node.raft.term);
        if is_behind && may_campaign && is_vacant && node.store().state.members.voters.len() <= 3 {
            campaign(node);
        }
    }

    /// Returns the position of this replica among the successors of the last leader, from 0.
    fn rank(&self, node: &RawNode<Log>, plan: &Members) -> usize {
        let mut successors = plan.voters.iter().filter(|id| Some(**id) != self.leader);
        let rank = successors.position(|id| id.0 == node.raft.id).unwrap_or(plan.voters.len());
        if self.wants_to_lead() { rank } else { rank + plan.voters.len() }
    }
}

fn campaign(node: &mut RawNode<Log>) {
    if matches!(node.raft.state, StateRole::Follower | StateRole::PreCandidate) {
        node.campaign().expect("a campaign is never refused");
    }
}
