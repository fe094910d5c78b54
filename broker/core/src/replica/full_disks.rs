//! Keeps a set serving while its disks are full (`docs/design/replication.md`).
//!
//! A follower with a full disk stops taking records, and the others go on without it. If that leaves no majority, the
//! leader is stuck with entries that it cannot commit, and those would block both the deletions that free space and the
//! next leader's first entry. So the leader then rejects new records, and full followers make an exception for the
//! entries that it already has. The limit on unapplied bytes keeps those small (rule G12).

use std::collections::BTreeSet;

use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

/// The full disks of a set, as far as one replica knows them.
#[derive(Default)]
pub(super) struct FullDisks {
    /// Whether this replica's own disk is full.
    pub(super) is_own_full: bool,
    /// The followers whose last response said that their disk is full.
    followers: BTreeSet<ReplicaId>,
}

impl FullDisks {
    /// Notes what a message says about its sender's disk. A message from any leader clears our list of followers,
    /// and if that leader was stale, their next responses fill it again.
    pub(super) fn note_message(&mut self, message: &RaftMessage) {
        match message.kind {
            RaftKind::AppendResponse | RaftKind::HeartbeatResponse => {
                if message.is_full {
                    self.followers.insert(message.from);
                } else {
                    self.followers.remove(&message.from);
                }
            }
            RaftKind::Append | RaftKind::Heartbeat => self.followers.clear(),
            _ => {}
        }
    }

    /// Returns whether full followers leave a leader without a majority that is in sync and has free space. `in_sync`
    /// includes the leader, whose own disk isn't considered here. Always false if no voter has reported a full disk.
    pub(super) fn block_majority(&self, voters: &[ReplicaId], in_sync: impl Iterator<Item = ReplicaId>) -> bool {
        voters.iter().any(|id| self.followers.contains(id))
            && in_sync.filter(|id| !self.followers.contains(id)).count() <= voters.len() / 2
    }
}
