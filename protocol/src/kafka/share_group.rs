//! ShareGroupHeartbeat (76) and ShareGroupDescribe (77): the members of share groups (KIP-932). Owns their layouts.
//! Version 1 is the only stable one. Any core.

use super::array::Array;
use super::consumer_group::{MemberAssignment, NamedAssignment};
use super::error::KafkaError;
use super::metadata::AUTHORIZED_OPERATIONS_NONE;
use super::table::structures;

structures! {
    /// A member's heartbeat, with the changes since the last one.
    ShareGroupHeartbeatRequest<'a> {
        group_id: &'a str => 0..;
        /// Id that the member has generated.
        member_id: &'a str => 0..;
        /// Epoch of the member; 0 to join, -1 to leave.
        member_epoch: i32 => 0..;
        /// Rack of the member. Null means no change, here and in the next field.
        rack_id: Option<&'a str> => 0..;
        subscribed_topic_names: Option<Array<'a, &'a str>> => 0..;
    }

    /// The epoch and the assignment of the member.
    ShareGroupHeartbeatResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        member_id: Option<&'a str> => 0..;
        member_epoch: i32 => 0..;
        heartbeat_interval_ms: i32 => 0..;
        /// Partitions that the member should read; null for no change.
        assignment: Option<MemberAssignment<'a>> => 0..;
    }
}

structures! {
    /// The groups to describe.
    ShareGroupDescribeRequest<'a> {
        group_ids: Array<'a, &'a str> => 0..;
        include_authorized_operations: bool => 0..;
    }

    /// The descriptions of the groups.
    ShareGroupDescribeResponse<'a> {
        throttle_time_ms: i32 => 0..;
        groups: Array<'a, DescribedShareGroup<'a>> => 0..;
    }

    /// One group.
    DescribedShareGroup<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        group_id: &'a str => 0..;
        group_state: &'a str => 0..;
        /// Number of changes of the group's members and their subscriptions.
        group_epoch: i32 => 0..;
        /// The group epoch for which the assignment was made.
        assignment_epoch: i32 => 0..;
        assignor_name: &'a str => 0..;
        members: Array<'a, DescribedShareMember<'a>> => 0..;
        /// Client's authorized operations, as bits; [`AUTHORIZED_OPERATIONS_NONE`] if not requested.
        authorized_operations: i32 => 0.., default AUTHORIZED_OPERATIONS_NONE;
    }

    /// One member.
    DescribedShareMember<'a> {
        member_id: &'a str => 0..;
        rack_id: Option<&'a str> => 0..;
        member_epoch: i32 => 0..;
        client_id: &'a str => 0..;
        client_host: &'a str => 0..;
        subscribed_topic_names: Array<'a, &'a str> => 0..;
        /// Partitions that the member reads.
        assignment: NamedAssignment<'a> => 0..;
    }
}
