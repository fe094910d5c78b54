//! The ACLs by principal and resource, and Kafka's rules for them. A deny wins. Without a matching allow, the result is
//! a denial. Superusers are the caller's business.

use std::fmt;
use std::net::IpAddr;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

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

type Rule = Arc<AclBinding>;
type ByName = RedBlackTreeMapSync<String, RedBlackTreeSetSync<Rule>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Acls {
    all: RedBlackTreeSetSync<Rule>,
    /// The same rules. The time of a check does not depend on the rules of other principals.
    by_principal: RedBlackTreeMapSync<String, RedBlackTreeMapSync<(ResourceType, PatternType), ByName>>,
    pub(super) count: usize,
}

impl Acls {
    pub(super) fn iter(&self) -> impl Iterator<Item = &AclBinding> {
        self.all.iter().map(|rule| &**rule)
    }

    pub(super) fn get(&self, acl: &AclBinding) -> Option<&AclBinding> {
        self.all.get(acl).map(|rule| &**rule)
    }

    pub(super) fn contains(&self, acl: &AclBinding) -> bool {
        self.get(acl).is_some()
    }

    /// Adds a rule or removes it. Leaves no empty map behind, so that equal rules make equal values.
    pub(super) fn set(&mut self, acl: &AclBinding, is_present: bool) {
        let key = (acl.resource_type, acl.pattern_type);
        let mut by_pattern = self.by_principal.get(&acl.principal).cloned().unwrap_or_default();
        let mut by_name = by_pattern.get(&key).cloned().unwrap_or_default();
        let mut rules = by_name.get(&acl.name).cloned().unwrap_or_default();
        if is_present {
            let rule = Arc::new(acl.clone());
            rules.insert_mut(Arc::clone(&rule));
            self.all.insert_mut(rule);
        } else {
            rules.remove_mut(acl);
            self.all.remove_mut(acl);
        }

        self.count = self.all.size();
        put(&mut by_name, &acl.name, (!rules.is_empty()).then_some(rules));
        put(&mut by_pattern, &key, (!by_name.is_empty()).then_some(by_name));
        put(&mut self.by_principal, &acl.principal, (!by_pattern.is_empty()).then_some(by_pattern));
    }

    /// Returns each principal that has rules, on an arbitrary host.
    fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
        self.by_principal.keys().map(|principal| Subject { principal, host: IpAddr::from([0; 4]) })
    }

    /// Returns the rules of one resource type and pattern type that may apply to a client.
    fn of(&self, subject: Subject<'_>, kind: ResourceType, pattern: PatternType) -> [Option<&ByName>; 2] {
        [subject.principal, EVERYBODY].map(|principal| self.by_principal.get(principal)?.get(&(kind, pattern)))
    }

    /// Returns the rules for a client that cover a resource.
    fn covering<'a>(
        &'a self,
        subject: Subject<'a>,
        Resource(kind, name): Resource<'a>,
    ) -> impl Iterator<Item = &'a Rule> {
        let literal = self.of(subject, kind, PatternType::Literal).into_iter().flatten();
        let literal = literal.flat_map(move |by_name| [name, WILDCARD].map(|name| by_name.get(name))).flatten();
        let prefixed = self.of(subject, kind, PatternType::Prefixed).into_iter().flatten();
        literal.chain(prefixed.flat_map(move |by_name| of_prefixes(by_name, name))).flatten()
    }

    /// Returns the rules for a client whose names begin with a prefix.
    fn inside<'a>(
        &'a self,
        subject: Subject<'a>,
        Resource(kind, prefix): Resource<'a>,
    ) -> impl Iterator<Item = &'a Rule> {
        let maps = [PatternType::Literal, PatternType::Prefixed].map(|pattern| self.of(subject, kind, pattern));
        maps.into_iter().flatten().flatten().flat_map(move |by_name| {
            let later = by_name.range::<str, _>((Included(prefix), Unbounded));
            later.take_while(move |(name, _)| name.starts_with(prefix)).flat_map(|(_, rules)| rules)
        })
    }
}

/// Sets or removes the value of a key.
fn put<K: Ord + Clone, V>(map: &mut RedBlackTreeMapSync<K, V>, key: &K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key.clone(), value),
        None => _ = map.remove_mut(key),
    }
}

/// Returns the rules whose names are prefixes of `name`. Each search skips the lengths that no rule can have.
fn of_prefixes<'a>(by_name: &'a ByName, mut name: &'a str) -> impl Iterator<Item = &'a RedBlackTreeSetSync<Rule>> {
    std::iter::from_fn(move || {
        while !name.is_empty() {
            let (nearest, rules) = by_name.range::<str, _>((Unbounded, Included(name))).next_back()?;
            let common_bytes = nearest.bytes().zip(name.bytes()).take_while(|(one, other)| one == other).count();
            let is_prefix = common_bytes == nearest.len();
            name = &name[..name.floor_char_boundary(common_bytes.checked_sub(is_prefix.into())?)];
            if is_prefix {
                return Some(rules);
            }
        }
        None
    })
}

impl Access {
    /// Returns whether the ACLs allow an operation on a resource.
    pub fn allows(&self, subject: Subject<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let effects = self.acls.covering(subject, resource).filter_map(|acl| effect(acl, subject, operation));
        effects.min() == Some(Permission::Allow)
    }

    /// Returns whether an ACL of any principal covers a resource. The time grows with the number of principals.
    pub fn has_acl_on(&self, resource: Resource<'_>) -> bool {
        self.acls.subjects().any(|subject| self.acls.covering(subject, resource).next().is_some())
    }

    /// Returns whether an ACL of any principal covers a possible resource whose name begins with `prefix`.
    pub fn has_acl_below(&self, prefix: Resource<'_>) -> bool {
        self.has_acl_on(prefix)
            || self.acls.subjects().any(|subject| self.acls.inside(subject, prefix).next().is_some())
    }

    /// Returns whether the ACLs allow an operation on at least one possible resource of a type.
    pub fn allows_any(&self, subject: Subject<'_>, operation: Operation, kind: ResourceType) -> bool {
        let mut allowing = self.acls.inside(subject, Resource(kind, ""));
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
        let mut inside = self.acls.inside(subject, Resource(kind, prefix));
        self.allows(subject, operation, Resource(kind, &below(prefix)))
            && !inside.any(|acl| effect(acl, subject, operation) == Some(Permission::Deny))
    }
}

/// Returns a name with this prefix that no rule has, because the names of rules have no control characters.
fn below(prefix: &str) -> String {
    format!("{prefix}\0")
}

/// Returns the effect of a client's rule on an operation. An allow implies other operations, and a deny does not.
fn effect(acl: &AclBinding, subject: Subject<'_>, operation: Operation) -> Option<Permission> {
    use Operation::*;
    let is_implied = match operation {
        Describe => matches!(acl.operation, Read | Write | Delete | Alter),
        DescribeConfigs => acl.operation == AlterConfigs,
        _ => false,
    };
    let is_host = |host: IpAddr| host.to_canonical() == subject.host.to_canonical();
    let applies =
        (acl.operation == operation || acl.operation == All || (is_implied && acl.permission == Permission::Allow))
            && (acl.host == WILDCARD || acl.host.parse().is_ok_and(is_host));
    applies.then_some(acl.permission)
}
