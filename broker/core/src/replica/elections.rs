//! Decides when a follower campaigns, and when it may vote.
//!
//! Raft normally avoids split votes with random timeouts. We give each voter a *rank* instead, which is its position in
//! the plan, and a later rank waits longer (rule G16). If we know that the leadership is *vacant*, because the set is
//! new or the leader's process has exited, the ranks take turns without waiting for a timeout.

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
/// Largest factor by which failed elections stretch the timeout. Slow disks may need that long to store the votes.
const BACKOFF_FACTOR_MAX: u64 = 8;

/// A replica's election timers, and its willingness to lead.
pub(super) struct Elections {
    /// Set for good once the node is shutting down, after which this replica never campaigns.
    pub(super) is_retired: bool,
    /// Whether the node could take records and apply entries at the last tick.
    pub(super) is_fit: bool,
    /// Set while a comparison says that this replica's records differ from the others' (rule G32).
    pub(super) records_differ: bool,
    /// The last known leader, which may be this replica itself. It stays set after that leader is gone.
    leader: Option<ReplicaId>,
    /// Our term when we learned of the leader's exit, or else at the first tick since its last message at which we
    /// could campaign. Each term since then is a failed election.
    leaderless_term: Option<u64>,
    /// Ticks since we learned that the leadership is vacant. `None` if we have to rely on the normal timeouts.
    vacant_ticks: Option<usize>,
    /// Ticks for which we must not vote, because a leader's lease relies on us, or may have just before we restarted.
    /// We count these ourselves because raft-rs forgets the lease as soon as it sees a higher term.
    lease_ticks: usize,
    /// The latest pre-vote request since the leader's last message. The candidate may have noticed the leader's exit
    /// before we did, so we handle the request again when we notice it too.
    last_pre_vote: Option<Message>,
}

impl Elections {
    /// Creates the state of a replica that has just started. `is_vacant` says that no leader's lease can rely on it.
    pub(super) fn new(is_vacant: bool) -> Self {
        Self {
            is_retired: false,
            is_fit: true,
            records_differ: false,
            leader: None,
            leaderless_term: None,
            vacant_ticks: if is_vacant { Some(0) } else { None },
            lease_ticks: if is_vacant { 0 } else { ELECTION_TICKS },
            last_pre_vote: None,
        }
    }

    /// Returns whether this replica is fit and its records aren't known to differ. If not, it hands the leadership
    /// over, refuses transfers, and campaigns last. This ignores `is_retired`, which callers check separately.
    pub(super) fn wants_to_lead(&self) -> bool {
        self.is_fit && !self.records_differ
    }

    /// Returns whether no leader's lease relies on this replica withholding its vote. That includes the leader itself,
    /// whose votes raft-rs withholds.
    pub(super) fn may_vote(&self) -> bool {
        self.lease_ticks == 0
    }

    /// Notes that `leader` is alive, which ends a vacancy and resets the election backoff, and promises not to vote for
    /// `lease_ticks`. A leader passes its own id and 0.
    pub(super) fn note_leader(&mut self, leader: ReplicaId, lease_ticks: usize) {
        self.leader = Some(leader);
        self.lease_ticks = lease_ticks;
        self.leaderless_term = None;
        self.vacant_ticks = None;
        self.last_pre_vote = None;
    }

    /// Advances the timers of a follower or a candidate, and campaigns if its turn has come. Unless it `may_campaign`,
    /// this only lets the leader's lease run out.
    pub(super) fn tick(&mut self, raw_node: &mut RawNode<Log>, plan: &Members, may_campaign: bool) {
        self.lease_ticks = self.lease_ticks.saturating_sub(1);
        if !may_campaign {
            // Ticking raft-rs could start an election, but its view of the leader's lease still has to expire.
            raw_node.raft.election_elapsed += 1;
            return;
        }

        // Replace raft-rs's random timeout with one that follows from our rank.
        let rank = self.rank(raw_node, plan);
        let failed_elections = raw_node.raft.term - *self.leaderless_term.get_or_insert(raw_node.raft.term);
        let backoff = failed_elections.clamp(1, BACKOFF_FACTOR_MAX) as usize;
        if !Mutation::RandomElectionTimeout.is_active() {
            raw_node.raft.set_randomized_election_timeout(backoff * (ELECTION_TICKS + 1 + rank * RANK_TICKS));
        }
        raw_node.tick();

        // The shortcut for a vacancy ends with the first election, or when the normal timeouts take over.
        let Some(ticks) = self.vacant_ticks else { return };
        let ticks = ticks + 1;
        if ticks >= ELECTION_TICKS || failed_elections > 0 {
            self.vacant_ticks = None;
            return;
        }
        self.vacant_ticks = Some(ticks);

        // Each rank gets a few ticks to itself, except in a new set, where they all belong to the preferred leader.
        let rank_in_turn = if self.leader.is_some() { ticks / RANK_TICKS } else { 0 };
        if rank == rank_in_turn {
            campaign(raw_node);
        }
    }

    /// Treats the leadership as vacant if the node whose process has exited was our current leader. We are then free to
    /// vote, so we handle the last pre-vote request again, or if there was none, campaign if we are first in line.
    pub(super) fn node_ended(
        &mut self,
        raw_node: &mut RawNode<Log>,
        plan: &Members,
        ended: NodeId,
        may_campaign: bool,
    ) {
        let Some(leader) = self.leader else { return };
        if leader.node() != ended || leader.0 != raw_node.raft.leader_id {
            return;
        }

        // This only ends our part of the lease. An election still needs a majority that has seen the same exit.
        raw_node.raft.leader_id = raft::INVALID_ID;
        self.lease_ticks = 0;
        self.vacant_ticks = Some(0);
        self.leaderless_term = Some(raw_node.raft.term);

        if let Some(request) = self.last_pre_vote.take() {
            self.handle_pre_vote(raw_node, request, may_campaign);
        } else if may_campaign && self.rank(raw_node, plan) == 0 {
            campaign(raw_node);
        }
    }

    /// Responds to a pre-vote request unless a lease forbids it, and keeps it in `last_pre_vote` either way. After
    /// responding, we may also campaign ourselves if the leadership is vacant and the candidate's log is behind ours.
    pub(super) fn handle_pre_vote(&mut self, raw_node: &mut RawNode<Log>, request: Message, may_campaign: bool) {
        let is_candidate_behind = !raw_node.raft.raft_log.is_up_to_date(request.index, request.log_term);
        self.last_pre_vote = Some(request.clone());
        if !self.may_vote() {
            return;
        }
        raw_node.step(request).expect("a request is neither a local message nor a response");

        // A candidate with a shorter log won't get our vote, so we campaign instead of waiting for our turn. With more
        // than three voters, several of them could do that concurrently and split the vote.
        let is_vacant = self.vacant_ticks.is_some() && self.leaderless_term == Some(raw_node.raft.term);
        if is_candidate_behind && may_campaign && is_vacant && raw_node.store().state.members.voters.len() <= 3 {
            campaign(raw_node);
        }
    }

    /// Returns this replica's position in the line of succession, starting at 0. The line is the plan's voters without
    /// the last leader. That leader and unplanned voters go after all of them, and a replica that would rather not lead
    /// moves back by another whole line.
    fn rank(&self, raw_node: &RawNode<Log>, plan: &Members) -> usize {
        let mut successors = plan.voters.iter().filter(|id| Some(**id) != self.leader);
        let rank = successors.position(|id| id.0 == raw_node.raft.id).unwrap_or(plan.voters.len());
        if self.wants_to_lead() { rank } else { rank + plan.voters.len() }
    }
}

/// Starts a pre-vote, unless this replica has already got past that stage.
fn campaign(raw_node: &mut RawNode<Log>) {
    if matches!(raw_node.raft.state, StateRole::Follower | StateRole::PreCandidate) {
        raw_node.campaign().expect("a campaign is never refused");
    }
}
