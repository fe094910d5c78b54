//! The state of one shard, which its tasks share: the store, the view of the metadata, the links to the other shards,
//! and the memory of connections. One thread, no locks. Lives on every shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::select;
use ouzel_broker_core::traffic::TrafficReport;
use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::{MoveEstimate, MoveProgress};
use ouzel_protocol::{
    ClusterId, ErrorCode, FeatureLevel, Incarnation, MetadataVersion, NodeId, Offset, PartitionId, SetId, ShardIndex,
};
use ouzel_remote::ChunkError;
use ouzel_runtime::sync::{Event, Notify, Semaphore, oneshot};
use ouzel_runtime::{Account, Instant, Shard};
use ouzel_storage::{CodecRunner, LogOffsets, MemoryScale, StorageError, Store};

use crate::config::declared_topics::DeclaredTopic;
use crate::config::descriptors::DescriptorBudget;
use crate::config::setup::{ClientLimits, ShardSetup};
use crate::limits;
use crate::log_limit::ConnectionLines;
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::fair_semaphore::FairSemaphore;
use crate::memory::size_limits::SizeLimits;
use crate::memory::state_memory::StateMemory;
use crate::net::addresses::Addresses;
use crate::net::connection_table::{ConnectionId, ConnectionTable};
use crate::net::join_list::JoinList;
use crate::partitions::tiered::reads::RemoteReads;
use crate::peers::links::PeerLinks;
use crate::peers::routes::Routes;
use crate::replication::local::LocalReplica;
use crate::replication::pool::ReplicaPools;
use crate::requests::partition_requests::PartitionRef;
use crate::requests::query_service::QueryService;
use crate::security::node_security::{Security, SecurityMode};
use crate::shard::backups::Backups;
use crate::shard::bucket::{ShardBucket, SharedLedger};
use crate::shard::calls::Callee;
use crate::shard::comparisons::Comparisons;
use crate::shard::memory::{ConnectionMemory, Shortage};
use crate::shard::metrics::Metrics;
use crate::shard::participants::Participants;
use crate::shard::probes::Probes;
use crate::shard::producer_ids::ProducerIds;
use crate::shard::queues::{ShardAddress, ShardLink};
use crate::shard::refusals::Refusals;
use crate::shard::share_partitions::SharePartitions;
use crate::shard::spare_bodies::SpareBodies;
use crate::shard::topic_table::TopicTable;
use crate::shard::traffic::TrafficCounters;
use crate::shard::uploads::Uploads;
use crate::shard::work_memory::WorkMemory;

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
    /// False if the node only reads its bucket, so that a drill has the whole backup (rule K9).
    pub(crate) applies_retention: bool,
    /// The metadata that this shard has applied.
    pub(crate) topics: TopicTable,
    /// The replicas on this shard. A single node has none.
    pub(crate) replicas: RefCell<BTreeMap<SetId, Rc<LocalReplica>>>,
    /// The memory of their entries.
    pub(crate) replica_pools: Rc<ReplicaPools>,
    /// The partitions that move to this shard.
    pub(crate) arrivals: RefCell<BTreeMap<PartitionId, MoveProgress>>,
    /// The obstacles of the last round of repairs.
    pub(crate) repair_waits: RefCell<BTreeMap<PartitionId, Finding>>,
    /// The progress of all moves. Only shard 0 of the leader of the metadata keeps it.
    pub(crate) estimate: RefCell<MoveEstimate>,
    /// The bytes of each partition in the present period.
    pub(crate) traffic: TrafficCounters,
    /// The traffic of the whole node, once it has measured a window. Only shard 0 keeps it.
    pub(crate) traffic_report: RefCell<Option<TrafficReport>>,
    /// As [`ShardSetup::throttled_until_ns`].
    pub(crate) throttled_until_ns: Arc<AtomicU64>,
    /// The version of the metadata that all shards have applied. Only shard 0 of a cluster keeps it.
    pub(crate) published: Cell<MetadataVersion>,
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
    /// Signals that `topics` has other users, ACLs or quotas.
    pub(crate) access_changed: Notify,
    /// The division of `memory`.
    pub(crate) budget: ConnectionBudget,
    pub(crate) size_limits: SizeLimits,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) refusals: RefCell<Refusals>,
    /// The partitions of this shard in transactions.
    pub(crate) participants: Participants,
    /// The partitions of this shard that share sessions use.
    pub(crate) share_partitions: SharePartitions,
    /// The handler of queries for the admin server, which needs the coordinators too.
    pub(crate) query_service: OnceCell<Weak<dyn QueryService>>,
    /// Limits after which connections are refused or closed.
    pub(crate) limits: ClientLimits,
    /// The client connections of all shards.
    connection_table: Arc<Mutex<ConnectionTable>>,
    /// Closes a connection of this shard. Their list is created after this state.
    pub(crate) evict_connection: OnceCell<Box<dyn Fn(ConnectionId)>>,
    /// The present division of the limit of open files.
    pub(crate) descriptors: Cell<DescriptorBudget>,
    /// The number of nodes that `--join` promises, this one included.
    pub(crate) nodes_due: usize,
    pub(crate) declared_topics: Arc<[DeclaredTopic]>,
    /// Set on shard 0 when the declared topics exist, or the node stops.
    pub(crate) declared_topics_done: Event,
    /// The memory of all connections.
    pub(crate) memory: ConnectionMemory,
    /// The memory that requests take while they are handled.
    pub(crate) work: WorkMemory,
    /// The memory of groups, members and topics, for the whole node.
    pub(crate) state_memory: Arc<StateMemory>,
    /// Largest memory of the log's chunks.
    cache_bytes_max: usize,
    memory_scale: Cell<MemoryScale>,
    /// Bytes in the logs of one kind of coordinators after which a snapshot is due.
    pub(crate) coordinator_tail_bytes: u64,
    pub(crate) spare_bodies: SpareBodies,
    pub(crate) comparisons: Comparisons,
    pub(crate) remote_reads: RemoteReads,
    pub(crate) backups: Backups,
    pub(crate) uploads: Uploads,
    /// Limits the fetches of this shard's connections that hold memory while they read from disk, here or on other
    /// shards.
    pub(crate) disk_readers: FairSemaphore,
    /// Limits the requests for descriptions that are handled at once.
    pub(crate) describing: FairSemaphore,
    /// Limits the requests for administrative changes. They may wait for other nodes, so they have their own permits.
    pub(crate) changing: FairSemaphore,
    /// Limits the requests for the health of the cluster, which may wait for other nodes too.
    pub(crate) surveying: Semaphore,
    /// Set when the broker stops. No further records are appended then, and long polls end.
    pub(crate) stopping: Event,
    /// Time at which this state was created.
    pub(crate) serving_since: Instant,
    /// Counters since `serving_since`.
    pub(crate) metrics: Metrics,
    pub(crate) probes: Rc<Probes>,
    requests_in_flight: Cell<usize>,
    idle: Notify,
    /// Limits the log lines about single connections.
    pub(crate) lines: ConnectionLines,
}

impl ShardState {
    /// Creates the state of a shard whose store is open.
    pub(crate) fn new(shard: &Shard, setup: &ShardSetup, store: Store, started: StartedNode) -> Rc<Self> {
        let ShardSetup { index, node, budget, .. } = *setup;
        let StartedNode { image, incarnation, shard_addresses, addresses, bucket_ledger } = started;
        store.share_excess(&setup.excess_lines);
        Rc::new(Self {
            shard: shard.clone(),
            index,
            node,
            store,
            bucket: setup.remote.bucket.as_ref().map(|source| ShardBucket::new(shard, source, bucket_ledger, &image)),
            applies_retention: setup.remote.bucket.is_none() || !setup.remote.is_read_only,
            replicas: RefCell::default(),
            replica_pools: ReplicaPools::new(&setup.store),
            arrivals: RefCell::default(),
            repair_waits: RefCell::default(),
            estimate: RefCell::default(),
            traffic: TrafficCounters::default(),
            traffic_report: RefCell::default(),
            throttled_until_ns: Arc::clone(&setup.throttled_until_ns),
            published: Cell::new(image.version()),
            topics: TopicTable::new(setup, incarnation, image),
            links: shard_addresses.into_iter().map(ShardLink::new).collect(),
            peer_links: PeerLinks::default(),
            routes: Routes::default(),
            nodes_due: JoinList::new(&setup.cluster.join, &addresses).node_count(),
            addresses,
            security: Arc::clone(&setup.security),
            declared_topics: Arc::clone(&setup.declared_topics),
            declared_topics_done: Event::new(),
            access_changed: Notify::new(),
            budget,
            size_limits: setup.size_limits,
            producer_ids: ProducerIds::new(shard, setup.node, setup.index),
            refusals: RefCell::new(Refusals::new(setup.store.producers_max / 2)),
            participants: Participants::default(),
            share_partitions: SharePartitions::new(budget.part_bytes / 2),
            query_service: OnceCell::new(),
            limits: setup.limits,
            connection_table: Arc::clone(&setup.connections),
            evict_connection: OnceCell::new(),
            descriptors: Cell::new(DescriptorBudget::UNLIMITED),
            memory: ConnectionMemory::new(budget, setup.pools.clone()),
            work: WorkMemory::new(shard, setup.work_budget, &setup.work_excess),
            state_memory: Arc::clone(&setup.state_memory),
            cache_bytes_max: setup.store.cache_bytes_max,
            memory_scale: Cell::new(MemoryScale::FULL),
            coordinator_tail_bytes: setup.coordinator_tail_bytes,
            spare_bodies: SpareBodies::default(),
            comparisons: Comparisons::default(),
            remote_reads: RemoteReads::new(shard, &budget),
            backups: Backups::new(),
            uploads: Uploads::default(),
            disk_readers: FairSemaphore::new(limits::DISK_READER_COUNT_MAX, limits::DISK_READER_COUNT_MAX / 2),
            describing: FairSemaphore::new(limits::DESCRIBING_COUNT_MAX, limits::DESCRIBING_COUNT_MAX / 2),
            changing: FairSemaphore::new(limits::CHANGING_COUNT_MAX, limits::CHANGING_COUNT_MAX / 2),
            surveying: Semaphore::new(limits::SURVEYING_COUNT_MAX),
            stopping: Event::new(),
            serving_since: shard.now(),
            metrics: Metrics::default(),
            probes: Probes::new(shard),
            requests_in_flight: Cell::new(0),
            idle: Notify::new(),
            lines: ConnectionLines::default(),
        })
    }

    /// Returns whether this shard still has to create the declared topics.
    pub(crate) fn owes_declared_topics(&self) -> bool {
        self.index == ShardIndex(0) && !self.declared_topics.is_empty() && !self.declared_topics_done.is_set()
    }

    /// Locks the table of the node's client connections.
    pub(crate) fn connection_table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.connection_table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the limit for the admitted connections of the node. With a token, some descriptors are kept for
    /// authentication.
    pub(crate) fn connection_count_max(&self) -> usize {
        let descriptors = self.descriptors.get().client_connections;
        let kept = match self.security.mode() {
            SecurityMode::Open => 0,
            _ => (descriptors / 8).min(limits::UNAUTHENTICATED_DESCRIPTOR_COUNT * self.links.len()),
        };
        self.limits.count_max.min(descriptors - kept)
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

    /// Returns the bounds of a partition as clients see them, with its tiered records.
    pub(crate) fn client_offsets(&self, id: PartitionId) -> Result<LogOffsets, StorageError> {
        let local = self.store.offsets(id)?;
        // A follower may learn of a deletion before it has the deleted records.
        let log_start = self.client_start(id, local.log_start).min(local.high_watermark);
        Ok(LogOffsets { log_start, last_stable: local.last_stable.max(log_start), ..local })
    }

    /// Returns the log start that clients see, if this shard's log begins at `local_start`.
    pub(crate) fn client_start(&self, id: PartitionId, local_start: Offset) -> Offset {
        self.topics.tier(id).map_or(local_start, |tier| tier.visible_start(local_start))
    }

    /// Returns the partitions in which a read of this shard has met a missing or damaged chunk.
    pub(crate) fn unreadable_chunks(&self) -> Vec<(PartitionId, ChunkError)> {
        self.remote_reads.unreadable.borrow().iter().map(|(id, chunk)| (*id, chunk.error.clone())).collect()
    }

    /// Returns this shard's replica of a partition, if it has yet to apply committed entries.
    pub(crate) fn trailing_replica(&self, partition: &Partition) -> Option<Rc<LocalReplica>> {
        self.replica(partition.set?).filter(|replica| !replica.is_current())
    }

    /// Returns the size of the largest batch of the cluster, or of this node if it is in none.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.topics.largest_batch().map_or(self.size_limits.batch_bytes_max, |largest| largest.bytes)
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

    /// Counts a request until the guard is dropped. Requests that arrive after the broker began to stop are not
    /// counted: a client that retries again and again must not hold up the stop.
    pub(crate) fn request_taken(self: &Rc<Self>) -> RequestInFlight {
        let is_counted = !self.stopping.is_set();
        if is_counted {
            self.requests_in_flight.set(self.requests_in_flight.get() + 1);
        }
        RequestInFlight::new(self, is_counted)
    }

    /// Gives the log's chunks the memory that connections, replicas and the node's state leave. Each shard gives up an
    /// equal part for the state and for codecs. Call it when the memory of connections or replicas has changed.
    pub(crate) fn memory_changed(&self) {
        let state_bytes = self.state_memory.used_bytes() / self.links.len();
        let scale = MemoryScale::beside_state(state_bytes / self.budget.part_bytes);
        self.memory.follow_state(state_bytes);
        if self.memory_scale.get() != scale {
            self.scale_limits(scale);
        }

        let used = self.work.used_bytes()
            + self.replica_pools.used_bytes()
            + self.remote_reads.used_bytes()
            + self.uploads.memory_bytes.get();
        let left = self.memory.left_for_chunks().saturating_sub(used).min(scale.of(self.cache_bytes_max));
        let codec_bytes = self.store.codecs().memory().used_bytes() / self.links.len();
        self.store.set_memory_budget(left.saturating_sub(state_bytes + codec_bytes));
    }

    fn scale_limits(&self, scale: MemoryScale) {
        self.work.set_scale(scale);
        self.replica_pools.scale.set(scale);
        self.store.set_memory_scale(scale);

        let was_tight = self.memory_scale.replace(scale) != MemoryScale::FULL;
        let is_tight = scale != MemoryScale::FULL;
        if self.index == ShardIndex(0) && is_tight != was_tight {
            ouzel_runtime::set_memory_tight(is_tight);
            let state_bytes = self.state_memory.used_bytes();
            if is_tight {
                tracing::info!(
                    state_bytes,
                    "long-lived state such as groups and topics is reducing the memory for requests and caches: raise \
                     memory.bytes.max"
                );
            } else {
                tracing::info!(state_bytes, "request and cache memory limits are back to normal");
            }
        }
    }

    /// Follows a new image: tells the store its feature level, and counts the memory of its topics for the node.
    pub(crate) fn follow_image(&self) {
        if let Some(bucket) = &self.bucket {
            bucket.follow(&self.topics.image());
        }
        if self.topics.image().level() >= FeatureLevel::PADDING {
            self.store.allow_padding();
        }
        if self.topics.image().level() >= FeatureLevel::SPARSE_ENTRIES {
            self.store.allow_sparse_entries();
        }
        if self.index == ShardIndex(0) {
            self.state_memory.follow(&self.topics.image(), self.node);
        }
    }

    /// Returns the bytes that requests, fetch sessions and responses hold now, with a shard's part of the codecs.
    pub(crate) fn connection_bytes(&self) -> usize {
        let of_codecs = self.store.codecs().memory().used_bytes() / self.links.len();
        self.memory.used_bytes() + self.work.used_bytes() + of_codecs
    }

    /// Returns the kinds of memory that are short.
    pub(crate) fn shortage(&self) -> Shortage {
        self.shortage_of(None)
    }

    /// Returns the kinds of memory that requests wait for, and that an account holds, or any account. Unsent responses
    /// hold work memory.
    pub(crate) fn shortage_of(&self, account: Option<Account>) -> Shortage {
        let shortage = self.memory.shortage(account, self.store.evicted_bytes());
        Shortage { responses: shortage.responses || self.work.is_short(account), ..shortage }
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

    /// Returns the number of requests without a response yet, over all connections.
    pub(crate) fn request_in_flight_count(&self) -> usize {
        self.requests_in_flight.get()
    }

    /// Waits until every counted request has its response.
    pub(crate) async fn until_no_requests(&self) {
        while self.requests_in_flight.get() > 0 {
            self.idle.notified().await;
        }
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

/// Counts one request as in flight until it is dropped.
pub(crate) struct RequestInFlight {
    state: Rc<ShardState>,
    is_counted: bool,
}

impl RequestInFlight {
    fn new(state: &Rc<ShardState>, is_counted: bool) -> Self {
        Self { state: Rc::clone(state), is_counted }
    }

    pub(crate) fn state(&self) -> &ShardState {
        &self.state
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        if !self.is_counted {
            return;
        }
        self.state.requests_in_flight.set(self.state.requests_in_flight.get() - 1);
        if self.state.requests_in_flight.get() == 0 {
            self.state.idle.notify_all();
        }
    }
}

/// The part of a shard's state that is known only when every shard is up.
#[derive(Debug)]
pub(crate) struct StartedNode {
    /// The metadata at the start.
    pub(crate) image: Arc<MetadataImage>,
    /// Number of this start.
    pub(crate) incarnation: Incarnation,
    /// The senders to all shards, by index.
    pub(crate) shard_addresses: Vec<ShardAddress>,
    /// The listeners of the node.
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) bucket_ledger: SharedLedger,
}
