//! Finds out how a cluster is. The asked node requests a report from every node, and each node asks all its shards.
//! Nothing is remembered between two surveys, so no verdict rests on old news. `ouzel_broker_core::health` judges.
//!
//! Each step waits a little longer than the step below it, so that a fault is blamed on the part that has it.

pub(crate) mod node;
mod reporter;
pub(crate) mod security;
mod set_aside;
pub(crate) mod shard;
pub(crate) mod survey;
pub(crate) mod tables;
mod waits;

use std::rc::Rc;

pub(crate) use self::reporter::Reporter;
use crate::services::backups::Backups;
use crate::services::comparisons::Comparisons;
use crate::services::queues::Queues;
use crate::services::repair::Repair;
use crate::services::tiers::Tiers;
use crate::shard::state::ShardState;

impl Reporter {
    /// Registers the handlers of all reports.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        comparisons: &Rc<Comparisons>,
        repair: &Rc<Repair>,
        tiers: &Rc<Tiers>,
        backups: &Rc<Backups>,
        queues: &Rc<Queues>,
    ) -> Rc<Self> {
        let reporter = Rc::new(Self {
            state: Rc::clone(state),
            comparisons: Rc::clone(comparisons),
            repair: Rc::clone(repair),
            tiers: Rc::clone(tiers),
            backups: Rc::clone(backups),
            queues: Rc::clone(queues),
        });
        state.routes.add(&reporter, shard::report);
        state.routes.add(state, node::handle);
        state.routes.add(state, security::handle);
        reporter
    }
}
