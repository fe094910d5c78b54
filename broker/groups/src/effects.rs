//! The records and responses that follow from an event. Owns their types; never appends a record or sends a response.
//! Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination;
use ouzel_protocol::PartitionIndex;

use super::consumer::HeartbeatOutcome;
use super::error::GroupError;
use super::ids::{Generation, InstanceId, MemberId, TopicName};
use super::record::GroupRecord;

/// The records and responses that follow from an event of a group.
pub type Effects = coordination::Effects<GroupRecord, Response>;

/// The response to one request. Each kind of request has its own variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// Response to a join.
    Join(Result<JoinOutcome, JoinRefusal>),
    /// Response to a sync.
    Sync(Result<SyncOutcome, GroupError>),
    /// Response to a leave: one result for each member in the request, in the same order.
    Leave(Result<Vec<LeftMember>, GroupError>),
    /// Response to a commit of offsets: one result for each topic and partition in the request, in the same order.
    OffsetCommit(Result<Vec<TopicOutcomes>, GroupError>),
    /// Response to a deletion of offsets: one result for each topic and partition in the request, in the same order.
    OffsetDelete(Result<Vec<TopicOutcomes>, GroupError>),
    /// Response to a heartbeat in a KIP-848 group.
    ConsumerHeartbeat(Result<HeartbeatOutcome, GroupError>),
    /// Response to the deletion of a group.
    DeleteGroup(Result<(), GroupError>),
}

/// The generation that a member has joined.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct JoinOutcome {
    pub generation: Generation,
    pub protocol_type: Arc<str>,
    pub protocol: Arc<str>,
    /// Id of the member that assigns.
    pub leader: MemberId,
    /// Whether the leader need not assign, because it is a static member that came back to a stable generation (version
    /// 9).
    pub skip_assignment: bool,
    /// Id of the member that gets this response.
    pub member_id: MemberId,
    /// All members if the response is for the leader; otherwise empty.
    pub members: Vec<JoinedMember>,
}

/// A member, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct JoinedMember {
    pub member_id: MemberId,
    pub instance_id: Option<InstanceId>,
    /// Metadata of the member for the chosen protocol.
    pub metadata: Arc<[u8]>,
}

/// The refusal of a join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRefusal {
    /// Member id for the response. With [`GroupError::MemberIdRequired`], the member joins again with this id. `None`
    /// if the member has no id or must forget it.
    pub member_id: Option<MemberId>,
    /// The reason for the refusal.
    pub error: GroupError,
}

/// The assignment of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncOutcome {
    /// Protocol type of the group, such as `consumer`.
    pub protocol_type: Arc<str>,
    /// Name of the chosen protocol, such as `range`.
    pub protocol: Arc<str>,
    /// The assignment, in bytes that only the leader and the member understand.
    pub assignment: Arc<[u8]>,
}

/// The outcome of a leave for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftMember {
    /// Whether the member has left.
    pub outcome: Result<(), GroupError>,
}

/// The outcomes for the partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct TopicOutcomes {
    pub topic: TopicName,
    pub partitions: Vec<PartitionOutcome>,
}

/// The outcome for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct PartitionOutcome {
    pub partition: PartitionIndex,
    pub outcome: Result<(), GroupError>,
}
