//! DescribeGroups (15), ListGroups (16) and DeleteGroups (42): groups as operators see them. Owns their layouts. Any
//! core.
//!
//! Changes by version. DescribeGroups: 1 throttling; 3 authorized operations; 4 static members; 5 flexible; 6 messages.
//! ListGroups: 1 throttling; 3 flexible; 4 states; 5 types. DeleteGroups: 2 flexible; 3 messages.

use super::array::Array;
use super::error::KafkaError;
use super::metadata::AUTHORIZED_OPERATIONS_NONE;
use super::table::structures;

structures! {
    /// The groups to describe.
    DescribeGroupsRequest<'a> {
        groups: Array<'a, &'a str> => 0..;
        include_authorized_operations: bool => 3..;
    }

    /// The descriptions of the groups.
    DescribeGroupsResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        groups: Array<'a, DescribedGroup<'a>> => 0..;
    }

    /// One group.
    DescribedGroup<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 6.., default None;
        group_id: &'a str => 0..;
        /// `Stable`, `PreparingRebalance`, `CompletingRebalance`, `Empty` or `Dead`.
        group_state: &'a str => 0..;
        protocol_type: &'a str => 0..;
        /// Protocol that the members use to assign partitions; empty if there is none.
        protocol_data: &'a str => 0..;
        members: Array<'a, DescribedMember<'a>> => 0..;
        /// Client's authorized operations, as bits; [`AUTHORIZED_OPERATIONS_NONE`] if not requested.
        authorized_operations: i32 => 3.., default AUTHORIZED_OPERATIONS_NONE;
    }

    /// One member.
    DescribedMember<'a> {
        member_id: &'a str => 0..;
        group_instance_id: Option<&'a str> => 4.., default None, ignorable true;
        client_id: &'a str => 0..;
        client_host: &'a str => 0..;
        /// Data from the member for the leader, as bytes.
        member_metadata: &'a [u8] => 0..;
        member_assignment: &'a [u8] => 0..;
    }
}

structures! {
    /// A filter for the groups to list.
    ListGroupsRequest<'a> {
        /// States to list; empty for all states.
        states_filter: Array<'a, &'a str> => 4..;
        /// Types to list; empty for all types.
        types_filter: Array<'a, &'a str> => 5..;
    }

    /// The groups that match.
    ListGroupsResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        error_code: KafkaError => 0..;
        groups: Array<'a, ListedGroup<'a>> => 0..;
    }

    /// One group.
    ListedGroup<'a> {
        group_id: &'a str => 0..;
        protocol_type: &'a str => 0..;
        group_state: &'a str => 4.., ignorable true;
        /// `Classic` or `Consumer`.
        group_type: &'a str => 5.., ignorable true;
    }
}

structures! {
    /// Groups to delete.
    DeleteGroupsRequest<'a> {
        groups_names: Array<'a, &'a str> => 0..;
    }

    /// The result for each group.
    DeleteGroupsResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        results: Array<'a, DeletedGroup<'a>> => 0..;
    }

    /// The result for one group.
    DeletedGroup<'a> {
        group_id: &'a str => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 3.., default None, ignorable true;
    }
}
