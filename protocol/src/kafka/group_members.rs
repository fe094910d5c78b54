//! JoinGroup (11), Heartbeat (12), LeaveGroup (13) and SyncGroup (14): members of classic groups. Owns their layouts.
//! Data between members is bytes here. Any core.
//!
//! Changes by version. JoinGroup: 1 a rebalance timeout; 2 throttling; 4 the broker gives out a member id before the
//! member joins (KIP-394); 5 static members (KIP-345); 6 flexible; 7 protocol type in the response; 8 reasons; 9 a
//! leader that need not assign. Heartbeat: 1 throttling; 3 static members; 4 flexible. LeaveGroup: 1 throttling; 3
//! several members; 4 flexible; 5 reasons. SyncGroup: 1 throttling; 3 static members; 4 flexible; 5 protocol type and
//! name.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// A member that wants to join a group.
    JoinGroupRequest<'a> {
        group_id: &'a str => 0..;
        /// Session timeout in ms: a member without a heartbeat for this time expires.
        session_timeout_ms: i32 => 0..;
        /// Time that members have to rejoin in a rebalance, in ms; -1 in version 0, where the session timeout applies.
        rebalance_timeout_ms: i32 => 1.., default -1, ignorable true;
        /// Id of the member; empty in its first request.
        member_id: &'a str => 0..;
        /// Group instance id of a static member; null for others.
        group_instance_id: Option<&'a str> => 5.., default None;
        /// Protocol type of the group: `consumer`, `connect` and so on.
        protocol_type: &'a str => 0..;
        /// Protocols for the assignment that the member supports, the preferred one first.
        protocols: Array<'a, JoinProtocol<'a>> => 0..;
        reason: Option<&'a str> => 8.., default None, ignorable true;
    }

    /// A protocol for the assignment.
    JoinProtocol<'a> {
        name: &'a str => 0..;
        /// Data from the member for the leader, as bytes.
        metadata: &'a [u8] => 0..;
    }
}

structures! {
    /// The generation that the member joined.
    JoinGroupResponse<'a> {
        throttle_time_ms: i32 => 2.., ignorable true;
        error_code: KafkaError => 0..;
        /// Number of the generation; -1 after an error.
        generation_id: i32 => 0.., default -1;
        protocol_type: Option<&'a str> => 7.., default None, ignorable true;
        protocol_name: Option<&'a str> => 0.., null 7.., default Some(""), ignorable true;
        /// Id of the member that assigns the partitions.
        leader: &'a str => 0..;
        /// Whether the leader must not assign.
        skip_assignment: bool => 9..;
        member_id: &'a str => 0..;
        /// All members, for the leader; empty for other members.
        members: Array<'a, JoinedMember<'a>> => 0..;
    }

    /// One member.
    JoinedMember<'a> {
        member_id: &'a str => 0..;
        group_instance_id: Option<&'a str> => 5.., default None, ignorable true;
        /// Data from the member for the leader, as bytes.
        metadata: &'a [u8] => 0..;
    }
}

structures! {
    /// A member's heartbeat.
    HeartbeatRequest<'a> {
        group_id: &'a str => 0..;
        generation_id: i32 => 0..;
        member_id: &'a str => 0..;
        group_instance_id: Option<&'a str> => 3.., default None;
    }

    /// The response to a heartbeat.
    HeartbeatResponse {
        throttle_time_ms: i32 => 1.., ignorable true;
        /// REBALANCE_IN_PROGRESS if the member must rejoin.
        error_code: KafkaError => 0..;
    }
}

structures! {
    /// The members that leave a group.
    LeaveGroupRequest<'a> {
        group_id: &'a str => 0..;
        member_id: &'a str => 0..=2;
        members: Array<'a, LeavingMember<'a>> => 3..;
    }

    /// One member that leaves.
    LeavingMember<'a> {
        /// Id of the member; empty for a static member that its instance id identifies.
        member_id: &'a str => 3..;
        group_instance_id: Option<&'a str> => 3.., default None;
        reason: Option<&'a str> => 5.., default None, ignorable true;
    }

    /// The result for each member.
    LeaveGroupResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        /// `NONE` if the request was valid.
        error_code: KafkaError => 0..;
        members: Array<'a, LeftMember<'a>> => 3..;
    }

    /// The result for one member.
    LeftMember<'a> {
        member_id: &'a str => 3..;
        group_instance_id: Option<&'a str> => 3.., default Some("");
        error_code: KafkaError => 3..;
    }
}

structures! {
    /// A member's request for its assignment. The leader's request carries the assignments of all members.
    SyncGroupRequest<'a> {
        group_id: &'a str => 0..;
        generation_id: i32 => 0..;
        member_id: &'a str => 0..;
        group_instance_id: Option<&'a str> => 3.., default None;
        /// Protocol type that the member expects.
        protocol_type: Option<&'a str> => 5.., default None, ignorable true;
        /// Assignment protocol that the member expects.
        protocol_name: Option<&'a str> => 5.., default None, ignorable true;
        /// One assignment for each member, from the leader; empty from other members.
        assignments: Array<'a, SyncAssignment<'a>> => 0..;
    }

    /// The assignment of one member.
    SyncAssignment<'a> {
        member_id: &'a str => 0..;
        assignment: &'a [u8] => 0..;
    }

    /// The assignment of the member.
    SyncGroupResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        error_code: KafkaError => 0..;
        protocol_type: Option<&'a str> => 5.., default None, ignorable true;
        protocol_name: Option<&'a str> => 5.., default None, ignorable true;
        assignment: &'a [u8] => 0..;
    }
}
