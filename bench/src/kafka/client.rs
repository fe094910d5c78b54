//! One producer or consumer on its own thread: a connection to each leader of its partitions, which follows changes of
//! the leaders. This module reconnects and measures the thread. Its [`Role`] sends the requests.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ouzel_client::ClientSecurity;
use ouzel_protocol::{NodeId, PartitionIndex};
use ouzel_toolkit::kafka::{BACKOFF, Cluster, Connection, Layout, RunError};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::load::Load;
use super::tally::{Tally, Window};
use crate::process::ThreadTime;
use crate::progress::Progress;

/// Time after which a loop notices a new leader, the end of the turn, or Ctrl-C.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// The state that all threads of a turn share.
#[derive(Debug)]
pub(crate) struct TurnState<'a> {
    pub(crate) load: &'a Load,
    pub(crate) window: Window,
    pub(crate) topic: &'a str,
    pub(crate) security: &'a ClientSecurity,
    pub(crate) progress: &'a Progress,
    /// The start of the turn. It is set when all clients are connected.
    pub(crate) start: OnceLock<Instant>,
    /// The acknowledged records of each partition. They are final when no producer runs.
    pub(crate) acknowledged: Vec<AtomicU64>,
    pub(crate) running_producers: AtomicU32,
}

/// The work of a producer or of a consumer.
pub(crate) trait Role {
    /// Sends the requests for the partitions that a node leads, until the connection fails.
    async fn serve(&self, client: &Client<'_>, node: NodeId, connection: Connection) -> Result<Infallible, RunError>;
    /// Takes new leaders.
    fn follow(&self, layout: &Layout);
    /// Returns whether the work is complete, or has no hope of completing.
    fn is_done(&self, client: &Client<'_>) -> bool;
    /// Returns whether the thread could limit a result in the time since `since`.
    fn is_measured(&self, client: &Client<'_>, since: Duration) -> bool;
    /// Counts the records that were not completed.
    fn finish(&self, client: &Client<'_>);
}

/// The state that the connections of one thread share.
#[derive(Debug)]
pub(crate) struct Client<'a> {
    pub(crate) stage: &'a TurnState<'a>,
    pub(crate) partitions: Vec<PartitionIndex>,
    pub(crate) tally: RefCell<Tally>,
    layout: RefCell<Layout>,
    /// The connections that were opened before the start.
    opened: RefCell<BTreeMap<NodeId, Connection>>,
    layout_is_stale: Notify,
}

impl<'a> Client<'a> {
    /// Connects to the leaders of these partitions, so that the logins do not count as latency.
    pub(crate) async fn connect(
        stage: &'a TurnState<'a>,
        layout: &Layout,
        partitions: Vec<PartitionIndex>,
    ) -> Result<Client<'a>, RunError> {
        let client = Client {
            stage,
            partitions,
            tally: RefCell::new(Tally::new(&stage.window)),
            layout: RefCell::new(layout.clone()),
            opened: RefCell::default(),
            layout_is_stale: Notify::new(),
        };
        for node in client.leaders() {
            let connection = Connection::open(&layout.nodes[&node], stage.security).await?;
            client.opened.borrow_mut().insert(node, connection);
        }
        Ok(client)
    }

    /// Runs the role to its end, or until Ctrl-C.
    pub(crate) async fn run(&self, role: &impl Role, cluster: Cluster) -> Tally {
        role.follow(&self.layout.borrow());
        let mut refreshing = pin!(self.refresh_layout(role, cluster));
        let mut links = FuturesUnordered::new();
        let mut linked = BTreeSet::new();
        let (mut measured, mut busy) = (Duration::ZERO, ThreadTime::default());
        let mut last = (self.now(), ThreadTime::now());
        while !role.is_done(self) && !self.stage.progress.is_cancelled() {
            links.extend(
                self.leaders().into_iter().filter(|node| linked.insert(*node)).map(|node| self.link(role, node)),
            );
            tokio::select! {
                biased;
                () = sleep(TICK) => {}
                Some(never) = links.next() => match never {},
                never = &mut refreshing => match never {},
            }
            let next = (self.now(), ThreadTime::now());
            if role.is_measured(self, last.0) {
                measured += next.0 - last.0;
                busy.add_between(last.1, next.1);
            }
            last = next;
        }
        role.finish(self);
        self.tally.borrow().clone().with_thread_time(busy, measured.max(TICK))
    }

    /// Returns the start of the turn.
    pub(crate) fn start(&self) -> Instant {
        *self.stage.start.get().expect("the turn has started")
    }

    /// Returns the time since the start of the turn.
    pub(crate) fn now(&self) -> Duration {
        self.start().elapsed()
    }

    /// Counts an error that a retry may mend, and requests the leaders again.
    pub(crate) fn retry(&self, error: &RunError) {
        self.tally.borrow_mut().counts.retry(error);
        self.layout_is_stale.notify_one();
    }

    /// Returns the nodes that lead a partition of this client.
    fn leaders(&self) -> BTreeSet<NodeId> {
        let layout = self.layout.borrow();
        self.partitions.iter().filter_map(|partition| layout.leaders.get(partition).copied()).collect()
    }

    /// Keeps a connection to a node. After a failure, connects again while the node leads a partition of this client.
    async fn link(&self, role: &impl Role, node: NodeId) -> Infallible {
        loop {
            if self.leaders().contains(&node) {
                let Err(error) = async { role.serve(self, node, self.connection(node).await?).await }.await;
                self.retry(&error);
            }
            sleep(BACKOFF).await;
        }
    }

    async fn connection(&self, node: NodeId) -> Result<Connection, RunError> {
        if let Some(connection) = self.opened.borrow_mut().remove(&node) {
            return Ok(connection);
        }
        let address = self.layout.borrow().nodes[&node].clone();
        Connection::open(&address, self.stage.security).await
    }

    async fn refresh_layout(&self, role: &impl Role, mut cluster: Cluster) -> Infallible {
        loop {
            self.layout_is_stale.notified().await;
            match cluster.layout(Some(self.stage.topic)).await {
                Ok(layout) => {
                    if !self.partitions.iter().all(|partition| layout.leaders.contains_key(partition)) {
                        self.layout_is_stale.notify_one();
                    }
                    role.follow(&layout);
                    self.layout.replace(layout);
                }
                Err(error) => self.retry(&error),
            }
            sleep(BACKOFF).await;
        }
    }
}
