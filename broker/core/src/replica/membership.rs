//! Brings the members of a set to those that the metadata wants, one change at a time. In a set of partitions no
//! change undoes another, so a leader with old metadata does no harm. The set of the metadata has its plan in its own
//! log, so only there do members leave.
//!
//! The body of a change is one byte (0 add a learner or demote a voter, 1 promote, 2 remove) and the replica's
//! id as a `u64`.

use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::Members;
use raft::eraftpb::{ConfChange, ConfChangeType};

const KINDS: [ConfChangeType; 3] =
    [ConfChangeType::AddLearnerNode, ConfChangeType::AddNode, ConfChangeType::RemoveNode];
/// Fewest voters that stay if one goes without a successor.
const VOTER_COUNT_MIN: usize = 3;

/// Returns the body of the next change that `leader` proposes.
pub(super) fn next(
    leader: ReplicaId,
    members: &Members,
    (plan, may_shrink): (&Members, bool),
    is_in_sync: impl Fn(ReplicaId) -> bool,
) -> Option<Vec<u8>> {
    let present = || members.voters.iter().chain(&members.learners).copied();
    let newest = |id: ReplicaId| present().filter(|other| other.node() == id.node()).max();
    let missing = plan.voters.iter().chain(&plan.learners).copied().find(|id| newest(*id) < Some(*id));
    let replaced = present().find(|id| *id != leader && newest(*id) > Some(*id));
    let ready = members.learners.iter().copied().find(|id| plan.voters.contains(id) && is_in_sync(*id));
    let may_leave = |id: &ReplicaId| may_shrink && *id != leader && !plan.voters.contains(id);
    let keeps_up = |id: &ReplicaId| *id == leader || is_in_sync(*id);
    let demoted = members.voters.iter().copied().filter(may_leave).find(|id| is_spare(*id, members, plan, keeps_up));
    let is_planned = |id: &ReplicaId| plan.voters.iter().chain(&plan.learners).any(|other| other.node() == id.node());
    let removed = members.learners.iter().copied().find(|id| may_shrink && !is_planned(id));
    let (kind, id) = [(0, missing), (2, replaced), (1, ready), (0, demoted), (2, removed)]
        .into_iter()
        .find_map(|(kind, id)| Some((kind, id?)))?;
    Some([&[kind][..], &id.0.to_le_bytes()].concat())
}

/// Returns whether a voter that the plan lacks can go. It waits for its successors, unless it is of no use anyway: a
/// node that is down must not keep another such node from being removed.
fn is_spare(voter: ReplicaId, members: &Members, plan: &Members, keeps_up: impl Fn(&ReplicaId) -> bool) -> bool {
    let is_succeeded = plan.voters.iter().all(|id| members.voters.contains(id) && keeps_up(id));
    let others = members.voters.len() - 1;
    let others_serve = members.voters.iter().filter(|id| keeps_up(id)).count() > others / 2;
    is_succeeded || (!keeps_up(&voter) && others >= VOTER_COUNT_MIN && others_serve)
}

pub(super) fn decode(body: &[u8]) -> Option<ConfChange> {
    let (kind, id) = body.split_first()?;
    let change_type = *KINDS.get(usize::from(*kind))?;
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
        let change = decode(&next(id(1), &members(voters), (&members(planned), true), is_in_sync)?)?;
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
