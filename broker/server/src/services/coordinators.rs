//! The runtime that group and transaction coordinators share. A coordinator is a [`StateMachine`] whose records are
//! stored in one partition of an internal topic, and it runs on whichever shard leads that partition.
//!
//! A request is sent to its coordinator's shard and handled there. The changes that it causes are appended to the
//! partition as a batch, and the response waits until that batch is durable.

mod batches;
mod clock;
mod coordinator;
mod error;
mod load;
mod machine;
mod purge;
mod snapshot;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::Topic;
use ouzel_broker_core::coordination::{MonotonicMs, partition_for};
use ouzel_protocol::{ErrorCode, MetadataVersion, Offset, PartitionIndex, ShardIndex};
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{Inbox, Mailbox, Shard};

use crate::config::setup::ShardSetup;
use crate::limits;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::calls::{self, Call, CallLink, Callee};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;
use coordinator::Coordinator;

pub(crate) use batches::Framing;
pub(crate) use clock::now;
pub(crate) use coordinator::CoordinatorRef;
pub use error::CoordinatorError;
pub(crate) use machine::{EffectsOf, StateMachine};
pub(crate) use snapshot::remove_strays as remove_stray_snapshots;

/// Returns the partition whose coordinator is responsible for a key, such as a group id.
pub fn partition_of(topic: &Topic, key: &str) -> PartitionRef {
    let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    PartitionRef { topic_id: topic.topic_id, partition: partition_for(key, count) }
}

/// A function that starts the work which a state machine requests by responding to `Waiter::SHARD`.
type StartWork<M> = fn(&CoordinatorRef<M>, <M as StateMachine>::Response);

/// The mailboxes through which the shards call one kind of coordinator, such as `Groups`.
pub(crate) struct Mailboxes<S> {
    /// Receives the calls to this shard.
    pub(crate) inbox: Inbox<Call<S>>,
    /// The senders to all shards, by index.
    pub(crate) senders: Vec<Mailbox<Call<S>>>,
}

/// The coordinators of one kind on one shard.
pub(crate) struct Coordinators<M: StateMachine> {
    pub(crate) state: Rc<ShardState>,
    pub(crate) shared: M::Shared,
    act: StartWork<M>,
    /// The size at which a batch is full.
    batch_bytes_max: usize,
    /// Links to the coordinators of each shard, by index.
    links: Vec<CallLink<Self>>,
    coordinators: RefCell<BTreeMap<PartitionIndex, Rc<Coordinator<M>>>>,
    /// The time at which the clock task next checks the coordinators.
    wakes_at: Cell<MonotonicMs>,
    /// Signals a deadline before `wakes_at`.
    due_earlier: Notify,
    /// Limits the coordinators that read their logs at the same time.
    loading: Semaphore,
    snapshots: snapshot::Snapshots,
}

impl<M: StateMachine> Coordinators<M> {
    /// Starts the coordinators of one kind and their tasks. `is_member` says whether the node has a peer port, without
    /// which leaders never change.
    pub(crate) fn spawn(
        state: &Rc<ShardState>,
        setup: &ShardSetup,
        shared: M::Shared,
        act: StartWork<M>,
        mailboxes: Mailboxes<Self>,
        is_member: bool,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        let links = mailboxes.senders.into_iter().map(|sender| CallLink::new(sender, limits::COORDINATOR_CREDIT_COUNT));
        let host = Rc::new(Self {
            state: Rc::clone(state),
            shared,
            act,
            batch_bytes_max: limits::COORDINATOR_BATCH_BYTES_MAX.min(setup.log_batch_bytes_max() / 2),
            links: links.collect(),
            coordinators: RefCell::default(),
            wakes_at: Cell::new(MonotonicMs::NEVER),
            due_earlier: Notify::new(),
            loading: Semaphore::new(limits::COORDINATOR_LOAD_COUNT_MAX),
            snapshots: snapshot::Snapshots::new(setup.coordinator_tail_bytes),
        });

        tasks.spawn_vital("queue of coordinators", calls::serve(Rc::clone(&host), mailboxes.inbox));
        tasks.spawn_vital("clock of coordinators", clock::run(Rc::clone(&host)));
        if is_member {
            tasks.spawn_vital("leaders of coordinators", Rc::clone(&host).follow_leaders());
        }

        // Load now rather than on the first request, because deadlines only start counting after the load.
        host.load_all();
        host
    }

    /// Runs `work` with the coordinator of a key, on the shard that has it.
    pub(crate) async fn at_coordinator<R, W, F>(
        self: &Rc<Self>,
        leader_wait: LeaderWait,
        key: &str,
        work: W,
    ) -> Result<R, CoordinatorError>
    where
        R: Send + 'static,
        W: FnOnce(CoordinatorRef<M>) -> F + Send + 'static,
        F: Future<Output = R> + 'static,
    {
        let topic = self.topic().ok_or(CoordinatorError::NotHere)?;
        let at = partition_of(&topic, key);
        // Wait for an election, because librdkafka does not recover if it is redirected to the same coordinator.
        leader_wait.until_elected(&self.state, at).await;
        let shard = self.state.topics.route(at).map_err(|_| CoordinatorError::NotHere)?.shard;
        let call = async move |host: Rc<Self>| Ok(work(CoordinatorRef::open(&host, leader_wait, at).await?).await);
        self.at_shard(shard, call).await?
    }

    /// Returns the coordinator of a partition that this shard owns, once it has read its log.
    pub(crate) async fn open(
        self: &Rc<Self>,
        leader_wait: LeaderWait,
        at: PartitionRef,
    ) -> Result<CoordinatorRef<M>, CoordinatorError> {
        if self.topic().is_none_or(|topic| topic.topic_id != at.topic_id) {
            return Err(CoordinatorError::NotHere);
        }
        CoordinatorRef::open(self, leader_wait, at).await
    }

    /// Runs `work` on a shard.
    pub(crate) async fn at_shard<R, W, F>(self: &Rc<Self>, shard: ShardIndex, work: W) -> Result<R, CoordinatorError>
    where
        R: Send + 'static,
        W: FnOnce(Rc<Self>) -> F + Send + 'static,
        F: Future<Output = R> + 'static,
    {
        if shard == self.state.index {
            return Ok(work(Rc::clone(self)).await);
        }
        let link = self.links.get(usize::from(shard.0)).ok_or(CoordinatorError::NotHere)?;
        link.call(self.state.topics.version(), work).await.map_err(|_| CoordinatorError::NotHere)
    }

    /// Returns the coordinators of this shard, in the order of their partitions. Waits for those that are still
    /// loading, for [`limits::COORDINATOR_LOAD_WAIT_MS_MAX`] at most.
    pub(crate) async fn serving(self: &Rc<Self>) -> Result<Vec<CoordinatorRef<M>>, CoordinatorError> {
        let deadline = self.state.shard.now() + Duration::from_millis(limits::COORDINATOR_LOAD_WAIT_MS_MAX);
        let mut serving = Vec::new();
        for coordinator in self.load_all() {
            serving.push(coordinator.loaded(deadline).await?);
        }
        Ok(serving)
    }

    /// Waits for running elections, and returns whether some partition has no leader to report its entries.
    pub(crate) async fn has_leaderless_partition(&self) -> bool {
        let Some(topic) = self.topic() else { return false };
        let leader_wait = LeaderWait::begin(&self.state);
        for (partition, _) in topic.indexed() {
            leader_wait.until_elected(&self.state, PartitionRef { topic_id: topic.topic_id, partition }).await;
        }

        let Some(topic) = self.topic() else { return false };
        topic.partitions.iter().any(|partition| self.state.topics.resolve(partition).leader.is_none())
    }

    /// Returns a coordinator for each partition that this shard owns, in order. New ones start loading.
    fn load_all(self: &Rc<Self>) -> Vec<CoordinatorRef<M>> {
        let Some(topic) = self.topic() else { return Vec::new() };
        let partitions = topic.indexed().map(|(partition, _)| PartitionRef { topic_id: topic.topic_id, partition });
        partitions.filter_map(|at| CoordinatorRef::begin(self, at).ok()).collect()
    }

    /// Returns the coordinators that exist on this shard, in the order of their partitions, loaded or not.
    pub(crate) fn existing(self: &Rc<Self>) -> Vec<CoordinatorRef<M>> {
        self.coordinators.borrow().values().map(|coordinator| CoordinatorRef::new(self, coordinator)).collect()
    }

    /// Returns the offset from which compaction must keep the tombstones of a partition, because a load replays the log
    /// from there on top of a snapshot. [`Offset::MAX`] means that no snapshot is in use, but the caller must first
    /// remove any old one. Returns `None` while the offset is not known.
    pub(crate) fn tombstones_end(&self, partition: PartitionIndex) -> Option<Offset> {
        let at = PartitionRef { topic_id: self.topic()?.topic_id, partition };
        let snapshot_offset = match self.coordinators.borrow().get(&partition) {
            Some(coordinator) if coordinator.is_serving() => coordinator.stored.snapshot_offset.get(),
            None if self.state.topics.route(at).is_err_and(|error| error == ErrorCode::NotLeader) => 0,
            _ => return None,
        };
        let may_have_snapshot = snapshot_offset > 0 || self.snapshots.is_under_way.get();
        Some(if may_have_snapshot { Offset(snapshot_offset) } else { Offset::MAX })
    }

    /// Fails the requests that are waiting for other clients, because the broker is stopping.
    pub(crate) fn stop(self: &Rc<Self>) {
        self.existing().iter().for_each(CoordinatorRef::stop);
    }

    /// Gives the coordinators a newer image, in which the topics in `gone` are deleted. Drops the coordinators whose
    /// partition was deleted or has moved.
    pub(crate) fn metadata_changed(self: &Rc<Self>, gone: &[&Arc<Topic>]) {
        let image = self.state.topics.image();
        gone.iter().filter(|topic| topic.name == M::TOPIC).for_each(|topic| snapshot::topic_gone(&self.state, topic));
        self.drop_outdated();
        self.existing().iter().for_each(|coordinator| coordinator.metadata_changed(&image, gone));
    }

    /// Drops and loads coordinators as the leaders of their partitions change.
    async fn follow_leaders(self: Rc<Self>) {
        let topics = &self.state.topics;
        loop {
            let leaders = topics.leaders();
            let version = topics.version();
            self.drop_outdated();
            self.load_all();
            topics.until(|| !Arc::ptr_eq(&topics.leaders(), &leaders) || topics.version() > version).await;
        }
    }

    fn drop_outdated(&self) {
        let outdated: Vec<_> = self
            .coordinators
            .borrow_mut()
            .extract_if(.., |_, coordinator| !coordinator.is_current(&self.state))
            .collect();
        outdated.iter().for_each(|(_, coordinator)| coordinator.unload());
    }

    fn topic(&self) -> Option<Arc<Topic>> {
        self.state.topics.image().topic_named(M::TOPIC).cloned()
    }

    /// Wakes the clock at this time, or earlier.
    fn due_at(&self, at: MonotonicMs) {
        if at < self.wakes_at.get() {
            self.wakes_at.set(at);
            self.due_earlier.notify_one();
        }
    }
}

impl<M: StateMachine> Callee for Coordinators<M> {
    fn shard(&self) -> &Shard {
        &self.state.shard
    }

    async fn reached(&self, version: MetadataVersion) {
        self.state.topics.reached(version).await;
    }
}

impl<M: StateMachine> fmt::Debug for Coordinators<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinators").field(M::TOPIC, &self.coordinators.borrow().len()).finish_non_exhaustive()
    }
}
