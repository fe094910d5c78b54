//! All transactional ids of one partition of `__transaction_state`. Owns their deadlines, expiry and memory.
//! `coordinator/producer.rs` decides about one id. Lives on the shard that owns the partition.
//!
//! Every id is in a packed table. An id with a transaction or a deadline is *busy*: it also has an unpacked state,
//! which hides its entry in the table.

mod connections;
mod holder_numbers;
mod holders;
mod id_table;
mod pages;
mod producer;
mod room;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use ouzel_broker_core::allowance::{Ledger, MemoryRequester};
use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};
use ouzel_broker_core::heap_bytes;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::peer::{CutId, ResolveRequest, TransactionVerification, VerifyRequest};
use ouzel_protocol::{ErrorCode, Marker, ProducerId, ProducerIdentity};

use crate::limits::{self, TransactionConfig};
use crate::request::{Action, ConnectionTime, Effects, Request, Response};
use crate::state::{TransactionRecord, TransactionState, TransactionalId};
use id_table::{IdTable, PACKED_BYTES};
use producer::{Context, PARTICIPANT_BYTES, Producer};

pub use producer::TransactionCounts;
pub use room::MemoryHeadroom;

/// Memory of a busy id without its name and its participants. It is in three trees, whose nodes may be half empty.
const BUSY_BYTES: usize = 2 * (size_of::<Producer>() + 4 * size_of::<(TransactionalId, u64)>());
/// Bytes of packed ids after which a slice ends. The work on a slice may grow with each byte of a name.
const SLICE_BYTES: usize = 8_192;

/// The position of a walk through the ids of a coordinator.
#[derive(Clone, Debug)]
pub struct IdCursor(Option<Position>);

#[derive(Clone, Debug)]
enum Position {
    Table(u32),
    Busy(Bound<TransactionalId>),
}

impl IdCursor {
    /// Returns the start of a walk that may skip the ids without a transaction.
    pub fn of_transactions() -> Self {
        Self(Some(Position::Busy(Bound::Unbounded)))
    }
}

impl Default for IdCursor {
    /// Returns the start of a walk through all ids.
    fn default() -> Self {
        Self(Some(Position::Table(0)))
    }
}

/// The transactional ids of one partition.
#[derive(Clone, Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    counts: Rc<TransactionCounts>,
    table: IdTable,
    busy: BTreeMap<TransactionalId, Producer>,
    busy_ids: BTreeMap<ProducerId, TransactionalId>,
    /// The ids that have a deadline.
    alarms: BTreeSet<(MonotonicMs, TransactionalId)>,
    open_count: usize,
    ending_count: usize,
    /// The ending transactions whose outcome is a commit.
    committing_count: usize,
    hold: Option<Hold>,
    /// The time limit of the next hold.
    next_hold_ms: u32,
    busy_bytes: Ledger,
    room: MemoryHeadroom,
    /// The client of the present request, or the holder of the present record; otherwise unknown.
    caller: Holder,
    /// Set if the last event was refused for want of memory.
    is_short: Cell<bool>,
    expiry_at: MonotonicMs,
    /// The position in the table at which the search for expired ids continues.
    expiry_from: u32,
    /// Its producer may have abandoned any older connection (rule X8).
    loaded_at: ConnectionTime,
    is_postponed: bool,
}

/// The time in which a cut lets no commit be decided (rule K1).
#[derive(Clone, Copy, Debug)]
struct Hold {
    cut: CutId,
    since: MonotonicMs,
    until: MonotonicMs,
}

impl TransactionCoordinator {
    /// Creates a coordinator without ids, which adds to `counts`. The caller passes the records of the log to
    /// [`Self::apply`], and then calls [`Self::start`].
    pub fn new(config: TransactionConfig, counts: Rc<TransactionCounts>) -> Self {
        Self {
            config,
            counts,
            table: IdTable::default(),
            busy: BTreeMap::new(),
            busy_ids: BTreeMap::new(),
            alarms: BTreeSet::new(),
            open_count: 0,
            ending_count: 0,
            committing_count: 0,
            hold: None,
            next_hold_ms: limits::HOLD_MS_MIN,
            busy_bytes: Ledger::default(),
            room: MemoryHeadroom::default(),
            caller: Holder::UNKNOWN,
            is_short: Cell::new(false),
            expiry_at: MonotonicMs::NEVER,
            expiry_from: 0,
            loaded_at: ConnectionTime::default(),
            is_postponed: false,
        }
    }

    /// Applies a record of the log, before the start.
    pub fn apply(&mut self, TransactionRecord { id, state }: TransactionRecord) {
        let stored_holder = std::mem::take(&mut self.caller);
        if id.is_empty() {
            return self.retire_all();
        }
        let busy_holder = self.take_busy(&id).map(|busy| busy.holder);
        let Some(state) = state else { return self.table.remove(&id) };
        let mut producer = Producer::new(id, state);
        producer.holder = if stored_holder == Holder::UNKNOWN { self.holder(&producer.id) } else { stored_holder };
        if busy_holder.as_ref() != Some(&producer.holder) && !producer.is_idle() {
            self.table.set(&producer);
        }
        self.put(producer);
    }

    /// Ends the replay. An open transaction keeps the rest of its timeout, and the markers of a decided one are due.
    pub fn start(&mut self, now: Now) -> Effects {
        self.loaded_at = ConnectionTime::of(now);
        self.expiry_at = if self.table.count() == 0 { MonotonicMs::NEVER } else { now.monotonic };
        self.change_busy(now, Producer::start)
    }

    /// Replaces the settings for all later events.
    pub fn set_config(&mut self, config: TransactionConfig) {
        if config.id_expiration_ms < self.config.id_expiration_ms {
            self.expiry_at = MonotonicMs::default();
            self.expiry_from = 0;
        }
        self.config = config;
    }

    /// Sets the memory that the next event may add, and forgets the caller. Without a call, there is no limit.
    pub fn set_room(&mut self, room: MemoryHeadroom) {
        self.room = room;
        self.caller = Holder::UNKNOWN;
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
        self.room.charge_to(&self.caller, &self.caller);
        let response = match (refusal, &request.action) {
            (Some(error), _) => Response::Refused(error),
            _ if self.busy.contains_key(id) || self.table.get(id).is_some() => {
                self.change(now, id, &mut effects, |producer, ctx| producer.handle(ctx, waiter, request));
                return effects;
            }
            (_, Action::Init { timeout_ms, known }) => match request.fresh_id {
                _ if !self.room.ids.admits(MemoryRequester::Newcomer, PACKED_BYTES + id.len()) => {
                    self.is_short.set(true);
                    Response::Refused(ErrorCode::CoordinatorNotAvailable)
                }
                None => Response::NeedsProducerId,
                Some(fresh) => {
                    let mut producer = Producer::first(id.into(), fresh, timeout_ms.unsigned_abs(), *known);
                    producer.holder = self.caller.clone();
                    self.put(producer);
                    let first = self.change(now, id, &mut effects, Producer::welcome);
                    Response::Done(first.expect("it was added"))
                }
            },
            _ => Response::Refused(ErrorCode::InvalidProducerIdMapping),
        };
        effects.respond(waiter, response);
        effects
    }

    /// Verifies a partition (rule X1). The verification is durable when the effects so far are.
    pub fn verify(
        &mut self,
        now: Now,
        request: VerifyRequest,
    ) -> (Result<TransactionVerification, ErrorCode>, Effects) {
        let (verified, effects) = self.change_of(now, request.producer.id, |one, ctx| one.verify(ctx, request));
        (verified.unwrap_or(Err(ErrorCode::InvalidProducerIdMapping)), effects)
    }

    /// Returns an ongoing transaction, if one claims it (rule X6). The result counts when the effects are
    /// durable. If there are none, a majority must confirm the coordinator.
    pub fn resolve(&mut self, now: Now, request: ResolveRequest) -> (Option<TransactionVerification>, Effects) {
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

    /// Decides no commit until [`Self::release`], for at most the returned milliseconds. Replaces an earlier hold.
    pub fn hold(&mut self, now: Now, cut: CutId) -> u32 {
        self.hold = Some(Hold { cut, since: now.monotonic, until: now.monotonic.after(self.next_hold_ms) });
        self.next_hold_ms
    }

    /// Returns whether a committed transaction may lack a marker.
    pub fn is_committing(&self) -> bool {
        self.committing_count > 0
    }

    /// Lets the next tick end a hold. Returns false if the hold has ended before.
    pub fn release(&mut self, now: Now, cut: CutId) -> bool {
        let Some(hold) = self.hold.as_mut().filter(|hold| hold.cut == cut) else { return false };
        hold.until = now.monotonic;
        true
    }

    /// Notes that the log accepts no records now. At the next tick, all timeouts begin again.
    pub fn postpone(&mut self) {
        self.is_postponed = true;
    }

    /// Returns the time at which [`Self::tick`] has something to do.
    pub fn next_deadline(&self) -> MonotonicMs {
        let alarm_at = self.alarms.first().map_or(MonotonicMs::NEVER, |(at, _)| *at);
        let held_until = self.hold.map_or(MonotonicMs::NEVER, |hold| hold.until);
        self.expiry_at.min(alarm_at).min(held_until)
    }

    /// Handles the deadlines that have passed, and removes expired ids.
    pub fn tick(&mut self, now: Now) -> Effects {
        let is_postponed = std::mem::take(&mut self.is_postponed);
        let mut effects = if is_postponed { self.change_busy(now, Producer::begin_timeout) } else { Effects::new() };
        if let Some(Hold { since, until, .. }) = self.hold.take_if(|hold| hold.until <= now.monotonic) {
            let wanted_ms = limits::HOLD_GROWTH * until.0.saturating_sub(since.0);
            self.next_hold_ms = wanted_ms.clamp(limits::HOLD_MS_MIN.into(), limits::HOLD_MS_MAX.into()) as u32;
            let waiting = self.busy.values().filter(|one| one.parked().next().is_some());
            for id in Vec::from_iter(waiting.map(|one| one.id.clone())) {
                self.change(now, &id, &mut effects, Producer::resume);
            }
        }
        while let Some((_, id)) = self.alarms.first().filter(|(at, _)| *at <= now.monotonic).cloned() {
            self.change(now, &id, &mut effects, Producer::tick);
        }
        if self.expiry_at <= now.monotonic {
            self.expire_page(now, &mut effects);
        }
        effects
    }

    /// Returns the requests that wait for markers, or for the end of a hold.
    pub fn parked(&self) -> impl Iterator<Item = Waiter> {
        self.alarms.iter().flat_map(|(_, id)| self.busy[id].parked())
    }

    /// Returns the state of an id. It may not be durable yet.
    pub fn state(&self, id: &str) -> Option<TransactionState> {
        self.busy.get(id).map(|busy| busy.state.clone()).or_else(|| Some(self.table.get(id)?.state))
    }

    /// Returns about a hundred further ids with their states, in no order; `None` after the last ones. Events may come
    /// between two slices. A walk finds each id once that exists all the time.
    pub fn slice(&self, cursor: &mut IdCursor) -> Option<Vec<(TransactionalId, TransactionState)>> {
        let mut slice = Vec::new();
        let mut bytes = 0;
        while let Some(position) = cursor.0.take_if(|_| bytes < SLICE_BYTES) {
            let mut add = |producer: &Producer| {
                bytes += PACKED_BYTES + producer.id.len();
                slice.push((producer.id.clone(), producer.state.clone()));
            };
            cursor.0 = match position {
                Position::Table(from) => {
                    let (page, next) = self.table.page(from);
                    page.for_each(|packed| add(self.busy.get(&packed.id).unwrap_or(&packed)));
                    next.map(Position::Table)
                }
                Position::Busy(from) => self.busy.range((from, Bound::Unbounded)).next().map(|(id, busy)| {
                    add(busy);
                    Position::Busy(Bound::Excluded(id.clone()))
                }),
            };
        }
        (!slice.is_empty()).then_some(slice)
    }

    /// Returns the transactional id of a producer.
    pub fn id_of(&self, producer: ProducerId) -> Option<TransactionalId> {
        let packed = || self.table.of_producer(producer).map(|one| one.id).filter(|id| !self.busy.contains_key(id));
        self.busy_ids.get(&producer).cloned().or_else(packed)
    }

    /// Returns the number of ids, of open transactions, and of those whose markers are being written.
    pub fn sizes(&self) -> [usize; 3] {
        [self.table.count(), self.open_count, self.ending_count]
    }

    /// Returns the memory of the ids, in bytes.
    pub fn bytes(&self) -> usize {
        self.table.bytes() + self.busy_bytes.total()
    }

    /// Returns whether the last event has met the limit of memory.
    pub fn is_short(&self) -> bool {
        self.is_short.get()
    }

    fn retire_all(&mut self) {
        let mut cursor = IdCursor::default();
        while let Some(slice) = self.slice(&mut cursor) {
            for (id, mut state) in slice {
                state.retire();
                self.apply(TransactionRecord { id, state: Some(state) });
            }
        }
    }

    /// Removes the expired ids of the next page of the table.
    fn expire_page(&mut self, now: Now, effects: &mut Effects) {
        let expired_at = now.wall.0.saturating_sub(self.config.id_expiration_ms.into());
        let is_expired = |one: &Producer| one.state.changed_at.0 <= expired_at && !self.busy.contains_key(&one.id);
        let (page, next) = self.table.page(self.expiry_from);
        let expired: Vec<_> = page.filter(is_expired).map(|one| one.id).collect();

        self.expiry_from = next.unwrap_or(0);
        self.expiry_at = now.monotonic.after(match next {
            None => self.config.expiry_pause_ms(),
            Some(_) if expired.is_empty() => 0,
            Some(_) => limits::REMOVAL_PAUSE_MS,
        });
        for id in expired {
            self.table.remove(&id);
            effects.record(TransactionRecord { id, state: None });
        }
    }

    /// Changes every id that has a transaction.
    fn change_busy(&mut self, now: Now, change: fn(&mut Producer, &mut Context<'_>)) -> Effects {
        let mut effects = Effects::new();
        let busy: Vec<_> = self.busy.values().filter(|one| !one.is_idle()).map(|one| one.id.clone()).collect();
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
        let id = self.id_of(producer);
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
        let mut producer = self.take_busy(id).or_else(|| self.table.get(id))?;
        let may_pass = self.charge_id(&producer);
        let record_count = effects.records.len();
        let Self { config, counts, room, is_short, loaded_at, .. } = &*self;
        let is_held = self.hold.is_some();
        let mut ctx = Context { now, config, counts, room, is_short, is_held, loaded_at: *loaded_at, effects };
        let result = change(&mut producer, &mut ctx);
        let is_refused = || effects.responses.iter().any(|(_, response)| matches!(response, Response::Refused(_)));
        if may_pass && effects.records.len() > record_count && !is_refused() {
            producer.holder = self.caller.clone();
            self.table.set(&producer);
        }
        self.put(producer);
        self.expiry_at = self.expiry_at.min(now.monotonic.after(self.config.expiry_pause_ms()));
        Some(result)
    }

    fn take_busy(&mut self, id: &str) -> Option<Producer> {
        let producer = self.busy.remove(id)?;
        producer.state.producer_ids().for_each(|producer_id| _ = self.busy_ids.remove(&producer_id));
        self.alarms.remove(&(producer.deadline(), producer.id.clone()));
        self.open_count -= usize::from(producer.state.open.is_some());
        self.ending_count -= usize::from(producer.state.ending.is_some());
        self.committing_count -= usize::from(producer.is_committing());
        self.busy_bytes.replace(&producer.holder, bytes_of(&producer), 0);
        Some(producer)
    }

    fn put(&mut self, producer: Producer) {
        if producer.is_idle() && producer.deadline() == MonotonicMs::NEVER {
            return self.table.set(&producer);
        }

        let id = &producer.id;
        self.busy_ids.extend(producer.state.producer_ids().map(|producer_id| (producer_id, id.clone())));
        self.alarms.extend(Some(producer.deadline()).filter(|at| *at != MonotonicMs::NEVER).map(|at| (at, id.clone())));
        self.open_count += usize::from(producer.state.open.is_some());
        self.ending_count += usize::from(producer.state.ending.is_some());
        self.committing_count += usize::from(producer.is_committing());
        self.busy_bytes.replace(&producer.holder, 0, bytes_of(&producer));
        self.busy.insert(id.clone(), producer);
    }
}

fn bytes_of(producer: &Producer) -> usize {
    let participant_count: usize = producer.state.transactions().map(|one| one.participants.size()).sum();
    BUSY_BYTES + heap_bytes(producer.id.len()) + participant_count * PARTICIPANT_BYTES
}
