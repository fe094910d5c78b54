//! The state of the reports service on one shard.

use std::rc::Rc;

use crate::services::comparisons::Comparisons;
use crate::services::repair::Repair;
use crate::shard::state::ShardState;

/// Collects the reports of the other services.
pub(crate) struct Reporter {
    pub(super) state: Rc<ShardState>,
    pub(super) comparisons: Rc<Comparisons>,
    pub(super) repair: Rc<Repair>,
}
