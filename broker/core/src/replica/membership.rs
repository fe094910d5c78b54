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
    // A voter leaves only when its successor votes.
    let shrinks =
        may_shrink && plan.voters.iter().all(|id| members.voters.contains(id) && (*id == leader || is_in_sync(*id)));
    let demoted = members.voters.iter().copied().find(|id| shrinks && *id != leader && !plan.voters.contains(id));
    let is_planned = |id: &ReplicaId| plan.voters.iter().chain(&plan.learners).any(|other| other.node() == id.node());
    let removed = members.learners.iter().copied().find(|id| may_shrink && !is_planned(id));
    let (kind, id) = [(0, missing), (2, replaced), (1, ready), (0, demoted), (2, removed)]
        .into_iter()
        .find_map(|(kind, id)| Some((kind, id?)))?;
    Some([&[kind][..], &id.0.to_le_bytes()].concat())
}

pub(super) fn decode(body: &[u8]) -> Option<ConfChange> {
    let (kind, id) = body.split_first()?;
    let change_type = *KINDS.get(usize::from(*kind))?;
    let node_id = u64::from_le_bytes(id.try_into().ok()?);
    Some(ConfChange { change_type, node_id, ..ConfChange::default() })
}
