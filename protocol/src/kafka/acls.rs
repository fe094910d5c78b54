//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31): access rules. Owns their layouts. Any core.
//!
//! Changes by version: 2 flexible; 3 users as a type of resource.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::access::{AclBinding, AclBindingFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};

/// The pattern type of a name that is compared literally (`org.apache.kafka.common.resource.PatternType`).
const LITERAL: i8 = 3;
/// The number with which a filter selects every resource type, operation or permission.
const ANY: i8 = 1;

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

impl AclCreation<'_> {
    /// Returns the rule; `None` if a number is not legal in a rule.
    #[must_use]
    pub fn parse(&self) -> Option<AclBinding> {
        Some(AclBinding {
            resource_type: ResourceType::from_repr(self.resource_type)?,
            pattern_type: PatternType::from_repr(self.resource_pattern_type)?,
            name: self.resource_name.to_owned(),
            principal: self.principal.to_owned(),
            host: self.host.to_owned(),
            operation: Operation::from_repr(self.operation)?,
            permission: Permission::from_repr(self.permission_type)?,
        })
    }
}

impl<'a> From<&'a AclBinding> for AclCreation<'a> {
    fn from(acl: &'a AclBinding) -> Self {
        Self {
            resource_type: acl.resource_type as i8,
            resource_name: &acl.name,
            resource_pattern_type: acl.pattern_type as i8,
            principal: &acl.principal,
            host: &acl.host,
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        }
    }
}

impl<'a> From<&'a AclBinding> for MatchingAcl<'a> {
    fn from(acl: &'a AclBinding) -> Self {
        let AclCreation {
            resource_type,
            resource_name,
            resource_pattern_type: pattern_type,
            principal,
            host,
            operation,
            permission_type,
        } = acl.into();
        Self {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
            ..Self::default()
        }
    }
}

impl AclFilter<'_> {
    /// Returns the filter; `None` if a number is unknown.
    #[must_use]
    pub fn parse(&self) -> Option<AclBindingFilter> {
        fn unless_any<T>(number: i8, parse: fn(i8) -> Option<T>) -> Option<Option<T>> {
            if number == ANY { Some(None) } else { parse(number).map(Some) }
        }
        Some(AclBindingFilter {
            resource_type: unless_any(self.resource_type_filter, ResourceType::from_repr)?,
            pattern: PatternFilter::from_repr(self.pattern_type_filter)?,
            name: self.resource_name_filter.map(str::to_owned),
            principal: self.principal_filter.map(str::to_owned),
            host: self.host_filter.map(str::to_owned),
            operation: unless_any(self.operation, Operation::from_repr)?,
            permission: unless_any(self.permission_type, Permission::from_repr)?,
        })
    }
}

impl<'a> From<&'a AclBindingFilter> for AclFilter<'a> {
    fn from(filter: &'a AclBindingFilter) -> Self {
        Self {
            resource_type_filter: filter.resource_type.map_or(ANY, |kind| kind as i8),
            resource_name_filter: filter.name.as_deref(),
            pattern_type_filter: filter.pattern as i8,
            principal_filter: filter.principal.as_deref(),
            host_filter: filter.host.as_deref(),
            operation: filter.operation.map_or(ANY, |operation| operation as i8),
            permission_type: filter.permission.map_or(ANY, |permission| permission as i8),
        }
    }
}

/// Converts between two structures with the fields of a filter.
macro_rules! same_fields {
    ($from:ident, $to:ident) => {
        impl<'a> From<$from<'a>> for $to<'a> {
            fn from(from: $from<'a>) -> Self {
                Self {
                    resource_type_filter: from.resource_type_filter,
                    resource_name_filter: from.resource_name_filter,
                    pattern_type_filter: from.pattern_type_filter,
                    principal_filter: from.principal_filter,
                    host_filter: from.host_filter,
                    operation: from.operation,
                    permission_type: from.permission_type,
                }
            }
        }
    };
}

same_fields!(DescribeAclsRequest, AclFilter);
same_fields!(AclFilter, DescribeAclsRequest);
