//! The state of the reports service on one shard. Its handlers are in the files next to this one, by subject.

use std::rc::Rc;

use ouzel_protocol::native::Finding;

use super::cache::ReportCache;
use super::probes::Probes;
use super::timestamps::Timestamps;
use crate::connection::connections::Connections;
use crate::peers::encoded::Encoded;
use crate::peers::reports::{GroupsReport, LocksReport, QueuesReport, TopicsReport};
use crate::services::backups::Backups;
use crate::services::comparisons::Comparisons;
use crate::services::groups::Groups;
use crate::services::losses::Losses;
use crate::services::queues::Queues;
use crate::services::repair::Repair;
use crate::services::tiers::Tiers;
use crate::services::transactions::Transactions;
use crate::shard::state::ShardState;

/// The service that reports on a shard and on its other services.
pub(crate) struct Reporter {
    pub(super) state: Rc<ShardState>,
    pub(super) comparisons: Rc<Comparisons>,
    pub(super) repair: Rc<Repair>,
    pub(super) losses: Rc<Losses>,
    pub(super) tiers: Rc<Tiers>,
    pub(super) backups: Rc<Backups>,
    pub(super) queues: Rc<Queues>,
    pub(super) connections: Rc<Connections>,
    pub(super) groups: Rc<Groups>,
    pub(super) transactions: Rc<Transactions>,
    pub(super) probes: Rc<Probes>,
    pub(super) timestamps: Timestamps,
    pub(super) caches: Caches,
}

/// The reports whose cost grows with the number of partitions or groups.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) topics: Rc<ReportCache<Encoded<TopicsReport>>>,
    pub(super) groups: Rc<ReportCache<Encoded<GroupsReport>>>,
    pub(super) queues: Rc<ReportCache<Encoded<QueuesReport>>>,
    pub(super) locks: Rc<ReportCache<Encoded<LocksReport>>>,
    pub(super) queue_warnings: Rc<ReportCache<Encoded<Vec<Finding>>>>,
}
