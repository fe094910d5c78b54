//! A group as operators see it: its state, its members and their partitions. The admin API and the client share these
//! values. Data alone, any core.

use crate::ids::{MemberEpoch, PartitionIndex};

/// A group's state and members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of most fields need no comment")]
pub struct GroupDescription {
    /// The group type: `Classic` if the members assign the partitions, `Consumer` if the broker does, or `Share` for a
    /// share group.
    pub kind: String,
    /// The state as Kafka names it, such as `Stable` or `Empty`.
    pub state: String,
    /// The protocol type, such as `consumer`.
    pub protocol_type: String,
    pub assignor: String,
    /// The group epoch. A client gets `None` for a classic group, because Kafka's response does not include the
    /// generation.
    pub epoch: Option<MemberEpoch>,
    /// The group epoch that the current assignment was computed for.
    pub assignment_epoch: Option<MemberEpoch>,
    pub members: Vec<MemberDescription>,
}

/// A group member, with its subscription and assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of most fields need no comment")]
pub struct MemberDescription {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The name that the client gave itself.
    pub client_id: String,
    /// The client's address, in the form `/127.0.0.1`.
    pub host: String,
    /// The member epoch, which is `None` in the same cases as [`GroupDescription::epoch`].
    pub epoch: Option<MemberEpoch>,
    pub topics: Vec<String>,
    /// The regular expression that the member subscribes to, if any.
    pub pattern: Option<String>,
    /// The partitions that the member currently owns.
    pub assignment: Vec<AssignedTopic>,
    /// The partitions that the member will own once the rebalance has finished.
    pub target: Vec<AssignedTopic>,
}

/// The partitions of one topic in an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignedTopic {
    /// The topic's name.
    pub name: String,
    /// The partitions, in ascending order.
    pub partitions: Vec<PartitionIndex>,
}

impl AssignedTopic {
    /// Creates an assignment from the partition indexes in a Kafka message. Drops duplicate and negative indexes, which
    /// the leader of a classic group may send.
    pub fn new(name: impl Into<String>, indexes: impl IntoIterator<Item = i32>) -> AssignedTopic {
        let mut partitions: Vec<PartitionIndex> =
            indexes.into_iter().filter_map(|index| u32::try_from(index).ok()).map(PartitionIndex).collect();
        partitions.sort_unstable();
        partitions.dedup();
        AssignedTopic { name: name.into(), partitions }
    }
}
