//! The reasons why a group refuses a request. Each variant is the caller's fault or a state that passes. The server
//! maps them to the codes of the wire protocols. Any core.

use ouzel_broker_core::StateKind;

use super::ids::{Generation, GroupId, MemberId};

/// The reason why a group refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum GroupError {
    #[error("illegal group id: expected 1 to {max} bytes, got {got}")]
    InvalidGroupId { got: usize, max: usize },
    /// The group does not exist, or it is of another kind.
    #[error("no such group")]
    UnknownGroup,
    /// A share group never becomes another kind of group, and no other group becomes a share group.
    #[error("the group is not a {expected} group: use another group id, or delete the group")]
    OtherKind { expected: &'static str },
    /// The caller is not a member of the group, or not any more. It must forget its member id and join as a new member.
    #[error("the group has no such member")]
    UnknownMember,
    /// The generation of the request is not the group's: the caller has missed a rebalance.
    #[error("wrong group generation {got}: expected {expected}")]
    IllegalGeneration { expected: Generation, got: Generation },
    /// The group is rebalancing: the caller must rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// Another member has taken over the caller's instance id. One of the two must stop.
    #[error("the instance id is in use by another member")]
    FencedInstance,
    /// The caller must join again with the member id from the response (KIP-394).
    #[error("a member id was assigned: rejoin with it")]
    MemberIdRequired,
    #[error("the group has reached its limit of {max} members")]
    GroupFull { max: usize },
    /// The caller's protocol type or protocols do not match those of the members, or the group is of another kind.
    #[error("the member's protocols are incompatible with the group's")]
    InconsistentProtocol,
    #[error("invalid session timeout of {got} ms: expected {min} to {max} ms")]
    InvalidSessionTimeout { got: i32, min: u32, max: u32 },
    /// A list has too many elements.
    #[error("too many {what}: {got}, and the limit is {max}")]
    TooMany { what: &'static str, got: usize, max: usize },
    /// A part of a request has too many bytes.
    #[error("{what} of {got} bytes is too large: the limit is {max}")]
    TooLarge { what: &'static str, got: usize, max: usize },
    #[error("offset metadata of {got} characters is too large: the limit is {max}")]
    OffsetMetadataTooLarge { got: usize, max: usize },
    /// The group has members, but the request needs a group without members.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// A member of the group subscribes to the topic whose offsets the caller wants to delete.
    #[error("the group subscribes to the topic")]
    SubscribedToTopic,
    #[error("illegal subscription pattern: {reason}")]
    InvalidPattern { reason: String },
    /// The request contradicts itself.
    #[error("{reason}")]
    InvalidRequest { reason: &'static str },
    /// The epoch of a heartbeat is not the member's. The caller must give up all partitions and join again.
    #[error("wrong member epoch {got}: expected {expected}")]
    FencedMemberEpoch { expected: Generation, got: Generation },
    /// The caller fetches offsets with an epoch that is not its own, or commits a partition that it has not had since
    /// the epoch. It must first learn its assignment from a heartbeat.
    #[error("member epoch {got} is stale: the current epoch is {expected}")]
    StaleMemberEpoch { expected: Generation, got: Generation },
    /// Another member has the caller's instance id and has not left.
    #[error("the instance id is in use by member {member_id}")]
    UnreleasedInstance { member_id: MemberId },
    /// The broker does not have the requested assignor.
    #[error("unsupported assignor")]
    UnsupportedAssignor,
    /// The request would exceed a limit of the coordinator. `what` is a plural, such as `groups`.
    #[error("limit of {limit} {what} reached")]
    LimitReached { what: &'static str, limit: usize },
    /// The request would take more memory than the node has left for this kind of state.
    #[error("the node has no memory left for {}: {}", kind.name(), kind.remedy())]
    MemoryFull { kind: StateKind },
}

/// A stored record that no coordinator can have written: the disk has damaged it, or another program has written it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored state of group {group_id} is inconsistent: {detail}")]
#[expect(missing_docs, reason = "the message explains the fields")]
pub struct StoredGroupError {
    pub group_id: GroupId,
    pub detail: &'static str,
}
