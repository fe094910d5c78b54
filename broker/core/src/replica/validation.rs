//! Validates messages before raft-rs sees them, because it trusts its peers and panics on numbers that no real replica
//! would send (rule G26).

use std::collections::BTreeSet;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Members, RaftKind, RaftMessage, Snapshot};
use ouzel_protocol::{ReplicaId, SetId};

use super::Replica;

/// The most by which one message can raise our term, so that a forged one cannot use up the terms or leader epochs.
const TERM_STEP_MAX: u64 = 1 << 16;
const _: () = assert!(crate::limits::RESTORE_TERM_COUNT < TERM_STEP_MAX);
/// Exclusive upper bound for terms and indexes, chosen so that the sum of two still fits in a `u64`.
const NUMBER_END: u64 = u64::MAX / 2;

impl Replica {
    /// Returns whether this replica neither leads nor has a leader that it knows to be alive: it has gone an election
    /// timeout without hearing from one, has seen the leader's process exit, has just stepped down, or is in a new set.
    pub fn is_leaderless(&self) -> bool {
        self.leadership.is_none() && self.elections.may_vote()
    }

    /// Returns whether a message could have come from another replica of this set.
    ///
    /// A heartbeat that is too many terms ahead is rejected too, but still raises our term by the largest allowed step.
    /// That way, a replica that really has missed so many elections eventually reaches its leader's term.
    pub(super) fn validate(&mut self, message: &RaftMessage) -> bool {
        if Mutation::MessagesNotScreened.is_active() {
            return true;
        }
        if !is_well_formed(message) || !self.is_known_peer(message.from) {
            return false;
        }

        let term_max = self.term().saturating_add(TERM_STEP_MAX);
        if message.term > term_max && message.kind == RaftKind::Heartbeat {
            self.raw_node.raft.become_follower(term_max, raft::INVALID_ID);
        }
        message.term <= term_max
    }

    /// Returns whether an append has a different term for an entry that is already committed here, counting the entry
    /// that precedes the append. raft-rs assumes that this cannot happen, and doesn't check.
    pub(super) fn is_contradicted_by(&self, append: &RaftMessage) -> bool {
        let log = &self.raw_node.raft.raft_log;
        (append.index..=self.committed()).zip(terms(append)).any(|(index, term)| {
            // raft-rs returns 0 for an entry that is no longer in memory. All we know then is that its term is no
            // higher than our last entry's.
            term > log.last_term() || log.term(index).is_ok_and(|own| own != 0 && own != term)
        })
    }

    /// Returns whether `id` is on another node that has a current or planned member of this set. The metadata set
    /// accepts any other node that has a link to us, because its leader may be on a node that we haven't heard of yet.
    fn is_known_peer(&self, id: ReplicaId) -> bool {
        let is_known =
            all_members(self.members()).chain(all_members(&self.plan)).any(|known| known.node() == id.node());
        id.0 != raft::INVALID_ID
            && id.node() != self.config.id.node()
            && (is_known || self.config.set == SetId::METADATA)
    }
}

/// Returns whether a message's numbers and content are consistent. Term 0 is never valid, because raft-rs uses it for
/// local messages and for entries that don't exist.
fn is_well_formed(message: &RaftMessage) -> bool {
    let has_no_content = message.entries.is_empty() && message.snapshot.is_none();
    let has_valid_content = match (message.kind, &message.snapshot) {
        (RaftKind::Append, None) => message.log_term > 0 && terms(message).chain([message.term]).is_sorted(),
        (RaftKind::Snapshot, Some(snapshot)) => message.entries.is_empty() && is_valid_snapshot(snapshot, message.term),
        (RaftKind::Snapshot, None) => false,
        _ => has_no_content,
    };
    let has_valid_indexes = message.index < NUMBER_END && message.reject_hint < NUMBER_END;
    (1..NUMBER_END).contains(&message.term) && has_valid_indexes && has_valid_content
}

/// Returns the term of the entry that precedes an append, followed by the terms of its entries.
fn terms(append: &RaftMessage) -> impl Iterator<Item = u64> {
    [append.log_term].into_iter().chain(append.entries.iter().map(|entry| entry.term))
}

/// Returns whether a leader of `term` could have sent this snapshot. Its members must have valid, distinct ids.
fn is_valid_snapshot(snapshot: &Snapshot, term: u64) -> bool {
    let mut seen = BTreeSet::from([ReplicaId(raft::INVALID_ID)]);
    (1..=term).contains(&snapshot.term)
        && (1..NUMBER_END).contains(&snapshot.index)
        && !snapshot.members.voters.is_empty()
        && all_members(&snapshot.members).all(|id| seen.insert(id))
}

fn all_members(members: &Members) -> impl Iterator<Item = ReplicaId> {
    members.voters.iter().chain(&members.learners).copied()
}
