//! The main task of a shard, which opens its store, starts its services and background tasks, and stops them again.
//! Shards have to do this in lockstep, so each one waits for a [`Control`] message, performs that step and reports
//! back. `steps.rs` sends those messages in the right order.

use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::Incarnation;
use ouzel_runtime::remote_oneshot::Sender;
use ouzel_runtime::sync::Event;
use ouzel_runtime::{BoundListener, Inbox, Listener, Mailbox, Shard, timeout_at};
use ouzel_storage::{HistoryFile, NodeStateFile, RecoveredShard, RecoveryProgress, StorageError, Store};

use crate::api::admin::parts::ShardParts;
use crate::api::admin::shard_handle::ShardHandle;
use crate::cluster::{self, history, member::ShardPeers};
use crate::config::setup::ShardSetup;
use crate::connection::connections::{self, Connections};
use crate::limits;
use crate::net::addresses::{Addresses, ShardListener};
use crate::node::accept;
use crate::node::bucket_owner::OwnerWatch;
use crate::node::declared;
use crate::node::identity::{self, Identity, Origin};
use crate::node::liveness;
use crate::node::metadata_repair::MetadataRepair;
use crate::node::open_files;
use crate::node::recovery::{self, NodeRecovery, OldFiles};
use crate::node::secure;
use crate::node::set_aside;
use crate::partitions;
use crate::partitions::final_offsets;
use crate::peers::callers::PeerPort;
use crate::services::Services;
use crate::services::coordinators::Mailboxes;
use crate::services::groups::Groups;
use crate::services::transactions::Transactions;
use crate::shard::calls;
use crate::shard::calls::Call;
use crate::shard::config_warnings;
use crate::shard::controller::{Controller, OpenError};
use crate::shard::controller_messages::ControllerMessage;
use crate::shard::queues::{self, MetadataUpdate, ShardInboxes};
use crate::shard::state::{ShardState, StartedNode};
use crate::shard::tasks::Tasks;
use crate::startup::data_dir;
use crate::startup::error::StartError;

/// The steps of a shard, in the order in which the thread that starts and stops the broker requests them. Each gets one
/// response, except `Fail`.
#[derive(Debug)]
pub(crate) enum Control {
    /// Shard 0 only: load the metadata and recover every partition.
    Recover {
        addresses: Arc<Addresses>,
        /// The socket for peers. A node needs it while it waits to join a cluster.
        peer: Option<BoundListener>,
        progress: Arc<RecoveryProgress>,
        response: Sender<Result<NodeRecovery, StartError>>,
    },
    /// Create this start's journal with these partitions in it. Nothing of earlier starts is touched.
    OpenStore { incarnation: Incarnation, partitions: RecoveredShard, response: Sender<Result<(), StartError>> },
    /// Shard 0 only: switch from the old journals to the new ones, and commit `NodeStarted`.
    CommitStart { incarnation: Incarnation, response: Sender<Result<Arc<MetadataImage>, StartError>> },
    /// Take calls of other shards and messages of peers.
    Serve { serving: Box<ServeSetup>, response: Sender<Result<(), StartError>> },
    /// Take requests of clients.
    Accept { response: Sender<Result<(), StartError>> },
    /// Hand leaderships over, take no more requests and finish those in flight.
    Drain { response: Sender<()> },
    /// End at once, as a failure would.
    Fail,
    /// Close the log and end.
    Close { response: Sender<Result<(), StorageError>> },
}

/// The data that a shard needs to serve, known once every shard is up.
#[derive(Debug)]
pub(crate) struct ServeSetup {
    pub(crate) node: StartedNode,
    /// The senders to the groups of each shard, by index.
    pub(crate) groups: Vec<Mailbox<Call<Groups>>>,
    pub(crate) transactions: Vec<Mailbox<Call<Transactions>>>,
    pub(crate) listeners: Vec<ShardListener>,
}

/// The senders into a shard, for the thread that starts the broker. Sent once the shard's ring runs.
#[derive(Debug)]
pub(crate) struct ShardSenders {
    pub(crate) index: u16,
    pub(crate) handle: ShardHandle,
    pub(crate) control: Mailbox<Control>,
    /// For questions whether the shard's loop still turns.
    pub(crate) liveness: Mailbox<liveness::ProbeRequest>,
}

/// Returns the senders into a shard, and the shard's main task. `watch` gets the shard's state once that exists.
pub(crate) fn begin(
    shard: Shard,
    setup: ShardSetup,
    watch: impl Fn(Weak<ShardState>) + 'static,
) -> (ShardSenders, impl Future<Output = ()>) {
    let (address, queues) = queues::open(&shard, setup.shards);
    let (groups, group_inbox) = shard.mailbox(limits::COORDINATOR_CREDIT_COUNT * usize::from(setup.shards));
    let (transactions, transaction_inbox) = shard.mailbox(limits::COORDINATOR_CREDIT_COUNT * usize::from(setup.shards));
    let (admin, admin_inbox) = shard.mailbox(limits::ADMIN_QUEUE_COUNT_MAX);
    let handle = ShardHandle { queues: address, groups, transactions, admin };
    let inboxes = Inboxes { queues, groups: group_inbox, transactions: transaction_inbox, admin: admin_inbox };
    let (control, inbox) = shard.mailbox(limits::CONTROL_COUNT_MAX);
    let up =
        ShardSenders { index: setup.index.0, handle: handle.clone(), control, liveness: liveness::respond(&shard) };
    let lifecycle = Lifecycle {
        watch: Box::new(watch),
        shard,
        setup,
        inboxes: Some(inboxes),
        _handle: handle,
        controller: None,
        node_state: None,
        history: None,
        owner_watch: None,
        member: None,
        peer: None,
        listeners: Vec::new(),
        store: None,
        running: None,
        accepting: None,
        failed: Rc::new(Event::new()),
    };
    (up, run(lifecycle, inbox))
}

/// Follows `Control` until the shard closes or fails, or until nobody can send `Control` any more.
async fn run(mut lifecycle: Lifecycle, mut inbox: Inbox<Control>) {
    let failed = lifecycle.failed.clone();
    loop {
        let step = match select(pin!(inbox.recv()), pin!(failed.wait())).await {
            Either::Left((message, _)) => message,
            Either::Right(_) => Some(Control::Fail),
        };
        let Some(message) = step else { break };
        if lifecycle.step(message).await {
            return;
        }
    }
    lifecycle.stop_accepting();
}

/// The receivers of a shard's queues.
struct Inboxes {
    queues: ShardInboxes,
    groups: Inbox<Call<Groups>>,
    transactions: Inbox<Call<Transactions>>,
    admin: Inbox<Call<ShardParts>>,
}

/// The parts of a shard that exist while it serves.
struct Running {
    state: Rc<ShardState>,
    services: Rc<Services>,
    connections: Rc<Connections>,
    tasks: Tasks,
}

struct Lifecycle {
    watch: Box<dyn Fn(Weak<ShardState>)>,
    shard: Shard,
    setup: ShardSetup,
    inboxes: Option<Inboxes>,
    /// Keeps every queue open. Without an admin server, for example, the admin queue has no other sender.
    _handle: ShardHandle,
    controller: Option<Controller>,
    node_state: Option<(NodeStateFile, Identity, OldFiles)>,
    /// The history of a node with a peer port, until shard 0 serves.
    history: Option<HistoryFile>,
    /// The claim to the bucket, until shard 0 serves.
    owner_watch: Option<OwnerWatch>,
    member: Option<Rc<ShardPeers>>,
    /// The listener for peers of shard 0, until the shard serves.
    peer: Option<Listener>,
    /// The listeners for clients, until they accept.
    listeners: Vec<ShardListener>,
    store: Option<Store>,
    running: Option<Running>,
    accepting: Option<accept::AcceptLoops>,
    /// Set when a task has ended that must not end.
    failed: Rc<Event>,
}

impl Lifecycle {
    fn stop_accepting(&mut self) {
        if let Some(accepting) = self.accepting.take() {
            accepting.stop();
        }
    }

    /// Does one step. Returns true if it was the last.
    async fn step(&mut self, message: Control) -> bool {
        match message {
            Control::Recover { addresses, peer, progress, response } => {
                self.peer = peer.map(|socket| self.shard.adopt_listener(socket));
                report(response, self.recover(&addresses, &progress).await)
            }
            Control::OpenStore { incarnation, partitions, response } => {
                report(response, self.open_store(incarnation, partitions).await);
            }
            Control::CommitStart { incarnation, response } => report(response, self.commit_start(incarnation).await),
            Control::Serve { serving, response } => report(response, self.serve(*serving)),
            Control::Accept { response } => report(response, self.accept().await),
            Control::Drain { response } => {
                self.drain().await;
                report(response, ());
            }
            Control::Fail => {
                // Stop accepting first, so that no client connects to a shard that does not respond.
                self.stop_accepting();
                return true;
            }
            Control::Close { response } => {
                report(response, self.close().await);
                return true;
            }
        }
        false
    }

    async fn recover(
        &mut self,
        addresses: &Addresses,
        progress: &RecoveryProgress,
    ) -> Result<NodeRecovery, StartError> {
        let node_state = NodeStateFile::open(&self.shard, &self.setup.data_dir).await?;
        if node_state.state().is_none() {
            data_dir::sync_name(&self.shard.fs(), &self.setup.data_dir).await;
        }
        let Self { shard, setup, .. } = &*self;
        let security = &setup.security;
        let peer = self.peer.as_ref().map(|listener| PeerPort { shard, listener, security });
        let repair = MetadataRepair { shard, setup, member: peer.zip(node_state.state()) };
        let mut controller = repair.open().await?;
        recovery::check_not_mixed(shard, setup, &node_state, controller.image()).await?;
        config_warnings::log_at_start(controller.image());
        // The empty metadata of a new disk would bring back the first password of admin.
        if controller.image().cluster_id().is_some() {
            secure::follow(security, controller.image())?;
        }
        let mut history = None;
        if peer.is_some() {
            history = Some(identity::open_history(shard, setup, node_state.state()).await?);
        }
        let (identity, (recovered, old_files)) = loop {
            let attempt = async {
                let peer = peer.zip(history.as_mut());
                let identity = identity::establish(shard, setup, addresses, peer, &node_state, &mut controller).await?;
                let Some(identity) = identity else { return Ok(None) };
                let image = controller.image();
                let found = recovery::recover(shard, setup, &node_state, image, identity.origin, progress).await?;
                Ok(Some((identity, found)))
            };
            match attempt.await {
                Ok(Some(outcome)) => break outcome,
                Ok(None) => {}
                Err(error) => repair.catch_up(&mut controller, error).await?,
            }
        };
        if identity.origin == Origin::Restored && controller.image().members().len() <= 1 {
            tracing::warn!(
                "the data directory is a copy, so it is being restored as a backup and open transactions will be \
                 aborted; use --moved when you have only moved a directory"
            );
        }
        old_files.make_way(shard, setup).await?;
        recovery::name_cluster(shard, security, &mut controller).await?;
        recovery::note_token(security, &mut controller).await?;
        secure::follow(security, controller.image())?;
        (self.controller, self.node_state) = (Some(controller), Some((node_state, identity, old_files)));
        self.history = history;
        Ok(recovered)
    }

    async fn open_store(&mut self, incarnation: Incarnation, partitions: RecoveredShard) -> Result<(), StartError> {
        let config = self.setup.store.clone();
        let store = Store::create(
            &self.shard,
            &self.setup.data_dir,
            self.setup.index,
            incarnation,
            self.shard.random() as u64,
            config,
            partitions,
        )
        .await?;
        self.store = Some(store);
        Ok(())
    }

    async fn commit_start(&mut self, incarnation: Incarnation) -> Result<Arc<MetadataImage>, StartError> {
        let controller = self.controller.as_mut().expect("the start is committed on the shard that recovered");
        let (node_state, identity, old_files) = self.node_state.take().expect("a start is committed once");
        let directory_id = identity.registration.directory_id;
        self.owner_watch = OwnerWatch::new(&self.shard, &self.setup, &identity);
        recovery::commit_start(controller, (node_state, identity), &self.setup, incarnation).await?;
        let store = self.store.as_ref().expect("the stores are open before the start is committed");
        store.note_committed_start(controller.image().version()).await?;
        recovery::retire(&self.shard, store, incarnation, old_files).await;
        if let Some((file, cluster_id)) = self.history.as_mut().zip(controller.image().cluster_id()) {
            self.setup.history.lock().begin((cluster_id, directory_id), incarnation, self.shard.random() as u64);
            identity::store_history(&self.setup, file).await?;
        }
        Ok(Arc::new(controller.image().clone()))
    }

    /// Creates the shard's state and starts its layers. No task runs before this returns, so every handler is
    /// registered before the first call arrives.
    fn serve(&mut self, serving: ServeSetup) -> Result<(), StartError> {
        let inboxes = self.inboxes.take().expect("a shard serves once");
        let ShardInboxes { produce, requests, parked, markers, coordinators, publish, controller } = inboxes.queues;
        self.listeners = serving.listeners;

        let state = self.create_state(serving.node);
        let connections = Connections::new(&state);
        let mut tasks = Tasks::new(&state, &self.failed);
        self.start_watchers(&state, &connections, &mut tasks);
        self.start_metadata(&state, controller, &mut tasks);

        let groups = Mailboxes { inbox: inboxes.groups, senders: serving.groups };
        let transactions = Mailboxes { inbox: inboxes.transactions, senders: serving.transactions };
        let services =
            Services::start(&state, &self.setup, self.member.as_ref(), &connections, groups, transactions, &mut tasks);
        partitions::start(&state, produce, &services, &mut tasks);
        if self.member.is_some() {
            let unhandled = state.routes.unhandled();
            assert!(unhandled.is_empty(), "these calls have no handler: {unhandled:?}");
        }

        tasks.spawn_vital("request queue", calls::serve(Rc::clone(&state), requests));
        tasks.spawn_vital("queue of long polls", calls::serve(Rc::clone(&state), parked));
        tasks.spawn_vital("queue of markers", calls::serve(Rc::clone(&state), markers));
        tasks.spawn_vital("queue of coordinator calls", calls::serve(Rc::clone(&state), coordinators));
        let publishing = serve_publish_queue(Rc::clone(&state), Rc::clone(&services), Rc::clone(&connections), publish);
        tasks.spawn_vital("publish queue", publishing);

        let parts = ShardParts { state: Rc::clone(&state), services: Rc::clone(&services) };
        tasks.spawn_vital("admin queue", calls::serve(Rc::new(parts), inboxes.admin));

        self.running = Some(Running { state, services, connections, tasks });
        Ok(())
    }

    /// Creates the state that the shard's tasks share, and opens the store for appends.
    fn create_state(&self, node: StartedNode) -> Rc<ShardState> {
        let store = self.store.clone().expect("a shard serves from an open store");
        let state = ShardState::new(&self.shard, &self.setup, store, node);
        (self.watch)(Rc::downgrade(&state));

        state.follow_image();
        state.store.begin();
        state
    }

    /// Starts the tasks that watch the node's resources: open files, connections, set-aside files and the bucket claim.
    fn start_watchers(&mut self, state: &Rc<ShardState>, connections: &Rc<Connections>, tasks: &mut Tasks) {
        if let Some(needs) = self.setup.descriptors {
            tasks.spawn_vital("limit of open files", open_files::follow_limit(Rc::clone(state), needs));
        }
        tasks.spawn_vital("watch", connections::watchman(Rc::clone(connections)));
        tasks.spawn_vital("evictions", connections::serve_evictions(Rc::clone(connections)));
        tasks.spawn_vital("watch of files set aside", set_aside::watch(Rc::clone(state)));
        if let Some(watch) = self.owner_watch.take() {
            tasks.spawn(watch.run(Rc::clone(state)));
        }
    }

    /// Starts the source of the metadata. A node with a peer port takes part in the cluster, while a node without one
    /// runs the controller by itself on shard 0.
    fn start_metadata(&mut self, state: &Rc<ShardState>, inbox: Inbox<ControllerMessage>, tasks: &mut Tasks) {
        let peer = ShardListener::take_peer(&mut self.listeners).map(|socket| self.shard.adopt_listener(socket));
        if let Some(peer) = peer.or(self.peer.take()) {
            let member = self.member.insert(ShardPeers::new(state, &self.setup, &self.failed));
            cluster::start(member, peer, self.controller.take().zip(Some(inbox)), self.history.take());
        } else if let Some(controller) = self.controller.take() {
            tasks.spawn_vital("controller", controller.run(inbox, Rc::clone(state)));
        }
    }

    /// Accepts clients once the metadata is up to date, or after a while without a majority of the cluster.
    async fn accept(&mut self) -> Result<(), StartError> {
        let Running { state, services, connections, tasks } =
            self.running.as_mut().expect("a shard serves before it accepts");
        let topics = &state.topics;
        let deadline = state.serving_since + limits::CLUSTER_WAIT;
        let started = timeout_at(&self.shard, deadline, topics.until(|| topics.leaders().is_started));
        select(pin!(started), pin!(self.failed.wait())).await;
        if self.failed.is_set() && self.setup.history.lock().is_refuted() {
            return Err(StartError::Join(history::OLD_IMAGE.to_owned()));
        }
        if state.declared_topics.are_pending() {
            tasks.spawn(declared::create_all(Rc::clone(state)));
            // A node of a cluster may wait for others much longer. It is not ready meanwhile.
            if self.member.is_none() {
                let deadline = self.shard.now() + limits::DECLARED_TOPICS_WAIT;
                let _ = timeout_at(&self.shard, deadline, state.declared_topics.done.wait()).await;
            }
        }
        self.accepting = Some(accept::start(state, services, connections, std::mem::take(&mut self.listeners)));
        Ok(())
    }

    async fn drain(&mut self) {
        if let Some(member) = &self.member {
            join(cluster::hand_over(member), history::finish(member)).await;
        }
        self.stop_accepting();
        let Some(Running { state, services, .. }) = &self.running else { return };
        services.queues.stop().await;
        state.stopping.set();
        services.stop();
        let deadline = self.shard.now() + Duration::from_millis(limits::DRAIN_WAIT_MS_MAX);
        if timeout_at(&self.shard, deadline, state.requests_in_flight.until_none()).await.is_err() {
            let left = state.requests_in_flight.count();
            tracing::warn!(shard = state.index.0, requests = left, "requests still in flight were abandoned");
        }
    }

    async fn close(&mut self) -> Result<(), StorageError> {
        let running = self.running.take();
        if let Some(Running { connections, .. }) = &running {
            let shard = self.setup.index.0;
            connections.all().iter().for_each(|connection| connection.shut());
            let deadline = self.shard.now() + Duration::from_millis(limits::DRAIN_WAIT_MS_MAX);
            if timeout_at(&self.shard, deadline, connections.until_none()).await.is_err() {
                tracing::warn!(shard, "connections still open were dropped");
            }
        }
        if let Some(member) = &self.member {
            cluster::sync_received(member).await;
            member.stop();
        }
        if let Some(running) = running {
            running.tasks.cancel();
        }
        let Some(store) = self.store.take() else { return Ok(()) };
        let stats = store.stats();
        let closed = store.close().await;
        tracing::debug!(
            shard = self.setup.index.0,
            journal_commits = stats.journal_commits,
            journal_bytes = stats.journal_bytes,
            fdatasyncs = stats.fdatasyncs,
            wraps = stats.wraps,
            segment_bytes = stats.segment_bytes,
            payload_bytes = stats.payload_bytes,
            "log closed"
        );
        closed
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Log(error) => Self::MetadataLog(error),
            OpenError::Records(error) => Self::Metadata(error),
        }
    }
}

/// Applies new versions of the metadata, one after another.
async fn serve_publish_queue(
    state: Rc<ShardState>,
    services: Rc<Services>,
    connections: Rc<Connections>,
    mut inbox: Inbox<MetadataUpdate>,
) {
    while let Some(MetadataUpdate { image, changed, response }) = inbox.recv().await {
        let before = state.topics.image();
        let gone = changed.iter().filter(|topic_id| image.topic(**topic_id).is_none());
        let gone: Vec<_> = gone.filter_map(|topic_id| before.topic(*topic_id)).collect();
        let visible = changed.iter().filter(|topic_id| image.topic(**topic_id).is_some_and(|now| !now.is_restoring()));
        let restored = Vec::from_iter(visible.filter_map(|id| before.topic(*id)).filter(|then| then.is_restoring()));
        let changes_access = !Arc::ptr_eq(before.access(), image.access());
        if changes_access {
            state.security.follow(image.access());
        }
        let report_ends = |next: &_| final_offsets::report(&state, &gone, next);
        let shortfalls = state.topics.act_on(image, &changed, (&state.shard, &state.store), report_ends).await;
        if changes_access {
            connections.on_access_changed();
        }
        state.follow_image();
        services.metadata_changed(&gone);
        restored.iter().for_each(|topic| services.groups.offer_restored_topic(&topic.name));
        gone.iter().for_each(|topic| state.metrics.forget_topic(topic.topic_id));
        drop(response.send(shortfalls));
    }
}

/// Sends a result to the thread that drives the broker, which may have given up.
fn report<T>(to: Sender<T>, result: T) {
    if to.send(result).is_err() {
        tracing::debug!("the receiver of this shard's report is gone");
    }
}
