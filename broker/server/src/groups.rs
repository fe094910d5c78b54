//! Runs consumer groups: each partition of `__consumer_offsets` has a coordinator, on the shard that owns the
//! partition. Owns the coordinators of this shard and the links to those of other shards. `ouzel_groups` decides what a
//! group does. Lives on every shard.
//!
//! A request for a group is a call to the shard of its coordinator: it runs there, and its result is sent back. A
//! group's changes are written as a batch of that partition. No response is sent before the batch is durable.

mod clock;
mod coordinator;
mod describe;
pub(crate) mod errors;
mod list;
mod load;
mod records;
mod snapshot;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_groups::{GroupConfig, HeartbeatOutcome, HeartbeatPace, MonotonicMs, partition_for};
use ouzel_protocol::{ErrorCode, MetadataVersion, Offset, PartitionIndex, ShardIndex};
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{Mailbox, Shard};

use crate::cluster_values;
use crate::groups::errors::CoordinatorError;
use crate::limits;
use crate::partition_requests::PartitionRef;
use crate::shard::calls::{Call, CallLink, Callee};
use crate::shard::hold::Hold;
use crate::shard::metadata_changes::{create_with_defaults, refresh};
use crate::shard::state::ShardState;
use coordinator::Coordinator;

pub(crate) use clock::clock;
pub(crate) use coordinator::CoordinatorRef;
pub(crate) use describe::described;
pub(crate) use list::list;
pub(crate) use records::numbers;

/// The coordinators of one shard.
pub(crate) struct Groups {
    pub(crate) state: Rc<ShardState>,
    /// The settings of this node. [`Self::config`] returns those that are in force.
    node_config: GroupConfig,
    /// Size at which a batch of records accepts no further one.
    batch_bytes_max: usize,
    /// Links to the groups of each shard, by index.
    links: Vec<CallLink<Self>>,
    coordinators: RefCell<BTreeMap<PartitionIndex, Rc<Coordinator>>>,
    /// Time at which the clock checks the coordinators next.
    wakes_at: Cell<MonotonicMs>,
    /// Signals a deadline before `wakes_at`.
    due_earlier: Notify,
    pace: RefCell<HeartbeatPace>,
    /// Limits the coordinators that read their logs at the same time.
    loading: Semaphore,
    snapshots: snapshot::Snapshots,
}

impl Groups {
    /// Creates the groups of a shard. `links` are the mailboxes of each shard's groups, by index. The shard's log
    /// accepts batches of up to `log_batch_bytes_max`.
    pub(crate) fn new(
        state: &Rc<ShardState>,
        config: GroupConfig,
        log_batch_bytes_max: usize,
        links: Vec<Mailbox<Call<Self>>>,
    ) -> Rc<Self> {
        let link = |mailbox| CallLink::new(mailbox, limits::GROUP_CREDIT_COUNT);
        Rc::new(Self {
            state: Rc::clone(state),
            node_config: config,
            batch_bytes_max: limits::GROUP_BATCH_BYTES_MAX.min(log_batch_bytes_max / 2),
            links: links.into_iter().map(link).collect(),
            coordinators: RefCell::default(),
            wakes_at: Cell::new(MonotonicMs::NEVER),
            due_earlier: Notify::new(),
            pace: RefCell::default(),
            loading: Semaphore::new(limits::GROUP_LOAD_COUNT_MAX),
            snapshots: snapshot::Snapshots::default(),
        })
    }

    fn config(&self) -> GroupConfig {
        cluster_values::of_groups(&self.state.topics.image(), self.node_config)
    }

    fn all(&self) -> Vec<Rc<Coordinator>> {
        self.coordinators.borrow().values().cloned().collect()
    }

    /// Wakes the clock at this time, or earlier.
    fn due_at(&self, at: MonotonicMs) {
        if at < self.wakes_at.get() {
            self.wakes_at.set(at);
            self.due_earlier.notify_one();
        }
    }
}

impl Callee for Groups {
    fn shard(&self) -> &Shard {
        &self.state.shard
    }

    async fn reached(&self, version: MetadataVersion) {
        self.state.topics.reached(version).await;
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("coordinators", &self.coordinators.borrow().len()).finish_non_exhaustive()
    }
}

/// Returns the offset up to which a snapshot covers the log of a coordinator, 0 without a snapshot. The next load of
/// the groups reads the log from there on, so later tombstones must stay. `None` if the groups are not loaded here.
pub(crate) fn snapshot_offset(groups: &Groups, index: PartitionIndex) -> Option<Offset> {
    let coordinators = groups.coordinators.borrow();
    let coordinator = coordinators.get(&index).filter(|coordinator| coordinator.is_serving())?;
    Some(Offset(coordinator.stored.snapshot_offset.get()))
}

pub(crate) fn offsets_topic(state: &ShardState) -> Option<Arc<Topic>> {
    state.topics.image().topic_named(OFFSETS_TOPIC).cloned()
}

/// Creates `__consumer_offsets` on first use, as Kafka does.
pub(crate) async fn ensure_offsets_topic(state: &ShardState) -> Result<(), ErrorCode> {
    if is_any_group_kept(state).await {
        return Ok(());
    }
    create_with_defaults(state, OFFSETS_TOPIC, None).await.map(drop)
}

/// Returns whether `__consumer_offsets` exists. Asks for the newest metadata if this shard does not know the topic.
pub(crate) async fn is_any_group_kept(state: &ShardState) -> bool {
    if offsets_topic(state).is_none() {
        refresh(state).await;
    }
    offsets_topic(state).is_some()
}

/// Returns the partition of `__consumer_offsets` that stores a group.
pub fn partition_of(topic: &Topic, group_id: &str) -> PartitionRef {
    let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    PartitionRef { topic_id: topic.topic_id, partition: partition_for(group_id, count) }
}

/// Runs `work` with the coordinator of a group, on the shard that has it.
pub(crate) async fn at_coordinator<R, W, F>(
    groups: &Rc<Groups>,
    hold: Hold,
    group_id: &str,
    work: W,
) -> Result<R, CoordinatorError>
where
    R: Send + 'static,
    W: FnOnce(CoordinatorRef) -> F + Send + 'static,
    F: Future<Output = R> + 'static,
{
    let state = &groups.state;
    let topic = offsets_topic(state).ok_or(CoordinatorError::NotHere)?;
    let at = partition_of(&topic, group_id);
    // librdkafka does not recover if it is sent away, and then finds the same coordinator again.
    hold.until_elected(state, at).await;
    let shard = state.topics.route(at).map_err(|_| CoordinatorError::NotHere)?.shard;
    let call = async move |groups: Rc<Groups>| Ok(work(CoordinatorRef::open(&groups, hold, at).await?).await);
    at_shard(groups, shard, call).await?
}

/// Returns the time until the next heartbeat of a member, in milliseconds. The member has just sent one.
pub(crate) fn heartbeat_interval_ms(groups: &Groups, outcome: &HeartbeatOutcome) -> u32 {
    let now = clock::now(&groups.state).monotonic;
    groups.pace.borrow_mut().heard(now, outcome.is_waiting, outcome.interval_ms)
}

/// Runs `work` on a shard.
pub(crate) async fn at_shard<R, W, F>(groups: &Rc<Groups>, shard: ShardIndex, work: W) -> Result<R, CoordinatorError>
where
    R: Send + 'static,
    W: FnOnce(Rc<Groups>) -> F + Send + 'static,
    F: Future<Output = R> + 'static,
{
    if shard == groups.state.index {
        return Ok(work(Rc::clone(groups)).await);
    }
    let link = groups.links.get(usize::from(shard.0)).ok_or(CoordinatorError::NotHere)?;
    link.call(groups.state.topics.version(), work).await.map_err(|_| CoordinatorError::NotHere)
}

/// Returns the coordinators of this shard, in the order of their partitions. Waits for those that are still loading,
/// for [`limits::GROUP_LOAD_WAIT_MS_MAX`] at most.
pub(crate) async fn serving_here(groups: &Rc<Groups>) -> Result<Vec<CoordinatorRef>, CoordinatorError> {
    let state = &groups.state;
    let Some(topic) = offsets_topic(state) else { return Ok(Vec::new()) };
    let deadline = state.shard.now() + Duration::from_millis(limits::GROUP_LOAD_WAIT_MS_MAX);
    let mut serving = Vec::new();
    for coordinator in begin_all(groups, &topic) {
        serving.push(coordinator.loaded(deadline).await?);
    }
    Ok(serving)
}

/// Returns the coordinators of this shard, in the order of their partitions. New ones begin to read their logs.
fn begin_all(groups: &Rc<Groups>, topic: &Topic) -> Vec<CoordinatorRef> {
    let partitions = topic.indexed().map(|(partition, _)| PartitionRef { topic_id: topic.topic_id, partition });
    partitions.filter_map(|at| CoordinatorRef::begin(groups, at).ok()).collect()
}

/// Returns the coordinators that exist on this shard, in the order of their partitions, loaded or not.
pub(crate) fn coordinators(groups: &Rc<Groups>) -> Vec<CoordinatorRef> {
    groups.all().iter().map(|coordinator| CoordinatorRef::to(groups, coordinator)).collect()
}

/// Begins to load every coordinator of this shard, so that members from before the start expire one session timeout
/// from now. Shard 0 also removes snapshots that belong to no partition.
pub(crate) fn load_all(groups: &Rc<Groups>) {
    let state = &groups.state;
    if let Some(topic) = offsets_topic(state) {
        begin_all(groups, &topic);
    }
    if state.index == ShardIndex(0) {
        let state = Rc::clone(state);
        state.shard.clone().spawn(async move { snapshot::remove_strays(&state).await });
    }
}

/// Ends the waiting of members for other members, because the broker stops.
pub(crate) fn stop(groups: &Rc<Groups>) {
    for coordinator in groups.all() {
        CoordinatorRef::to(groups, &coordinator).stop();
    }
}

/// Gives the coordinators a newer image. Drops those whose partition was deleted or has moved, and the offsets of the
/// topics in `gone`.
pub(crate) fn metadata_changed(groups: &Rc<Groups>, gone: &[&Arc<Topic>]) {
    let state = &groups.state;
    let image = state.topics.image();
    gone.iter().for_each(|topic| snapshot::topic_gone(state, topic));
    drop_outdated(groups);
    coordinators(groups).iter().for_each(|coordinator| coordinator.metadata_changed(&image, gone));
}

/// Drops and loads coordinators as the leaders of their partitions change.
pub(crate) async fn follow_leaders(groups: Rc<Groups>) {
    let state = &groups.state;
    loop {
        let leaders = state.topics.leaders();
        let version = state.topics.version();
        drop_outdated(&groups);
        offsets_topic(state).map(|topic| begin_all(&groups, &topic));
        state
            .topics
            .until(|| !Arc::ptr_eq(&state.topics.leaders(), &leaders) || state.topics.version() > version)
            .await;
    }
}

fn drop_outdated(groups: &Groups) {
    for coordinator in groups.all().iter().filter(|coordinator| !coordinator.is_current(&groups.state)) {
        coordinator.give_up();
        groups.coordinators.borrow_mut().remove(&coordinator.at().partition);
    }
}
