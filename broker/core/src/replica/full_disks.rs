//! Keeps a set serving while its disks are full (`docs/design/replication.md`).
//!
//! A follower with a full disk takes no records, and the others go on without it. If no majority is left, the leader
//! has entries that it cannot commit. They would block log starts, and the first entry of the next leader. So the
//! leader then takes no more records, and full followers store those that it has. The limit of rule G12 bounds them.

use std::collections::BTreeSet;

use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

/// The full disks of a set, as far as one replica knows them.
#[derive(Default)]
pub(super) struct FullDisks {
    pub(super) is_own_full: bool,
    /// The followers whose last response said that their disk is full.
    followers: BTreeSet<ReplicaId>,
}

impl FullDisks {
    pub(super) fn hear(&mut self, message: &RaftMessage) {
        match message.kind {
            RaftKind::AppendResponse | RaftKind::HeartbeatResponse if message.is_full => {
                self.followers.insert(message.from);
            }
            RaftKind::AppendResponse | RaftKind::HeartbeatResponse => _ = self.followers.remove(&message.from),
            RaftKind::Append | RaftKind::Heartbeat => self.followers.clear(),
            _ => {}
        }
    }

    /// Returns whether full followers leave a leader without a majority that is in sync and has free space.
    pub(super) fn block_majority(&self, voters: &[ReplicaId], in_sync: impl Iterator<Item = ReplicaId>) -> bool {
        voters.iter().any(|id| self.followers.contains(id))
            && in_sync.filter(|id| !self.followers.contains(id)).count() <= voters.len() / 2
    }
}
