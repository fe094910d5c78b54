//! Runs a node inside a simulated world, for `tools/sim` and `tools/fuzz`, and lets them inspect and drive its shards.
//! The shards and their startup and shutdown sequence are the production code. Only the parts that need a real host are
//! left out: the lock on the data directory, the host probe and the admin server.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ouzel_broker_core::replica::Role;
use ouzel_broker_core::{Command, MetadataImage, Partition};
use ouzel_protocol::native::Health;
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, SetId, TopicId};
use ouzel_remote::Backup;
use ouzel_runtime::sim::{MachineId, World};
use ouzel_runtime::sync::{Event, oneshot};
use ouzel_storage::{Store, StoreConfig};

use crate::config::broker::BrokerConfig;
use crate::config::setup::ShardSetup;
use crate::node::restore::Restore;
use crate::node::{lifecycle, steps};
use crate::partitions::owner;
use crate::peers::call::PeerCall;
use crate::peers::calls::{GetTopicsReport, LoadShare, StoreShare};
use crate::peers::reports::{LogQuery, PartitionLog, TopicsReport};
use crate::requests::change_log::Requester;
use crate::requests::partition_requests::PartitionRef;
use crate::services::backups;
use crate::services::comparisons::replicas::Replicas;
use crate::services::moves::unclean_election;
use crate::services::reports::logs::{self, LogSource};
use crate::services::reports::scope::{Responses, Scope, gather};
use crate::services::reports::shard::backlog;
use crate::services::reports::survey::survey;
use crate::shard::metadata_changes::propose;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use crate::startup::error::StartError;
use crate::startup::listeners;

/// The logs of coordinators are short in a simulation, so snapshots must come early.
const COORDINATOR_TAIL_BYTES: u64 = 2 * 1024;

/// One start of a node. A failed start, a failed stop and a shard that ends by itself are panics, except for
/// [`Self::allow_full_disk`], [`Self::allow_refusal`] and a start that another cluster forbids.
#[derive(Default)]
pub struct SimulatedNode {
    shards: RefCell<Vec<Weak<ShardState>>>,
    serving: Event,
    stopping: Event,
    is_full_disk_allowed: Cell<bool>,
    is_refusal_allowed: Cell<bool>,
    has_failed: Cell<bool>,
}

/// A shard that runs. Drop it before the world runs on.
pub struct SimulatedShard(Rc<ShardState>);

impl SimulatedNode {
    /// Begins a start with small sizes: `store` replaces those that follow from `config`, and snapshots come early.
    pub fn start(world: &mut World, machine: MachineId, config: &BrokerConfig, store: &StoreConfig) -> Rc<Self> {
        // Each machine has a disk of its own.
        let store = StoreConfig { disk_watch: Arc::default(), ..store.clone() };
        let shrink =
            |setup| ShardSetup { store: store.clone(), coordinator_tail_bytes: COORDINATOR_TAIL_BYTES, ..setup };
        Self::start_shards(world, machine, config, config.shard_setups().into_iter().map(shrink))
    }

    /// Begins a start with the sizes that follow from `config`.
    pub fn start_in_full_size(world: &mut World, machine: MachineId, config: &BrokerConfig) -> Rc<Self> {
        Self::start_shards(world, machine, config, config.shard_setups().into_iter())
    }

    /// Begins to restore a backup from the bucket of `config`, as `ouzel backup restore` does. The machine runs
    /// until that has ended. A failure is a panic.
    pub fn restore(world: &mut World, machine: MachineId, config: &BrokerConfig, store: &StoreConfig, backup: Backup) {
        let setup = ShardSetup { store: store.clone(), ..config.shard_setups().remove(0) };
        let source = config.remote.bucket.clone().expect("the node has a bucket");
        let data_dir = config.data_dir.clone();
        let restore = Restore {
            data_dir,
            node: config.node,
            backup,
            backup_id: 1,
            tokens: Vec::new(),
            without_users: false,
            accept_loss: false,
        };
        world.start(machine, 0, |shard| async move {
            shard.fs().create_dir_all(&restore.data_dir).await.expect("the data directory can be created");
            let bucket = source.connect(&shard);
            Box::pin(restore.run_on(&shard, &setup, &*bucket, &mut drop)).await.expect("a restore succeeds");
        });
    }

    fn start_shards(
        world: &mut World,
        machine: MachineId,
        config: &BrokerConfig,
        setups: impl Iterator<Item = ShardSetup>,
    ) -> Rc<Self> {
        config.check().expect("the settings are possible");
        let bound = listeners::bind_with(config, &|_, address, _| Ok(world.listen(address)), false);
        let listeners::BoundSockets { addresses, shards: listeners, .. } = bound.expect("simulated ports are free");
        let node = Rc::<Self>::default();
        let mut shards = Vec::new();
        for setup in setups {
            let index = setup.index.0;
            let watcher = Rc::clone(&node);
            let node = Rc::clone(&node);
            world.start(machine, index, |shard| {
                let (up, lifecycle) =
                    lifecycle::begin(shard, setup, move |state| watcher.shards.borrow_mut().push(state));
                shards.push(up);
                async move {
                    lifecycle.await;
                    if !node.stopping.is_set() {
                        assert!(node.is_refusal_allowed.get(), "shard {index} has ended by itself");
                        node.has_failed.set(true);
                        node.stopping.set();
                    }
                }
            });
        }
        let main = Rc::clone(&node);
        let data_dir = config.data_dir.clone();
        world.start(machine, u16::MAX, |shard| async move {
            shard.fs().create_dir_all(&data_dir).await.expect("the data directory can be created");
            if let Err(error) = steps::bring_up(&shards, listeners, &Arc::new(addresses), Arc::default()).await {
                let is_disk_full = matches!(&error, StartError::Storage(error) if error.is_disk_full());
                let is_allowed =
                    matches!(error, StartError::Claimed(_)) || (is_disk_full && main.is_full_disk_allowed.get());
                assert!(is_allowed || main.is_refusal_allowed.get(), "a start has failed: {error}");
                tracing::info!(%error, "a start has failed");
                main.has_failed.set(true);
                return main.stopping.set();
            }
            main.serving.set();
            main.stopping.wait().await;
            if !main.has_failed.get() {
                steps::shut_down(&shards).await.expect("a stop succeeds");
            }
        });
        node
    }

    /// Lets the start fail on a full disk. The node then ends, as its process would.
    pub fn allow_full_disk(&self) {
        self.is_full_disk_allowed.set(true);
    }

    /// Lets the node refuse its data directory, in the start or later. Its log then has the reason.
    pub fn allow_refusal(&self) {
        self.is_refusal_allowed.set(true);
    }

    /// Returns whether the start has failed, or the node has ended by itself.
    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Returns whether the start has succeeded.
    pub fn has_started(&self) -> bool {
        self.serving.is_set()
    }

    /// Begins a clean stop, as soon as the start has ended.
    pub fn stop(&self) {
        self.stopping.set();
    }

    /// Returns the shards that run, in the order of their indices.
    pub fn shards(&self) -> Vec<SimulatedShard> {
        self.shards.borrow().iter().filter_map(Weak::upgrade).map(SimulatedShard).collect()
    }
}

impl SimulatedShard {
    /// Returns the store. Only [`Self::spawn`] may wait for it.
    pub fn store(&self) -> Store {
        self.0.store.clone()
    }

    /// Returns the metadata that the shard has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.0.topics.image()
    }

    /// Returns the peak work memory of all requests together since the last call, in bytes.
    pub fn take_work_bytes_max(&self) -> usize {
        self.0.memory.work.used_bytes_max.take()
    }

    /// Returns the sets that this shard leads.
    pub fn led(&self) -> Vec<SetId> {
        self.0
            .replicas
            .borrow()
            .iter()
            .filter(|(_, replica)| replica.role() == Role::Leading)
            .map(|(set, _)| *set)
            .collect()
    }

    /// Returns whether a leader on this shard throttles for a follower that catches up.
    pub fn is_throttling(&self) -> bool {
        self.0.replicas.borrow().values().any(|replica| replica.state().is_throttling())
    }

    /// Returns whether an early acknowledgement may rely on an entry that this shard has not synced yet.
    pub fn owes_sync(&self) -> bool {
        self.0.replicas.borrow().values().any(|replica| replica.state().owes_sync())
    }

    /// Returns the leader that this shard names to clients.
    pub fn leader(&self, set: SetId) -> Option<NodeId> {
        self.0.topics.leaders().leader(set)
    }

    /// Returns the offset up to which this shard has verified the remaining replicas of a partition that it gives up.
    pub fn verified_end(&self, id: PartitionId) -> Option<u64> {
        self.0.topics.leaving.by_partition.borrow().get(&id).map(|leaving| leaving.verification.question().start.0)
    }

    /// Returns whether this shard takes a node to be running.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.0.topics.leaders().is_live(node)
    }

    /// Returns the leader epoch of a partition that this shard names to clients.
    pub fn epoch(&self, partition: &Partition) -> LeaderEpoch {
        self.0.topics.resolve(partition).leader_epoch
    }

    /// Returns the index of the last entry in this shard's replica of a set.
    pub fn last_entry(&self, set: SetId) -> Option<u64> {
        Some(self.0.replica(set)?.state().last())
    }

    /// Returns the first reason why this shard does not see a whole cluster.
    pub fn flaw(&self) -> Option<String> {
        let leaders = self.0.topics.leaders();
        let of_sets = self.image().sets().find_map(|(id, _)| {
            let status = leaders.statuses.get(&id);
            let is_whole = leaders.leader(id).is_some() && status?.in_sync.len() == self.image().plan(id).voters.len();
            let replica = self.0.replica(id);
            let is_damaged = replica
                .as_ref()
                .is_some_and(|replica| replica.role() == Role::Damaged || replica.state().is_recovering());
            (!is_whole || is_damaged).then(|| format!("set {} (damaged: {is_damaged}) has {status:?}", id.0))
        });
        let of_moves = || self.image().moves().next().map(|(id, moving)| format!("partition {id} moves: {moving:?}"));
        of_sets
            .or_else(of_moves)
            .or_else(|| (!leaders.is_started).then(|| "the cluster does not know a start".to_owned()))
    }

    /// Returns the health of the cluster, as `ouzel cluster status` does.
    pub fn health(&self) -> oneshot::Receiver<Health> {
        let state = Rc::clone(&self.0);
        self.spawn(async move { survey(&state, true).await.judge() })
    }

    /// Collects the report on topics from every shard of the cluster, as `/api/v1/cluster/topics` does.
    pub fn topics_reports(&self) -> oneshot::Receiver<Responses<TopicsReport>> {
        let state = Rc::clone(&self.0);
        self.spawn(async move { gather(&state, Scope::Cluster, GetTopicsReport {}).await })
    }

    /// Asks the leaders for the logs of partitions, as a coordinator does to compute lag.
    pub fn leader_logs(&self, queries: Vec<LogQuery>) -> oneshot::Receiver<Vec<Option<PartitionLog>>> {
        let state = Rc::clone(&self.0);
        self.spawn(async move { logs::gather(&state, LogSource::Leader, &queries, &mut BTreeSet::new()).await })
    }

    /// Returns the reason why this shard keeps `/ready` at 503.
    pub fn backlog(&self) -> Option<String> {
        backlog(&self.0)
    }

    /// Logs the state of the store and of each replica.
    pub fn log(&self) {
        let node = self.0.node.0;
        let shard = self.0.index.0;
        tracing::info!(node, shard, stats = ?self.0.store.stats(), "store");
        for (set, replica) in self.0.replicas.borrow().iter() {
            let state = replica.state();
            let log = (state.term(), state.applied(), state.committed(), state.last());
            let is_copying = state.snapshot_offer().is_some();
            let is_writing = state.next_write().is_some();
            tracing::info!(node, set = set.0, role = ?state.role(), ?log, is_copying, is_writing, "replica");
        }
    }

    /// Changes the metadata, as the handler of a request does.
    pub fn propose(&self, command: Command) -> oneshot::Receiver<Result<(), ErrorCode>> {
        let state = Rc::clone(&self.0);
        self.spawn(async move { propose(&state, command).await.map(drop).map_err(|(code, _)| code) })
    }

    /// Plans the unclean election from the `lost` nodes, and accepts that plan. Returns the number of its partitions.
    pub fn unclean_election(&self, lost: &[NodeId]) -> oneshot::Receiver<Result<usize, ErrorCode>> {
        let state = Rc::clone(&self.0);
        let requester = Requester::new(([127, 0, 0, 1], 0).into(), "sim", "");
        let lost = lost.iter().copied().collect();
        self.spawn(async move {
            let (shown, _) = unclean_election::run(&state, &lost, None).await.map_err(|(code, _)| code)?;
            let rescued = unclean_election::run(&state, &lost, Some((requester, shown.id))).await;
            rescued.map(|(unclean_election, _)| unclean_election.partitions.len()).map_err(|(code, _)| code)
        })
    }

    /// Deletes records as DeleteRecords does, if this shard leads the partition. Returns the log start.
    pub fn delete_records(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        to: Offset,
    ) -> oneshot::Receiver<Option<Offset>> {
        let state = Rc::clone(&self.0);
        let requests = [(PartitionRef { topic_id, partition }, Some(to))];
        self.spawn(async move { owner::delete_records(&state, &requests).await.pop()?.ok() })
    }

    /// Loads the state of a share partition from its coordinator, as the partition's leader does.
    pub fn load_share(
        &self,
        coordinator: PartitionId,
        request: LoadShareRequest,
    ) -> oneshot::Receiver<Result<Option<LoadedShare>, ErrorCode>> {
        self.call_leader(coordinator, LoadShare { coordinator, request })
    }

    /// Stores the state of a share partition at its coordinator, as the partition's leader does.
    pub fn store_share(
        &self,
        coordinator: PartitionId,
        request: StoreShareRequest,
    ) -> oneshot::Receiver<Result<bool, ErrorCode>> {
        self.call_leader(coordinator, StoreShare { coordinator, request })
    }

    fn call_leader<C: PeerCall>(
        &self,
        partition: PartitionId,
        call: C,
    ) -> oneshot::Receiver<Result<C::Response, ErrorCode>> {
        let state = Rc::clone(&self.0);
        self.spawn(async move { Ok(state.rpc().call(Target::LeaderOf(partition), call).await?) })
    }

    /// Makes a backup, as `ouzel backup create` does. Call it on shard 0. The error is the reason of a failure.
    pub fn back_up(&self) -> oneshot::Receiver<Result<(), String>> {
        let state = Rc::clone(&self.0);
        self.spawn(async move {
            let made = backups::create(&state, false).await.map_err(|error| error.message)?;
            if made.omissions.stale_count > 0 { Err("some partitions are unavailable".to_owned()) } else { Ok(()) }
        })
    }

    /// Compares the replicas of a partition. Returns the outcome as text, unless they agree.
    pub fn compare(&self, topic_id: TopicId, partition: PartitionIndex) -> oneshot::Receiver<Option<String>> {
        let replicas = Replicas::of(&self.0, PartitionRef { topic_id, partition });
        self.spawn(async move {
            let outcome = replicas?.compare(&Cell::new(0)).await;
            (!outcome.is_agreed()).then(|| format!("{outcome:?}"))
        })
    }

    /// Runs a task on the shard.
    pub fn spawn<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.0.shard.spawn(async move { drop(sender.send(task.await)) });
        receiver
    }
}
