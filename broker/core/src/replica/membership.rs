//! Moves a set's members towards the plan, one change at a time.
//!
//! In a set of partitions, no change undoes another, so a leader with outdated metadata can do no harm. The metadata
//! set reads its plan from its own log, so it is never out of date, and it is the only set that may shrink.
//!
//! A change is encoded as one byte (0 adds a learner or demotes a voter, 1 promotes, 2 removes), followed by the
//! replica's id as a `u64`.

use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::Members;
use raft::eraftpb::{ConfChange, ConfChangeType};

const MAKE_LEARNER: u8 = 0;
const MAKE_VOTER: u8 = 1;
const REMOVE: u8 = 2;
/// The fewest voters that must remain when one is demoted before its replacement is ready.
const VOTER_COUNT_MIN: usize = 3;

/// Returns the encoded change that `leader` should propose next, if there is one. Only if the set `may_shrink` does
/// this demote voters and remove unplanned learners. A replica that a newer one on its node has replaced is removed in
/// any set, and the leader never demotes or removes itself.
pub(super) fn next_change(
    leader: ReplicaId,
    members: &Members,
    plan: &Members,
    may_shrink: bool,
    is_in_sync: impl Fn(ReplicaId) -> bool,
) -> Option<Vec<u8>> {
    // Every new replica starts as a learner.
    if let Some(id) = ids(plan).find(|id| newest_on_same_node(members, *id) < Some(*id)) {
        return Some(encode(MAKE_LEARNER, id));
    }

    // A node with a new data directory gets a higher id, and its old replica will never come back.
    if let Some(id) = ids(members).find(|id| *id != leader && newest_on_same_node(members, *id) > Some(*id)) {
        return Some(encode(REMOVE, id));
    }

    // A planned voter is promoted once it has caught up.
    if let Some(id) = members.learners.iter().copied().find(|id| plan.voters.contains(id) && is_in_sync(*id)) {
        return Some(encode(MAKE_VOTER, id));
    }
    if !may_shrink {
        return None;
    }

    // An unwanted voter is demoted first, and then removed if its node isn't in the plan at all.
    let keeps_up = |id: &ReplicaId| *id == leader || is_in_sync(*id);
    for voter in &members.voters {
        if *voter != leader && !plan.voters.contains(voter) && may_demote(*voter, members, plan, keeps_up) {
            return Some(encode(MAKE_LEARNER, *voter));
        }
    }
    let unplanned = members.learners.iter().find(|id| ids(plan).all(|planned| planned.node() != id.node()))?;
    Some(encode(REMOVE, *unplanned))
}

/// Returns the voters, followed by the learners.
fn ids(members: &Members) -> impl Iterator<Item = ReplicaId> {
    members.voters.iter().chain(&members.learners).copied()
}

/// Returns the member with the highest id on the node that `id` belongs to.
fn newest_on_same_node(members: &Members, id: ReplicaId) -> Option<ReplicaId> {
    ids(members).filter(|member| member.node() == id.node()).max()
}

/// Returns whether a voter that isn't in the plan can be demoted. It normally stays until all planned voters are in
/// place and in sync. One that is down may go earlier, since it is of no use anyway, and two dead nodes would otherwise
/// block each other's removal. That needs at least [`VOTER_COUNT_MIN`] remaining voters, with a majority of them
/// keeping up.
fn may_demote(voter: ReplicaId, members: &Members, plan: &Members, keeps_up: impl Fn(&ReplicaId) -> bool) -> bool {
    if plan.voters.iter().all(|id| members.voters.contains(id) && keeps_up(id)) {
        return true;
    }

    let remaining = members.voters.len() - 1;
    let has_majority = members.voters.iter().filter(|id| keeps_up(id)).count() > remaining / 2;
    !keeps_up(&voter) && remaining >= VOTER_COUNT_MIN && has_majority
}

fn encode(kind: u8, id: ReplicaId) -> Vec<u8> {
    [&[kind][..], &id.0.to_le_bytes()].concat()
}

/// Decodes the body of a membership entry. Returns `None` if it is malformed.
pub(super) fn decode(body: &[u8]) -> Option<ConfChange> {
    let (kind, id) = body.split_first()?;
    let change_type = match *kind {
        MAKE_LEARNER => ConfChangeType::AddLearnerNode,
        MAKE_VOTER => ConfChangeType::AddNode,
        REMOVE => ConfChangeType::RemoveNode,
        _ => return None,
    };
    let node_id = u64::from_le_bytes(id.try_into().ok()?);
    Some(ConfChange { change_type, node_id, ..ConfChange::default() })
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::NodeId;

    use super::*;

    /// Returns the node that leader 1 demotes next.
    fn demoted(voters: &[u32], planned: &[u32], down: &[u32]) -> Option<u32> {
        let members = |voters: &[u32]| Members {
            voters: voters.iter().copied().map(id).collect(),
            learners: (1..=7).filter(|node| !voters.contains(node)).map(id).collect(),
        };
        let is_in_sync = |one| !down.iter().any(|node| id(*node) == one);
        let change = decode(&next_change(id(1), &members(voters), &members(planned), true, is_in_sync)?)?;
        assert_eq!(change.change_type, ConfChangeType::AddLearnerNode);
        (1..=7).find(|node| id(*node).0 == change.node_id)
    }

    fn id(node: u32) -> ReplicaId {
        ReplicaId::first(NodeId(node))
    }

    #[test]
    fn a_voter_goes_before_its_successors_only_if_it_is_down_and_the_others_serve() {
        let five = [1, 2, 3, 4, 5];
        assert_eq!(demoted(&five, &[1, 5, 3], &[]), Some(2));
        assert_eq!(demoted(&five, &[1, 5, 3], &[5]), None);
        assert_eq!(demoted(&five, &[1, 5, 3], &[4, 5]), Some(4));
        assert_eq!(demoted(&five, &[1, 2, 3, 5, 6], &[4, 6]), Some(4));
        assert_eq!(demoted(&five, &[1, 5, 3], &[3, 4, 5]), None);
        assert_eq!(demoted(&[1, 2, 3], &[1, 2, 4], &[3, 4]), None);
    }
}
