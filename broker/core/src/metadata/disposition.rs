//! The facts that the metadata has about a replica that its node does not use any more (rule V10).

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, NodeId, PartitionId};

use super::succession::follows_loss;
use super::{MetadataImage, Partition, ReplicaAssignment};
use crate::limits::LEADER_EPOCH_MAX;

/// The place where the records of an unused replica should be. Its node still verifies that before it deletes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaDisposition {
    /// Their topic was deleted.
    Deleted,
    /// A move has taken them to other nodes.
    Moved,
    /// This assignment has them too, if it still serves.
    AlsoIn(ReplicaAssignment),
    /// The replica may be their last one.
    Unknown,
}

impl MetadataImage {
    /// Returns the disposition of a replica on `node`. `before` is the metadata from a time at which the replica was in
    /// use. Without it, each unclean election of the partition may have come after that time.
    pub fn disposition(&self, before: Option<&Self>, node: NodeId, id: PartitionId) -> ReplicaDisposition {
        let Some((.., now)) = self.locate(id) else {
            return if id < self.next_partition_id() {
                ReplicaDisposition::Deleted
            } else {
                ReplicaDisposition::Unknown
            };
        };
        let held = before.and_then(|image| Some((image, image.locate(id)?.2)));
        let held = held.filter(|(image, old)| image.holding_shard(old, node, 1).is_some());
        if is_uncleanly_elected(now, held.map_or(LeaderEpoch(0), |(_, old)| old.leader_epoch)) {
            return ReplicaDisposition::Unknown;
        }

        // An only replica that loses records at a start gives them up, and then looks intact.
        if before.zip(now.leader).is_some_and(|(image, only)| only != node && self.has_restarted(image, only)) {
            return ReplicaDisposition::Unknown;
        }

        match held {
            Some((image, old)) if image.replicas(old).contains(&node) && !self.replicas(now).contains(&node) => {
                ReplicaDisposition::Moved
            }
            Some((image, old)) if old.leader.is_some_and(|only| self.has_replaced(image, only)) => {
                ReplicaDisposition::Unknown
            }
            // The loss of an only replica queues its move again (rule V7).
            None if now.set.is_none() && self.move_of(id).is_some_and(|moving| moving.nodes.contains(&node)) => {
                ReplicaDisposition::Unknown
            }
            _ => self.assignment(now).map_or(ReplicaDisposition::Unknown, ReplicaDisposition::AlsoIn),
        }
    }

    /// Returns whether a node has started again since the image `before`, with the same data directory or another one.
    fn has_restarted(&self, before: &Self, node: NodeId) -> bool {
        let incarnation = |image: &Self| image.node(node).map(|state| state.incarnation);
        incarnation(self) != incarnation(before) || self.has_replaced(before, node)
    }

    /// Returns whether a member has another data directory than in the image `before`.
    fn has_replaced(&self, before: &Self, node: NodeId) -> bool {
        self.members().get(&node).zip(before.members().get(&node)).is_some_and(|(now, old)| now.id != old.id)
    }
}

/// Returns whether an unclean election or a recovery may have come since a partition had this first epoch.
fn is_uncleanly_elected(partition: &Partition, since: LeaderEpoch) -> bool {
    let epoch = partition.leader_epoch;
    (follows_loss(epoch, since) || epoch.0 == LEADER_EPOCH_MAX) && !Mutation::RescueIsProof.is_active()
}
