//! Screens messages before the crate `raft` sees them (rule G26). The crate trusts its peers, and panics on numbers
//! that no replica would send.

use std::collections::BTreeSet;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Members, RaftKind, RaftMessage, Snapshot};
use ouzel_protocol::{ReplicaId, SetId};

use super::Replica;

/// Terms by which one message can raise the term of a replica. So no message can use up the terms or the leader epochs.
const TERM_STEP_MAX: u64 = 1 << 16;
const _: () = assert!(crate::limits::RESTORE_TERM_COUNT < TERM_STEP_MAX);
/// The end of the terms and of the indexes. Sums of two stay within a `u64`.
const NUMBER_END: u64 = u64::MAX / 2;

impl Replica {
    /// Returns whether this replica has heard no leader for an election time-out.
    pub fn is_leaderless(&self) -> bool {
        self.leadership.is_none() && self.elections.may_vote()
    }

    /// Returns whether another replica of this set can have sent a message.
    ///
    /// A heartbeat that is too many terms ahead is refused too, but raises the term by one step. So a replica that has
    /// really missed so many elections reaches its leader.
    pub(super) fn screen(&mut self, message: &RaftMessage) -> bool {
        if Mutation::MessagesNotScreened.is_active() {
            return true;
        }
        if !is_sound(message) || !self.is_partner(message.from) {
            return false;
        }
        let term_max = self.term().saturating_add(TERM_STEP_MAX);
        if message.term > term_max && message.kind == RaftKind::Heartbeat {
            self.node.raft.become_follower(term_max, raft::INVALID_ID);
        }
        message.term <= term_max
    }

    /// Returns whether an append names another term for an entry that is committed here. The crate does not compare
    /// those.
    pub(super) fn is_contradicted_by(&self, append: &RaftMessage) -> bool {
        let log = &self.node.raft.raft_log;
        // The term of an entry that has left the memory is at most that of the last one.
        let differs =
            |(index, term)| term > log.last_term() || log.term(index).is_ok_and(|own| own != 0 && own != term);
        (append.index..=self.committed()).zip(terms(append)).any(differs)
    }

    /// Returns whether `id` is on another node of this set. The leader of the metadata may be on a node that this
    /// replica has not heard of yet, so only the links decide there.
    fn is_partner(&self, id: ReplicaId) -> bool {
        let is_known = all(self.members()).chain(all(&self.plan)).any(|known| known.node() == id.node());
        id.0 != raft::INVALID_ID
            && id.node() != self.config.id.node()
            && (is_known || self.config.set == SetId::METADATA)
    }
}

/// Returns whether the numbers of a message fit together. The crate takes term 0 for a local message, and for the term
/// of an entry that does not exist.
fn is_sound(message: &RaftMessage) -> bool {
    let is_bare = message.entries.is_empty() && message.snapshot.is_none();
    let has_sound_content = match (message.kind, &message.snapshot) {
        (RaftKind::Append, None) => message.log_term > 0 && terms(message).chain([message.term]).is_sorted(),
        (RaftKind::Snapshot, Some(snapshot)) => message.entries.is_empty() && is_sound_snapshot(snapshot, message.term),
        (RaftKind::Snapshot, None) => false,
        _ => is_bare,
    };
    (1..NUMBER_END).contains(&message.term) && message.index < NUMBER_END && has_sound_content
}

/// Returns the terms of the entries of an append, from the one before its first.
fn terms(append: &RaftMessage) -> impl Iterator<Item = u64> {
    [append.log_term].into_iter().chain(append.entries.iter().map(|entry| entry.term))
}

fn is_sound_snapshot(snapshot: &Snapshot, term: u64) -> bool {
    let mut seen = BTreeSet::from([ReplicaId(raft::INVALID_ID)]);
    (1..=term).contains(&snapshot.term)
        && (1..NUMBER_END).contains(&snapshot.index)
        && !snapshot.members.voters.is_empty()
        && all(&snapshot.members).all(|id| seen.insert(id))
}

fn all(members: &Members) -> impl Iterator<Item = ReplicaId> {
    members.voters.iter().chain(&members.learners).copied()
}
