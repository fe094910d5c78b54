//! Requests to a group. Owns their fields, which borrow from the received bytes where possible; decides nothing. Lives
//! on the shard that owns the group.

use std::sync::Arc;

use ouzel_protocol::{LeaderEpoch, PartitionIndex, TopicId};

use super::ids::Generation;

/// The sender of a request: a member, or a consumer that is not a member and only stores offsets.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// Member id; empty if the sender is not a member.
    pub member_id: &'a str,
    /// Instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// Generation of the member; -1 if the sender is not a member.
    pub generation: Generation,
}

/// A protocol that a member offers for the assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicProtocol {
    /// Name of the protocol, such as `range`.
    pub name: Arc<str>,
    /// Metadata of the member for the leader.
    pub metadata: Arc<[u8]>,
}

/// A request to join the next generation of a group.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct JoinRequest<'a> {
    /// Member id; empty in the first join.
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub client_id: &'a str,
    pub client_host: &'a str,
    /// Time without a heartbeat after which the member expires, in ms.
    pub session_timeout_ms: i32,
    /// Time that the member has to rejoin during a rebalance, in ms. If it is negative (version 0), the session timeout
    /// counts.
    pub rebalance_timeout_ms: i32,
    /// Protocol type, such as `consumer`.
    pub protocol_type: &'a str,
    /// Protocols that the member offers, in order of preference.
    pub protocols: Vec<ClassicProtocol>,
    /// Newly drawn bits for a member id, if the member needs one.
    pub drawn: u128,
    /// Whether the member can get its id before it joins (version 4, KIP-394).
    pub takes_id_first: bool,
    /// Whether the member understands that a leader need not assign (version 9, KIP-814).
    pub skips_assignment: bool,
}

/// A request for the member's assignment. The leader's request has the assignments of all members.
#[derive(Clone, Debug)]
pub struct SyncRequest<'a> {
    /// Sender of the request.
    pub caller: Caller<'a>,
    /// Protocol type that the sender expects, if the request says it.
    pub protocol_type: Option<&'a str>,
    /// Protocol that the sender expects, if the request says it.
    pub protocol: Option<&'a str>,
    /// Member ids and assignments from the leader.
    pub assignments: Vec<(&'a str, Arc<[u8]>)>,
}

/// A member that is to leave.
#[derive(Clone, Copy, Debug)]
pub struct LeavingMember<'a> {
    /// Member id; empty if only the instance id names the member.
    pub member_id: &'a str,
    /// Instance id of a static member.
    pub instance_id: Option<&'a str>,
}

/// A request to commit offsets.
#[derive(Clone, Debug)]
pub struct OffsetCommitRequest<'a> {
    /// Sender of the request.
    pub caller: Caller<'a>,
    /// Requested retention, in ms, if an old client says it (versions 2 to 4).
    pub retention_ms: Option<u64>,
    /// Offsets by topic.
    pub topics: Vec<CommitTopic<'a>>,
}

/// Offsets of one topic to commit.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct CommitTopic<'a> {
    pub topic: &'a str,
    /// Present id of the topic, if it is known.
    pub topic_id: Option<TopicId>,
    pub partitions: Vec<CommitPartition<'a>>,
}

/// The offset of one partition to commit.
#[derive(Clone, Copy, Debug)]
pub struct CommitPartition<'a> {
    /// Index of the partition.
    pub partition: PartitionIndex,
    /// The client's number, which may be negative.
    pub offset: i64,
    /// Leader epoch of the last record that was read, if the client knows it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Text to store with the offset.
    pub metadata: &'a str,
}

/// The partitions of one topic whose committed offsets are to be deleted.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct DeleteTopicOffsets<'a> {
    pub topic: &'a str,
    pub partitions: Vec<PartitionIndex>,
}
