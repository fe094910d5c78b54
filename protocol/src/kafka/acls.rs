//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31): access rules. Owns their layouts. Any core.
//!
//! Changes by version: 2 flexible; 3 users as a type of resource.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

/// The pattern type of a name that is compared literally (`org.apache.kafka.common.resource.PatternType`).
const LITERAL: i8 = 3;

structures! {
    /// A filter for the rules to list. Null matches everything.
    DescribeAclsRequest<'a> {
        /// Type of the resource (`org.apache.kafka.common.resource.ResourceType`).
        resource_type_filter: i8 => 0..;
        resource_name_filter: Option<&'a str> => 0.., default Some("");
        pattern_type_filter: i8 => 1.., default LITERAL;
        principal_filter: Option<&'a str> => 0.., default Some("");
        host_filter: Option<&'a str> => 0.., default Some("");
        /// The operation (`org.apache.kafka.common.acl.AclOperation`).
        operation: i8 => 0..;
        /// 2 for rules that forbid, 3 for rules that allow, 1 for both.
        permission_type: i8 => 0..;
    }

    /// The rules that match.
    DescribeAclsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        resources: Array<'a, DescribedAcls<'a>> => 0..;
    }

    /// The rules of one resource.
    DescribedAcls<'a> {
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        pattern_type: i8 => 1.., default LITERAL;
        acls: Array<'a, DescribedAcl<'a>> => 0..;
    }

    /// One rule.
    DescribedAcl<'a> {
        principal: &'a str => 0..;
        host: &'a str => 0..;
        operation: i8 => 0..;
        /// 2 if the rule forbids the operation, 3 if it allows the operation.
        permission_type: i8 => 0..;
    }
}

structures! {
    /// Rules to add.
    CreateAclsRequest<'a> {
        creations: Array<'a, AclCreation<'a>> => 0..;
    }

    /// A rule to add.
    AclCreation<'a> {
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        resource_pattern_type: i8 => 1.., default LITERAL;
        principal: &'a str => 0..;
        host: &'a str => 0..;
        operation: i8 => 0..;
        /// 2 to forbid the operation, 3 to allow it.
        permission_type: i8 => 0..;
    }

    /// The result for each rule.
    CreateAclsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        /// One result for each rule, in the order of the request.
        results: Array<'a, CreatedAcl<'a>> => 0..;
    }

    /// The result for one rule.
    CreatedAcl<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }
}

structures! {
    /// Rules to delete.
    DeleteAclsRequest<'a> {
        filters: Array<'a, AclFilter<'a>> => 0..;
    }

    /// A filter for the rules to delete. Null matches everything.
    AclFilter<'a> {
        resource_type_filter: i8 => 0..;
        resource_name_filter: Option<&'a str> => 0.., default Some("");
        pattern_type_filter: i8 => 1.., default LITERAL;
        principal_filter: Option<&'a str> => 0.., default Some("");
        host_filter: Option<&'a str> => 0.., default Some("");
        operation: i8 => 0..;
        /// 2 for rules that forbid, 3 for rules that allow, 1 for both.
        permission_type: i8 => 0..;
    }

    /// The deleted rules.
    DeleteAclsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        /// One result for each filter, in the order of the request.
        filter_results: Array<'a, AclFilterResult<'a>> => 0..;
    }

    /// The rules that one filter matched.
    AclFilterResult<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        matching_acls: Array<'a, MatchingAcl<'a>> => 0..;
    }

    /// A rule that a filter matched.
    MatchingAcl<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        resource_type: i8 => 0..;
        resource_name: &'a str => 0..;
        pattern_type: i8 => 1.., default LITERAL;
        principal: &'a str => 0..;
        host: &'a str => 0..;
        operation: i8 => 0..;
        /// 2 if the rule forbids the operation, 3 if it allows the operation.
        permission_type: i8 => 0..;
    }
}
