//! A single coordinator: the state machine of one partition, the requests that wait for it, and the records that it
//! still has to write.
//!
//! An event changes the state immediately, and its effects join a queue, from which their records are appended in
//! order. Effects that are queued during one append share the next one, up to a limit. A response is only sent once all
//! records before it are durable. If an append fails, the state is ahead of the log, so the coordinator is unloaded:
//! the waiting requests get an error that clients retry, and the next request loads a new coordinator from the log.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::coordination::{Effects, MonotonicMs, Now, Waiter};
use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_protocol::LeaderEpoch;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::sync::{Event, oneshot};
use ouzel_runtime::{Instant, timeout_at};

use super::batches::Framing;
use super::error::CoordinatorError;
use super::load::{self, LoadedState};
use super::machine::{EffectsOf, StateMachine};
use super::snapshot::{self, StoredSizes};
use super::{Coordinators, clock, writer};
use crate::limits;
use crate::memory::state_memory::Charge;
use crate::partitions::leader::PartitionLeader;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::catch_up;
use crate::shard::state::ShardState;

pub(crate) struct Coordinator<M: StateMachine> {
    at: PartitionRef,
    /// The epoch in which the log was read. In any other epoch, another node may have changed the state.
    epoch: LeaderEpoch,
    phase: RefCell<Phase<M>>,
    /// Set when the log was read, or when the coordinator was unloaded.
    loaded: Event,
    /// Whether this node's metadata is at least as new as any with which the log's records were written.
    has_caught_up: Cell<bool>,
    pub(super) stored: StoredSizes,
}

enum Phase<M: StateMachine> {
    Loading,
    Serving(Box<LoadedCoordinator<M>>),
    Gone,
}

struct LoadedCoordinator<M: StateMachine> {
    machine: M,
    /// The memory of `machine`, as charged to the node's limits.
    charge: Charge,
    waiting: BTreeMap<Waiter, oneshot::Sender<M::Response>>,
    next_waiter: u64,
    queue: VecDeque<PendingEffects<M>>,
    /// Whether a task is appending the queued effects.
    is_writing: bool,
}

/// Effects to make durable, and a reader to notify afterwards.
struct PendingEffects<M: StateMachine> {
    effects: EffectsOf<M>,
    framing: Framing,
    /// A caller of [`CoordinatorRef::read`] that waits until the state that it saw is durable.
    reader: Option<oneshot::Sender<()>>,
}

impl<M: StateMachine> PendingEffects<M> {
    fn plain(effects: EffectsOf<M>) -> Self {
        Self { effects, framing: Framing::Plain, reader: None }
    }
}

/// A handle through which requests use a coordinator.
pub(crate) struct CoordinatorRef<M: StateMachine> {
    pub(crate) host: Rc<Coordinators<M>>,
    coordinator: Rc<Coordinator<M>>,
}

impl<M: StateMachine> Clone for CoordinatorRef<M> {
    fn clone(&self) -> Self {
        Self::new(&self.host, &self.coordinator)
    }
}

impl<M: StateMachine> CoordinatorRef<M> {
    pub(super) fn new(host: &Rc<Coordinators<M>>, coordinator: &Rc<Coordinator<M>>) -> Self {
        Self { host: Rc::clone(host), coordinator: Rc::clone(coordinator) }
    }

    pub(crate) fn state(&self) -> &Rc<ShardState> {
        &self.host.state
    }

    pub(crate) fn partition(&self) -> PartitionRef {
        self.coordinator.at
    }

    /// Returns the leader epoch in which the log was read.
    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.coordinator.epoch
    }

    /// Returns how many bytes a start would read for this coordinator.
    pub(super) fn stored(&self) -> &StoredSizes {
        &self.coordinator.stored
    }

    /// Returns the coordinator of a partition that this shard owns, after its log was read. Waits for that at most
    /// [`limits::COORDINATOR_LOAD_WAIT_MS_MAX`].
    pub(super) async fn open(
        host: &Rc<Coordinators<M>>,
        leader_wait: LeaderWait,
        at: PartitionRef,
    ) -> Result<Self, CoordinatorError> {
        leader_wait.leased(&host.state, at).await.map_err(|_| CoordinatorError::NotHere)?;
        let deadline = host.state.shard.now() + Duration::from_millis(limits::COORDINATOR_LOAD_WAIT_MS_MAX);
        Self::begin(host, at)?.loaded(deadline).await
    }

    /// Returns the coordinator of a partition that this shard owns. A new coordinator starts to read its log.
    pub(super) fn begin(host: &Rc<Coordinators<M>>, at: PartitionRef) -> Result<Self, CoordinatorError> {
        let epoch = host.state.topics.owned(at).map_err(|_| CoordinatorError::NotHere)?.leader_epoch;
        let known = host.coordinators.borrow().get(&at.partition).cloned();
        let coordinator = match known {
            Some(known) if (known.at, known.epoch) == (at, epoch) && !known.is_gone() => known,
            _ => Self::load(host, at, epoch),
        };
        Ok(Self::new(host, &coordinator))
    }

    /// Waits until the coordinator has read its log, at most until `deadline`.
    pub(super) async fn loaded(self, deadline: Instant) -> Result<Self, CoordinatorError> {
        let loaded = timeout_at(&self.state().shard, deadline, self.coordinator.loaded.wait()).await;
        match (loaded, &*self.coordinator.phase.borrow()) {
            (Err(_), Phase::Loading) => return Err(CoordinatorError::Loading),
            (_, Phase::Gone) => return Err(CoordinatorError::Failed),
            _ => {}
        }
        Ok(self)
    }

    fn load(host: &Rc<Coordinators<M>>, at: PartitionRef, epoch: LeaderEpoch) -> Rc<Coordinator<M>> {
        let phase = RefCell::new(Phase::Loading);
        let coordinator = Rc::new(Coordinator {
            at,
            epoch,
            phase,
            loaded: Event::new(),
            has_caught_up: Cell::new(false),
            stored: StoredSizes::default(),
        });
        let earlier = host.coordinators.borrow_mut().insert(at.partition, Rc::clone(&coordinator));
        if let Some(earlier) = earlier {
            earlier.unload();
        }
        let this = Self::new(host, &coordinator);
        host.state.shard.spawn(async move { this.read_log().await });
        coordinator
    }

    async fn read_log(self) {
        // An append of the previous coordinator may have timed out, and may still be committed.
        if let Ok(leader) = PartitionLeader::find(self.state(), self.coordinator.at) {
            leader.drain(self.state()).await;
        }
        let loaded = {
            let _turn = self.host.loading.acquire(1).await;
            load::from_disk::<M>(self.state(), self.coordinator.at, &self.host.shared).await
        };
        match loaded {
            _ if self.coordinator.is_gone() => {}
            _ if !self.coordinator.is_current(self.state()) => self.coordinator.unload(),
            Ok(loaded) => self.start_serving(loaded),
            Err(error) if error.awaits_repair() => self.coordinator.unload(),
            Err(error) => {
                let shard = self.state().index.0;
                let partition = self.coordinator.at.partition.0;
                tracing::error!(shard, partition, %error, "failed to load a partition's {}", M::SUBJECT);
                self.coordinator.unload();
            }
        }
        self.coordinator.loaded.set();
        self.drop_deleted_topics().await;
        self.coordinator.has_caught_up.set(true);
    }

    fn start_serving(&self, loaded: LoadedState<M>) {
        let LoadedState { mut machine, next_record, tail_bytes, snapshot_bytes, snapshot_offset, .. } = loaded;
        machine.follow(&self.host.shared, self.state().topics.image());
        let serving = LoadedCoordinator {
            machine,
            charge: Charge::new(&self.state().memory.node_state),
            waiting: BTreeMap::new(),
            next_waiter: 0,
            queue: VecDeque::new(),
            is_writing: false,
        };
        *self.coordinator.phase.borrow_mut() = Phase::Serving(Box::new(serving));

        let now = clock::now(self.state());
        let _ = self.with(|serving| {
            let mut effects = serving.machine.start(now);
            effects.records.splice(..0, next_record);
            serving.enqueue(PendingEffects::plain(effects));
        });

        self.stored().snapshot_bytes.set(snapshot_bytes);
        self.stored().snapshot_offset.set(snapshot_offset.0);
        snapshot::on_log_grown(self, tail_bytes);
    }

    /// Catches up on the metadata, and forgets the topics that were deleted while the partition had no coordinator.
    async fn drop_deleted_topics(&self) {
        let state = self.state();
        // In a cluster, this node's metadata may lag, so an unknown topic may be a new one (rule G13).
        while !state.topics.image().members().is_empty() {
            if !self.look(M::refers_to_topics).unwrap_or(false) {
                return;
            }
            if catch_up(state).await {
                break;
            }
            if state.stops_within(Duration::from_millis(limits::COORDINATOR_RETRY_MS.into())).await {
                return;
            }
        }
        // If the coordinator was unloaded, its successor forgets the topics.
        let _ = self.with(|serving| {
            serving.machine.follow(&self.host.shared, state.topics.image());
            serving.machine.forget_unknown_topics();
        });
    }

    /// Runs `work` on the state, within the memory that the node has left. Then starts to write the effects that `work`
    /// queued, and tells the clock the next deadline.
    fn with<R>(&self, work: impl FnOnce(&mut LoadedCoordinator<M>) -> R) -> Result<R, CoordinatorError> {
        let (result, starts_writing, due_at) = {
            let mut phase = self.coordinator.phase.borrow_mut();
            let serving = match &mut *phase {
                Phase::Serving(serving) => serving,
                Phase::Loading => return Err(CoordinatorError::Loading),
                Phase::Gone => return Err(CoordinatorError::Failed),
            };
            let memory = &self.state().memory.node_state;
            serving.machine.limit_growth(memory);
            let result = work(serving);
            if let Some(kind) = serving.machine.charge(&mut serving.charge) {
                memory.refused(kind, self.state().shard.now());
            }
            let starts_writing = !serving.is_writing && !serving.queue.is_empty();
            serving.is_writing |= starts_writing;
            (result, starts_writing, serving.machine.next_deadline())
        };
        if starts_writing {
            let this = self.clone();
            self.state().shard.spawn(async move { this.write().await });
        }
        self.host.due_at(due_at);
        Ok(result)
    }

    /// Handles an event and returns its response, which may have to wait for other clients. If the future is dropped,
    /// the response is lost, but the event still counts. If the log accepts no appends, the event is refused and
    /// changes nothing. [`Self::direct`] and [`Self::read`] still work then.
    pub(crate) async fn ask(
        &self,
        event: impl FnOnce(&mut M, Now, Waiter) -> EffectsOf<M>,
    ) -> Result<M::Response, CoordinatorError> {
        self.ask_in(Framing::Plain, event).await
    }

    /// Does the same as [`Self::ask`], for an event whose records may be part of a transaction.
    pub(crate) async fn ask_in(
        &self,
        framing: Framing,
        event: impl FnOnce(&mut M, Now, Waiter) -> EffectsOf<M>,
    ) -> Result<M::Response, CoordinatorError> {
        self.check_appends()?;
        let now = clock::now(self.state());
        let response = self.with(|serving| {
            let (sender, receiver) = oneshot::channel();
            let waiter = Waiter(serving.next_waiter);
            serving.next_waiter += 1;
            serving.waiting.insert(waiter, sender);
            let effects = event(&mut serving.machine, now, waiter);
            serving.enqueue(PendingEffects { effects, framing, reader: None });
            receiver
        })?;
        response.await.map_err(|_| CoordinatorError::Failed)
    }

    /// Handles an event and returns its result without waiting for its records. [`Self::read`] waits for them.
    pub(crate) fn submit<R>(
        &self,
        event: impl FnOnce(&mut M, Now) -> (R, EffectsOf<M>),
    ) -> Result<R, CoordinatorError> {
        self.check_appends()?;
        let now = clock::now(self.state());
        self.with(|serving| {
            let (result, effects) = event(&mut serving.machine, now);
            serving.enqueue(PendingEffects::plain(effects));
            result
        })
    }

    /// Does the same as [`Self::submit`], but returns the result once all records up to its own are durable.
    pub(crate) async fn commit<R>(
        &self,
        event: impl FnOnce(&mut M, Now) -> (R, EffectsOf<M>),
    ) -> Result<R, CoordinatorError> {
        let result = self.submit(event)?;
        self.read(|_| result).await
    }

    /// Changes the state as a marker does, and waits until that marker is durable.
    pub(crate) async fn mark(&self, framing: Framing, change: impl FnOnce(&mut M)) -> Result<(), CoordinatorError> {
        self.check_appends()?;
        let (sender, durable) = oneshot::channel();
        self.with(|serving| {
            change(&mut serving.machine);
            serving.enqueue(PendingEffects { effects: Effects::new(), framing, reader: Some(sender) });
        })?;
        durable.await.map_err(|_| CoordinatorError::Failed)
    }

    /// Returns whether this node knows every metadata change that the loaded state depends on. A coordinator already
    /// serves requests before that.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.coordinator.has_caught_up.get()
    }

    /// Returns whether every change of the state is durable.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(&*self.coordinator.phase.borrow(), Phase::Serving(serving) if !serving.is_writing)
    }

    fn check_appends(&self) -> Result<(), CoordinatorError> {
        let is_refused = self.refuses_appends();
        if is_refused {
            self.postpone_deadlines();
        }
        if is_refused || self.state().stopping.is_set() { Err(CoordinatorError::Failed) } else { Ok(()) }
    }

    /// Returns whether the log accepts no appends, because this disk or too many disks of its replica set are full.
    fn refuses_appends(&self) -> bool {
        PartitionLeader::find(self.state(), self.partition()).is_ok_and(|leader| leader.refuses_appends(self.state()))
    }

    /// Postpones the clients' deadlines, because the log is rejecting appends and with them their requests.
    fn postpone_deadlines(&self) {
        // No deadline becomes earlier, so the clock need not be told.
        if let Phase::Serving(serving) = &mut *self.coordinator.phase.borrow_mut() {
            serving.machine.postpone();
        }
    }

    /// Fails the requests that are waiting for other clients, because the broker is stopping. Requests whose records
    /// are being written still get their responses.
    pub(super) fn stop(&self) {
        // A coordinator that is not loaded has no such requests.
        let _ = self.with(|serving| {
            for waiter in serving.machine.parked() {
                serving.waiting.remove(&waiter);
            }
        });
    }

    /// Handles an event whose result waits neither for the log nor for other clients.
    pub(crate) fn direct<R>(&self, event: impl FnOnce(&mut M, Now) -> R) -> Result<R, CoordinatorError> {
        let now = clock::now(self.state());
        self.with(|serving| event(&mut serving.machine, now))
    }

    /// Waits until a majority confirms that no successor has newer commits (rule G22).
    pub(crate) async fn confirm(&self, leader_wait: LeaderWait) -> Result<(), CoordinatorError> {
        match leader_wait.confirmed(self.state(), self.coordinator.at).await {
            Ok(partition) if partition.leader_epoch == self.epoch() => Ok(()),
            _ => Err(CoordinatorError::NotHere),
        }
    }

    /// Reads the state, and waits until every change in it is durable.
    pub(crate) async fn read<R>(&self, question: impl FnOnce(&M) -> R) -> Result<R, CoordinatorError> {
        let (response, settled) = self.with(|serving| {
            let response = question(&serving.machine);
            if !serving.is_writing {
                return (response, None);
            }
            let (sender, receiver) = oneshot::channel();
            serving.enqueue(PendingEffects { reader: Some(sender), ..PendingEffects::plain(Effects::new()) });
            (response, Some(receiver))
        })?;
        if let Some(settled) = settled {
            settled.await.map_err(|_| CoordinatorError::Failed)?;
        }
        Ok(response)
    }

    /// Reads the state, including changes that are not durable yet. It is meant for observers, such as metrics.
    pub(crate) fn look<R>(&self, question: impl FnOnce(&M) -> R) -> Result<R, CoordinatorError> {
        match &*self.coordinator.phase.borrow() {
            Phase::Serving(serving) => Ok(question(&serving.machine)),
            Phase::Loading => Err(CoordinatorError::Loading),
            Phase::Gone => Err(CoordinatorError::Failed),
        }
    }

    /// Returns the holder to store with a record.
    pub(super) fn holder_of(&self, record: &M::Record) -> Holder {
        self.look(|machine| machine.holder_of(record)).unwrap_or_default()
    }

    /// Handles the deadlines that have passed. Returns the next deadline.
    pub(super) fn tick(&self, now: Now) -> MonotonicMs {
        if self.refuses_appends() {
            // Handling a deadline writes records, so all deadlines are postponed. Clients may have been silent only
            // because their requests were refused.
            self.postpone_deadlines();
            return now.monotonic.after(limits::COORDINATOR_RETRY_MS);
        }
        let next = self.with(|serving| {
            if serving.machine.next_deadline() <= now.monotonic {
                let effects = serving.machine.tick(now);
                serving.enqueue(PendingEffects::plain(effects));
            }
            serving.machine.next_deadline()
        });
        next.unwrap_or(MonotonicMs::NEVER)
    }

    /// Gives the state new metadata, and lets it forget the topics that are `gone`.
    pub(super) fn metadata_changed(&self, image: &Arc<MetadataImage>, gone: &[&Arc<Topic>]) {
        // A coordinator that is still loading uses the newest metadata afterwards, and then forgets deleted topics.
        let _ = self.with(|serving| {
            serving.machine.follow(&self.host.shared, Arc::clone(image));
            gone.iter().for_each(|topic| serving.machine.forget_topic(topic));
        });
    }

    /// Appends the queued effects until the queue is empty.
    async fn write(&self) {
        loop {
            let mut batch = {
                let mut phase = self.coordinator.phase.borrow_mut();
                let Phase::Serving(serving) = &mut *phase else { return };
                let batch = serving.next_batch();
                serving.is_writing = !batch.is_empty();
                batch
            };
            if batch.is_empty() {
                return;
            }
            if Mutation::MarkerBeforeDecision.is_active() {
                let early = batch
                    .iter_mut()
                    .flat_map(|one| one.effects.responses.extract_if(.., |(to, _)| *to == Waiter::SHARD));
                early.for_each(|(_, response)| (self.host.act)(self, response));
            }
            let events: Vec<_> = batch.iter().map(|one| (one.framing, one.effects.records.as_slice())).collect();

            let written = writer::append::<M>(
                self.state(),
                self.partition(),
                self.epoch(),
                &events,
                |record| self.holder_of(record),
                self.host.batch_bytes_max,
            )
            .await;
            if let Err(error) = written.map(|bytes| snapshot::on_log_grown(self, bytes)) {
                let shard = self.state().index.0;
                let partition = self.coordinator.at.partition.0;
                tracing::warn!(shard, partition, ?error, "could not write records: reloading the {}", M::SUBJECT);
                self.coordinator.unload();
                return;
            }
            self.respond(batch);
        }
    }

    /// Sends the responses of effects that are durable.
    fn respond(&self, batch: Vec<PendingEffects<M>>) {
        for PendingEffects { effects, reader, .. } in batch {
            for (waiter, response) in effects.responses {
                let sender = match &mut *self.coordinator.phase.borrow_mut() {
                    Phase::Serving(serving) => serving.waiting.remove(&waiter),
                    _ => continue,
                };
                match sender {
                    // The request may have been dropped meanwhile.
                    Some(sender) => drop(sender.send(response)),
                    None if waiter == Waiter::SHARD => (self.host.act)(self, response),
                    None => {}
                }
            }
            let _ = reader.map(|reader| reader.send(()));
        }
    }
}

impl<M: StateMachine> Coordinator<M> {
    pub(super) fn is_serving(&self) -> bool {
        matches!(&*self.phase.borrow(), Phase::Serving(_))
    }

    /// Returns whether this shard has led the partition ever since the log was read.
    pub(super) fn is_current(&self, state: &ShardState) -> bool {
        state.topics.owned(self.at).is_ok_and(|partition| partition.leader_epoch == self.epoch)
    }

    fn is_gone(&self) -> bool {
        matches!(&*self.phase.borrow(), Phase::Gone)
    }

    /// Drops the coordinator's state, which fails all requests that are waiting for it.
    pub(super) fn unload(&self) {
        let phase = std::mem::replace(&mut *self.phase.borrow_mut(), Phase::Gone);
        drop(phase);
        self.loaded.set();
    }
}

impl<M: StateMachine> LoadedCoordinator<M> {
    /// Queues effects. If there is nothing to write or to wait for, sends the responses immediately.
    fn enqueue(&mut self, pending: PendingEffects<M>) {
        let PendingEffects { effects, framing, reader } = pending;
        let is_work = !effects.records.is_empty()
            || matches!(framing, Framing::Marker(..))
            || effects.responses.iter().any(|(waiter, _)| *waiter == Waiter::SHARD);
        if !is_work && !self.is_writing && self.queue.is_empty() {
            for (waiter, response) in effects.responses {
                let _ = self.waiting.remove(&waiter).map(|sender| sender.send(response));
            }
            let _ = reader.map(|reader| reader.send(()));
        } else if !effects.is_empty() || reader.is_some() {
            self.queue.push_back(PendingEffects { effects, framing, reader });
        }
    }

    /// Takes the effects of the next append out of the queue: at most [`limits::COORDINATOR_BATCH_RECORD_COUNT_MAX`]
    /// records, or a single event with more.
    fn next_batch(&mut self) -> Vec<PendingEffects<M>> {
        let mut batch = Vec::new();
        let mut record_count = 0;
        while let Some(next) = self.queue.front() {
            if record_count > 0
                && record_count + next.effects.records.len() > limits::COORDINATOR_BATCH_RECORD_COUNT_MAX
            {
                break;
            }
            record_count += next.effects.records.len();
            batch.extend(self.queue.pop_front());
        }
        batch
    }
}
