//! Every number that an operator sees comes from a report, and every report is a call that [`Reporter`] handles.
//!
//! - A report that can cover the cluster is a row in `peers/calls.rs`. `scope.rs` sends it to every shard of this node
//!   or of the whole cluster.
//! - A report that never leaves the node, such as the counters for `/metrics`, is a `ShardCall` whose result is called
//!   a snapshot. The admin server sends it to each shard separately, so neither a hung shard nor a dead peer can hide
//!   the rest.
//! - For the health of the cluster, `survey.rs` calls every node, and each node calls all of its shards.
//!
//! Reports are copies, because a shard's state lives in `Rc`s and `RefCell`s that other threads cannot read. A handler
//! that walks over partitions, groups or connections yields every few hundred steps, so it does not stall clients.

mod cache;
pub(crate) mod connections;
pub(crate) mod counters;
pub(crate) mod groups;
mod lag;
mod liveness;
pub(crate) mod logs;
mod node;
mod probes;
mod queues;
mod reporter;
pub(crate) mod scope;
pub(crate) mod security;
mod set_aside;
pub(crate) mod shard;
pub(crate) mod share_progress;
mod steps;
pub(crate) mod survey;
mod tables;
mod timestamps;
pub(crate) mod topics;
mod waits;

use std::rc::Rc;

use self::probes::Probes;
use self::reporter::Caches;
pub(crate) use self::reporter::Reporter;
use self::timestamps::Timestamps;
use crate::connection::connections::Connections;
use crate::services::backups::Backups;
use crate::services::comparisons::Comparisons;
use crate::services::groups::Groups;
use crate::services::losses::Losses;
use crate::services::queues::Queues;
use crate::services::repair::Repair;
use crate::services::tiers::Tiers;
use crate::services::transactions::Transactions;
use crate::shard::state::ShardState;

/// The parts of a shard that reports are about.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) connections: &'a Rc<Connections>,
    pub(crate) comparisons: &'a Rc<Comparisons>,
    pub(crate) repair: &'a Rc<Repair>,
    pub(crate) losses: &'a Rc<Losses>,
    pub(crate) tiers: &'a Rc<Tiers>,
    pub(crate) backups: &'a Rc<Backups>,
    pub(crate) queues: &'a Rc<Queues>,
    pub(crate) groups: &'a Rc<Groups>,
    pub(crate) transactions: &'a Rc<Transactions>,
}

impl Reporter {
    /// Registers the handlers of all reports.
    pub(crate) fn start(state: &Rc<ShardState>, sources: Sources<'_>) -> Rc<Self> {
        let reporter = Rc::new(Self {
            state: Rc::clone(state),
            connections: Rc::clone(sources.connections),
            comparisons: Rc::clone(sources.comparisons),
            repair: Rc::clone(sources.repair),
            losses: Rc::clone(sources.losses),
            tiers: Rc::clone(sources.tiers),
            backups: Rc::clone(sources.backups),
            queues: Rc::clone(sources.queues),
            groups: Rc::clone(sources.groups),
            transactions: Rc::clone(sources.transactions),
            probes: Probes::new(&state.shard),
            timestamps: Timestamps::default(),
            caches: Caches::default(),
        });
        reporter.add_routes();
        reporter
    }

    fn add_routes(self: &Rc<Self>) {
        let routes = &self.state.routes;

        // Calls from any node.
        routes.add(self, Self::node_report);
        routes.add(self, Self::security_report);
        routes.add(self, Self::logs_report);
        routes.add(self, Self::requests_report);
        routes.add(self, Self::clients_report);
        routes.add(self, Self::topics_report);
        routes.add(self, Self::groups_report);
        routes.add(self, Self::queues_report);
        routes.add(self, Self::locks_report);

        // Calls from this node.
        routes.add(self, shard::report);
        routes.add(self, Self::shard_snapshot);
        routes.add(self, Self::topics_snapshot);
        routes.add(self, Self::groups_snapshot);
        routes.add(self, Self::group_detail);
        routes.add(self, Self::connections_snapshot);
    }
}
