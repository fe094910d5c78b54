//! Finds out how a cluster is. The asked node requests a report from every node, and each node asks all its shards.
//! Nothing is remembered between two surveys, so no verdict rests on old news. `ouzel_broker_core::health` judges.
//!
//! Each step waits a little longer than the step below it, so that a fault is blamed on the part that has it.

pub(crate) mod bucket;
mod cache;
mod groups;
pub(crate) mod logs;
pub(crate) mod node;
pub(crate) mod probes;
pub(crate) mod queries;
mod queues;
mod reporter;
pub(crate) mod security;
mod set_aside;
pub(crate) mod shard;
pub(crate) mod share_progress;
pub(crate) mod snapshots;
pub(crate) mod survey;
pub(crate) mod tables;
mod timestamps;
mod traffic;
pub(crate) mod waits;

use std::rc::Rc;

pub(crate) use self::reporter::Reporter;
use crate::shard::state::ShardState;

impl Reporter {
    /// Registers the handlers of all reports.
    pub(crate) fn start(state: &Rc<ShardState>) -> Rc<Self> {
        let reporter = Rc::new(Self { state: Rc::clone(state) });
        state.routes.add(&reporter, shard::report);
        state.routes.add(state, node::handle);
        state.routes.add(state, security::handle);
        reporter
    }
}
