//! The state of the reports service on one shard.

use std::rc::Rc;

use crate::services::backups::Backups;
use crate::services::comparisons::Comparisons;
use crate::services::queues::Queues;
use crate::services::repair::Repair;
use crate::services::tiers::Tiers;
use crate::shard::state::ShardState;

/// Collects the reports of the other services.
pub(crate) struct Reporter {
    pub(super) state: Rc<ShardState>,
    pub(super) comparisons: Rc<Comparisons>,
    pub(super) repair: Rc<Repair>,
    pub(super) tiers: Rc<Tiers>,
    pub(super) backups: Rc<Backups>,
    pub(super) queues: Rc<Queues>,
}
