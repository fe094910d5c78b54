//! The fixture of the scenarios of transactions. Three nodes have one shard each. Unless a scenario asks for replicas,
//! each partition has one replica, so a fault of one node hits exactly one role.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::metadata::internal;
use ouzel_broker_core::{Cause, Command, MetadataImage, Partition};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, NodeId, Outcome, PartitionIndex, TopicId};
use ouzel_storage::StoreConfig;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::audit;
use super::history::Read;
use super::producer::{Producer, Receiver, Refused, TransactionalId, exchange};
use super::queues::Queue;
use super::reader::Reader;
use super::requests::{Request, Style};
use super::test_cluster::{self, Place, TransactionCluster};
use crate::cluster::bucket::SimulatedBucket;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::{Cluster, PATIENCE, ShardSize};
use crate::cluster::{admin, round, tiers};

/// The node that coordinates the producer and the group. Place 0 is on node 0, and place 1 on node 1.
pub(super) const COORDINATOR: usize = 2;
const TOPIC_ID: TopicId = TopicId(1);
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) test_cluster: Rc<TransactionCluster>,
    id: Rc<TransactionalId>,
    /// The newest process of the producer, unless it is busy.
    producer: Rc<RefCell<Option<Producer>>>,
}

impl Fixture {
    /// Returns a fixture with a plain topic.
    pub(super) fn new(style: Style) -> Self {
        Self::with_topic(style, Kind::Plain, Vec::new(), [&[0], &[1]])
    }

    /// Creates a topic whose two places are on these nodes, and commits one transaction in both.
    pub(super) fn with_topic(
        style: Style,
        kind: Kind,
        configs: Vec<(String, String)>,
        assignments: [&[u32]; 2],
    ) -> Self {
        Self::found(style, kind, configs, assignments, None)
    }

    /// Returns a fixture with a bucket and a tiered topic.
    pub(super) fn with_bucket(assignments: [&[u32]; 2]) -> Self {
        let bucket = Some(tiers::bucket_of_scenarios());
        Self::found(Style::Protocol2, Kind::Plain, tiers::configs(Kind::Plain), assignments, bucket)
    }

    fn found(
        style: Style,
        kind: Kind,
        configs: Vec<(String, String)>,
        assignments: [&[u32]; 2],
        bucket: Option<SimulatedBucket>,
    ) -> Self {
        // The window of a set has 4 KiB, so a follower that returns must copy.
        let store = StoreConfig { dirty_bytes_max: 64 * 1024, ..round::draw_store(1, &mut SmallRng::seed_from_u64(1)) };
        let sizes = vec![ShardSize { store, ..ShardSize::smallest() }; 3];
        let cluster = Cluster::found_for(1, vec![1; 3], sizes, Some(Default::default()), bucket);
        let places = [0, 1].map(|index| Place { kind, topic_id: TOPIC_ID, index: PartitionIndex(index) });
        let test_cluster = TransactionCluster::new(&cluster.clients, places.into());
        let mut fixture =
            Self { cluster, test_cluster, id: TransactionalId::new("story".to_owned()), producer: Rc::default() };
        fixture.cluster.settle();
        let replicas = assignments.map(|nodes| nodes.iter().copied().map(NodeId).collect()).into();
        fixture.change(Command::CreateAssigned {
            name: format!("{kind:?}"),
            topic_id: TOPIC_ID,
            replicas,
            configs,
            holder: Holder::UNKNOWN,
        });
        fixture.change(Command::create_internal_topic(internal::OFFSETS_TOPIC, TopicId(2)));
        fixture.restart_producer(style, TIMEOUT);
        fixture.cluster.settle();
        let image = fixture.image();
        let coordinators =
            [test_cluster::coordinator(&image, &fixture.id.name), test_cluster::group_coordinator(&image)];
        let target = |one: Option<Partition>| (one.expect("it exists").partition_id, vec![NodeId(COORDINATOR as u32)]);
        fixture.change(Command::QueueMoves { cause: Cause::Reassignment, targets: coordinators.map(target).into() });
        fixture.transact(&[0, 1], Some(Outcome::Commit));
        fixture.run_ms(50);
        fixture
    }

    /// Ends all faults, and checks all promises.
    pub(super) fn finish(self) {
        self.finish_with(None);
    }

    /// Does the same as [`Self::finish`], and checks a queue too.
    pub(super) fn finish_with(mut self, queue: Option<Queue>) {
        self.cluster.world.heal_links();
        (0..self.cluster.node_count()).for_each(|node| self.cluster.start(node));
        self.cluster.settle();
        let Self { cluster, test_cluster, producer, .. } = self;
        drop(producer);
        audit::finish(cluster, test_cluster, queue);
    }

    /// Ends a scenario that has destroyed its cluster.
    pub(super) fn end(self) {
        let Self { cluster, test_cluster, producer, .. } = self;
        drop((producer, test_cluster));
        cluster.end();
    }

    /// Replaces the process of the producer. The new one fences the old one.
    pub(super) fn restart_producer(&mut self, style: Style, timeout: Duration) {
        self.producer.replace(Some(Producer::new(&self.test_cluster, &self.id, style, timeout)));
        self.act(async |producer| producer.init().await);
    }

    /// Begins a transaction, writes one record to each of these places, and ends it if there is an outcome.
    pub(super) fn transact(&mut self, places: &'static [usize], outcome: Option<Outcome>) {
        self.act(async move |producer| {
            producer.begin().await?;
            for place in places {
                // Each transaction has a key of its own, so compaction explains no loss.
                producer.write(*place, &[vec![(producer.transaction as u32, Some(300))]]).await?;
            }
            if let Some(outcome) = outcome {
                producer.end(outcome).await?;
            }
            Ok(())
        });
    }

    /// Lets the producer take some steps, and returns their result. No step may be refused.
    pub(super) fn act<T: 'static>(
        &mut self,
        steps: impl AsyncFnOnce(&mut Producer) -> Result<T, Refused> + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let shared = Rc::clone(&result);
        self.begin_act(async move |producer| steps(producer).await.map(|value| drop(shared.replace(Some(value)))));
        self.until_clients_end();
        result.take().expect("the steps have ended")
    }

    /// Lets the producer begin some steps.
    pub(super) fn begin_act(&self, steps: impl AsyncFnOnce(&mut Producer) -> Result<(), Refused> + 'static) {
        let slot = Rc::clone(&self.producer);
        let mut producer = slot.take().expect("the producer is idle");
        self.cluster.clients.spawn(async move |_| {
            steps(&mut producer).await.expect("the scenario has no refusal");
            slot.replace(Some(producer));
        });
    }

    /// Lets the producer send a request once, on the connection that it has used last. It ignores the response.
    pub(super) fn send_once(&self, receiver: Receiver, request: Request) {
        self.begin_act(async move |producer| {
            exchange(producer.connection(receiver), &[request]).await;
            Ok(())
        });
    }

    /// Reads a place up to its last stable offset. The history checks the responses.
    pub(super) fn read(&mut self, place: usize) -> Read {
        audit::within(
            &mut self.cluster,
            &self.test_cluster,
            format!("place {place} is not read"),
            async move |test_cluster| {
                let mut reader = Reader::new(&test_cluster, place, false);
                reader.read(0, 0).await;
                let (_, last_stable) = reader.ends;
                reader.read_whole(last_stable).await
            },
        )
    }

    /// Changes the metadata, and waits until the cluster is whole.
    pub(super) fn change(&mut self, command: Command) {
        let nodes = Rc::clone(&self.cluster.nodes);
        let done = ErrorCode::TopicAlreadyExists;
        self.cluster.clients.spawn(async move |clients| admin::change(&clients, &nodes, command, done).await);
        self.cluster.settle();
    }

    /// Moves a place to other nodes.
    pub(super) fn reassign(&mut self, place: usize, nodes: &[u32]) {
        let partition =
            *self.image().partition(TOPIC_ID, self.test_cluster.places[place].index).expect("the topic stays");
        let targets = vec![(partition.partition_id, nodes.iter().copied().map(NodeId).collect())];
        self.change(Command::QueueMoves { cause: Cause::Reassignment, targets });
    }

    /// Lets no write of a node become durable, until [`Self::cut_power`].
    pub(super) fn stall_disk(&mut self, node: usize) {
        self.cluster.world.stall_disk(self.cluster.machines[node], PATIENCE);
    }

    /// Cuts the power of a node, and starts it again.
    pub(super) fn cut_power(&mut self, node: usize) {
        let machine = self.cluster.machines[node];
        self.cluster.world.cut_power(machine);
        self.cluster.world.stall_disk(machine, Duration::ZERO);
        self.cluster.start(node);
    }

    /// Stops a node cleanly and starts it again. It then has a checkpoint and no journal to replay.
    pub(super) fn restart(&mut self, node: usize) {
        let machine = self.cluster.machines[node];
        self.cluster.nodes.of(node).stop();
        self.cluster.expect(|cluster| cluster.world.is_running(machine).then(|| "a node does not stop".to_owned()));
        self.cluster.start(node);
        self.cluster.settle();
    }

    /// Cuts the link between two nodes in both directions.
    pub(super) fn cut_link(&mut self, one: usize, other: usize) {
        let (one, other) = (self.cluster.machines[one], self.cluster.machines[other]);
        self.cluster.world.cut_link(one, other);
        self.cluster.world.cut_link(other, one);
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.cluster.nodes.shards()[0].image()
    }

    pub(super) fn run_ms(&mut self, ms: u64) {
        self.cluster.world.run_for(Duration::from_millis(ms));
    }

    /// Runs until the very turn in which the last client ends.
    pub(super) fn until_clients_end(&mut self) {
        let clients = Rc::clone(&self.cluster.clients);
        assert!(self.cluster.world.run_until(PATIENCE, || clients.busy.get() == 0), "a client still waits");
    }
}
