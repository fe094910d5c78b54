//! Descriptions of share groups. Owns their fields; decides nothing. Lives on the shard that owns the group.

use std::sync::Arc;

use super::ShareGroup;
use super::subscription::ShareSubscription;
use crate::ids::{Generation, MemberId};
use crate::partition_set::PartitionSet;

/// The description of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupDescription {
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Epoch of the group and of its assignment.
    pub epoch: Generation,
    /// Members, ordered by id.
    pub members: Vec<ShareMemberDescription>,
}

/// The description of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShareMemberDescription {
    pub member_id: MemberId,
    pub epoch: Generation,
    pub subscription: Arc<ShareSubscription>,
    pub partitions: PartitionSet,
}

impl ShareGroup {
    /// Returns Kafka's name of the group's state.
    pub fn state(&self) -> &'static str {
        if self.is_vacant() { "Empty" } else { "Stable" }
    }

    /// Returns the description of the group. It may not be durable yet: see [`Effects`](crate::Effects).
    pub fn describe(&self) -> ShareGroupDescription {
        let members = self.members.iter().map(|(member_id, member)| ShareMemberDescription {
            member_id: member_id.clone(),
            epoch: member.epoch,
            subscription: Arc::clone(&member.subscription),
            partitions: member.partitions.clone(),
        });
        ShareGroupDescription { state: self.state(), epoch: self.epoch, members: members.collect() }
    }
}
