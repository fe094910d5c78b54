//! All transactional ids of one partition of `__transaction_state`. Owns their order by deadline and by age, and their
//! memory. `coordinator/producer.rs` decides about one id. Lives on the shard that owns the partition.

mod producer;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter, WallMs};
use ouzel_broker_core::heap_bytes;
use ouzel_protocol::peer::{EnrolRequest, Enrolment, ResolveRequest};
use ouzel_protocol::{ErrorCode, Marker, ProducerId, ProducerIdentity};

use crate::limits::{self, TransactionConfig};
use crate::request::{Action, ConnectionTime, Effects, Request, Response};
use crate::state::{TransactionRecord, TransactionState, TransactionalId};
use producer::{Context, PARTICIPANT_BYTES, Producer};

pub use producer::TransactionCounts;

/// Memory of an id without its name and its participants. It is in four trees, whose nodes may be half empty.
const ID_BYTES: usize = 2 * (size_of::<Producer>() + 4 * size_of::<(TransactionalId, u64)>());

/// The transactional ids of one partition.
#[derive(Clone, Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    counts: Rc<TransactionCounts>,
    producers: BTreeMap<TransactionalId, Producer>,
    ids: BTreeMap<ProducerId, TransactionalId>,
    /// The ids that have a deadline.
    alarms: BTreeSet<(MonotonicMs, TransactionalId)>,
    /// The ids without a transaction, by the time of their last record.
    idle: BTreeSet<(WallMs, TransactionalId)>,
    open_count: usize,
    ending_count: usize,
    bytes: usize,
    /// The memory that the node uses for transactions, and its limit.
    room: (usize, usize),
    /// Set if the last event was refused for want of memory, or has removed an id for that reason.
    is_short: Cell<bool>,
    expiry_at: MonotonicMs,
    /// No older connection is known to be its producer's newest one (rule X8).
    loaded_at: ConnectionTime,
    is_postponed: bool,
}

impl TransactionCoordinator {
    /// Creates a coordinator without ids, which adds to `counts`. The caller passes the records of the log to
    /// [`Self::apply`], and then calls [`Self::start`].
    pub fn new(config: TransactionConfig, counts: Rc<TransactionCounts>) -> Self {
        Self {
            config,
            counts,
            producers: BTreeMap::new(),
            ids: BTreeMap::new(),
            alarms: BTreeSet::new(),
            idle: BTreeSet::new(),
            open_count: 0,
            ending_count: 0,
            bytes: 0,
            room: (0, usize::MAX),
            is_short: Cell::new(false),
            expiry_at: MonotonicMs::NEVER,
            loaded_at: ConnectionTime::default(),
            is_postponed: false,
        }
    }

    /// Applies a record of the log, before the start.
    pub fn apply(&mut self, TransactionRecord { id, state }: TransactionRecord) {
        self.take(&id);
        if let Some(state) = state {
            self.put(Producer::new(id, state));
        }
    }

    /// Ends the replay. An open transaction keeps the rest of its timeout, and the markers of a decided one are due.
    pub fn start(&mut self, now: Now) -> Effects {
        self.loaded_at = ConnectionTime(now.monotonic.0.saturating_mul(1_000));
        self.expiry_at = if self.idle.is_empty() { MonotonicMs::NEVER } else { now.monotonic };
        self.change_busy(now, Producer::start)
    }

    /// Replaces the settings for all later events.
    pub fn set_config(&mut self, config: TransactionConfig) {
        self.config = config;
    }

    /// Sets the memory that the node's transactions take and may take, for the next event.
    pub fn set_room(&mut self, used_bytes: usize, bytes_max: usize) {
        self.room = (used_bytes, bytes_max);
        self.is_short.set(false);
    }

    /// Handles a request of a producer. The response follows at once, or after the markers of its last transaction.
    pub fn handle(&mut self, now: Now, waiter: Waiter, id: &str, request: Request) -> Effects {
        let mut effects = Effects::new();
        let refusal = match request.action {
            Action::Init { .. } if !(1..=limits::ID_BYTES_MAX).contains(&id.len()) => Some(ErrorCode::InvalidRequest),
            Action::Init { timeout_ms, .. }
                if timeout_ms < 1 || timeout_ms.unsigned_abs() > self.config.timeout_ms_max =>
            {
                Some(ErrorCode::InvalidTransactionTimeout)
            }
            _ => None,
        };
        let response = match (refusal, &request.action) {
            (Some(error), _) => Response::Refused(error),
            _ if self.producers.contains_key(id) => {
                self.change(now, id, &mut effects, |producer, ctx| producer.handle(ctx, waiter, request));
                return effects;
            }
            (_, Action::Init { timeout_ms, known }) => match request.fresh_id {
                None => Response::NeedsProducerId,
                Some(_) if !self.make_room(now, ID_BYTES + heap_bytes(id.len()), &mut effects) => {
                    Response::Refused(ErrorCode::CoordinatorNotAvailable)
                }
                Some(fresh) => {
                    self.put(Producer::first(id.into(), fresh, timeout_ms.unsigned_abs(), *known));
                    let first = self.change(now, id, &mut effects, |one, ctx| one.welcome(ctx, request.connection));
                    Response::Done(first.expect("it was added"))
                }
            },
            _ => Response::Refused(ErrorCode::InvalidProducerIdMapping),
        };
        effects.respond(waiter, response);
        effects
    }

    /// Enrols a partition (rule X1). The enrolment is durable when the effects so far are.
    pub fn enrol(&mut self, now: Now, request: EnrolRequest) -> (Result<Enrolment, ErrorCode>, Effects) {
        let (enrolled, effects) = self.change_of(now, request.producer.id, |one, ctx| one.enrol(ctx, request));
        (enrolled.unwrap_or(Err(ErrorCode::InvalidProducerIdMapping)), effects)
    }

    /// Returns the transaction of an open range, if one claims it (rule X6). The result counts when the effects are
    /// durable. If there are none, a majority must confirm the coordinator.
    pub fn resolve(&mut self, now: Now, request: ResolveRequest) -> (Option<Enrolment>, Effects) {
        let (resolved, effects) = self.change_of(now, request.producer.id, |one, ctx| one.resolve(ctx, request));
        (resolved.flatten(), effects)
    }

    /// Aborts the open transaction of a producer for an operator, and fences the producer.
    pub fn abort(&mut self, now: Now, waiter: Waiter, producer: ProducerIdentity) -> Effects {
        let (found, mut effects) = self.change_of(now, producer.id, |one, ctx| one.abort(ctx, waiter, producer));
        if found.is_none() {
            effects.respond(waiter, Response::Refused(ErrorCode::InvalidProducerIdMapping));
        }
        effects
    }

    /// Notes that all markers of a transaction are durable.
    pub fn markers_written(&mut self, now: Now, id: &str, marker: Marker) -> Effects {
        let mut effects = Effects::new();
        self.change(now, id, &mut effects, |producer, ctx| producer.markers_written(ctx, marker));
        effects
    }

    /// Notes that the log accepts no records now. At the next tick, all timeouts begin again.
    pub fn postpone(&mut self) {
        self.is_postponed = true;
    }

    /// Returns the time at which [`Self::tick`] has something to do.
    pub fn next_deadline(&self) -> MonotonicMs {
        self.alarms.first().map_or(self.expiry_at, |(at, _)| self.expiry_at.min(*at))
    }

    /// Handles the deadlines that have passed, and removes expired ids.
    pub fn tick(&mut self, now: Now) -> Effects {
        let is_postponed = std::mem::take(&mut self.is_postponed);
        let mut effects = if is_postponed { self.change_busy(now, Producer::begin_timeout) } else { Effects::new() };
        while let Some((_, id)) = self.alarms.first().filter(|(at, _)| *at <= now.monotonic).cloned() {
            self.change(now, &id, &mut effects, Producer::tick);
        }
        if self.expiry_at <= now.monotonic {
            let remove = |_: &usize| self.remove_oldest(now, limits::ID_EXPIRATION_MS, &mut effects).is_some();
            let is_done = (0..limits::EXPIRY_COUNT_MAX).take_while(remove).count() < limits::EXPIRY_COUNT_MAX;
            self.expiry_at = now.monotonic.after(if is_done { limits::EXPIRY_PAUSE_MS } else { 0 });
        }
        effects
    }

    /// Returns the requests that wait for markers.
    pub fn parked(&self) -> impl Iterator<Item = Waiter> {
        self.alarms.iter().flat_map(|(_, id)| self.producers[id].parked())
    }

    /// Returns the state of an id. It may not be durable yet.
    pub fn state(&self, id: &str) -> Option<&TransactionState> {
        self.producers.get(id).map(|producer| &producer.state)
    }

    /// Returns the ids behind `after` with their states, in order.
    pub fn states(&self, after: Option<&str>) -> impl Iterator<Item = (&TransactionalId, &TransactionState)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.producers.range::<str, _>((from, Bound::Unbounded)).map(|(id, producer)| (id, &producer.state))
    }

    /// Returns the transactional id of a producer.
    pub fn id_of(&self, producer: ProducerId) -> Option<&TransactionalId> {
        self.ids.get(&producer)
    }

    /// Returns the number of ids, of open transactions, and of those whose markers are being written.
    pub fn sizes(&self) -> [usize; 3] {
        [self.producers.len(), self.open_count, self.ending_count]
    }

    /// Returns the memory of the ids, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the last event has met the limit of memory.
    pub fn is_short(&self) -> bool {
        self.is_short.get()
    }

    /// Removes idle ids until a new one fits. New ids may fill three quarters of the limit. The rest is for the
    /// transactions of those that exist.
    fn make_room(&mut self, now: Now, bytes: usize, effects: &mut Effects) -> bool {
        let (used_bytes, bytes_max) = self.room;
        let mut missing = (used_bytes + bytes).saturating_sub(bytes_max / 4 * 3).min(bytes);
        while missing > 0 {
            self.is_short.set(true);
            let Some(freed) = self.remove_oldest(now, limits::ID_IDLE_MS_MIN, effects) else { return false };
            self.counts.evicted.update(|count| count + 1);
            missing = missing.saturating_sub(freed);
        }
        true
    }

    /// Removes the id that has been idle for the longest time, if that is `idle_ms` or more. Returns its memory.
    fn remove_oldest(&mut self, now: Now, idle_ms: i64, effects: &mut Effects) -> Option<usize> {
        let (_, id) = self.idle.first().filter(|(since, _)| now.wall.0.saturating_sub(since.0) >= idle_ms)?.clone();
        let removed = self.take(&id)?;
        effects.record(TransactionRecord { id, state: None });
        Some(bytes_of(&removed))
    }

    /// Changes every id that has a transaction.
    fn change_busy(&mut self, now: Now, change: fn(&mut Producer, &mut Context<'_>)) -> Effects {
        let mut effects = Effects::new();
        let busy: Vec<_> = self.producers.values().filter(|one| !one.is_idle()).map(|one| one.id.clone()).collect();
        busy.iter().for_each(|id| _ = self.change(now, id, &mut effects, change));
        effects
    }

    fn change_of<R>(
        &mut self,
        now: Now,
        producer: ProducerId,
        change: impl FnOnce(&mut Producer, &mut Context<'_>) -> R,
    ) -> (Option<R>, Effects) {
        let mut effects = Effects::new();
        let id = self.ids.get(&producer).cloned();
        (id.and_then(|id| self.change(now, &id, &mut effects, change)), effects)
    }

    /// Changes one id, and then its places in all orders. Returns `None` if there is no such id.
    fn change<R>(
        &mut self,
        now: Now,
        id: &str,
        effects: &mut Effects,
        change: impl FnOnce(&mut Producer, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let mut producer = self.take(id)?;
        let Self { config, counts, room: (used_bytes, bytes_max), is_short, loaded_at, .. } = &*self;
        let room_bytes = bytes_max.saturating_sub(*used_bytes);
        let mut ctx = Context { now, config, counts, room_bytes, is_short, loaded_at: *loaded_at, effects };
        let result = change(&mut producer, &mut ctx);
        self.put(producer);
        self.expiry_at = self.expiry_at.min(now.monotonic.after(limits::EXPIRY_PAUSE_MS));
        Some(result)
    }

    fn take(&mut self, id: &str) -> Option<Producer> {
        let producer = self.producers.remove(id)?;
        producer.state.producer_ids().for_each(|producer_id| _ = self.ids.remove(&producer_id));
        self.alarms.remove(&(producer.deadline(), producer.id.clone()));
        self.idle.remove(&(producer.state.changed_at, producer.id.clone()));
        self.open_count -= usize::from(producer.state.open.is_some());
        self.ending_count -= usize::from(producer.state.ending.is_some());
        self.bytes -= bytes_of(&producer);
        Some(producer)
    }

    fn put(&mut self, producer: Producer) {
        let id = &producer.id;
        self.ids.extend(producer.state.producer_ids().map(|producer_id| (producer_id, id.clone())));
        self.alarms.extend(Some(producer.deadline()).filter(|at| *at != MonotonicMs::NEVER).map(|at| (at, id.clone())));
        self.idle.extend(producer.is_idle().then(|| (producer.state.changed_at, id.clone())));
        self.open_count += usize::from(producer.state.open.is_some());
        self.ending_count += usize::from(producer.state.ending.is_some());
        self.bytes += bytes_of(&producer);
        self.producers.insert(id.clone(), producer);
    }
}

fn bytes_of(producer: &Producer) -> usize {
    let participant_count: usize = producer.state.transactions().map(|one| one.participants.size()).sum();
    ID_BYTES + heap_bytes(producer.id.len()) + participant_count * PARTICIPANT_BYTES
}
