//! The state that the cluster's tasks on one shard share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{ClusterId, FeatureLevel, MetadataVersion, NodeId, ReplicaId, SetId};
use ouzel_runtime::sync::{Event, Notify, Semaphore};
use ouzel_runtime::{Instant, TaskHandle};

use crate::cluster::copy::changes::Changes;
use crate::config::setup::{Exit, ShardSetup, SharedHistory};
use crate::net::join_list::JoinList;
use crate::peers::links::Peer;
use crate::shard::state::ShardState;

pub(crate) const REPLACED: &str =
    "another data directory has joined the cluster with this node id; only an empty one, or --restored, can replace it";
pub(crate) const REMOVED: &str = "this node was removed from the cluster; only an empty data directory can join again";

/// One shard as a member of the cluster: its links to other nodes, and its tasks.
pub(crate) struct ShardPeers {
    pub(crate) state: Rc<ShardState>,
    pub(crate) id: ReplicaId,
    pub(crate) rack: Option<String>,
    pub(crate) list: JoinList,
    /// The addresses of `--join` at which peers have responded, until the cluster knows this start. Shard 0 only.
    pub(crate) found: RefCell<BTreeMap<Peer, (String, u16)>>,
    pub(crate) history: SharedHistory,
    /// Wakes the task that stores the history. Shard 0 only, as are the next two fields.
    pub(crate) history_changed: Notify,
    pub(crate) wants_last_step: Cell<bool>,
    pub(crate) last_step_made: Event,
    pub(crate) changes: Rc<Changes>,
    /// When this shard last served a request for copied records, and the bytes that had been appended to it by then.
    pub(crate) last_copy: Cell<(Instant, u64)>,
    /// As [`ShardSetup::throttled_until_ns`].
    pub(crate) throttled_until_ns: Arc<AtomicU64>,
    /// The peers to which a task keeps the link connected.
    pub(crate) dialed: RefCell<BTreeSet<Peer>>,
    /// The highest feature level that each other node has named in its last hello.
    pub(crate) levels: RefCell<BTreeMap<NodeId, FeatureLevel>>,
    /// The version of the metadata that each other node has reported. Shard 0 only.
    pub(crate) versions: RefCell<BTreeMap<NodeId, MetadataVersion>>,
    /// The links that each other node has reported. Shard 0 only.
    pub(crate) links_of_others: RefCell<BTreeMap<NodeId, Vec<NodeId>>>,
    /// The time of each node's last gossip that came through a third node. Shard 0 only.
    pub(crate) relayed_at: RefCell<BTreeMap<NodeId, Instant>>,
    /// Signals gossip, and the end of a link.
    pub(crate) version_heard: Notify,
    /// One permit: the leader decides a change only when all earlier ones are applied.
    pub(crate) deciding: Semaphore,
    pub(crate) tasks: RefCell<Vec<TaskHandle>>,
    pub(crate) replica_tasks: RefCell<BTreeMap<SetId, [TaskHandle; 4]>>,
    /// The other cluster whose member has called last.
    pub(crate) claimed_by: Cell<Option<ClusterId>>,
    /// Ends the shard, and with it the broker.
    pub(crate) failed: Rc<Event>,
    /// Stops the broker in good order. Taken when it is used.
    exits: Cell<Option<mpsc::Sender<Exit>>>,
}

impl ShardPeers {
    /// Creates the member. It sets `failed` if the shard cannot go on.
    pub(crate) fn new(state: &Rc<ShardState>, setup: &ShardSetup, failed: &Rc<Event>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            id: state.topics.image().members()[&state.node].id,
            rack: setup.cluster.rack.clone(),
            list: JoinList::new(&setup.cluster.join, &state.addresses),
            found: RefCell::default(),
            history: setup.history.clone(),
            history_changed: Notify::new(),
            wants_last_step: Cell::new(false),
            last_step_made: Event::new(),
            changes: Rc::default(),
            last_copy: Cell::new((Instant::from_nanos(0), 0)),
            throttled_until_ns: Arc::clone(&setup.throttled_until_ns),
            dialed: RefCell::default(),
            levels: RefCell::default(),
            versions: RefCell::default(),
            links_of_others: RefCell::default(),
            relayed_at: RefCell::default(),
            version_heard: Notify::new(),
            deciding: Semaphore::new(1),
            tasks: RefCell::default(),
            replica_tasks: RefCell::default(),
            claimed_by: Cell::new(None),
            failed: Rc::clone(failed),
            exits: Cell::new(setup.exits.clone()),
        })
    }

    /// Starts a task that runs until the stop, ahead of the tasks that read new requests of clients.
    #[track_caller]
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let shard = self.state.shard.clone();
        self.tasks.borrow_mut().push(self.state.shard.spawn(async move {
            shard.prefer(true);
            task.await;
        }));
    }

    /// Starts a task that runs until the stop, and takes turns with clients.
    #[track_caller]
    pub(crate) fn spawn_in_background(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.borrow_mut().push(self.state.shard.spawn(task));
    }

    /// Ends all replicas. Call it before the log is closed.
    pub(crate) fn stop(&self) {
        self.tasks.take().iter().for_each(TaskHandle::cancel);
        self.replica_tasks.take().values().flatten().for_each(TaskHandle::cancel);
        self.state.replicas.take();
    }

    /// Returns the reason why this process is not the node that `image` knows.
    pub(crate) fn displaced_by(&self, image: &MetadataImage) -> Option<&'static str> {
        let node = self.state.node;
        if image.removed(node) >= Some(self.id) {
            return Some(REMOVED);
        }
        if image.members().get(&node).is_none_or(|member| member.id != self.id) {
            return Some(REPLACED);
        }
        let lacks_token = image.needs_token() && self.state.security.keys().is_none();
        lacks_token.then_some("the cluster requires its token; start this node with --token-file")
    }

    /// Stops the broker, because it must not take part any more. After a removal, that is no failure, so that a service
    /// manager does not start it again.
    pub(crate) fn leave(&self, reason: &str) {
        if reason == REMOVED {
            if self.exits.take().is_some_and(|exits| exits.send(Exit::Removed).is_ok()) {
                tracing::info!(node = self.state.node.0, shard = self.state.index.0, reason, "leaving the cluster");
            }
            return;
        }
        tracing::error!(node = self.state.node.0, reason, "leaving the cluster");
        self.failed.set();
    }
}
