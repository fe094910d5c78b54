//! The part of a replica whose records differ from those of the others (rule G32). It hands the leadership over, takes
//! no leadership transfer, and campaigns last. It still votes, because it may be needed for a majority. If it wins an
//! election, it serves only after it has found no successor for a while. So no verdict leaves a set without a leader.

use ouzel_protocol::NodeId;
use ouzel_protocol::mutation::Mutation;

use super::Replica;

impl Replica {
    /// Notes whether a comparison has found that records of this replica differ.
    pub fn set_differs(&mut self, differs: bool) {
        self.elections.differs = differs && !Mutation::DifferingReplicaLeads.is_active();
    }

    /// Returns whether a follower has told this leader that its records differ.
    pub fn follower_differs(&self, node: NodeId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.differs(node))
    }
}
