//! Keeps a set serving while its disks are full (decision 39).
//!
//! A follower with a full disk takes no records, and the others go on without it. If no majority is left, the leader
//! has entries that it cannot commit. They would block log starts, and the first entry of the next leader. So the leader
//! then takes no more records, and full followers store those that it has. The limit of rule G12 bounds them.

use std::collections::BTreeSet;

use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

use super::Replica;

/// The full disks of a set, as far as one replica knows them.
#[derive(Default)]
pub(super) struct FullDisks {
    is_own_full: bool,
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
}

impl Replica {
    /// Notes whether the disk of this replica is full.
    pub fn set_disk_full(&mut self, is_full: bool) {
        self.full_disks.is_own_full = is_full;
    }

    /// Returns whether this replica takes no new records: its disk is full, or it leads and lacks a majority with free
    /// space.
    pub fn is_full(&self) -> bool {
        let FullDisks { is_own_full, followers } = &self.full_disks;
        if *is_own_full || followers.is_empty() || self.leadership.is_none() {
            return *is_own_full;
        }
        let voters = &self.members().voters;
        let with_space = self.in_sync().filter(|id| !followers.contains(id)).count();
        with_space <= voters.len() / 2 && voters.iter().any(|id| followers.contains(id))
    }
}
