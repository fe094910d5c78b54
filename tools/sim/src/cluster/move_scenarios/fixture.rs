//! The fixture of the scenarios. Every node has two shards: shard 0 has the metadata, and shard 1 has the partitions.
//! So a cut port stops either alone. Node 0 leads the metadata.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::SimulatedShard;
use ouzel_broker_core::{Cause, Command, MetadataImage};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, NodeId, PartitionId, PartitionIndex, SetId, TopicId};
use ouzel_storage::{Store, StoreConfig};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::cluster::bucket::SimulatedBucket;
use crate::cluster::clients::SharedLedger;
use crate::cluster::connection::Connection;
use crate::cluster::ledger::{Kind, Ledger};
use crate::cluster::nodes::{Cluster, PATIENCE, PEER_PORT, Processes, ShardSize};
use crate::cluster::{admin, round, tiers};

/// The slot of the partitions.
pub(super) const SLOT: u16 = 1;

/// A cluster with one topic.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    /// The partition of most scenarios, and a second one with the same assignment.
    pub(super) first: TestPartition,
    pub(super) second: TestPartition,
}

/// A partition in a scenario.
#[derive(Clone)]
pub(super) struct TestPartition {
    pub(super) id: PartitionId,
    pub(super) ledger: SharedLedger,
}

impl Fixture {
    /// Starts nodes, and creates a topic on the nodes of `assignment`. The partition `first` gets one batch.
    pub(super) fn new(node_count: usize, assignment: &[usize]) -> Self {
        Self::with_topic(node_count, assignment, Kind::Plain, admin::configs(Kind::Plain))
    }

    pub(super) fn with_topic(
        node_count: usize,
        assignment: &[usize],
        kind: Kind,
        configs: Vec<(String, String)>,
    ) -> Self {
        Self::found(node_count, assignment, kind, configs, None)
    }

    /// Does the same as [`Self::new`] with a bucket. The batch is not tiered yet.
    pub(super) fn with_bucket(node_count: usize, assignment: &[usize], kind: Kind) -> Self {
        Self::found(node_count, assignment, kind, tiers::configs(kind), Some(tiers::bucket_of_scenarios()))
    }

    fn found(
        node_count: usize,
        assignment: &[usize],
        kind: Kind,
        configs: Vec<(String, String)>,
        bucket: Option<SimulatedBucket>,
    ) -> Self {
        // The window of a set has 4 KiB.
        let store = StoreConfig { dirty_bytes_max: 64 * 1024, ..round::draw_store(1, &mut SmallRng::seed_from_u64(1)) };
        let size = ShardSize { store, ..ShardSize::smallest() };
        let cluster = Cluster::found_for(1, vec![2; node_count], vec![size; node_count], None, bucket);
        let topic_id = TopicId(1);
        let partition = |index| {
            let ledger = Rc::new(RefCell::new(Ledger::new(kind, topic_id, PartitionIndex(index), 1)));
            cluster.clients.ledgers.borrow_mut().push(Rc::clone(&ledger));
            TestPartition { id: PartitionId(index.into()), ledger }
        };
        let mut fixture = Self { first: partition(1), second: partition(3), cluster };
        fixture.cluster.settle();
        // The slots of these partitions alternate, from slot 0.
        fixture.change(Command::CreateAssigned {
            name: format!("{kind:?}"),
            topic_id,
            replicas: vec![ids(assignment); 4],
            configs,
            holder: Holder::UNKNOWN,
        });
        // This topic creates the sets of the ring, whose links then exist.
        let (name, configs) = ("ring".to_owned(), Vec::new());
        fixture.change(Command::CreateTopic {
            name,
            topic_id: TopicId(2),
            partitions: 1,
            replication_factor: 3,
            configs,
            holder: Holder::UNKNOWN,
        });
        fixture.cluster.settle();
        fixture.write(&fixture.first.clone(), 0, assignment[0]);
        fixture
    }

    /// Ends all faults, and checks every replica.
    pub(super) fn finish(mut self) {
        self.cluster.world.heal_links();
        self.cluster.bucket.iter().for_each(SimulatedBucket::heal);
        (0..self.cluster.node_count()).for_each(|node| self.cluster.start(node));
        self.cluster.finish();
    }

    pub(super) fn run_ms(&mut self, ms: u64) {
        self.cluster.world.run_for(Duration::from_millis(ms));
    }

    /// Runs until the very turn in which a condition holds.
    pub(super) fn until(&mut self, what: &str, holds: impl Fn(&Processes) -> bool) {
        let nodes = Rc::clone(&self.cluster.nodes);
        assert!(self.cluster.world.run_until(PATIENCE, || holds(&nodes)), "the scenario has not come to {what}");
    }

    /// Runs until a condition holds for the metadata of every shard.
    pub(super) fn until_everywhere(&mut self, what: &str, holds: impl Fn(&MetadataImage) -> bool) {
        self.until(what, |nodes| nodes.shards().iter().all(|shard| holds(&shard.image())));
    }

    /// Runs until the leader of the metadata has ended the move of the first partition.
    pub(super) fn until_cut_over(&mut self) {
        let id = self.first.id;
        self.until("the cutover", |nodes| shard(nodes, 0, SLOT).image().move_of(id).is_none());
    }

    /// Runs until one of these nodes leads a set.
    pub(super) fn until_led(&mut self, set: SetId, by: &[usize]) {
        self.until("an election", |nodes| by.iter().any(|node| shard(nodes, *node, SLOT).led().contains(&set)));
    }

    /// Runs until a node has all acknowledged records of a partition.
    pub(super) fn until_copied(&mut self, partition: &TestPartition, node: usize) {
        let end = partition.ledger.borrow().floor.end;
        let has_all = |store: Store| store.offsets(partition.id).is_ok_and(|own| own.high_watermark.0 >= end);
        self.until("the copy", |nodes| has_all(shard(nodes, node, SLOT).store()));
    }

    /// Returns the set of the first partition.
    pub(super) fn set(&self) -> SetId {
        let image = shard(&self.cluster.nodes, 0, 0).image();
        image.locate(self.first.id).and_then(|(.., partition)| partition.set).expect("the partition has replicas")
    }

    /// Changes the metadata, and waits for the response.
    pub(super) fn change(&mut self, command: Command) {
        let mut response = shard(&self.cluster.nodes, 0, 0).propose(command);
        let mut outcome = None;
        self.cluster.world.run_until(PATIENCE, || {
            outcome = outcome.or_else(|| response.try_recv());
            outcome.is_some()
        });
        assert_eq!(outcome, Some(Ok(())));
    }

    /// Gives partitions targets, and returns as soon as the leader of the metadata has them.
    pub(super) fn queue(&mut self, cause: Cause, moves: &[(&TestPartition, &[usize])]) {
        let targets = moves.iter().map(|(partition, nodes)| (partition.id, ids(nodes))).collect();
        drop(shard(&self.cluster.nodes, 0, 0).propose(Command::QueueMoves { cause, targets }));
        self.until("a move", |nodes| shard(nodes, 0, SLOT).image().move_of(moves[0].0.id).is_some());
    }

    /// Begins to move the first partition.
    pub(super) fn reassign(&mut self, nodes: &[usize]) {
        self.queue(Cause::Reassignment, &[(&self.first.clone(), nodes)]);
    }

    /// Moves the first partition, and writes one batch in its new assignment.
    pub(super) fn move_and_write(&mut self, nodes: &[usize]) {
        self.reassign(nodes);
        self.until_cut_over();
        self.write(&self.first.clone(), 0, nodes[0]);
    }

    /// Begins moves, and lets their new nodes copy. Freezes node 0, so that no freeze follows. Thaw it soon.
    pub(super) fn copy_without_freeze(&mut self, moves: &[(&TestPartition, &[usize])]) {
        moves.iter().for_each(|(_, nodes)| self.cut_records(nodes[nodes.len() - 1]));
        self.queue(Cause::Reassignment, moves);
        self.until_everywhere("the copy", |image| {
            moves.iter().all(|(partition, _)| image.begun_move(partition.id).is_some())
        });
        self.cluster.world.freeze(self.cluster.machines[0]);
        self.cluster.world.heal_links();
        for (partition, nodes) in moves {
            nodes.iter().for_each(|node| self.until_copied(partition, *node));
        }
        // A copy is ready after one more round, which finds nothing.
        self.run_ms(120);
    }

    /// Freezes moves, while one of their new nodes cannot copy the changes that `meanwhile` makes.
    pub(super) fn freeze_with_laggard(
        &mut self,
        moves: &[(&TestPartition, &[usize])],
        laggard: usize,
        meanwhile: impl FnOnce(&mut Self),
    ) {
        self.copy_without_freeze(moves);
        self.cut_records(laggard);
        meanwhile(self);
        self.cluster.world.thaw(self.cluster.machines[0]);
        self.until_everywhere("the freeze", |image| {
            moves.iter().all(|(partition, _)| image.freeze(partition.id).is_some())
        });
    }

    /// Cuts a node off from the metadata, just before the next step of the first partition's move.
    pub(super) fn withhold_next_step(&mut self, node: usize) {
        let last = |nodes: &Processes| shard(nodes, 0, 0).last_entry(SetId::METADATA);
        let before = last(&self.cluster.nodes);
        self.until("the next step", |nodes| last(nodes) > before);
        self.cut_metadata(node);
    }

    /// Lets the first partition cut over, while one node knows only the freeze.
    pub(super) fn cutover_without(&mut self, node: usize) {
        let id = self.first.id;
        self.until("the freeze", |nodes| shard(nodes, 0, 0).image().freeze(id).is_some());
        self.withhold_next_step(node);
        self.until_cut_over();
        assert!(
            shard(&self.cluster.nodes, node, SLOT).image().freeze(id).is_some(),
            "node {node} knows of the cutover"
        );
    }

    pub(super) fn cut_metadata(&mut self, node: usize) {
        self.cluster.world.cut_port(self.cluster.machines[node], PEER_PORT);
    }

    pub(super) fn cut_records(&mut self, node: usize) {
        self.cluster.world.cut_port(self.cluster.machines[node], PEER_PORT + SLOT);
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.cluster.world.kill(self.cluster.machines[node]);
    }

    /// Starts a client that sends one batch to a node, and then to the others until it is acknowledged.
    pub(super) fn send(&self, partition: &TestPartition, producer: u32, node: usize) {
        let ledger = Rc::clone(&partition.ledger);
        self.cluster.clients.spawn(async move |clients| {
            let mut connection = Connection::to(&clients.shard, clients.node_count, node);
            clients.produce_one(&mut connection, &ledger, producer, 100).await;
        });
    }

    /// Sends one batch, and waits for its acknowledgement.
    pub(super) fn write(&mut self, partition: &TestPartition, producer: u32, node: usize) {
        self.send(partition, producer, node);
        self.until_clients_end();
    }

    /// Fetches from the first partition at one node. Its ledger checks the response, unless that is a refusal.
    pub(super) fn read(&mut self, node: usize) {
        let ledger = Rc::clone(&self.first.ledger);
        self.cluster.clients.spawn(async move |clients| {
            let floor = ledger.borrow().floor;
            let fetched = Connection::to(&clients.shard, clients.node_count, node).fetch(&ledger, 0, 0).await;
            if let Some(result) = fetched.filter(|result| result.error == ErrorCode::None) {
                ledger.borrow_mut().note_range(floor, result.log_start.0, result.high_watermark.0);
            }
        });
        self.until_clients_end();
    }

    /// Notes the highest leader epoch that any node shows for the first partition, as a client would.
    pub(super) fn learn_epochs(&mut self) {
        let shown = |shard: SimulatedShard| Some(shard.epoch(shard.image().locate(self.first.id)?.2).0);
        let highest = self.cluster.nodes.shards().into_iter().filter_map(shown).max().unwrap_or(0);
        let floor = &mut self.first.ledger.borrow_mut().floor;
        floor.epoch = floor.epoch.max(highest);
    }

    pub(super) fn until_clients_end(&mut self) {
        let clients = Rc::clone(&self.cluster.clients);
        self.until("the end of its clients", |_| clients.busy.get() == 0);
    }
}

/// Returns a shard of a node that runs.
pub(super) fn shard(nodes: &Processes, node: usize, index: u16) -> SimulatedShard {
    nodes.of(node).shards().swap_remove(index.into())
}

fn ids(nodes: &[usize]) -> Vec<NodeId> {
    nodes.iter().map(|node| NodeId(*node as u32)).collect()
}
