//! The idempotent producers that one partition remembers (rule J11). `producers/admission.rs` judges their batches.
//!
//! Pure: no I/O, no clock, no runtime; `now` is an argument. Lives on the owner shard, inside the partition. A batch of
//! a known producer costs one lookup and no allocation. A new producer costs the logarithm of the number of known ones.
//!
//! A producer that appended nothing for a day is forgotten. Memory sets a second limit for the partition, and
//! `core/producer_pool.rs` has that of the shard. At either limit, the oldest producer is forgotten if it cannot retry
//! any more. Otherwise the new one is refused (rule J18).
//!
//! A producer with an ongoing transaction is never forgotten. `producers/transactions.rs` orders the ranges by their
//! offsets.
//!
//! The state describes the end of the log, where appends are judged. A checkpoint needs the state at the durable end,
//! because a batch that a power cut may remove must not be remembered. So for each batch that is not durable yet, the
//! state before it is kept, and [`ProducerState::snapshot`] restores it. The effect of a batch depends only on the
//! batches before it, never on the clock, so replay arrives at the same state.

mod admission;
mod awaited;
mod holders;
mod transactions;

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};

use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Marker, Offset, ProducerEpoch, ProducerId, ProducerIdentity, ProducerStamp, Sequence};

use crate::config::{OWN_PRODUCER_COUNT, ProducerLimits};
use crate::format::producers::{LastMarker, OpenTransaction, Producer, ProducerSnapshot, RememberedBatch};

use admission::ProducerEntry;
pub use admission::{Admission, LeaderState, MISSING_BATCH_WAIT_MS, RefusedBatches};
use holders::Charges;
pub(crate) use holders::ProducerHolders;
pub use transactions::Transactions;

/// Time and position of a batch that is about to be appended.
#[derive(Clone, Copy, Debug)]
pub struct AppendContext {
    /// Offset that the batch's first record gets.
    pub base_offset: Offset,
    /// Index that the batch's entry gets in the journal; 0 in replay.
    pub journal_index: u64,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// Whether the shard may remember one more producer. Only [`ProducerState::admit`] can refuse one.
    pub may_grow: bool,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct ProducerState {
    producers: HashMap<ProducerId, Producer>,
    /// One entry for each producer: an offset at or below its last one. An append does not update the entry.
    /// The search for the oldest producer corrects it.
    by_age: BinaryHeap<Reverse<(Offset, ProducerId)>>,
    /// The changes of batches that are not durable yet, oldest first.
    undo: VecDeque<Undo>,
    /// Producers that were forgotten although they may retry, since the last [`ProducerState::take_forgotten_early`].
    forgotten_early: u64,
    /// `None` until the first transactional batch or marker.
    transactions: Option<Box<Transactions>>,
    /// The producers of a copy's source, until the log is durable up to their offset (`producers/awaited.rs`).
    awaited: Option<Box<ProducerSnapshot>>,
    /// `None` until a producer is charged to its holder.
    charges: Option<Box<Charges>>,
}

impl PartialEq for ProducerState {
    /// Returns whether two states judge every batch alike.
    fn eq(&self, other: &Self) -> bool {
        let aborted = |state: &Self| state.transactions().map(|listed| listed.aborted.clone());
        self.producers == other.producers && self.undo == other.undo && aborted(self) == aborted(other)
    }
}

impl Eq for ProducerState {}

/// The state of one producer before the batch that ends at `end_offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Undo {
    end_offset: Offset,
    id: ProducerId,
    before: PreviousState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PreviousState {
    /// The producer was not known.
    Unknown,
    /// The producer had one batch fewer.
    Shorter { forgotten: Option<RememberedBatch>, last_used_ms: i64 },
    /// The producer had this state.
    Was(Box<Producer>),
}

impl ProducerState {
    /// Returns the state that a snapshot describes.
    pub fn from_snapshot(snapshot: ProducerSnapshot) -> Self {
        let transactions = snapshot.transactions.map(|listed| Box::new(Transactions::from_snapshot(listed)));
        let mut state = Self { producers: snapshot.producers.into_iter().collect(), transactions, ..Self::default() };
        state.awaited = snapshot.awaited;
        state.reorder();
        state
    }

    /// Orders the producers by age and the ongoing transactions by offset anew. Ends the charges of producers that are
    /// gone.
    fn reorder(&mut self) {
        if let Some(charges) = &mut self.charges {
            charges.0.retain(|id, _| self.producers.contains_key(id));
        }
        self.by_age = self.producers.iter().map(|(id, producer)| Reverse((producer.last_offset(), *id))).collect();
        if let Some(transactions) = &mut self.transactions {
            let open = self.producers.iter().filter_map(|(id, producer)| Some((producer.open?.first_offset, *id)));
            transactions.open = open.collect();
        }
    }

    /// Returns the ongoing transactions and the aborted index; `None` if the partition has never had a transaction.
    pub fn transactions(&self) -> Option<&Transactions> {
        self.transactions.as_deref()
    }

    /// Returns the same as [`Self::transactions`], for changes of the aborted index.
    pub fn transactions_mut(&mut self) -> Option<&mut Transactions> {
        self.transactions.as_deref_mut()
    }

    /// Returns the number of known producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns the number of producers that take memory from the pool of the shard.
    pub(crate) fn pooled_count(&self) -> usize {
        self.producers.len().saturating_sub(OWN_PRODUCER_COUNT)
    }

    /// Estimates the number of producers that may retry or have an ongoing transaction, from every `step`th one.
    pub(crate) fn live_count(&self, step: usize, now_ms: i64, limits: ProducerLimits) -> usize {
        let sample = self.producers.values().step_by(step);
        let sample_count = sample.len().max(1);
        let live = sample.filter(|producer| is_live(producer, now_ms, limits));
        live.count() * self.len() / sample_count
    }

    /// Returns whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns one producer, for tests and tools.
    pub fn producer(&self, id: ProducerId) -> Option<&Producer> {
        self.producers.get(&id)
    }

    /// Returns the number of producers that were forgotten although they may retry, since the last call.
    pub fn take_forgotten_early(&mut self) -> u64 {
        std::mem::take(&mut self.forgotten_early)
    }

    /// Forgets expired producers. Does nothing while a batch is not durable, because a snapshot without that batch may
    /// need them.
    pub fn forget_expired(&mut self, now_ms: i64, limits: ProducerLimits) {
        while self.undo.is_empty() && self.remove_oldest_if(|oldest| is_expired(oldest, now_ms, limits)).is_some() {}
        self.shrink();
    }

    /// Returns the time from which the oldest producer cannot retry, in milliseconds since 1970. Returns `None` if all
    /// producers have ongoing transactions, or if the last batch of the oldest one is not durable yet.
    pub(crate) fn evictable_from_ms(&mut self, limits: ProducerLimits) -> Option<i64> {
        let oldest = self.oldest()?;
        let is_durable = self.undo.front().is_none_or(|undo| oldest.last_offset().next() < undo.end_offset);
        is_durable.then(|| retry_end_ms(&oldest, limits))
    }

    /// Forgets the oldest producer. Call it only if [`Self::evictable_from_ms`] has just returned a time.
    pub(crate) fn evict_oldest(&mut self) {
        self.remove_oldest_if(|_| true);
        self.shrink();
    }

    /// Frees the memory of forgotten producers, because other partitions take their room.
    fn shrink(&mut self) {
        if self.pooled_count() == 0 {
            self.charges = None;
        }
        if self.by_age.capacity() > 4 * self.by_age.len() {
            self.producers.shrink_to_fit();
            self.by_age.shrink_to_fit();
            self.undo.shrink_to_fit();
            self.charges.iter_mut().for_each(|charges| charges.0.shrink_to_fit());
        }
    }

    /// Judges a batch. After [`Admission::Append`], the batch is remembered, and the caller must append it before
    /// anything else.
    pub fn admit(
        &mut self,
        leader: &LeaderState,
        stamp: ProducerStamp,
        header: &BatchHeader,
        context: AppendContext,
        limits: ProducerLimits,
    ) -> Admission {
        let identity = ProducerIdentity { id: stamp.id, epoch: stamp.epoch };
        let now_ms = context.now_ms;
        let Some(producer) = self.producers.get_mut(&stamp.id) else {
            let has_room = context.may_grow && self.has_room(now_ms, limits);
            let entry = if has_room { ProducerEntry::Vacant } else { ProducerEntry::NoRoom };
            let admission = admission::admit(leader, entry, stamp, header, now_ms);
            if admission == Admission::Append {
                self.insert(identity, Some(stamp), header, context, limits);
            }
            return admission;
        };

        let is_expired = is_expired(producer, now_ms, limits);
        let entry = if is_expired { ProducerEntry::Expired(producer) } else { ProducerEntry::Live(producer) };
        let admission = admission::admit(leader, entry, stamp, header, now_ms);
        if admission == Admission::Append {
            let before = remember(producer, &mut self.transactions, identity, Some(stamp), header, context);
            self.undo.push_back(Undo { end_offset: end_offset(header, context), id: stamp.id, before });
        }
        admission
    }

    /// Remembers a batch that is in the log. Called during replay.
    pub fn replay(&mut self, header: &BatchHeader, now_ms: i64, limits: ProducerLimits) {
        self.follow(header, now_ms, limits);
        self.reach(header.end_offset());
        self.settle(header.end_offset());
        // They were counted when the batch was appended.
        self.forgotten_early = 0;
    }

    /// Remembers a batch that a leader has judged.
    pub fn follow(&mut self, header: &BatchHeader, now_ms: i64, limits: ProducerLimits) {
        let context = AppendContext { base_offset: header.base_offset, journal_index: 0, now_ms, may_grow: true };
        self.accept(header, context, limits);
    }

    /// Remembers any batch without a verdict. Markers and the offsets of a transaction need none: they have no
    /// sequence.
    pub fn accept(&mut self, header: &BatchHeader, context: AppendContext, limits: ProducerLimits) {
        let stamp = header.producer();
        let Some(identity) = header.identity().filter(|_| stamp.is_some() || header.is_transactional()) else { return };
        let Some(producer) = self.producers.get_mut(&identity.id) else {
            return self.insert(identity, stamp, header, context, limits);
        };
        let before = remember(producer, &mut self.transactions, identity, stamp, header, context);
        self.undo.push_back(Undo { end_offset: end_offset(header, context), id: identity.id, before });
    }

    /// Forgets the batches from `end_offset` on. It must not be below the last [`settle`](Self::settle).
    pub fn roll_back(&mut self, end_offset: Offset) {
        while let Some(undo) = self.undo.pop_back_if(|undo| undo.end_offset > end_offset) {
            let mut producer = self.producers.remove(&undo.id);
            take_back(&mut producer, &undo);
            self.producers.extend(producer.map(|producer| (undo.id, producer)));
        }
        self.transactions.iter_mut().for_each(|transactions| drop(transactions.cut(end_offset)));
        self.forgotten_early = 0;
        self.reorder();
    }

    /// Forgets the batches from `end_offset` on, because they are lost. Forgets a producer that has nothing older, so
    /// that any of its sequences is accepted. A range whose abort marker is lost is open again. Called during replay.
    pub(crate) fn forget_from(&mut self, end_offset: Offset) {
        assert!(self.undo.is_empty(), "replay takes no batch back");
        for producer in self.producers.values_mut() {
            while producer.last().is_some_and(|last| last.last_offset() >= end_offset) {
                producer.unpush(None);
            }
            producer.complete &= producer.last().is_some();
            producer.open.take_if(|open| open.first_offset >= end_offset);
            producer.marker.take_if(|marker| marker.offset >= end_offset);
        }
        let unmarked = self.transactions.as_mut().map(|transactions| transactions.cut(end_offset)).unwrap_or_default();
        for aborted in unmarked.iter().filter(|aborted| aborted.first_offset < end_offset) {
            let unknown = || Producer::without_batches(ProducerEpoch(0), 0);
            let producer = self.producers.entry(aborted.producer).or_insert_with(unknown);
            producer.open =
                Some(OpenTransaction { first_offset: aborted.first_offset, opened_ms: producer.last_used_ms });
        }
        self.producers.retain(|_, one| one.has_state());
        self.reorder();
    }

    /// Returns the offset after the newest remembered batch or marker.
    pub(crate) fn end_offset(&self) -> Offset {
        let last_abort = self.transactions().and_then(Transactions::last_abort);
        self.producers.values().map(Producer::last_offset).chain(last_abort).max().map_or(Offset::ZERO, Offset::next)
    }

    /// Returns whether the limit of the partition allows a new producer.
    fn has_room(&mut self, now_ms: i64, limits: ProducerLimits) -> bool {
        self.producers.len() < limits.partition_producers_max
            || self.oldest().is_some_and(|oldest| retry_end_ms(&oldest, limits) <= now_ms)
    }

    fn insert(
        &mut self,
        identity: ProducerIdentity,
        stamp: Option<ProducerStamp>,
        header: &BatchHeader,
        context: AppendContext,
        limits: ProducerLimits,
    ) {
        let end_offset = end_offset(header, context);
        if self.producers.len() >= limits.partition_producers_max
            && let Some((id, oldest)) = self.remove_oldest_if(|_| true)
        {
            self.forgotten_early += u64::from(context.now_ms < retry_end_ms(&oldest, limits));
            self.undo.push_back(Undo { end_offset, id, before: PreviousState::Was(Box::new(oldest)) });
        }
        let mut producer = Producer::without_batches(identity.epoch, context.now_ms);
        match stamp.filter(|_| !header.is_transactional()) {
            Some(stamp) => producer = Producer::new(stamp.epoch, remembered(stamp, header, context), context.now_ms),
            None => drop(remember(&mut producer, &mut self.transactions, identity, stamp, header, context)),
        }
        self.by_age.push(Reverse((producer.last_offset(), identity.id)));
        self.producers.insert(identity.id, producer);
        self.undo.push_back(Undo { end_offset, id: identity.id, before: PreviousState::Unknown });
    }

    /// Returns the producer that [`Self::remove_oldest_if`] finds.
    fn oldest(&mut self) -> Option<Producer> {
        let mut oldest = None;
        self.remove_oldest_if(|producer| {
            oldest = Some(*producer);
            false
        });
        oldest
    }

    /// Finds the producer without an ongoing transaction whose last batch is the oldest, and removes it if it `is_due`.
    /// Replay finds the same order.
    fn remove_oldest_if(&mut self, is_due: impl FnOnce(&Producer) -> bool) -> Option<(ProducerId, Producer)> {
        let mut pinned = Vec::new();
        let oldest = loop {
            let Some(mut first) = self.by_age.peek_mut() else { break None };
            let Reverse((offset, id)) = *first;
            let producer = &self.producers[&id];
            if producer.open.is_some() && !Mutation::OpenRangeEvicted.is_active() {
                pinned.push(PeekMut::pop(first));
            } else if offset == producer.last_offset() {
                break is_due(producer).then(|| PeekMut::pop(first).0.1);
            } else {
                // The producer has appended since. Dropping the guard moves the entry to its position.
                *first = Reverse((producer.last_offset(), id));
            }
        };
        self.by_age.extend(pinned);
        if let Some(charges) = &mut self.charges {
            charges.0.remove(&oldest?);
        }
        self.producers.remove_entry(&oldest?)
    }

    /// Forgets the earlier states for batches below `durable_end`, which will never be taken back.
    pub fn settle(&mut self, durable_end: Offset) {
        while self.undo.front().is_some_and(|undo| undo.end_offset <= durable_end) {
            self.undo.pop_front();
        }
        self.transactions.iter_mut().for_each(|transactions| transactions.settle(durable_end));
        self.awaited.take_if(|awaited| awaited.end_offset <= durable_end);
    }

    /// Returns the whole state as of `end_offset`, as [`Self::producers_at`] does.
    pub fn snapshot(&self, end_offset: Offset, now_ms: i64, limits: ProducerLimits) -> ProducerSnapshot {
        let mut producers = self.producers_at(end_offset, now_ms, limits);
        if Mutation::OpenRangeNotSaved.is_active() {
            producers.iter_mut().filter(|(_, one)| one.last().is_some()).for_each(|(_, one)| one.open = None);
        }
        let transactions = self.transactions().map(|transactions| transactions.snapshot(end_offset));
        let awaited = self.awaited(end_offset).filter(|_| !Mutation::AwaitedStateNotSaved.is_active());
        ProducerSnapshot { end_offset, producers, transactions, awaited: awaited.cloned().map(Box::new) }
    }

    /// Returns the producers that have not expired, as of `end_offset`, by id. That must not be below the last
    /// [`settle`](Self::settle).
    pub fn producers_at(&self, end_offset: Offset, now_ms: i64, limits: ProducerLimits) -> Vec<(ProducerId, Producer)> {
        // Producers whose state was different at `end_offset`, or that were not known then.
        let mut earlier: BTreeMap<ProducerId, Option<Producer>> = BTreeMap::new();
        for undo in self.undo.iter().rev().take_while(|undo| undo.end_offset > end_offset) {
            let now = || self.producer(undo.id).copied();
            take_back(earlier.entry(undo.id).or_insert_with(now), undo);
        }
        let is_same = |id: &ProducerId| !earlier.contains_key(id);
        let same = self.producers.iter().filter(|(id, _)| is_same(id)).map(|(id, producer)| (*id, *producer));
        let earlier = earlier.iter().filter_map(|(id, producer)| Some((*id, (*producer)?)));
        let is_alive =
            |(_, producer): &(ProducerId, Producer)| producer.has_state() && !is_expired(producer, now_ms, limits);
        let mut producers: Vec<(ProducerId, Producer)> = same.chain(earlier).filter(is_alive).collect();
        producers.sort_unstable_by_key(|(id, _)| *id);
        producers
    }
}

fn end_offset(header: &BatchHeader, context: AppendContext) -> Offset {
    (context.base_offset + header.last_offset_delta.into()).next()
}

fn remembered(stamp: ProducerStamp, header: &BatchHeader, context: AppendContext) -> RememberedBatch {
    RememberedBatch {
        base_offset: context.base_offset,
        max_timestamp: header.max_timestamp,
        base_sequence: stamp.base_sequence,
        last_offset_delta: header.last_offset_delta,
        journal_index: context.journal_index,
    }
}

fn is_live(producer: &Producer, now_ms: i64, limits: ProducerLimits) -> bool {
    producer.open.is_some() || now_ms < retry_end_ms(producer, limits)
}

fn is_expired(producer: &Producer, now_ms: i64, limits: ProducerLimits) -> bool {
    let idle_ms = now_ms.saturating_sub(producer.last_used_ms);
    producer.open.is_none() && u64::try_from(idle_ms).is_ok_and(|idle_ms| idle_ms >= limits.expiration_ms)
}

/// Returns the time from which a producer sends none of its batches again. A marker ends the retries of its batches.
fn retry_end_ms(producer: &Producer, limits: ProducerLimits) -> i64 {
    let is_marked = producer.marker.is_some_and(|marker| marker.offset == producer.last_offset());
    producer.last_used_ms.saturating_add_unsigned(if is_marked { 0 } else { limits.retry_ms })
}

/// Remembers an appended batch or marker of a producer. Returns the producer's state before it.
fn remember(
    producer: &mut Producer,
    transactions: &mut Option<Box<Transactions>>,
    identity: ProducerIdentity,
    stamp: Option<ProducerStamp>,
    header: &BatchHeader,
    context: AppendContext,
) -> PreviousState {
    let AppendContext { base_offset, now_ms, .. } = context;
    let opens = header.transaction().is_some() && producer.open.is_none();
    let batch = stamp.map(|stamp| remembered(stamp, header, context));
    let follows = |batch: &RememberedBatch| {
        identity.epoch == producer.epoch && producer.next_sequence() == Some(batch.base_sequence)
    };
    let is_next = batch.as_ref().is_some_and(follows);
    if let Some(batch) = batch.filter(|_| is_next && !opens) {
        let last_used_ms = std::mem::replace(&mut producer.last_used_ms, now_ms);
        return PreviousState::Shorter { forgotten: producer.push(batch), last_used_ms };
    }
    let was = Box::new(*producer);
    producer.last_used_ms = now_ms;
    match batch {
        Some(batch) if !is_next => producer.restart(identity.epoch, batch.base_sequence == Sequence::ZERO),
        None if identity.epoch > producer.epoch => producer.restart(identity.epoch, true),
        _ => {}
    }
    batch.into_iter().for_each(|batch| _ = producer.push(batch));
    if opens {
        producer.open = Some(OpenTransaction { first_offset: base_offset, opened_ms: now_ms });
        transactions.get_or_insert_default().open.insert(base_offset, identity.id);
    }
    if let Some(marker) = header.marker() {
        mark(producer, transactions.get_or_insert_default(), marker, base_offset);
    }
    PreviousState::Was(was)
}

/// Closes the ongoing transaction of a producer, if it has one.
fn mark(producer: &mut Producer, transactions: &mut Transactions, marker: Marker, offset: Offset) {
    if let Some(open) = producer.open.take() {
        transactions.close(open.first_offset, offset, marker.outcome);
    }
    let earlier = producer.marker.and_then(|earlier| earlier.number);
    let is_later = |number: &_| earlier.is_none_or(|earlier| earlier.is_at_most(*number));
    let number = marker.number.filter(is_later).or(earlier);
    producer.marker = Some(LastMarker { offset, outcome: marker.outcome, number });
}

fn take_back(producer: &mut Option<Producer>, undo: &Undo) {
    match &undo.before {
        PreviousState::Unknown => *producer = None,
        PreviousState::Was(before) => *producer = Some(**before),
        PreviousState::Shorter { forgotten, last_used_ms } => {
            let producer = producer.as_mut().expect("a batch was remembered of it");
            producer.unpush(*forgotten);
            producer.last_used_ms = *last_used_ms;
        }
    }
}

#[cfg(test)]
mod tests;
