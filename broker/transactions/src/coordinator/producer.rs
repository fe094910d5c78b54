//! One transactional id: its epochs, its open transaction, and the one that is ending. Owns every decision about them.
//!
//! Every success comes with a record, also that of a repeated request (rule X7). A deposed coordinator cannot commit
//! that record, so it confirms nothing. A refusal changes nothing.

use std::cell::Cell;
use std::collections::BTreeSet;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter, WallMs};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{ResolveRequest, TransactionVerification, VerifyRequest};
use ouzel_protocol::{
    ErrorCode, Marker, Outcome, PartitionId, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber,
};

use super::connections::Connections;
use super::room::MemoryHeadroom;
use crate::limits::{self, TransactionConfig};
use crate::request::{Action, ConnectionTime, Effects, Request, Response};
use crate::state::{Ending, EpochEndReason, Transaction, TransactionRecord, TransactionState, TransactionalId};

/// Memory of a participant: a node of a tree, and the id that it points to.
pub(super) const PARTICIPANT_BYTES: usize = 96;

/// The events that the coordinators of a shard have counted.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    /// Transactions that were committed.
    pub committed: Cell<u64>,
    /// Transactions that were aborted, for any reason.
    pub aborted: Cell<u64>,
    /// Transactions that were aborted because their timeout had passed.
    pub timed_out: Cell<u64>,
}

/// The surroundings of one event.
pub(super) struct Context<'a> {
    pub(super) now: Now,
    pub(super) config: &'a TransactionConfig,
    pub(super) counts: &'a TransactionCounts,
    /// Memory that the event may add.
    pub(super) room: &'a MemoryHeadroom,
    pub(super) is_short: &'a Cell<bool>,
    /// Set during the cut of a backup (rule K1).
    pub(super) is_held: bool,
    pub(super) loaded_at: ConnectionTime,
    pub(super) effects: &'a mut Effects,
}

/// A transactional id with its state, and the parts that the log does not have.
#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) id: TransactionalId,
    pub(super) state: TransactionState,
    pub(super) holder: Holder,
    /// Counts only while a transaction is open.
    times_out_at: MonotonicMs,
    /// The time by which the log must learn that the last transaction has ended.
    record_by: MonotonicMs,
    /// `None` if the producer has sent nothing since the load.
    pub(super) connections: Option<Connections>,
    /// The requests that wait for markers or for the end of a hold, with their deadlines, oldest first.
    parked: Vec<(MonotonicMs, Waiter, Step)>,
}

/// The next step of a request that is not refused.
#[derive(Clone, Debug)]
enum Step {
    Respond(Response),
    /// Responds when no transaction is ending any more.
    RespondLater(Response),
    /// Handles the request anew when no transaction is ending any more, or when a hold ends.
    Repeat(Request),
}

impl Producer {
    pub(super) fn new(id: TransactionalId, state: TransactionState) -> Self {
        let never = MonotonicMs::NEVER;
        let holder = Holder::UNKNOWN;
        Self { id, state, holder, times_out_at: never, record_by: never, connections: None, parked: Vec::new() }
    }

    /// Returns a new id. Its producer may be `known` from a time before the id expired.
    pub(super) fn first(
        id: TransactionalId,
        fresh: ProducerId,
        timeout_ms: u32,
        known: Option<ProducerIdentity>,
    ) -> Self {
        let state = TransactionState {
            producer: ProducerIdentity { id: fresh, epoch: ProducerEpoch(0) },
            previous: known.map(|known| (known, EpochEndReason::Initialized)),
            timeout_ms,
            last_outcome: None,
            number: TransactionNumber::default(),
            changed_at: WallMs::default(),
            open: None,
            ending: None,
        };
        Self::new(id, state)
    }

    /// Records a producer that has just got its epoch, and returns it.
    pub(super) fn welcome(&mut self, ctx: &mut Context<'_>) -> ProducerIdentity {
        self.connections = Some(Connections::default());
        self.record(ctx);
        self.state.producer
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.transactions().next().is_none()
    }

    pub(super) fn is_committing(&self) -> bool {
        self.state.ending.as_ref().is_some_and(|ending| ending.marker.outcome == Outcome::Commit)
    }

    pub(super) fn parked(&self) -> impl Iterator<Item = Waiter> {
        self.parked.iter().map(|(_, waiter, _)| *waiter)
    }

    /// Returns the time at which [`Self::tick`] has work.
    pub(super) fn deadline(&self) -> MonotonicMs {
        let parked_until = self.parked.first().map_or(MonotonicMs::NEVER, |(until, ..)| *until);
        let can_time_out = self.state.open.is_some();
        parked_until.min(self.record_by).min(if can_time_out { self.times_out_at } else { MonotonicMs::NEVER })
    }

    /// Takes up the transactions that the log has.
    pub(super) fn start(&mut self, ctx: &mut Context<'_>) {
        if let Some(open) = &self.state.open {
            let passed_ms = ctx.now.wall.0.saturating_sub(open.started_at.0).clamp(0, self.state.timeout_ms.into());
            self.times_out_at = ctx.now.monotonic.after(self.state.timeout_ms - passed_ms as u32);
        }
        self.announce_markers(ctx);
    }

    pub(super) fn begin_timeout(&mut self, ctx: &mut Context<'_>) {
        self.times_out_at = ctx.now.monotonic.after(self.state.timeout_ms);
    }

    pub(super) fn tick(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now.monotonic;
        for (_, waiter, _) in self.parked.extract_if(.., |(until, ..)| *until <= now) {
            ctx.effects.respond(waiter, Response::Refused(ErrorCode::ConcurrentTransactions));
        }
        if self.state.open.is_some() && self.times_out_at <= now {
            ctx.counts.timed_out.update(|count| count + 1);
            self.fence(ctx, Some(self.state.producer));
            ctx.effects.respond(Waiter::SHARD, Response::TimedOut(self.id.clone(), self.state.timeout_ms));
        }
        if self.record_by <= now {
            self.record(ctx);
        }
    }

    pub(super) fn handle(&mut self, ctx: &mut Context<'_>, waiter: Waiter, request: Request) {
        let until = ctx.now.monotonic.after(limits::MARKER_WAIT_MS_MAX);
        self.advance(ctx, until, waiter, Step::Repeat(request));
    }

    /// Takes a request as far as it can go now.
    fn advance(&mut self, ctx: &mut Context<'_>, until: MonotonicMs, waiter: Waiter, step: Step) {
        let step = match step {
            Step::Repeat(request) => {
                self.decide(ctx, request).unwrap_or_else(|error| Step::Respond(Response::Refused(error)))
            }
            step => step,
        };
        match step {
            Step::Respond(response) => ctx.effects.respond(waiter, response),
            Step::RespondLater(response) if self.state.ending.is_none() => ctx.effects.respond(waiter, response),
            step => self.parked.push((until, waiter, step)),
        }
    }

    fn decide(&mut self, ctx: &mut Context<'_>, request: Request) -> Result<Step, ErrorCode> {
        match request.action {
            Action::Init { timeout_ms, known } => self.init(ctx, request, timeout_ms.unsigned_abs(), known),
            Action::End { producer, outcome, raises } => self.end(ctx, request, producer, outcome, raises),
            Action::Add { producer, partitions } => {
                self.check(ctx, producer)?;
                self.check_room(ctx, &partitions)?;
                self.connections(ctx).note_add(request.connection, ConnectionTime::of(ctx.now));
                let is_changed =
                    partitions.iter().fold(false, |is_changed, id| self.join(ctx, *id, false) | is_changed);
                if is_changed {
                    self.record(ctx)
                } else {
                    self.record_again(ctx)
                }
                // Otherwise the next batch could join the range of the last transaction (rule X5).
                let step = if Mutation::AddDoesNotWait.is_active() { Step::Respond } else { Step::RespondLater };
                Ok(step(Response::Done(producer)))
            }
        }
    }

    fn init(
        &mut self,
        ctx: &mut Context<'_>,
        request: Request,
        timeout_ms: u32,
        known: Option<ProducerIdentity>,
    ) -> Result<Step, ErrorCode> {
        if self.state.is_retired() {
            return self.init_retired(ctx, request, timeout_ms, known);
        }
        // A zombie must not abort the transaction of its successor.
        match known.filter(|known| self.check(ctx, *known).is_err()).map(|known| self.succession_of(known)) {
            None => {}
            Some(Some(EpochEndReason::Initialized)) => {
                self.record_again(ctx);
                return Ok(Step::Respond(Response::Done(self.state.producer)));
            }
            Some(Some(_)) if self.state.open.is_none() => {}
            Some(_) => return Err(ErrorCode::ProducerFenced),
        }
        if self.state.open.is_some() && self.state.ending.is_none() {
            self.fence(ctx, known);
        }
        if self.state.ending.is_some() {
            return Ok(Step::Repeat(request));
        }
        let Some(next) = usable(ctx, raised(self.state.producer), &request) else { return Ok(NEEDS_ID) };
        let previous = known.map(|known| (known, EpochEndReason::Initialized));
        self.state =
            TransactionState { producer: next, previous, timeout_ms, last_outcome: None, ..self.state.clone() };
        Ok(Step::Respond(Response::Done(self.welcome(ctx))))
    }

    /// Gives an id a new producer id in the place of its retired one. Only lost records may have had `known`.
    fn init_retired(
        &mut self,
        ctx: &mut Context<'_>,
        request: Request,
        timeout_ms: u32,
        known: Option<ProducerIdentity>,
    ) -> Result<Step, ErrorCode> {
        let last = self.state.producer;
        let is_older = |known: ProducerIdentity| known.id == last.id && known.epoch < last.epoch;
        if known.is_some_and(|known| is_older(known) && self.succession_of(known).is_none()) {
            return Err(ErrorCode::ProducerFenced);
        }
        if self.state.ending.is_some() {
            return Ok(Step::Repeat(request));
        }

        let Some(fresh) = request.fresh_id else { return Ok(NEEDS_ID) };
        self.state = Self::first(self.id.clone(), fresh, timeout_ms, known).state;
        Ok(Step::Respond(Response::Done(self.welcome(ctx))))
    }

    fn end(
        &mut self,
        ctx: &mut Context<'_>,
        request: Request,
        producer: ProducerIdentity,
        outcome: Outcome,
        raises: bool,
    ) -> Result<Step, ErrorCode> {
        if let Err(error) = self.check(ctx, producer) {
            // A lost record may have decided this commit, so the producer must not take it for aborted.
            let is_unknown = self.state.is_retired() && outcome == Outcome::Commit;
            let error = if is_unknown { ErrorCode::ProducerFenced } else { error };
            return self.end_late(ctx, &request, producer, outcome, raises).unwrap_or(Err(error));
        }
        let is_open = self.state.open.is_some();
        if !is_open && !raises && self.state.last_outcome == Some(outcome) {
            self.connections(ctx).note_end(request.connection);
            self.record_again(ctx);
            return Ok(self.ended());
        }
        if !(is_open || (raises && outcome == Outcome::Abort)) {
            return Err(ErrorCode::InvalidTransactionState);
        }
        let is_old = !raises && self.connections(ctx).may_be_abandoned(request.connection);
        if is_old && !Mutation::OldConnectionAccepted.is_active() {
            return Ok(Step::Respond(Response::OldConnection));
        }
        // An abort is held too, so that it cannot overtake a commit.
        let awaits_markers = self.state.ending.is_some() && !Mutation::DecisionDoesNotWait.is_active();
        if is_open && (awaits_markers || ctx.is_held) {
            return Ok(Step::Repeat(request));
        }
        let raises = raises && !Mutation::EndKeepsEpoch.is_active();
        let marked = if raises { raised(producer) } else { producer };
        let Some(next) = usable(ctx, marked, &request) else { return Ok(NEEDS_ID) };
        if raises {
            self.state.previous = Some((producer, EpochEndReason::Ended(outcome)));
        } else {
            self.connections(ctx).note_end(request.connection);
        }
        self.close(ctx, outcome, marked, next);
        Ok(self.ended())
    }

    /// Handles EndTxn of the epoch before the present one. Returns `None` if that epoch has nothing to say any more.
    fn end_late(
        &mut self,
        ctx: &mut Context<'_>,
        request: &Request,
        producer: ProducerIdentity,
        outcome: Outcome,
        raises: bool,
    ) -> Option<Result<Step, ErrorCode>> {
        let is_open = self.state.open.is_some();
        match self.succession_of(producer)? {
            EpochEndReason::Ended(decided) if decided == outcome => self.record_again(ctx),
            EpochEndReason::Ended(_) if !is_open => return Some(Err(ErrorCode::InvalidTransactionState)),
            // An abort learns the epoch with which the coordinator has aborted the transaction. A commit is fenced:
            // Kafka Streams recovers from that error, and not from an invalid state (KAFKA-20785).
            EpochEndReason::Fenced if raises && !is_open && outcome == Outcome::Abort => {
                let Some(next) = usable(ctx, self.state.producer, request) else { return Some(Ok(NEEDS_ID)) };
                self.state.producer = next;
                self.record(ctx);
            }
            _ => return None,
        }
        Some(Ok(Step::Respond(Response::Done(self.state.producer))))
    }

    /// Returns the response to a decision. A producer that keeps its epoch and adds no partitions has nothing else that
    /// holds its next batch back (rule X5).
    fn ended(&self) -> Step {
        let has_joined = self.state.ending.as_ref().is_some_and(|ending| ending.transaction.has_joined);
        let step = if has_joined && self.shares_epoch_with_ending() { Step::RespondLater } else { Step::Respond };
        step(Response::Done(self.state.producer))
    }

    pub(super) fn verify(
        &mut self,
        ctx: &mut Context<'_>,
        request: VerifyRequest,
    ) -> Result<TransactionVerification, ErrorCode> {
        let VerifyRequest { producer, partition, joins, is_stranger, .. } = request;
        self.check(ctx, producer).map_err(|_| ErrorCode::InvalidProducerEpoch)?;
        if !joins && self.state.open.as_ref().is_none_or(|open| !open.participants.contains(&partition)) {
            return Err(ErrorCode::TransactionAbortable);
        }
        if !joins && self.shares_epoch_with_ending() && !Mutation::AddDoesNotWait.is_active() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        self.check_room(ctx, &[partition])?;
        if self.join(ctx, partition, true) || is_stranger {
            self.record(ctx);
        }
        Ok(TransactionVerification { epoch: producer.epoch, number: self.state.number })
    }

    pub(super) fn resolve(
        &mut self,
        ctx: &mut Context<'_>,
        request: ResolveRequest,
    ) -> Option<TransactionVerification> {
        let ResolveRequest { producer, partition, last_number } = request;
        let is_its_own = |ending: &&Ending| {
            (ending.marker.producer.id, ending.epoch) == (producer.id, producer.epoch)
                && ending.transaction.participants.contains(&partition)
        };
        let of_ending = self.state.ending.as_ref().filter(is_its_own).and_then(|ending| ending.marker.number);
        let number = of_ending.filter(|number| last_number.is_none_or(|last| !number.is_at_most(last))).or_else(|| {
            self.check(ctx, producer).ok()?;
            self.join(ctx, partition, true);
            Some(self.state.number)
        });
        self.record(ctx);
        number.map(|number| TransactionVerification { epoch: producer.epoch, number })
    }

    pub(super) fn abort(&mut self, ctx: &mut Context<'_>, waiter: Waiter, producer: ProducerIdentity) {
        let refusal = match (self.state.open.is_some(), self.state.ending.is_some()) {
            // A decision stands.
            (false, true) => Some(ErrorCode::InvalidTransactionState),
            _ if self.check(ctx, producer).is_err() => Some(ErrorCode::InvalidProducerEpoch),
            (false, false) => Some(ErrorCode::InvalidTransactionState),
            (true, _) => None,
        };
        if let Some(error) = refusal {
            return ctx.effects.respond(waiter, Response::Refused(error));
        }
        // The markers of an earlier transaction are not worth waiting for.
        let step = if self.state.ending.is_some() { Step::Respond } else { Step::RespondLater };
        self.fence(ctx, None);
        let until = ctx.now.monotonic.after(limits::MARKER_WAIT_MS_MAX);
        self.advance(ctx, until, waiter, step(Response::Done(self.state.producer)));
    }

    pub(super) fn markers_written(&mut self, ctx: &mut Context<'_>, marker: Marker) {
        if self.state.ending.take_if(|ending| ending.marker == marker).is_none() {
            return;
        }
        // A record now would hold up the next decision. Without it, a successor only repeats the markers.
        self.record_by = ctx.now.monotonic.after(limits::RECORD_DELAY_MS);
        self.resume(ctx);
    }

    /// Takes the parked requests as far as they can go now.
    pub(super) fn resume(&mut self, ctx: &mut Context<'_>) {
        for (until, waiter, step) in std::mem::take(&mut self.parked) {
            self.advance(ctx, until, waiter, step);
        }
    }

    /// Aborts the open transaction and ends its epoch. Only the producer that `may_recover` can come back.
    ///
    /// The transaction before it may be ending for as long as one of its partitions has no leader. The open one is then
    /// dropped without markers, and its partitions abort their ranges when they ask (rule X6).
    fn fence(&mut self, ctx: &mut Context<'_>, may_recover: Option<ProducerIdentity>) {
        if self.state.ending.is_some() && self.state.open.take().is_some() {
            ctx.counts.aborted.update(|count| count + 1);
        }
        let next = raised(self.state.producer);
        self.state.previous = may_recover.map(|producer| (producer, EpochEndReason::Fenced));
        self.close(ctx, Outcome::Abort, next, next);
    }

    /// Decides the open transaction, if there is one. Its markers carry `marked`, and the id continues with `next`.
    fn close(&mut self, ctx: &mut Context<'_>, outcome: Outcome, marked: ProducerIdentity, next: ProducerIdentity) {
        let state = &mut self.state;
        let marker = Marker { producer: marked, outcome, number: Some(state.number) };
        let epoch = std::mem::replace(&mut state.producer, next).epoch;
        state.number = state.number.next();
        state.last_outcome = Some(outcome);
        let Some(transaction) = state.open.take() else { return self.record(ctx) };
        state.ending = Some(Ending { transaction, epoch, marker });
        let count = if outcome == Outcome::Commit { &ctx.counts.committed } else { &ctx.counts.aborted };
        count.update(|count| count + 1);
        self.record(ctx);
        self.announce_markers(ctx);
    }

    fn announce_markers(&self, ctx: &mut Context<'_>) {
        if let Some(ending) = self.state.ending.clone() {
            ctx.effects.respond(Waiter::SHARD, Response::MarkersDue(self.id.clone(), ending));
        }
    }

    /// Adds a partition to the open transaction, or opens one. Returns false if the transaction has it already.
    fn join(&mut self, ctx: &mut Context<'_>, partition: PartitionId, is_unasked: bool) -> bool {
        if self.state.open.is_none() {
            self.begin_timeout(ctx);
        }
        let new = || Transaction { started_at: ctx.now.wall, has_joined: false, participants: Default::default() };
        let open = self.state.open.get_or_insert_with(new);
        let is_new = !open.participants.contains(&partition);
        if is_new {
            open.participants.insert_mut(partition);
            open.has_joined |= is_unasked;
        }
        is_new
    }

    /// Checks that a producer is the present one.
    fn check(&self, ctx: &Context<'_>, producer: ProducerIdentity) -> Result<(), ErrorCode> {
        if self.state.is_retired() {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer == self.state.producer && producer.epoch <= ctx.config.epoch_max {
            Ok(())
        } else if producer.id == self.state.producer.id || self.succession_of(producer).is_some() {
            Err(ErrorCode::ProducerFenced)
        } else {
            Err(ErrorCode::InvalidProducerIdMapping)
        }
    }

    fn check_room(&self, ctx: &Context<'_>, partitions: &[PartitionId]) -> Result<(), ErrorCode> {
        let present = self.state.open.as_ref().map(|open| &open.participants);
        let new = partitions.iter().filter(|id| present.is_none_or(|present| !present.contains(*id)));
        let new_count = new.collect::<BTreeSet<_>>().len();
        if present.map_or(0, |present| present.size()) + new_count > limits::PARTICIPANT_COUNT_MAX {
            return Err(ErrorCode::PolicyViolation);
        }
        if !ctx.room.admits_transaction(new_count * PARTICIPANT_BYTES) {
            ctx.is_short.set(true);
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        Ok(())
    }

    fn connections(&mut self, ctx: &Context<'_>) -> &mut Connections {
        self.connections.get_or_insert_with(|| Connections::unknown_before(ctx.loaded_at))
    }

    fn succession_of(&self, producer: ProducerIdentity) -> Option<EpochEndReason> {
        self.state.previous.filter(|(previous, _)| *previous == producer).map(|(_, succession)| succession)
    }

    fn shares_epoch_with_ending(&self) -> bool {
        let present = self.state.producer;
        self.state.ending.as_ref().is_some_and(|one| (one.marker.producer.id, one.epoch) == (present.id, present.epoch))
    }

    fn record(&mut self, ctx: &mut Context<'_>) {
        self.record_by = MonotonicMs::NEVER;
        self.state.changed_at = ctx.now.wall;
        ctx.effects.record(TransactionRecord { id: self.id.clone(), state: Some(self.state.clone()) });
    }

    /// Records a state that has not changed (rule X7).
    fn record_again(&mut self, ctx: &mut Context<'_>) {
        if !Mutation::SuccessFromMemory.is_active() {
            self.record(ctx);
        }
    }
}

const NEEDS_ID: Step = Step::Respond(Response::NeedsProducerId);

/// Returns a producer with its next epoch. No producer gets the highest epoch, so that one can always be fenced.
fn raised(producer: ProducerIdentity) -> ProducerIdentity {
    ProducerIdentity { epoch: producer.epoch.next().unwrap_or(ProducerEpoch::MAX), ..producer }
}

/// Returns `wanted` if a producer may have its epoch, and otherwise the fresh id of a request at epoch 0.
fn usable(ctx: &Context<'_>, wanted: ProducerIdentity, request: &Request) -> Option<ProducerIdentity> {
    let fresh = request.fresh_id.map(|id| ProducerIdentity { id, epoch: ProducerEpoch(0) });
    if wanted.epoch <= ctx.config.epoch_max { Some(wanted) } else { fresh }
}
