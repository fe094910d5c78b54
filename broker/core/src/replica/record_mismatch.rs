//! Keeps a replica from leading when a comparison has found that its records differ from the others' (rule G32).
//!
//! Such a replica hands the leadership over, refuses transfers, and campaigns last. It still votes, because the set may
//! need it for a majority. If it does win an election, it looks for a successor for a while and then serves anyway, so
//! a comparison can never leave a set without a leader.

use ouzel_protocol::NodeId;
use ouzel_protocol::mutation::Mutation;

use super::Replica;

impl Replica {
    /// Notes whether a comparison has found that records of this replica differ. While they do, it avoids leading, and
    /// reports the mismatch in its responses to the leader.
    pub fn set_records_differ(&mut self, differs: bool) {
        self.elections.records_differ = differs && !Mutation::DifferingReplicaLeads.is_active();
    }

    /// Returns whether the follower on `node` said in its last response that its records differ. Always false unless
    /// this replica is the leader.
    pub fn follower_differs(&self, node: NodeId) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.records_differ(node))
    }
}
