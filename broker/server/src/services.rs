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

use self::backups::Backups;
use self::reports::Reporter;
use self::tiers::Tiers;
use self::transactions::ShardCoordinators;
use crate::cluster::member::ShardPeers;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The services of one shard. They handle calls for as long as this value exists.
pub(crate) struct Services {
    pub(crate) tiers: Rc<Tiers>,
    pub(crate) backups: Rc<Backups>,
    pub(crate) coordinators: Rc<ShardCoordinators>,
    pub(crate) reporter: Rc<Reporter>,
}

impl Services {
    /// Starts all services, each after those that it uses. `member` is `None` on a node without a peer port.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        member: Option<&Rc<ShardPeers>>,
        coordinators: Rc<ShardCoordinators>,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        comparisons::replica::add_routes(state);
        if member.is_some() {
            tasks.spawn_vital("comparison", comparisons::background::comparer(Rc::clone(state)));
        }
        moves::calls::add_routes(state);
        state.shard.spawn(repair::run(Rc::clone(state), member.cloned()));

        // Tiered storage and backups.
        let tiers = Tiers::start(state, tasks);
        let backups = Backups::start(state, &tiers, tasks);

        // Coordinators.
        coordinators.add_routes();
        groups::share_calls::add_routes(&coordinators.groups);
        state.routes.add(state, queues::dead_letters::append);
        let watch = transactions::watch_ongoing_transactions(Rc::clone(&coordinators));
        tasks.spawn_vital("watch of ongoing transactions", watch);

        let reporter = Reporter::start(state, &tiers, &backups);
        Rc::new(Self { tiers, backups, coordinators, reporter })
    }
}
