//! The sets of ACLs that most clients need. `ouzel acl` and the console both offer them.

use ouzel_protocol::access::{AclBinding, CLUSTER_NAME, Operation, PatternType, ResourceType};

/// The names that an ACL selects.
pub type Pattern = (PatternType, String);

/// The role of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum Preset {
    /// Creates its topics and writes to them, as with `kafka-acls --producer`.
    Producer,
    /// Reads its topics as a member of its groups, as with `kafka-acls --consumer`.
    Consumer,
    /// Sees the cluster, its groups, and its topics with their records. Changes nothing.
    Reader,
}

/// Returns the ACLs that allow a role from every host. `principal` begins with `User:`.
#[must_use]
pub fn preset(role: Preset, principal: &str, topics: &[Pattern], groups: &[Pattern]) -> Vec<AclBinding> {
    use Operation::{Create, Describe, DescribeConfigs, Read, Write};
    let [on_topics, on_groups, on_cluster]: [&[Operation]; 3] = match role {
        Preset::Producer => [&[Write, Describe, Create], &[], &[]],
        Preset::Consumer => [&[Read, Describe], &[Read], &[]],
        Preset::Reader => {
            [&[Read, Describe, DescribeConfigs], &[Describe, DescribeConfigs], &[Describe, DescribeConfigs]]
        }
    };
    let cluster = [(PatternType::Literal, CLUSTER_NAME.to_owned())];
    let mut acls = Vec::new();
    for (kind, patterns, operations) in [
        (ResourceType::Topic, topics, on_topics),
        (ResourceType::Group, groups, on_groups),
        (ResourceType::Cluster, &cluster[..], on_cluster),
    ] {
        for (pattern_type, name) in patterns {
            let allow = |operation: &Operation| AclBinding::allow(principal, *operation, kind, name);
            acls.extend(operations.iter().map(allow).map(|acl| AclBinding { pattern_type: *pattern_type, ..acl }));
        }
    }
    acls
}
