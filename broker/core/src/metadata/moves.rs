//! The moves of partitions between assignments (rules V in `docs/rules.md`). Owns their state and their records.
//! The metadata has all state of a move, so any leader of the metadata can continue it.
//!
//! ```text
//! queued -> copying <-> frozen -> ended
//! ```

mod apply;
mod propose;
mod queries;
mod unclean_election;

use std::fmt;

use ouzel_protocol::units::counted;
use ouzel_protocol::{LeaderEpoch, MetadataVersion, NodeId, PartitionId, SetId, choices, structures};
use rpds::RedBlackTreeMapSync;

/// The place of a partition's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaAssignment {
    /// This node has the only replica, in this slot.
    Node(NodeId, u16),
    /// The nodes of this set have the replicas.
    Set(SetId),
}

/// The move of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The nodes of the target, the preferred leader first.
    pub nodes: Vec<NodeId>,
    /// The set of these nodes; `None` for one node, and while the move is queued.
    pub set: Option<SetId>,
    /// The reason for the move.
    pub cause: Cause,
    /// The state of the move.
    pub phase: Phase,
    /// The version at which the phase began.
    pub since: MetadataVersion,
}

/// The state of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The move waits for its turn. The new nodes have no replica, or drop an old one.
    Queued,
    /// The new nodes copy the records.
    Copying,
    /// Nobody serves the partition, so that its end is final.
    Frozen,
}

/// The reason for a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Cause {
    /// Somebody has named the nodes.
    Reassignment,
    /// Somebody has named two or four nodes, and the cluster has added the last one.
    #[strum(to_string = "reassignment")]
    RoundedReassignment,
    /// The partition has another number of replicas than its topic.
    Factor,
    /// A node of the partition leaves.
    Drain,
    /// Its replicas could be in more racks.
    Racks,
    /// The nodes have unequal shares of replicas or leaders.
    Balance,
    /// The disks of the nodes are unequally full.
    Disks,
    /// The shards of its nodes have unequal shares. The partition keeps its nodes, and gets another slot.
    Cores {
        /// The slot of the target.
        slot: u16,
    },
}

/// A committed change of moves, or of the sets that they have emptied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum MoveRecord {
    /// Partitions have new targets. A target that is the assignment already only ends the earlier move.
    Queued { cause: Cause, targets: Vec<(PartitionId, Vec<NodeId>)> },
    /// The partitions stay in their assignments.
    Cancelled { partitions: Vec<PartitionId> },
    /// The new nodes begin to copy.
    Begun { sets: Vec<(PartitionId, Option<SetId>)> },
    /// Nobody serves the partitions from this version on.
    Frozen { partitions: Vec<PartitionId> },
    /// The freezes are lifted.
    Reopened { partitions: Vec<PartitionId> },
    /// The targets are the assignments now, with these first epochs.
    Ended { epochs: Vec<(PartitionId, LeaderEpoch)> },
    /// Empty sets have ended. None had a term above `term_max`.
    SetsRetired { sets: Vec<SetId>, term_max: u64 },
    /// Partitions have left assignments that cannot serve any more. Each has its only replica on one node now. No
    /// assignment had a term above `term_max`.
    UncleanlyElected { assignments: Vec<(PartitionId, NodeId)>, term_max: u64 },
}

/// All moves. Shards look only at those that have begun, which are few.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    queued: RedBlackTreeMapSync<PartitionId, Move>,
    begun: RedBlackTreeMapSync<PartitionId, Move>,
    /// The version of the last freeze in each set, or of the last cutover from or to it.
    pub(super) set_changes: RedBlackTreeMapSync<SetId, MetadataVersion>,
}

impl Moves {
    pub(super) fn put(&mut self, id: PartitionId, moving: Move) {
        self.remove(id);
        if moving.phase == Phase::Queued { &mut self.queued } else { &mut self.begun }.insert_mut(id, moving);
    }

    pub(super) fn remove(&mut self, id: PartitionId) {
        self.queued.remove_mut(&id);
        self.begun.remove_mut(&id);
    }
}

impl Cause {
    /// Returns whether a client has asked for the move.
    pub fn is_requested(self) -> bool {
        matches!(self, Self::Reassignment | Self::RoundedReassignment)
    }

    /// Returns whether the move only evens out a load.
    pub fn is_balancing(self) -> bool {
        matches!(self, Self::Balance | Self::Disks | Self::Cores { .. })
    }
}

impl MoveRecord {
    /// Returns the number of partitions or sets that the record changes.
    pub fn count(&self) -> usize {
        match self {
            Self::Queued { targets, .. } => targets.len(),
            Self::Cancelled { partitions } | Self::Frozen { partitions } | Self::Reopened { partitions } => {
                partitions.len()
            }
            Self::Begun { sets } => sets.len(),
            Self::Ended { epochs } => epochs.len(),
            Self::SetsRetired { sets, .. } => sets.len(),
            Self::UncleanlyElected { assignments, .. } => assignments.len(),
        }
    }
}

impl fmt::Display for MoveRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moves = counted(self.count(), "move");
        match self {
            Self::Queued { cause, .. } => write!(f, "{moves} queued; cause: {cause}"),
            Self::Cancelled { .. } => write!(f, "{moves} cancelled"),
            Self::Begun { .. } => write!(f, "{moves} begun"),
            Self::Frozen { .. } => write!(f, "{moves} frozen"),
            Self::Reopened { .. } => write!(f, "{moves} reopened"),
            Self::Ended { .. } => write!(f, "{moves} ended"),
            Self::SetsRetired { sets, .. } => write!(f, "{} retired", counted(sets.len(), "replica set")),
            Self::UncleanlyElected { assignments, .. } => {
                write!(f, "{} rescued", counted(assignments.len(), "partition"))
            }
        }
    }
}

choices! {
    impl ReplicaAssignment {
        1: Node(node, slot);
        2: Set(set);
    }

    impl Phase {
        1: Queued;
        2: Copying;
        3: Frozen;
    }

    impl Cause {
        1: Reassignment;
        2: Factor;
        3: Drain;
        4: Racks;
        5: Balance;
        6: Disks;
        7: Cores { slot };
        8: RoundedReassignment;
    }

    impl MoveRecord {
        1: Queued { cause, targets };
        2: Cancelled { partitions };
        3: Begun { sets };
        4: Frozen { partitions };
        5: Reopened { partitions };
        6: Ended { epochs };
        7: SetsRetired { sets, term_max };
        8: UncleanlyElected { assignments, term_max };
    }
}

structures! {
    impl Move { nodes, set, cause, phase, since }
}
