//! Checks that a cluster works while a fault lasts, if the fault leaves a majority. The clients of each healthy node
//! must create a topic, get producer ids, and write and read at the leaders that this node names.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::FetchResult;

use super::clients::{Clients, SharedLedger};
use super::connection::Connection;
use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, Processes};
use super::{admin, events};

/// Time from the beginning of a fault until all clients have their responses.
const PROGRESS_MAX: Duration = Duration::from_secs(12);
/// Producers from this id on belong to the check.
const FIRST_PRODUCER: u32 = 100;

/// The node that a fault has put out of service.
#[derive(Clone, Copy, Debug)]
pub(super) enum FailedNode {
    None,
    /// The node may hand its leaderships over, or keep them.
    Node(usize),
    /// The node believes that it leads, although its lease has ended at its followers (rule G22).
    Deceived(usize),
}

/// The step at which each unfinished client is, by its name.
type Steps = Rc<RefCell<BTreeMap<String, &'static str>>>;

/// Lets `strike` begin a fault in a whole cluster of three nodes or more. Call it once for a cluster.
pub(super) fn check(cluster: &mut Cluster, strike: impl FnOnce(&mut Cluster) -> FailedNode) {
    let partitions = 2 * cluster.node_count() as u32;
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| drop(admin::create(&clients, &nodes, Kind::Older, partitions).await));
    let missing = |cluster: &Cluster| ledgers(&cluster.clients, Kind::Older).is_empty().then(|| "no topic".to_owned());
    cluster.expect(|cluster| missing(cluster).or_else(|| cluster.flaw()));

    let failed_node = strike(cluster);
    let is_healthy =
        |node: &usize| !matches!(failed_node, FailedNode::Node(out) | FailedNode::Deceived(out) if out == *node);
    let healthy: Vec<_> = (0..cluster.node_count()).filter(is_healthy).collect();
    let creator = healthy[cluster.clients.draw(healthy.len() as u64) as usize];
    let steps = Steps::default();
    for node in healthy {
        let own = Rc::new(cluster.nodes.only(node));
        let client = Client { clients: Rc::clone(&cluster.clients), own, node, failed_node, steps: Rc::clone(&steps) };
        for ledger in ledgers(&cluster.clients, Kind::Older) {
            client.spawn(format!("{:?}", ledger.borrow().partition), {
                let ledger = Rc::clone(&ledger);
                async move |client, name| client.write_and_read(name, &ledger).await
            });
        }
        client.spawn("admin".to_owned(), async move |client, name| client.administer(name, creator, partitions).await);
    }
    let has_ended = cluster.world.run_until(PROGRESS_MAX, || steps.borrow().is_empty());
    assert!(has_ended, "no progress during a fault with {failed_node:?}: {:?}", steps.borrow());
    events::count("progress during a fault", 1);
}

fn ledgers(clients: &Clients, kind: Kind) -> Vec<SharedLedger> {
    clients.ledgers.borrow().iter().filter(|ledger| ledger.borrow().kind == kind).cloned().collect()
}

/// A client that learns of topics and leaders from one node.
#[derive(Clone)]
struct Client {
    clients: Rc<Clients>,
    /// That node alone.
    own: Rc<Processes>,
    node: usize,
    failed_node: FailedNode,
    steps: Steps,
}

impl Client {
    fn spawn(&self, task_name: String, task: impl AsyncFnOnce(&Self, &str) + 'static) {
        let name = format!("{task_name} through node {}", self.node);
        let client = self.clone();
        self.note(&name, "begins");
        self.clients.spawn(async move |_| {
            task(&client, &name).await;
            client.steps.borrow_mut().remove(&name);
        });
    }

    fn note(&self, name: &str, step: &'static str) {
        self.steps.borrow_mut().insert(name.to_owned(), step);
    }

    /// Gets producer ids, and uses a topic that `creator` creates during the fault.
    async fn administer(&self, name: &str, creator: usize, partitions: u32) {
        self.note(name, "gets producer ids");
        admin::change(&self.clients, &self.own, Command::AllocateProducerIds { count: 1 }, ErrorCode::None).await;
        self.note(name, "waits for the new topic");
        if self.node == creator {
            admin::create(&self.clients, &self.own, Kind::Newer, partitions).await;
        }
        while ledgers(&self.clients, Kind::Newer).is_empty() {
            self.clients.pause(20).await;
        }
        for ledger in ledgers(&self.clients, Kind::Newer) {
            self.write_and_read(name, &ledger).await;
        }
    }

    async fn write_and_read(&self, name: &str, ledger: &SharedLedger) {
        let clients = &self.clients;
        let mut connection = Connection::new(&clients.shard, clients.node_count);
        connection.follow(self.guide(ledger)).await;
        self.note(name, "writes");
        clients.produce_one(&mut connection, ledger, FIRST_PRODUCER + self.node as u32, 100).await;
        let end = ledger.borrow().floor.end;
        if let FailedNode::Deceived(node) = self.failed_node {
            self.ask_deposed(node, ledger, end);
        }
        self.note(name, "reads");
        let has_records = |result: &FetchResult| !result.records.is_empty();
        while !connection.fetch(ledger, end - 1, 0).await.as_ref().is_some_and(has_records) {
            connection.move_on().await;
        }
    }

    /// Returns a function that names the leader of a partition, as the client's node does.
    fn guide(&self, ledger: &SharedLedger) -> Box<dyn Fn() -> Option<usize>> {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        let Self { own, failed_node, .. } = self.clone();
        Box::new(move || {
            let shard = own.shards().into_iter().next()?;
            let leader = shard.leader(shard.image().partition(topic_id, partition)?.set?)?.0 as usize;
            // The check of the old leader needs an early write at its successor.
            (!matches!(failed_node, FailedNode::Deceived(old) if old == leader)).then_some(leader)
        })
    }

    /// Checks that a node does not deny an offset that another one has acknowledged (rule G22).
    fn ask_deposed(&self, node: usize, ledger: &SharedLedger, end: u64) {
        for is_fetch in [true, false] {
            let ledger = Rc::clone(ledger);
            self.clients.spawn(async move |clients| {
                let mut connection = Connection::to(&clients.shard, clients.node_count, node);
                // A later power cut leaves the request without a response and without a reset.
                connection.patience = PROGRESS_MAX;
                let is_denied = if is_fetch {
                    let fetched = connection.fetch(&ledger, end, 0).await;
                    fetched.is_some_and(|result| result.error == ErrorCode::OffsetOutOfRange)
                } else {
                    connection.latest_offset(&ledger).await.is_some_and(|latest| latest < end)
                };
                assert!(!is_denied, "the deposed node {node} denies the acknowledged offset {end}");
            });
        }
    }
}
