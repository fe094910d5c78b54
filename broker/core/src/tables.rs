//! The bounded tables that refuse or slow down clients when they are full, and the rule for warnings about them. The
//! status, the metrics and the alerts use the same three numbers of each table. `docs/limits.md` lists all tables.

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;
use ouzel_protocol::native::Finding;

use crate::limits;
use crate::metadata::MetadataImage;
use crate::state_kind::StateKind;

/// Share of its limit at which a table gets a warning, in percent.
pub const WARNING_PERCENT: u64 = 70;

/// A bounded table. Its name in metrics and warnings is in snake case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Table {
    /// The idempotent producers of a shard.
    Producers,
    /// The memory of a node's transactional ids.
    TransactionMemory,
    /// The memory of a node's groups and their offsets.
    GroupMemory,
    /// The memory of the members of a node's groups.
    MemberMemory,
    /// The memory of topics and partitions on a node.
    TopicMemory,
    /// The client connections of a node.
    Connections,
    /// The accounts of quotas on a node.
    QuotaAccounts,
    /// The topics of the cluster.
    Topics,
    /// The partitions of the cluster.
    Partitions,
    /// The users of the cluster.
    Users,
    /// The ACLs of the cluster.
    Acls,
    /// The users and client ids with quotas.
    Quotas,
}

/// The state of a table at one moment, in entries or in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableUsage {
    /// The table.
    pub table: Table,
    /// The part that a newcomer cannot displace. Dead entries that make room on demand do not count.
    pub used: u64,
    /// The value of `used` at which newcomers are refused.
    pub limit: u64,
    /// Refusals since the start. `None` for the tables of the metadata, which do not count them.
    pub refusals: Option<u64>,
}

impl Table {
    /// Returns the name in metrics and warnings.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the effect of a full table, and the ways in which an operator makes room.
    fn effect_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Self::Producers => {
                ("new idempotent producers must wait", "let programs keep their producers, or raise memory.bytes.max")
            }
            Self::TransactionMemory => ("new transactional ids must wait", StateKind::Transactions.remedy()),
            Self::GroupMemory => ("new groups are refused", StateKind::Groups.remedy()),
            Self::MemberMemory => ("new members are refused", StateKind::Members.remedy()),
            Self::TopicMemory => ("new partitions are refused", StateKind::Topics.remedy()),
            Self::Connections => ("new connections are closed", "raise connections.max and the limit of open files"),
            Self::QuotaAccounts => ("new clients share one quota", "set quotas for users instead of client ids"),
            Self::Topics => ("new topics are refused", "delete unused topics"),
            Self::Partitions => ("new partitions are refused", "delete unused topics"),
            Self::Users => ("new users are refused", "delete unused users"),
            Self::Acls => ("new ACLs are refused", "delete unused ACLs, or join them by a prefix"),
            Self::Quotas => ("new quotas are refused", "delete unused quotas, or replace them with a default"),
        }
    }
}

impl From<StateKind> for Table {
    fn from(kind: StateKind) -> Self {
        match kind {
            StateKind::Groups => Self::GroupMemory,
            StateKind::Members => Self::MemberMemory,
            StateKind::Topics => Self::TopicMemory,
            StateKind::Transactions => Self::TransactionMemory,
        }
    }
}

impl TableUsage {
    /// Returns the tables that belong to the whole cluster.
    pub fn of_metadata(image: &MetadataImage) -> [Self; 5] {
        let access = image.access();
        let tables = [
            (Table::Topics, image.topics().count(), limits::TOPIC_COUNT_MAX),
            (Table::Partitions, image.partition_count(), limits::PARTITION_COUNT_MAX),
            (Table::Users, access.users().len(), limits::USER_COUNT_MAX),
            (Table::Acls, access.acl_count(), limits::ACL_COUNT_MAX),
            (Table::Quotas, access.quotas().len(), limits::QUOTA_COUNT_MAX),
        ];
        tables.map(|(table, used, limit)| Self { table, used: used as u64, limit: limit as u64, refusals: None })
    }

    /// Returns each table once: the use of the fullest shard, and the refusals of all shards.
    pub fn of_node(of_shards: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut tables = BTreeMap::<Table, Self>::new();
        for of_shard in of_shards {
            let merge = |known: &mut Self| {
                known.used = known.used.max(of_shard.used);
                known.refusals = known.refusals.zip(of_shard.refusals).map(|(known, more)| known + more);
            };
            tables.entry(of_shard.table).and_modify(merge).or_insert(of_shard);
        }
        tables.into_values().collect()
    }

    /// Returns a warning if the table is nearly full. Without a node, the table belongs to the cluster.
    pub fn warning(&self, node: Option<NodeId>) -> Option<Finding> {
        let percent = self.used.saturating_mul(100).checked_div(self.limit).unwrap_or(100);
        if percent < WARNING_PERCENT {
            return None;
        }

        let owner = node.map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
        let (effect, remedy) = self.table.effect_and_remedy();
        Some(Finding {
            what: format!("{owner} uses {percent} % of its limit for {}", self.table.name()),
            advice: format!("at the limit, {effect}; {remedy}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producers(used: u64, refusals: u64) -> TableUsage {
        TableUsage { table: Table::Producers, used, limit: 1_000, refusals: Some(refusals) }
    }

    #[test]
    fn a_table_gets_its_warning_before_it_is_full() {
        let warning = |used| producers(used, 5).warning(Some(NodeId(2))).map(|finding| finding.what);
        assert_eq!(warning(699), None);
        assert_eq!(warning(700).unwrap(), "node 2 uses 70 % of its limit for producers");
        assert_eq!(warning(1_500).unwrap(), "node 2 uses 150 % of its limit for producers");
    }

    #[test]
    fn empty_shards_do_not_hide_a_full_one() {
        let other = TableUsage { table: Table::Connections, ..producers(3, 4) };
        let of_shards = [producers(0, 1), other, producers(900, 2), producers(10, 0)];
        assert_eq!(TableUsage::of_node(of_shards), [producers(900, 3), other]);
    }
}
