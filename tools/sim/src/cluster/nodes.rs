//! The cluster in its world: starts nodes, waits until they are whole, and compares their replicas at the end.

use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use ouzel_broker::{BrokerConfig, SimulatedNode, SimulatedShard, TransactionConfig};
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::{NodeId, Offset, PartitionId, PartitionIndex, SetId, TopicId};
use ouzel_runtime::sim::{MachineId, World};
use ouzel_storage::{Store, StoreConfig};

use super::bucket::SimulatedBucket;
use super::clients::{Clients, SharedLedger};
use super::ledger::{Kind, Ledger, RecordId, ids_of};
use super::{comparisons, events, restores, rot, tiers};

/// The nodes of most scenarios.
#[cfg(test)]
pub(super) const NODE_COUNT: usize = 3;
pub(super) const PEER_PORT: u16 = 9292;
/// Time in which a cluster without faults must do anything that is expected of it.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

static DEFAULTS: LazyLock<BrokerConfig> = LazyLock::new(|| BrokerConfig::new("/data"));

pub(super) fn native_address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1 + node as u8], 9192))
}

pub(super) fn kafka_address(node: usize) -> SocketAddr {
    SocketAddr::new(native_address(node).ip(), 9092)
}

/// The sizes of each shard of one node.
#[derive(Clone)]
pub(super) struct ShardSize {
    pub(super) memory_bytes: u64,
    pub(super) journal_bytes: u64,
    pub(super) store: StoreConfig,
}

impl ShardSize {
    /// Returns the sizes that these settings give a real shard.
    pub(super) fn new(memory_bytes: u64, journal_bytes: u64) -> Self {
        Self { memory_bytes, journal_bytes, store: StoreConfig::for_shard(journal_bytes, memory_bytes as usize) }
    }

    /// Returns the smallest sizes that a broker accepts.
    pub(super) fn smallest() -> Self {
        Self::new(BrokerConfig::MEMORY_BYTES_MIN, BrokerConfig::JOURNAL_BYTES_MIN)
    }
}

/// The last start of each node.
pub(super) struct Processes(RefCell<Vec<Rc<SimulatedNode>>>);

impl Processes {
    pub(super) fn of(&self, node: usize) -> Rc<SimulatedNode> {
        Rc::clone(&self.0.borrow()[node])
    }

    /// Returns the processes of a cluster that has only this node.
    pub(super) fn only(&self, node: usize) -> Self {
        Self(RefCell::new(vec![self.of(node)]))
    }

    /// Returns the shards of all nodes that serve.
    pub(super) fn shards(&self) -> Vec<SimulatedShard> {
        self.0.borrow().iter().filter(|node| node.has_started()).flat_map(|node| node.shards()).collect()
    }
}

pub(super) struct Cluster {
    /// Not dropped after a panic, because a destructor might panic again.
    pub(super) world: ManuallyDrop<World>,
    pub(super) machines: Vec<MachineId>,
    pub(super) nodes: Rc<Processes>,
    pub(super) clients: Rc<Clients>,
    /// The shards of each node at its next start.
    pub(super) shards: Vec<u16>,
    /// The sizes of each node at its next start.
    pub(super) sizes: Vec<ShardSize>,
    /// Whether the next start has `--accept-loss`.
    pub(super) accepts_loss: bool,
    /// Whether the next start lacks `--join`.
    pub(super) forgets_join: bool,
    /// The node whose starts may refuse their data directory.
    pub(super) may_refuse: Option<usize>,
    /// The shards of each node that surely have a reserve for the full disk.
    pub(super) reserves: Vec<u16>,
    /// Whether later starts have no peers.
    pub(super) is_alone: bool,
    pub(super) bucket: Option<SimulatedBucket>,
    /// Set for a cluster that runs transactions, which also listens for Kafka clients. Only `epoch_max` is used.
    transactions: Option<TransactionConfig>,
}

impl Cluster {
    /// Starts nodes that differ only in their number of shards, and waits until they have joined.
    pub(super) fn found<const N: usize>(seed: u64, shards: [u16; N], store: StoreConfig) -> Self {
        Self::found_unequal(seed, shards.into(), vec![ShardSize { store, ..ShardSize::smallest() }; N])
    }

    /// Starts nodes with these shards and sizes, and waits until they have joined.
    pub(super) fn found_unequal(seed: u64, shards: Vec<u16>, sizes: Vec<ShardSize>) -> Self {
        Self::found_for(seed, shards, sizes, None, None)
    }

    /// Does the same as [`Self::found_unequal`], with settings for transactions and with a bucket.
    pub(super) fn found_for(
        seed: u64,
        shards: Vec<u16>,
        sizes: Vec<ShardSize>,
        transactions: Option<TransactionConfig>,
        bucket: Option<SimulatedBucket>,
    ) -> Self {
        let count = shards.len();
        let mut world = ManuallyDrop::new(World::new(seed));
        let machines = (0..count).map(|node| world.add_machine(native_address(node).ip())).collect();
        let machine = world.add_machine([10, 0, 1, 1]);
        let mut clients = None;
        world.start(machine, 0, |shard| {
            clients = Some(Clients::new(shard, count, bucket.is_some()));
            std::future::pending::<()>()
        });
        let clients = clients.expect("a core starts at once");
        let mut cluster = Self {
            world,
            machines,
            nodes: Rc::new(Processes(RefCell::new((0..count).map(|_| Rc::default()).collect()))),
            clients,
            shards,
            sizes,
            accepts_loss: false,
            forgets_join: false,
            may_refuse: None,
            reserves: vec![0; count],
            // A cluster waits for three nodes before it creates an internal topic. A broker without peers does not.
            is_alone: transactions.is_some() && count == 1,
            bucket,
            transactions,
        };
        (0..count).for_each(|node| cluster.start(node));
        cluster.expect(Self::unstarted);
        cluster
    }

    pub(super) fn node_count(&self) -> usize {
        self.machines.len()
    }

    pub(super) fn bucket(&self) -> &SimulatedBucket {
        self.bucket.as_ref().expect("the cluster has a bucket")
    }

    /// Starts a node unless it runs.
    pub(super) fn start(&mut self, node: usize) {
        if self.world.is_running(self.machines[node]) {
            return;
        }
        let config = self.config(node, node);
        let shards = config.shards;
        tracing::info!(node, shards, "start");
        let process = SimulatedNode::start(&mut self.world, self.machines[node], &config, &self.sizes[node].store);
        // Only a shard without a reserve may fail to start on a full disk (`docs/design/disk-faults.md`).
        self.reserves[node] = if config.accept_loss { 0 } else { self.reserves[node].min(shards) };
        if self.reserves[node] < shards {
            process.allow_full_disk();
        }
        if self.may_refuse == Some(node) {
            process.allow_refusal();
        }
        self.nodes.0.borrow_mut()[node] = process;
    }

    /// Returns the settings of a node's next start, with the addresses of the node `place`.
    pub(super) fn config(&mut self, node: usize, place: usize) -> BrokerConfig {
        let shards = self.shards[node];
        let size = &self.sizes[node];
        let native = native_address(place);
        let mut config = BrokerConfig {
            node: NodeId(node as u32),
            native,
            kafka: self.transactions.map(|_| kafka_address(place)),
            producer_epoch_max: self.transactions.unwrap_or_default().epoch_max,
            shards,
            memory_bytes_max: u64::from(shards) * size.memory_bytes,
            journal_bytes_max: u64::from(shards) * size.journal_bytes,
            accept_loss: std::mem::take(&mut self.accepts_loss),
            cluster_settings: self.bucket.as_ref().map(|bucket| bucket.settings.clone()).unwrap_or_default(),
            remote: self.bucket.as_ref().map(|bucket| bucket.config(node)).unwrap_or_default(),
            ..DEFAULTS.clone()
        };
        let seeds = if std::mem::take(&mut self.forgets_join) { 0..0 } else { 0..self.node_count() };
        config.cluster.join = seeds.map(|seed| (native_address(seed).ip().to_string(), PEER_PORT)).collect();
        config.cluster.peer = Some(SocketAddr::new(native.ip(), PEER_PORT));
        if self.is_alone {
            config.cluster = DEFAULTS.cluster.clone();
        }
        config.cluster_settings.set_number(ClusterKey::RetentionCheckMs, 200);
        // The last checks need partitions that stay where they are.
        config.cluster_settings.set_number(ClusterKey::Balance, 0);
        config
    }

    /// Adds the counters of a node's stores to the events. Call it once, before the node ends.
    pub(super) fn count(&self, node: usize) {
        for stats in self.nodes.of(node).shards().iter().map(|shard| shard.store().stats()) {
            events::count("journal file reused", stats.wraps_files);
            events::count("tail carried", stats.carries);
        }
    }

    /// Runs until `flaw` finds nothing. Repeats failed starts meanwhile, as systemd would.
    pub(super) fn expect(&mut self, flaw: impl Fn(&Self) -> Option<String>) {
        self.expect_within(PATIENCE, flaw);
    }

    /// Does the same as [`Self::expect`], with another limit.
    pub(super) fn expect_within(&mut self, limit: Duration, flaw: impl Fn(&Self) -> Option<String>) {
        let deadline = self.world.now() + limit;
        while let Some(flaw) = flaw(self) {
            if self.world.now() > deadline {
                self.nodes.shards().iter().for_each(SimulatedShard::log);
                panic!("after {limit:?} without faults: {flaw}");
            }
            for node in 0..self.node_count() {
                if self.nodes.of(node).has_failed() {
                    self.start(node);
                }
            }
            self.world.run_for(Duration::from_millis(25));
        }
    }

    /// Runs a client, and returns its result. `flaw` is the message if it does not end.
    pub(super) fn run<T: 'static>(&mut self, flaw: String, client: impl AsyncFnOnce(Rc<Clients>) -> T + 'static) -> T {
        self.run_within(PATIENCE, flaw, client)
    }

    /// Does the same as [`Self::run`], with another limit.
    pub(super) fn run_within<T: 'static>(
        &mut self,
        limit: Duration,
        flaw: String,
        client: impl AsyncFnOnce(Rc<Clients>) -> T + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let shared = Rc::clone(&result);
        self.clients.spawn(async move |clients| drop(shared.replace(Some(client(clients).await))));
        self.expect_within(limit, |_| result.borrow().is_none().then(|| flaw.clone()));
        result.take().expect("the wait has ended")
    }

    fn unstarted(&self) -> Option<String> {
        (0..self.node_count())
            .find(|node| !self.nodes.of(*node).has_started())
            .map(|node| format!("node {node} has not started"))
    }

    /// Returns the first reason why the cluster is not whole.
    pub(super) fn flaw(&self) -> Option<String> {
        let shards = self.nodes.shards();
        let differs = shards.iter().any(|shard| shard.image().version() != shards[0].image().version());
        let flaw = self.unstarted().or_else(|| differs.then(|| "the nodes have different metadata".to_owned()));
        flaw.or_else(|| shards.iter().find_map(SimulatedShard::flaw))
    }

    /// Runs until the cluster is whole and all clients have ended.
    pub(super) fn settle(&mut self) {
        self.expect(|cluster| cluster.flaw().or_else(|| cluster.waiting_client()));
    }

    /// Returns a flaw if a client has not ended.
    pub(super) fn waiting_client(&self) -> Option<String> {
        (self.clients.busy.get() > 0).then(|| "a client still waits".to_owned())
    }

    /// Returns the replica sets that a node leads.
    pub(super) fn led(&self, node: usize) -> Vec<SetId> {
        self.nodes.of(node).shards().iter().flat_map(SimulatedShard::led).collect()
    }

    /// Checks the replicas, and then some backups. Returns the hash of the trace.
    pub(super) fn finish(mut self) -> u64 {
        let ledgers = self.check_replicas();
        for backup in restores::draw_backups(&mut self) {
            restores::check_ledgers(&mut self, backup, &ledgers);
        }
        self.end()
    }

    /// Checks that every partition takes records, and that every replica has them all. Returns their ledgers.
    pub(super) fn check_replicas(&mut self) -> Vec<SharedLedger> {
        self.clients.is_ending.set(true);
        self.settle();
        if events::counted(events::ROT) > 0 {
            rot::await_repairs(self);
        }
        let mut ledgers = self.clients.ledgers.take();
        ledgers.retain(|ledger| !ledger.borrow().is_void);
        for ledger in &ledgers {
            self.expect(|cluster| cluster.lag(&ledger.borrow()));
            let Ledger { topic_id, partition, .. } = *ledger.borrow();
            self.check_producers(topic_id, partition);
            for records in self.read_replicas(ledger).iter().filter(|_| ledger.borrow().kind == Kind::Compacted) {
                ledger.borrow().check_live_keys(records);
            }
            ledger.borrow().check_total();
            comparisons::check_agreement(self, topic_id, partition);
            if self.is_tiered(ledger.borrow().kind) {
                tiers::check(self, ledger);
            }
        }
        ledgers
    }

    /// Returns whether the older records of a topic are only in the bucket.
    pub(super) fn is_tiered(&self, kind: Kind) -> bool {
        self.bucket.is_some() && kind.may_be_tiered()
    }

    /// Ends the world, and checks that nothing has leaked. Returns the hash of the trace.
    pub(super) fn end(self) -> u64 {
        (0..self.node_count()).for_each(|node| self.count(node));
        events::count("simulated milliseconds", World::last_turn().0.as_millis() as u64);
        drop(self.clients);
        ManuallyDrop::into_inner(self.world).end()
    }

    /// Checks that all replicas of a partition remember the same batches and markers.
    pub(super) fn check_producers(&self, topic_id: TopicId, partition: PartitionIndex) {
        let replicas = self.replicas_of(topic_id, partition);
        let known: Vec<_> = replicas.iter().map(|(shard, id)| remembered(&shard.store(), *id)).collect();
        assert!(known.iter().all(|one| *one == known[0]), "replicas would recognise different retries: {known:?}");
    }

    /// Returns the records of each replica of a partition, and notes them in its ledger.
    pub(super) fn read_replicas(&mut self, ledger: &SharedLedger) -> Vec<Vec<RecordId>> {
        let replicas = self.replicas(&ledger.borrow());
        let is_tiered = self.is_tiered(ledger.borrow().kind);
        let read = |(shard, id): (SimulatedShard, PartitionId)| {
            let mut read = shard.spawn(read_all(shard.store(), id, Rc::clone(ledger), is_tiered));
            let mut records = None;
            self.world.run_until(PATIENCE, || {
                records = records.take().or_else(|| read.try_recv());
                records.is_some()
            });
            records.expect("a read ends")
        };
        replicas.into_iter().map(read).collect()
    }

    fn lag(&self, ledger: &Ledger) -> Option<String> {
        let replicas = self.replicas(ledger);
        let image = replicas[0].0.image();
        let wanted = image.replicas(image.locate(replicas[0].1).expect("a topic stays").2);
        if replicas.len() != wanted.len() {
            return Some(format!("{:?} belongs on {wanted:?}, but has {} copies", ledger.kind, replicas.len()));
        }
        let log_start_max =
            replicas.iter().map(|(shard, id)| range(&shard.store(), *id).0).fold(ledger.floor.log_start, u64::max);
        replicas.iter().find_map(|(shard, id)| {
            let (log_start, end) = range(&shard.store(), *id);
            let is_behind = log_start < log_start_max || end < ledger.floor.end;
            is_behind.then(|| format!("{:?}: a replica has {log_start}..{end} of {:?}", ledger.kind, ledger.floor))
        })
    }

    fn replicas(&self, ledger: &Ledger) -> Vec<(SimulatedShard, PartitionId)> {
        self.replicas_of(ledger.topic_id, ledger.partition)
    }

    pub(super) fn replicas_of(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Vec<(SimulatedShard, PartitionId)> {
        let stored = |shard: SimulatedShard| {
            let id = shard.image().partition(topic_id, partition).expect("a topic stays").partition_id;
            shard.store().has_partition(id).then_some((shard, id))
        };
        self.nodes.shards().into_iter().filter_map(stored).collect()
    }
}

fn range(store: &Store, id: PartitionId) -> (u64, u64) {
    let offsets = store.offsets(id).expect("the partition is open");
    (offsets.log_start.0, offsets.high_watermark.0)
}

/// Returns the offsets of the batches that a replica recognises if a producer sends them again, and those of the
/// last markers.
fn remembered(store: &Store, id: PartitionId) -> Vec<u64> {
    let known = store.producers(id).expect("the partition is open");
    let batches = known.iter().flat_map(|(_, producer)| producer.batches()).map(|batch| batch.base_offset.0);
    batches.chain(known.iter().filter_map(|(_, producer)| Some(producer.marker?.offset.0))).collect()
}

async fn read_all(store: Store, id: PartitionId, ledger: SharedLedger, is_tiered: bool) -> Vec<RecordId> {
    let mut offset = 0;
    let mut records = Vec::new();
    loop {
        let (log_start, end) = range(&store, id);
        // `tiers::check` judges the start that clients see.
        ledger.borrow_mut().note_range(Default::default(), if is_tiered { 0 } else { log_start }, end);
        let from = log_start.max(offset);
        if from == end {
            return records;
        }
        let plan = store.plan_read(id, Offset(from), 1 << 20, true).expect("the offset is in range");
        match store.read(plan).await {
            Ok(bytes) => {
                offset = ledger.borrow_mut().note_read(from, &bytes.concat());
                records.extend(ids_of(&bytes.concat()));
                assert!(offset > from, "a replica returns nothing at offset {from} of {end}");
            }
            Err(error) => assert!(range(&store, id).0 > from, "a replica cannot be read: {error}"),
        }
    }
}
