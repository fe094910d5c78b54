//! The ACLs by resource, and Kafka's rules for them. A deny wins. Without a matching allow, the result is a denial.
//! Superusers are the caller's business.

use std::fmt;
use std::net::IpAddr;

use ouzel_protocol::access::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::Access;
use crate::limits::ACCESS_NAME_BYTES_MAX;

/// The principal that stands for all.
const EVERYBODY: &str = "User:*";

/// The client that wants to do something.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// `User:` and its name.
    pub principal: &'a str,
    /// Its address.
    pub host: IpAddr,
}

/// The thing that an operation is done to, by type and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a>(pub ResourceType, pub &'a str);

impl<'a> Resource<'a> {
    /// The cluster as a whole.
    pub const CLUSTER: Resource<'static> = Resource(ResourceType::Cluster, CLUSTER_NAME);

    /// Returns the topic with this name. It need not exist.
    pub fn topic(name: &'a str) -> Self {
        Self(ResourceType::Topic, name)
    }

    /// Returns the group with this name. It need not exist.
    pub fn group(name: &'a str) -> Self {
        Self(ResourceType::Group, name)
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(ResourceType::Cluster, _) => write!(f, "the cluster"),
            Self(kind, name) => write!(f, "{kind} {}", &name[..name.floor_char_boundary(ACCESS_NAME_BYTES_MAX)]),
        }
    }
}

type ByName = RedBlackTreeMapSync<String, RedBlackTreeSetSync<AclBinding>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Acls {
    by_pattern: RedBlackTreeMapSync<(ResourceType, PatternType), ByName>,
    pub(super) count: usize,
}

impl Acls {
    pub(super) fn iter(&self) -> impl Iterator<Item = &AclBinding> {
        self.by_pattern.values().flat_map(|by_name| by_name.values().flatten())
    }

    pub(super) fn get(&self, acl: &AclBinding) -> Option<&AclBinding> {
        self.by_pattern.get(&(acl.resource_type, acl.pattern_type))?.get(&acl.name)?.get(acl)
    }

    pub(super) fn contains(&self, acl: &AclBinding) -> bool {
        self.get(acl).is_some()
    }

    /// Adds a rule or removes it. Leaves no empty map behind, so that equal rules make equal values.
    pub(super) fn set(&mut self, acl: &AclBinding, is_present: bool) {
        let key = (acl.resource_type, acl.pattern_type);
        let mut by_name = self.by_pattern.get(&key).cloned().unwrap_or_default();
        let before = by_name.get(&acl.name).cloned().unwrap_or_default();
        let after = if is_present { before.insert(acl.clone()) } else { before.remove(acl) };
        self.count = self.count + after.size() - before.size();
        if after.is_empty() {
            by_name.remove_mut(&acl.name);
        } else {
            by_name.insert_mut(acl.name.clone(), after);
        }
        if by_name.is_empty() {
            self.by_pattern.remove_mut(&key);
        } else {
            self.by_pattern.insert_mut(key, by_name);
        }
    }

    /// Returns the rules that apply to a resource.
    fn covering<'a>(&'a self, Resource(kind, name): Resource<'a>) -> impl Iterator<Item = &'a AclBinding> {
        let literal = self.by_pattern.get(&(kind, PatternType::Literal));
        let literal = literal.into_iter().flat_map(move |by_name| [name, WILDCARD].map(|name| by_name.get(name)));
        let prefixes = (1..=name.len().min(ACCESS_NAME_BYTES_MAX)).filter_map(|length| name.get(..length));
        let prefixed = self.by_pattern.get(&(kind, PatternType::Prefixed));
        let prefixed = prefixed.into_iter().flat_map(move |by_name| prefixes.clone().map(|name| by_name.get(name)));
        literal.chain(prefixed).flatten().flatten()
    }

    fn of_type(&self, kind: ResourceType) -> impl Iterator<Item = &AclBinding> {
        let maps = self.by_pattern.iter().filter(move |((of, _), _)| *of == kind);
        maps.flat_map(|(_, by_name)| by_name.values().flatten())
    }
}

impl Access {
    /// Returns whether the ACLs allow an operation on a resource.
    pub fn allows(&self, subject: Subject<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let effects = self.acls.covering(resource).filter_map(|acl| effect(acl, subject, operation));
        effects.min() == Some(Permission::Allow)
    }

    /// Returns whether the ACLs allow an operation on at least one possible resource of a type.
    pub fn allows_any(&self, subject: Subject<'_>, operation: Operation, kind: ResourceType) -> bool {
        let mut allowing = self.acls.of_type(kind);
        allowing.any(|acl| {
            let is_one = acl.pattern_type == PatternType::Literal;
            effect(acl, subject, operation) == Some(Permission::Allow)
                && self.allows(
                    subject,
                    operation,
                    Resource(kind, &if is_one { acl.name.clone() } else { below(&acl.name) }),
                )
        })
    }

    /// Returns whether the ACLs allow an operation on every possible resource whose name begins with `prefix`.
    pub fn allows_all(&self, subject: Subject<'_>, operation: Operation, Resource(kind, prefix): Resource<'_>) -> bool {
        let mut inside = self.acls.of_type(kind).filter(|acl| acl.name.starts_with(prefix));
        self.allows(subject, operation, Resource(kind, &below(prefix)))
            && !inside.any(|acl| effect(acl, subject, operation) == Some(Permission::Deny))
    }
}

/// Returns a name with this prefix that no rule has, because the names of rules have no control characters.
fn below(prefix: &str) -> String {
    format!("{prefix}\0")
}

/// Returns the effect of a rule on an operation of a client. An allow implies other operations, and a deny does not.
fn effect(acl: &AclBinding, subject: Subject<'_>, operation: Operation) -> Option<Permission> {
    use Operation::*;
    let is_implied = match operation {
        Describe => matches!(acl.operation, Read | Write | Delete | Alter),
        DescribeConfigs => acl.operation == AlterConfigs,
        _ => false,
    };
    let is_host = |host: IpAddr| host.to_canonical() == subject.host.to_canonical();
    let applies = (acl.principal == subject.principal || acl.principal == EVERYBODY)
        && (acl.operation == operation || acl.operation == All || (is_implied && acl.permission == Permission::Allow))
        && (acl.host == WILDCARD || acl.host.parse().is_ok_and(is_host));
    applies.then_some(acl.permission)
}
