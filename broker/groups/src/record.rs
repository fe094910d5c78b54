//! The records of `__consumer_offsets`: groups write them, and are rebuilt from them. Owns their fields. The byte
//! layouts are Kafka's, and `protocol` has them. Lives on the shard that owns the partition.

use std::sync::Arc;

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::{LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::consumer::ConsumerRecord;
use super::ids::{Generation, GroupId, InstanceId, MemberId, TopicName};
use super::share::ShareRecord;

/// One record. The last record of a key counts, and a tombstone removes the key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum GroupRecord {
    /// A group has committed an offset for a partition.
    OffsetCommit { group_id: GroupId, topic: TopicName, partition: PartitionIndex, commit: CommittedOffset },
    /// The committed offset of a partition was removed.
    OffsetTombstone { group_id: GroupId, topic: TopicName, partition: PartitionIndex },
    /// A classic group has a new state. The group keeps it as well, because it is the stored state until the next
    /// record.
    ClassicGroup { group_id: GroupId, state: Arc<ClassicGroupState> },
    /// A classic group was removed.
    ClassicGroupTombstone { group_id: GroupId },
    /// A KIP-848 group has changed.
    Consumer { group_id: GroupId, record: ConsumerRecord },
    /// A share group has changed.
    Share { group_id: GroupId, record: ShareRecord },
}

impl GroupRecord {
    /// Returns the id of the group.
    pub fn group_id(&self) -> &GroupId {
        match self {
            GroupRecord::OffsetCommit { group_id, .. }
            | GroupRecord::OffsetTombstone { group_id, .. }
            | GroupRecord::ClassicGroup { group_id, .. }
            | GroupRecord::ClassicGroupTombstone { group_id }
            | GroupRecord::Consumer { group_id, .. }
            | GroupRecord::Share { group_id, .. } => group_id,
        }
    }
}

/// An offset that a group has committed for a partition (Kafka's `OffsetCommitValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The client's number: the offset of the next record to read, or a negative one with a meaning for that client.
    pub offset: i64,
    /// Leader epoch of the last record that was read, if the client knew it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Text that the client stores with the offset; often empty.
    pub metadata: Box<str>,
    /// Time of the commit.
    pub committed_at: WallMs,
    /// Time at which the offset expires, if an old client asked for a retention of its own (versions 2 to 4).
    pub expires_at: Option<WallMs>,
    /// Id of the topic at the commit, if it was known. A topic that is created again under the same name has another
    /// id.
    pub topic_id: Option<TopicId>,
    /// Whether a mirror's copier wrote the offset, and may therefore replace it. Such an offset has no leader epoch.
    pub is_copied: bool,
}

impl CommittedOffset {
    /// Returns the offset of the next record to read; `None` if the client has committed a negative number.
    pub fn position(&self) -> Option<Offset> {
        u64::try_from(self.offset).ok().map(Offset)
    }
}

/// A classic group between two rebalances (Kafka's `GroupMetadataValue`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ClassicGroupState {
    /// Protocol type, such as `consumer`; empty for a group that only stores offsets.
    pub protocol_type: Arc<str>,
    pub generation: Generation,
    /// Name of the chosen protocol; `None` if the group has no member.
    pub protocol: Option<Arc<str>>,
    /// Id of the member that assigns; `None` if the group has no member, or if the generation is over.
    pub leader: Option<MemberId>,
    /// Time at which the group entered its phase. The oldest versions do not store it.
    pub since: Option<WallMs>,
    pub members: Vec<ClassicMemberState>,
}

impl ClassicGroupState {
    /// Returns whether a member has left since the generation began. The remaining members must then rejoin.
    pub fn is_over(&self) -> bool {
        self.leader.is_none() && !self.members.is_empty()
    }
}

/// A member of a classic group (Kafka's `MemberMetadata`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ClassicMemberState {
    pub member_id: MemberId,
    pub instance_id: Option<InstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Time that the member has to rejoin during a rebalance, in ms.
    pub rebalance_timeout_ms: u32,
    /// Time without a heartbeat after which the member expires, in ms.
    pub session_timeout_ms: u32,
    /// Metadata of the member for the chosen protocol.
    pub subscription: Arc<[u8]>,
    pub assignment: Arc<[u8]>,
}
