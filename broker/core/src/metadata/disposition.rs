//! The facts that the metadata has about a copy that its node does not use any more (rule V10).

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, NodeId, PartitionId};

use super::succession::follows_loss;
use super::{Home, MetadataImage, Partition};
use crate::limits::LEADER_EPOCH_MAX;

/// The fate of the records in an unused copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Their topic was deleted.
    Deleted,
    /// A move has taken them to other nodes.
    Moved,
    /// This home has them too, if it still serves.
    AlsoIn(Home),
    /// The copy may be their last one.
    Unknown,
}

impl MetadataImage {
    /// Returns the fate of a copy on `node`. `before` is the metadata from a time at which the copy was in use. Without
    /// it, each rescue of the partition may have come after that time.
    pub fn fate(&self, before: Option<&Self>, node: NodeId, id: PartitionId) -> Fate {
        let Some((.., now)) = self.locate(id) else {
            return if id < self.next_partition_id() { Fate::Deleted } else { Fate::Unknown };
        };
        let held = before.and_then(|image| Some((image, image.locate(id)?.2)));
        let held = held.filter(|(image, old)| image.holding_shard(old, node, 1).is_some());
        if is_rescued(now, held.map_or(LeaderEpoch(0), |(_, old)| old.leader_epoch)) {
            return Fate::Unknown;
        }

        match held {
            Some((image, old)) if image.replicas(old).contains(&node) && !self.replicas(now).contains(&node) => {
                Fate::Moved
            }
            Some((image, old)) if old.leader.is_some_and(|only| self.has_replaced(image, only)) => Fate::Unknown,
            // The loss of an only copy queues its move again (rule V7).
            None if now.set.is_none() && self.move_of(id).is_some_and(|moving| moving.nodes.contains(&node)) => {
                Fate::Unknown
            }
            _ => self.home(now).map_or(Fate::Unknown, Fate::AlsoIn),
        }
    }

    /// Returns whether a member has another data directory than in the image `before`.
    fn has_replaced(&self, before: &Self, node: NodeId) -> bool {
        self.members().get(&node).zip(before.members().get(&node)).is_some_and(|(now, old)| now.id != old.id)
    }
}

/// Returns whether a rescue or a recovery may have come since a partition had this first epoch.
fn is_rescued(partition: &Partition, since: LeaderEpoch) -> bool {
    let epoch = partition.leader_epoch;
    (follows_loss(epoch, since) || epoch.0 == LEADER_EPOCH_MAX) && !Mutation::RescueIsProof.is_active()
}
