//! The features of the broker, one folder for each.
//!
//! A service is a plain struct that owns the state of its feature on one shard. Its `start` function registers its call
//! handlers and starts its background tasks, and [`Services::start`] starts all of them in order. A service imports only
//! from the services below it, which `ci/deps` checks.

pub(crate) mod backups;
pub(crate) mod comparisons;
pub(crate) mod coordinators;
pub(crate) mod groups;
pub(crate) mod moves;
pub(crate) mod queues;
pub(crate) mod repair;
pub(crate) mod reports;
pub(crate) mod tiers;
pub(crate) mod transactions;

use std::rc::Rc;

use ouzel_protocol::ShardIndex;

use self::backups::{schedule, upkeep};
use self::reports::Reporter;
use self::tiers::{audit, reporter, uploader};
use self::transactions::ShardCoordinators;
use crate::cluster::member::ShardPeers;
use crate::connection::connections::Connections;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The services of one shard. They handle calls for as long as this value exists.
pub(crate) struct Services {
    pub(crate) coordinators: Rc<ShardCoordinators>,
    pub(crate) reporter: Rc<Reporter>,
}

impl Services {
    /// Starts all services, each after those that it uses. `member` is `None` on a node without a peer port.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        member: Option<&Rc<ShardPeers>>,
        coordinators: Rc<ShardCoordinators>,
        connections: &Rc<Connections>,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        comparisons::replica::add_routes(state);
        if member.is_some() {
            tasks.spawn_vital("comparison", comparisons::background::comparer(Rc::clone(state)));
        }
        moves::calls::add_routes(state);
        state.shard.spawn(repair::run(Rc::clone(state), member.cloned()));

        // Tiered storage and backups.
        backups::add_routes(state);
        if let Some(bucket) = &state.bucket {
            tasks.spawn_vital("uploads", uploader::run(Rc::clone(state), Rc::clone(bucket)));
        }
        if state.index == ShardIndex(0) {
            tasks.spawn_vital("reports of tiers", reporter::run(Rc::clone(state)));
        }
        if let Some(bucket) = state.bucket.as_ref().filter(|_| state.index == ShardIndex(0)) {
            tasks.spawn_vital("audits of tiers", audit::run(Rc::clone(state), Rc::clone(bucket)));
            tasks.spawn_vital("backups", schedule::make_backups(Rc::clone(state)));
            tasks.spawn_vital("deletion in the bucket", upkeep::delete_objects(Rc::clone(state)));
            tasks.spawn(upkeep::take_over_chunks(Rc::clone(state)));
            tasks.spawn_vital("expiry of pins", schedule::expire_pins(Rc::clone(state)));
        }

        // Coordinators.
        coordinators.add_routes();
        groups::share_calls::add_routes(&coordinators.groups);
        state.routes.add(state, queues::dead_letters::append);
        let watch = transactions::watch_ongoing_transactions(Rc::clone(&coordinators));
        tasks.spawn_vital("watch of ongoing transactions", watch);

        let reporter = Reporter::start(state, connections, &coordinators.groups, &coordinators.transactions);
        Rc::new(Self { coordinators, reporter })
    }
}
