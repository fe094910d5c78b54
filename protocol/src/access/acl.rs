//! ACLs and filters for them. The numbers are those of `org.apache.kafka.common.acl` and `.resource`.

use std::fmt;

use strum::{Display, EnumString, FromRepr, VariantArray};

use super::numbered;
use crate::native::table::structures;

/// The name that stands for every resource, every host, or every user.
pub const WILDCARD: &str = "*";
/// The name of the only [`ResourceType::Cluster`] resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// An action on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr, VariantArray)]
#[strum(serialize_all = "kebab-case", ascii_case_insensitive)]
#[repr(i8)]
#[expect(missing_docs, reason = "these are Kafka's names")]
pub enum Operation {
    All = 2,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    CreateTokens,
    DescribeTokens,
    TwoPhaseCommit,
}

/// A set of operations, encoded like Kafka's `authorized_operations` bit field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(pub i32);

impl Operations {
    /// Returns whether the set contains `operation`.
    #[must_use]
    pub fn contains(self, operation: Operation) -> bool {
        self.0 & 1 << operation as i8 != 0
    }
}

impl FromIterator<Operation> for Operations {
    fn from_iter<I: IntoIterator<Item = Operation>>(operations: I) -> Self {
        Self(operations.into_iter().fold(0, |bits, operation| bits | 1 << operation as i8))
    }
}

/// The kind of a resource. ouzel has no delegation tokens, but stores the ACLs that MirrorMaker copies for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr, VariantArray)]
#[strum(serialize_all = "kebab-case", ascii_case_insensitive)]
#[repr(i8)]
#[expect(missing_docs, reason = "these are Kafka's names")]
pub enum ResourceType {
    Topic = 2,
    Group,
    Cluster,
    TransactionalId,
    DelegationToken,
    User,
}

impl ResourceType {
    /// Returns the operations that apply to this resource type.
    #[must_use]
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// The way an ACL's name is matched against resource names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
#[repr(i8)]
pub enum PatternType {
    /// The resource with this name, or all resources for [`WILDCARD`].
    Literal = 3,
    /// The resources whose names begin with this one.
    Prefixed = 4,
}

/// The effect of an ACL. A deny wins over every allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
#[repr(i8)]
#[expect(missing_docs, reason = "these are Kafka's names")]
pub enum Permission {
    Deny = 2,
    Allow = 3,
}

numbered!(Operation, ResourceType, PatternType, Permission);

structures! {
    /// An ACL, which allows or denies a principal an operation on some resources.
    #[derive(PartialOrd, Ord)]
    AclBinding {
        resource_type: ResourceType;
        pattern_type: PatternType;
        name: String;
        /// The principal, as `User:NAME`, or `User:*` for everyone.
        principal: String;
        /// The client's IP address, or [`WILDCARD`].
        host: String;
        operation: Operation;
        permission: Permission;
    }
}

impl AclBinding {
    /// Creates an ACL that allows a principal one operation on the named resource, from any host.
    #[must_use]
    pub fn allow(principal: &str, operation: Operation, resource_type: ResourceType, name: &str) -> Self {
        Self {
            resource_type,
            pattern_type: PatternType::Literal,
            name: name.to_owned(),
            principal: principal.to_owned(),
            host: WILDCARD.to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    /// Returns whether the ACL applies to the resource called `name`, assuming that the resource types match.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for AclBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, name, principal, host, operation, permission, .. } = self;
        write!(f, "{permission} {principal} {operation} on ")?;
        match (resource_type, self.pattern_type) {
            (ResourceType::Cluster, _) => write!(f, "the cluster")?,
            (_, PatternType::Literal) => write!(f, "{resource_type} {name}")?,
            (_, PatternType::Prefixed) => write!(f, "{resource_type} prefix {name}")?,
        }
        if host == WILDCARD { Ok(()) } else { write!(f, " from {host}") }
    }
}

/// The way a filter's name is matched against ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromRepr)]
#[repr(i8)]
pub enum PatternFilter {
    /// The ACLs with this name, whether they are literal or prefixed.
    #[default]
    Any = 1,
    /// The ACLs that apply to the resource with this name.
    Match,
    /// The literal ACLs with this name.
    Literal,
    /// The prefixed ACLs with this name.
    Prefixed,
}

/// A filter for ACLs. A field that is `None` matches anything, so the default filter matches every ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `AclBinding`")]
pub struct AclBindingFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclBindingFilter {
    /// Returns the only ACL that the filter can match, if all of its fields are set.
    #[must_use]
    pub fn exact(&self) -> Option<AclBinding> {
        Some(AclBinding {
            resource_type: self.resource_type?,
            pattern_type: PatternType::from_repr(self.pattern as i8)?,
            name: self.name.clone()?,
            principal: self.principal.clone()?,
            host: self.host.clone()?,
            operation: self.operation?,
            permission: self.permission?,
        })
    }

    /// Returns whether the filter matches an ACL.
    #[must_use]
    pub fn matches(&self, acl: &AclBinding) -> bool {
        let has_name = self.name.as_ref().is_none_or(|name| *name == acl.name);
        let has_pattern = match self.pattern {
            PatternFilter::Any => has_name,
            PatternFilter::Match => self.name.as_ref().is_none_or(|name| acl.covers(name)),
            PatternFilter::Literal => has_name && acl.pattern_type == PatternType::Literal,
            PatternFilter::Prefixed => has_name && acl.pattern_type == PatternType::Prefixed,
        };
        has_pattern
            && self.resource_type.is_none_or(|wanted| wanted == acl.resource_type)
            && self.principal.as_ref().is_none_or(|wanted| *wanted == acl.principal)
            && self.host.as_ref().is_none_or(|wanted| *wanted == acl.host)
            && self.operation.is_none_or(|wanted| wanted == acl.operation)
            && self.permission.is_none_or(|wanted| wanted == acl.permission)
    }
}

/// The filter that selects exactly this rule.
impl From<AclBinding> for AclBindingFilter {
    fn from(acl: AclBinding) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            pattern: match acl.pattern_type {
                PatternType::Literal => PatternFilter::Literal,
                PatternType::Prefixed => PatternFilter::Prefixed,
            },
            name: Some(acl.name),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operations_of_each_resource_have_kafkas_bits() {
        let bits = |kind: ResourceType| kind.operations().iter().copied().collect::<Operations>().0;
        assert_eq!([ResourceType::Topic, ResourceType::Group, ResourceType::Cluster].map(bits), [3576, 3400, 8096]);
    }

    #[test]
    fn a_filter_selects_by_the_name_of_a_rule_or_by_the_resources_that_it_covers() {
        let literal = |name| AclBinding::allow("User:a", Operation::Read, ResourceType::Topic, name);
        let prefixed = |name| AclBinding { pattern_type: PatternType::Prefixed, ..literal(name) };
        let acls = [literal("orders"), literal("*"), prefixed("orders"), prefixed("ord"), prefixed("orders-")];
        for (pattern, expected) in [
            (PatternFilter::Any, [true, false, true, false, false]),
            (PatternFilter::Match, [true, true, true, true, false]),
            (PatternFilter::Literal, [true, false, false, false, false]),
            (PatternFilter::Prefixed, [false, false, true, false, false]),
        ] {
            let filter = AclBindingFilter { pattern, name: Some("orders".to_owned()), ..AclBindingFilter::default() };
            assert_eq!(acls.each_ref().map(|acl| filter.matches(acl)), expected, "{pattern:?}");
        }
    }
}
