//! The features of the broker, one folder for each.
//!
//! A service is a plain struct that owns the state of its feature on one shard. Its `start` function registers its call
//! handlers and starts its background tasks, and [`Services::start`] starts all of them in order. A service imports
//! only from the services below it, which `ci/deps` checks.

pub(crate) mod backups;
pub(crate) mod comparisons;
pub(crate) mod coordinators;
pub(crate) mod groups;
pub(crate) mod losses;
pub(crate) mod moves;
pub(crate) mod queues;
pub(crate) mod repair;
pub(crate) mod reports;
pub(crate) mod schema_log;
pub(crate) mod tiers;
pub(crate) mod transactions;

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ouzel_protocol::{Offset, PartitionIndex, ShardIndex};

use self::backups::Backups;
use self::comparisons::Comparisons;
use self::coordinators::Mailboxes;
use self::groups::Groups;
use self::losses::Losses;
use self::moves::Moves;
use self::queues::Queues;
use self::repair::Repair;
use self::reports::{Reporter, Sources};
use self::schema_log::SchemaLog;
use self::tiers::Tiers;
use self::transactions::Transactions;
use crate::cluster::member::ShardPeers;
use crate::config::setup::ShardSetup;
use crate::connection::connections::Connections;
use crate::partitions::InternalTopics;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The services of one shard. They handle calls for as long as this value exists.
pub(crate) struct Services {
    pub(crate) comparisons: Rc<Comparisons>,
    pub(crate) moves: Rc<Moves>,
    pub(crate) queues: Rc<Queues>,
    pub(crate) groups: Rc<Groups>,
    pub(crate) transactions: Rc<Transactions>,
    pub(crate) reporter: Rc<Reporter>,
    // These are only reached through their routes, which do not keep them alive.
    _repair: Rc<Repair>,
    _tiers: Rc<Tiers>,
    _backups: Rc<Backups>,
    _schema_log: Rc<SchemaLog>,
}

impl Services {
    /// Starts all services, each after those that it uses. `member` is `None` on a node without a peer port.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        setup: &ShardSetup,
        member: Option<&Rc<ShardPeers>>,
        connections: &Rc<Connections>,
        group_mailboxes: Mailboxes<Groups>,
        transaction_mailboxes: Mailboxes<Transactions>,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        let comparisons = Comparisons::start(state, member, tasks);
        let moves = Moves::start(state, member);
        let repair = Repair::start(state, member);
        let losses = Losses::start(state, tasks);

        let tiers = Tiers::start(state, tasks);
        let backups = Backups::start(state, &tiers, tasks);

        let queues = Queues::start(state);
        let groups = Groups::start(state, setup, group_mailboxes, member.is_some(), tasks);
        let transactions = Transactions::start(state, setup, &groups, transaction_mailboxes, member.is_some(), tasks);
        if state.index == ShardIndex(0) {
            state.shard.spawn(coordinators::remove_stray_snapshots(Rc::clone(state)));
        }

        let sources = Sources {
            connections,
            comparisons: &comparisons,
            repair: &repair,
            losses: &losses,
            tiers: &tiers,
            backups: &backups,
            queues: &queues,
            groups: &groups,
            transactions: &transactions,
        };
        let reporter = Reporter::start(state, sources);
        Rc::new(Self {
            comparisons,
            moves,
            queues,
            groups,
            transactions,
            reporter,
            _repair: repair,
            _tiers: tiers,
            _backups: backups,
            _schema_log: SchemaLog::start(state),
        })
    }

    /// Tells the services that the shard has applied new metadata, in which the topics in `deleted` no longer exist.
    pub(crate) fn metadata_changed(&self, deleted: &[&Arc<Topic>]) {
        self.groups.metadata_changed(deleted);
        self.transactions.metadata_changed(deleted);
    }

    /// Fails the requests that are waiting for other clients, so that they do not delay the shutdown.
    pub(crate) fn stop(&self) {
        self.groups.stop();
        self.transactions.stop();
    }
}

impl InternalTopics for Services {
    fn tombstones_end(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        match topic {
            OFFSETS_TOPIC => self.groups.tombstones_end(partition),
            // The registry writes no tombstones.
            SCHEMAS_TOPIC => Some(Offset::ZERO),
            _ => self.transactions.tombstones_end(partition),
        }
    }
}
