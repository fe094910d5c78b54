//! [`ShardState`], which holds what most code on a shard needs: the store, the metadata, the replicas, the links to
//! other shards and nodes, and the memory budgets. All tasks of a shard run on one thread, so they share it through an
//! `Rc` and need no locks for it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_protocol::{ClusterId, ErrorCode, Incarnation, MetadataVersion, NodeId, SetId, ShardIndex};
use ouzel_runtime::sync::{Event, oneshot};
use ouzel_runtime::{Instant, Shard};
use ouzel_storage::{CodecRunner, Store};

use crate::config::setup::ShardSetup;
use crate::log_limit::ConnectionLines;
use crate::net::addresses::Addresses;
use crate::net::join_list::JoinList;
use crate::peers::links::PeerLinks;
use crate::peers::routes::Routes;
use crate::replication::local::LocalReplica;
use crate::requests::partition_requests::PartitionRef;
use crate::security::node_security::Security;
use crate::shard::bucket::{ShardBucket, SharedLedger};
use crate::shard::calls::Callee;
use crate::shard::connection_limits::ConnectionLimits;
use crate::shard::declared_topics::DeclaredTopics;
use crate::shard::memory::ShardMemory;
use crate::shard::metrics::Metrics;
use crate::shard::partition_state::PartitionState;
use crate::shard::queues::{ShardAddress, ShardLink};
use crate::shard::requests_in_flight::RequestsInFlight;
use crate::shard::topic_table::TopicTable;

/// The state that the tasks of a serving shard share.
pub(crate) struct ShardState {
    /// The executor of this thread.
    pub(crate) shard: Shard,
    /// Number of this shard in its node.
    pub(crate) index: ShardIndex,
    /// Id of this node.
    pub(crate) node: NodeId,
    /// The journal and the partitions.
    pub(crate) store: Store,
    /// The bucket for tiers and backups, if the node has one.
    pub(crate) bucket: Option<Rc<ShardBucket>>,
    /// The metadata that this shard has applied.
    pub(crate) topics: TopicTable,
    /// The replicas on this shard. A single node has none.
    pub(crate) replicas: RefCell<BTreeMap<SetId, Rc<LocalReplica>>>,
    /// The links to all shards of this node, by index.
    pub(crate) links: Rc<[ShardLink]>,
    /// The links to shards of other nodes. Features use them through [`Self::rpc`].
    pub(crate) peer_links: PeerLinks,
    /// The handlers of calls to this shard.
    pub(crate) routes: Routes,
    /// The listeners of this node.
    pub(crate) addresses: Arc<Addresses>,
    /// The keys of this node, and its checks of authentications and permissions.
    pub(crate) security: Arc<Security>,
    /// What this shard remembers about partitions besides their logs.
    pub(crate) partitions: PartitionState,
    /// Limits after which connections are refused or closed.
    pub(crate) connection_limits: ConnectionLimits,
    /// The number of nodes that `--join` promises, this one included.
    pub(crate) nodes_due: usize,
    pub(crate) declared_topics: DeclaredTopics,
    /// The memory of requests, responses and replicas, and its limits.
    pub(crate) memory: ShardMemory,
    /// Set when the broker stops. No further records are appended then, and long polls end.
    pub(crate) stopping: Event,
    /// Time at which this state was created.
    pub(crate) serving_since: Instant,
    /// Whether the node's previous run ended without a clean stop.
    pub(crate) has_crashed: bool,
    /// Counters since `serving_since`.
    pub(crate) metrics: Metrics,
    pub(crate) requests_in_flight: RequestsInFlight,
    /// Limits the log lines about single connections.
    pub(crate) lines: ConnectionLines,
}

impl ShardState {
    /// Creates the state of a shard whose store is open.
    pub(crate) fn new(shard: &Shard, setup: &ShardSetup, store: Store, started: StartedNode) -> Rc<Self> {
        let ShardSetup { index, node, budget, .. } = *setup;
        let StartedNode { image, incarnation, has_crashed, shard_addresses, addresses, bucket_ledger } = started;
        store.share_excess(&setup.excess_lines);
        Rc::new(Self {
            shard: shard.clone(),
            index,
            node,
            memory: ShardMemory::new(shard, setup, &store),
            store,
            bucket: ShardBucket::connect(shard, &setup.remote, &budget, bucket_ledger, &image),
            replicas: RefCell::default(),
            topics: TopicTable::new(setup, incarnation, image),
            links: shard_addresses.into_iter().map(ShardLink::new).collect(),
            peer_links: PeerLinks::default(),
            routes: Routes::default(),
            nodes_due: JoinList::new(&setup.cluster.join, &addresses).node_count(),
            addresses,
            security: Arc::clone(&setup.security),
            declared_topics: DeclaredTopics::new(setup),
            partitions: PartitionState::new(setup.store.producers_max),
            connection_limits: ConnectionLimits::new(setup),
            stopping: Event::new(),
            serving_since: shard.now(),
            has_crashed,
            metrics: Metrics::default(),
            requests_in_flight: RequestsInFlight::new(),
            lines: ConnectionLines::default(),
        })
    }

    /// Returns the link to a shard, which may be this one.
    pub(crate) fn link(&self, shard: ShardIndex) -> &ShardLink {
        self.links.get(usize::from(shard.0)).expect("the metadata places partitions on shards that run")
    }

    /// Returns this shard's replica of a set, if it has one.
    pub(crate) fn replica(&self, set: SetId) -> Option<Rc<LocalReplica>> {
        self.replicas.borrow().get(&set).cloned()
    }

    /// Returns a partition that this shard owns, if it has the lease at this moment. A request is not refused for a
    /// lapsed lease: it uses [`LeaderWait`](crate::shard::leader_wait::LeaderWait).
    pub(crate) fn readable(&self, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let partition = self.topics.owned(at)?;
        let has_lease = partition.set.is_none_or(|set| self.replica(set).is_some_and(|replica| replica.has_lease()));
        if has_lease { Ok(partition) } else { Err(ErrorCode::NotLeader) }
    }

    /// Returns false if the node only reads its bucket, so that a restore drill sees the whole backup (rule K9).
    pub(crate) fn applies_retention(&self) -> bool {
        self.bucket.as_ref().is_none_or(|bucket| !bucket.is_read_only())
    }

    /// Returns this shard's replica of a partition, if it has yet to apply committed or acknowledged entries.
    pub(crate) fn trailing_replica(&self, partition: &Partition) -> Option<Rc<LocalReplica>> {
        self.replica(partition.set?).filter(|replica| !replica.is_current(partition.partition_id))
    }

    /// Returns the size of the largest batch of the cluster, or of this node if it is in none.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.topics.largest_batch().map_or(self.memory.size_limits.batch_bytes_max, |largest| largest.bytes)
    }

    /// Returns the voters of the metadata, if this shard has a replica of it.
    pub(crate) fn metadata_voters(&self) -> Option<Vec<NodeId>> {
        Some(self.replica(SetId::METADATA)?.state().members().voters.iter().map(|id| id.node()).collect())
    }

    /// Returns whether a write or an fsync of this shard has failed.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.store.poisoned().is_some()
    }

    pub(crate) fn codecs(&self) -> &CodecRunner {
        self.store.codecs()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.store.data_dir()
    }

    /// Returns the absolute path of the data directory.
    pub(crate) fn log_dir(&self) -> String {
        let path = self.store.data_dir();
        std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
    }

    /// Returns the id of the cluster.
    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.topics.image().cluster_id().expect("a start names the cluster before it serves")
    }

    /// Returns the link to shard 0, which runs the controller.
    pub(crate) fn metadata_link(&self) -> &ShardLink {
        self.link(ShardIndex(0))
    }

    /// Resizes the log's cache to the memory that is left. Call it when connections or replicas have taken or released
    /// memory.
    pub(crate) fn memory_changed(&self) {
        self.memory.rebalance(self.bucket.as_deref().map_or(0, ShardBucket::used_bytes));
    }

    /// Follows a new image: passes it to the bucket, and counts the memory of its topics for the node.
    pub(crate) fn follow_image(&self) {
        if let Some(bucket) = &self.bucket {
            bucket.follow(&self.topics.image());
        }
        if self.index == ShardIndex(0) {
            self.memory.node_state.follow(&self.topics.image(), self.node);
        }
    }

    /// Waits for `pause`, or until the broker stops. Returns whether the broker stops.
    pub(crate) async fn stops_within(&self, pause: Duration) -> bool {
        select(pin!(self.shard.sleep(pause)), pin!(self.stopping.wait())).await;
        self.stopping.is_set()
    }

    /// Runs work that must not be cancelled in a task of its own, and waits for it. Cancel-safe.
    pub(crate) async fn to_the_end<R: 'static>(&self, work: impl Future<Output = R> + 'static) -> Result<R, ErrorCode> {
        let (sender, receiver) = oneshot::channel();
        // Nobody waits any more if the caller was cancelled.
        self.shard.spawn(async move { drop(sender.send(work.await)) });
        receiver.await.map_err(|_| ErrorCode::ShuttingDown)
    }
}

impl Callee for ShardState {
    fn shard(&self) -> &Shard {
        &self.shard
    }

    async fn reached(&self, version: MetadataVersion) {
        self.topics.reached(version).await;
    }
}

/// The part of a shard's state that is known only when every shard is up.
#[derive(Debug)]
pub(crate) struct StartedNode {
    /// The metadata at the start.
    pub(crate) image: Arc<MetadataImage>,
    /// Number of this start.
    pub(crate) incarnation: Incarnation,
    /// Whether the previous run ended without a clean stop.
    pub(crate) has_crashed: bool,
    /// The senders to all shards, by index.
    pub(crate) shard_addresses: Vec<ShardAddress>,
    /// The listeners of the node.
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) bucket_ledger: SharedLedger,
}
