//! The bounded tables that refuse or slow down clients when they are full, and the rule for warnings about them. The
//! status, the metrics and the alerts use the same numbers of each table. `docs/reference/limits.md` lists all tables.

use std::collections::BTreeMap;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::Finding;
use ouzel_protocol::{NodeId, structures};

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
    /// The groups that have settings.
    GroupSettings,
    /// The users of the cluster.
    Users,
    /// The ACLs of the cluster.
    Acls,
    /// The users and client ids with quotas.
    Quotas,
}

/// The state of a table at one moment, in entries or in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableUsage {
    /// The table.
    pub table: Table,
    /// The part that a newcomer cannot displace. Dead entries that make room on demand do not count.
    pub used: u64,
    /// The value of `used` at which the largest holder is refused.
    pub limit: u64,
    /// Refusals since the start. `None` for the tables of the metadata, which do not count them.
    pub refusals: Option<u64>,
    /// The largest holders with their parts, the largest first. Empty for a table that only administrators fill.
    pub holders: Vec<(Holder, u64)>,
}

/// A [`TableUsage`] for other nodes and for people. A node can show the report of a table that it does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `TableUsage`")]
pub struct TableReport {
    pub name: String,
    pub counts_bytes: bool,
    pub used: u64,
    pub limit: u64,
    pub holders: Vec<(Holder, u64)>,
}

structures! {
    impl TableReport: extensible { name, counts_bytes, used, limit, holders }
}

impl From<TableUsage> for TableReport {
    fn from(TableUsage { table, used, limit, holders, .. }: TableUsage) -> Self {
        let counts_bytes = StateKind::ALL.map(Table::from).contains(&table);
        Self { name: table.name().to_owned(), counts_bytes, used, limit, holders }
    }
}

impl Table {
    /// Returns the name in metrics and warnings.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the effect of a full table, and the ways in which an operator makes room.
    fn effect_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Self::Producers => (
                "new idempotent producers must wait",
                "reuse producers in your applications, or raise memory.bytes.max",
            ),
            Self::TransactionMemory => ("new transactional ids must wait", StateKind::Transactions.remedy()),
            Self::GroupMemory => ("new groups are rejected", StateKind::Groups.remedy()),
            Self::MemberMemory => ("new members are rejected", StateKind::Members.remedy()),
            Self::TopicMemory => ("new partitions are rejected", StateKind::Topics.remedy()),
            Self::Connections => ("new connections are closed", "raise connections.max and the open file limit"),
            Self::QuotaAccounts => ("new client ids share one quota", "set quotas for users instead of client ids"),
            Self::Topics => ("new topics are rejected", "delete unused topics"),
            Self::Partitions => ("new partitions are rejected", "delete unused topics"),
            Self::GroupSettings => {
                ("settings for additional groups are rejected", "remove the settings of unused groups")
            }
            Self::Users => ("new users are rejected", "delete unused users"),
            Self::Acls => ("new ACLs are rejected", "delete unused ACLs, or combine them into prefixed ACLs"),
            Self::Quotas => ("new quotas are rejected", "delete unused quotas, or replace them with a default"),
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
    pub fn of_metadata(image: &MetadataImage) -> [Self; 6] {
        let access = image.access();
        let topics = image.shares.holdings(|share| share.topic_count);
        let partitions = image.shares.holdings(|share| share.partition_count);
        let groups = image.shares.holdings(|share| share.group_count);
        let tables = [
            (Table::Topics, topics.total(), limits::TOPIC_COUNT_MAX, topics.shown()),
            (Table::Partitions, partitions.total(), limits::PARTITION_COUNT_MAX, partitions.shown()),
            (Table::GroupSettings, groups.total(), limits::CONFIGURED_GROUP_COUNT_MAX, groups.shown()),
            (Table::Users, access.users().len() as u64, limits::USER_COUNT_MAX, Vec::new()),
            (Table::Acls, access.acl_count() as u64, limits::ACL_COUNT_MAX, Vec::new()),
            (Table::Quotas, access.quotas().len() as u64, limits::QUOTA_COUNT_MAX, Vec::new()),
        ];
        tables.map(|(table, used, limit, holders)| Self { table, used, limit: limit as u64, refusals: None, holders })
    }

    /// Returns each table once: the use and the holders of the fullest shard, and the refusals of all shards.
    pub fn of_node(of_shards: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut tables = BTreeMap::<Table, Self>::new();
        for mut usage in of_shards {
            if let Some(known) = tables.remove(&usage.table) {
                let refusals = known.refusals.zip(usage.refusals).map(|(known, more)| known + more);
                let fullest = if known.used >= usage.used { known } else { usage };
                usage = Self { refusals, ..fullest };
            }
            tables.insert(usage.table, usage);
        }
        tables.into_values().collect()
    }

    /// Returns a warning if the table is nearly full. Without a node, the table belongs to the cluster.
    pub fn warning(&self, node: Option<NodeId>) -> Option<Finding> {
        let percent = |part: u64| part.saturating_mul(100).checked_div(self.limit).unwrap_or(100);
        if percent(self.used) < WARNING_PERCENT {
            return None;
        }

        let owner = node.map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
        let what = format!("{owner} uses {} % of its limit for {}", percent(self.used), self.table.name());
        let (effect, remedy) = self.table.effect_and_remedy();
        Some(match self.holders.iter().find(|(holder, _)| *holder != Holder::UNKNOWN) {
            Some((holder, held)) => Finding {
                what: format!("{what}, and {holder} holds {} %", percent(*held)),
                advice: format!(
                    "at the limit, {effect}, starting with whoever uses the most; check `ouzel cluster usage`, then \
                     {remedy}"
                ),
            },
            None => Finding { what, advice: format!("at the limit, {effect}; {remedy}") },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producers(used: u64, refusals: u64) -> TableUsage {
        TableUsage { table: Table::Producers, used, limit: 1_000, refusals: Some(refusals), holders: Vec::new() }
    }

    #[test]
    fn a_table_gets_its_warning_before_it_is_full() {
        let warning = |used| producers(used, 5).warning(Some(NodeId(2))).map(|finding| finding.what);
        assert_eq!(warning(699), None);
        assert_eq!(warning(700).unwrap(), "node 2 uses 70 % of its limit for producers");
        assert_eq!(warning(1_500).unwrap(), "node 2 uses 150 % of its limit for producers");
    }

    #[test]
    fn the_warning_names_the_largest_holder_of_the_fullest_shard() {
        let held = |used, user| TableUsage { holders: vec![(Holder::user(user), used - 50)], ..producers(used, 0) };
        let warning = TableUsage::of_node([held(100, "shop"), held(900, "tenant")])[0].warning(Some(NodeId(2)));
        assert_eq!(warning.unwrap().what, "node 2 uses 90 % of its limit for producers, and User:tenant holds 85 %");
    }

    #[test]
    fn empty_shards_do_not_hide_a_full_one() {
        let other = TableUsage { table: Table::Connections, ..producers(3, 4) };
        let of_shards = [producers(0, 1), other.clone(), producers(900, 2), producers(10, 0)];
        assert_eq!(TableUsage::of_node(of_shards), [producers(900, 3), other]);
    }
}
