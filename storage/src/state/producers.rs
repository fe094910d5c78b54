//! The idempotent producers that one partition remembers, and the verdict about each of their batches (rule J11).
//!
//! Pure: no I/O, no clock, no runtime; `now` is an argument. Lives on the owner shard, inside the partition. A batch of
//! a known producer costs one lookup and no allocation. A new producer costs the logarithm of the number of known ones.
//!
//! A producer that appended nothing for a day is forgotten. Memory sets a second limit, for the partition and for the
//! shard. If that limit is reached first, the oldest producer is forgotten early. This is counted, because a batch that
//! the producer sends again would be stored twice.
//!
//! The state describes the end of the log, where appends are judged. A checkpoint needs the state at the durable end,
//! because a batch that a power cut may remove must not be remembered. So for each batch that is not durable yet, the
//! state before it is kept, and [`ProducerState::snapshot`] restores it. The effect of a batch depends only on the
//! batches before it, never on the clock, so replay arrives at the same state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};

use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::{Offset, ProducerEpoch, ProducerId, ProducerStamp, Sequence};

use crate::config::ProducerLimits;
use crate::format::producers::{Producer, ProducerSnapshot, RememberedBatch};

/// Time and position of a batch that is about to be appended.
#[derive(Clone, Copy, Debug)]
pub struct AppendContext {
    /// Offset that the batch's first record gets.
    pub base_offset: Offset,
    /// Index that the batch's entry gets in the journal; 0 in replay.
    pub journal_index: u64,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// Whether the shard may remember one more producer. If not, the partition forgets another one.
    pub may_grow: bool,
}

/// The decision about a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is new and now remembered. The caller must append it.
    Append,
    /// The batch is in the log already.
    Duplicate(RememberedBatch),
    /// The batch must not be appended.
    Refused(Refusal),
}

/// Why a batch must not be appended. `expected` is the sequence that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants name the fields")]
pub enum Refusal {
    /// The batch does not follow the last one of its producer.
    OutOfOrder { expected: Sequence },
    /// The batch is in the log, but older than the remembered batches.
    TooOld { expected: Sequence },
    /// The producer has appended with the higher epoch `current`.
    Fenced { current: ProducerEpoch },
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct ProducerState {
    producers: HashMap<ProducerId, Producer>,
    /// One entry for each producer: an offset at or below that of its last batch. An append does not update the entry.
    /// The search for the oldest producer corrects it.
    by_age: BinaryHeap<Reverse<(Offset, ProducerId)>>,
    /// The changes of batches that are not durable yet, oldest first.
    undo: VecDeque<Undo>,
    /// Producers that were forgotten before they expired, since the last [`ProducerState::take_forgotten_early`].
    forgotten_early: u64,
}

impl PartialEq for ProducerState {
    /// Returns whether two states judge every batch alike.
    fn eq(&self, other: &Self) -> bool {
        self.producers == other.producers && self.undo == other.undo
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
        Self::of(snapshot.producers.into_iter().collect())
    }

    fn of(producers: HashMap<ProducerId, Producer>) -> Self {
        let by_age = producers.iter().map(|(id, producer)| Reverse((producer.last().base_offset, *id))).collect();
        Self { producers, by_age, ..Self::default() }
    }

    /// Returns the number of known producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns one producer, for tests and tools.
    pub fn producer(&self, id: ProducerId) -> Option<&Producer> {
        self.producers.get(&id)
    }

    /// Returns the number of producers that were forgotten for want of memory and not for their age, since the last
    /// call.
    pub fn take_forgotten_early(&mut self) -> u64 {
        std::mem::take(&mut self.forgotten_early)
    }

    /// Forgets expired producers. Does nothing while a batch is not durable, because a snapshot without that batch may
    /// need them.
    pub fn forget_expired(&mut self, now_ms: i64, limits: ProducerLimits) {
        while self.undo.is_empty()
            && let Some(oldest) = self.oldest()
            && is_expired(&self.producers[&oldest], now_ms, limits)
        {
            self.remove_oldest();
        }
        // Other partitions take the room of forgotten producers, so this one must not keep their memory.
        if self.by_age.capacity() > 4 * self.by_age.len() {
            self.producers.shrink_to_fit();
            self.by_age.shrink_to_fit();
            self.undo.shrink_to_fit();
        }
    }

    /// Judges a batch. If the verdict is [`Verdict::Append`], the batch is remembered, and the caller must append it
    /// before anything else.
    pub fn admit(
        &mut self,
        stamp: ProducerStamp,
        header: &BatchHeader,
        context: AppendContext,
        limits: ProducerLimits,
    ) -> Verdict {
        if let Some(producer) = self.producers.get_mut(&stamp.id) {
            match judge(producer, stamp, header.last_offset_delta) {
                Verdict::Refused(_) if is_expired(producer, context.now_ms, limits) => {}
                Verdict::Append => {}
                verdict => return verdict,
            }
            let batch = remembered(stamp, header, context);
            let before = extend(producer, stamp.epoch, batch, context.now_ms);
            self.undo.push_back(Undo { end_offset: batch.last_offset().next(), id: stamp.id, before });
            return Verdict::Append;
        }
        self.insert(stamp, header, context, limits);
        Verdict::Append
    }

    /// Remembers a batch that is in the log. Called during replay.
    pub fn replay(&mut self, header: &BatchHeader, now_ms: i64, limits: ProducerLimits) {
        self.follow(header, now_ms, true, limits);
        self.undo.clear();
        // They were counted when the batch was appended.
        self.forgotten_early = 0;
    }

    /// Remembers a batch that a leader has judged.
    pub fn follow(&mut self, header: &BatchHeader, now_ms: i64, may_grow: bool, limits: ProducerLimits) {
        let Some(stamp) = header.producer() else { return };
        let context = AppendContext { base_offset: header.base_offset, journal_index: 0, now_ms, may_grow };
        let Some(producer) = self.producers.get_mut(&stamp.id) else {
            return self.insert(stamp, header, context, limits);
        };
        let before = extend(producer, stamp.epoch, remembered(stamp, header, context), now_ms);
        self.undo.push_back(Undo { end_offset: header.end_offset(), id: stamp.id, before });
    }

    /// Forgets the batches from `end_offset` on. It must not be below the last [`settle`](Self::settle).
    pub fn roll_back(&mut self, end_offset: Offset) {
        while let Some(undo) = self.undo.pop_back_if(|undo| undo.end_offset > end_offset) {
            let mut producer = self.producers.remove(&undo.id);
            take_back(&mut producer, &undo);
            self.producers.extend(producer.map(|producer| (undo.id, producer)));
        }
        *self = Self { undo: std::mem::take(&mut self.undo), ..Self::of(std::mem::take(&mut self.producers)) };
    }

    /// Forgets the batches from `end_offset` on, because they are lost. Forgets a producer that has no older batch, so
    /// that any of its sequences is accepted. Called during replay.
    pub(crate) fn forget_from(&mut self, end_offset: Offset) {
        assert!(self.undo.is_empty(), "replay takes no batch back");
        let mut producers = std::mem::take(&mut self.producers);
        producers.retain(|_, producer| producer.batches()[0].last_offset() < end_offset);
        for producer in producers.values_mut() {
            while producer.last().last_offset() >= end_offset {
                producer.unpush(None);
            }
        }
        *self = Self::of(producers);
    }

    /// Returns the offset after the newest remembered batch.
    pub(crate) fn end_offset(&self) -> Offset {
        self.producers.values().map(|producer| producer.last().last_offset().next()).max().unwrap_or(Offset::ZERO)
    }

    fn insert(&mut self, stamp: ProducerStamp, header: &BatchHeader, context: AppendContext, limits: ProducerLimits) {
        let batch = remembered(stamp, header, context);
        let end_offset = batch.last_offset().next();
        let full = self.producers.len() >= limits.partition_producers_max || !context.may_grow;
        if full && let Some(oldest) = self.oldest() {
            let producer = self.remove_oldest();
            self.forgotten_early += u64::from(!is_expired(&producer, context.now_ms, limits));
            self.undo.push_back(Undo { end_offset, id: oldest, before: PreviousState::Was(Box::new(producer)) });
        }
        self.producers.insert(stamp.id, Producer::new(stamp.epoch, batch, context.now_ms));
        self.by_age.push(Reverse((batch.base_offset, stamp.id)));
        self.undo.push_back(Undo { end_offset, id: stamp.id, before: PreviousState::Unknown });
    }

    /// Returns the producer whose last batch is the oldest. Replay finds the same order.
    fn oldest(&mut self) -> Option<ProducerId> {
        loop {
            let mut first = self.by_age.peek_mut()?;
            let Reverse((offset, id)) = *first;
            let last = self.producers[&id].last().base_offset;
            if offset == last {
                return Some(id);
            }
            // The producer has appended since. Dropping the guard moves the entry to its position.
            *first = Reverse((last, id));
        }
    }

    /// Removes the producer that [`Self::oldest`] found.
    fn remove_oldest(&mut self) -> Producer {
        let Reverse((_, id)) = self.by_age.pop().expect("there is an oldest producer");
        self.producers.remove(&id).expect("each entry is of a producer that is known")
    }

    /// Forgets the earlier states for batches below `durable_end`, which will never be taken back.
    pub fn settle(&mut self, durable_end: Offset) {
        while self.undo.front().is_some_and(|undo| undo.end_offset <= durable_end) {
            self.undo.pop_front();
        }
    }

    /// Returns the producers that have not expired, as of `end_offset`. It must not be below the last
    /// [`settle`](Self::settle).
    pub fn snapshot(&self, end_offset: Offset, now_ms: i64, limits: ProducerLimits) -> ProducerSnapshot {
        // Producers whose state was different at `end_offset`, or that were not known then.
        let mut earlier: BTreeMap<ProducerId, Option<Producer>> = BTreeMap::new();
        for undo in self.undo.iter().rev().take_while(|undo| undo.end_offset > end_offset) {
            let now = || self.producer(undo.id).copied();
            take_back(earlier.entry(undo.id).or_insert_with(now), undo);
        }
        let is_same = |id: &ProducerId| !earlier.contains_key(id);
        let same = self.producers.iter().filter(|(id, _)| is_same(id)).map(|(id, producer)| (*id, *producer));
        let earlier = earlier.iter().filter_map(|(id, producer)| Some((*id, (*producer)?)));
        let is_alive = |(_, producer): &(ProducerId, Producer)| !is_expired(producer, now_ms, limits);
        let mut producers: Vec<(ProducerId, Producer)> = same.chain(earlier).filter(is_alive).collect();
        producers.sort_unstable_by_key(|(id, _)| *id);
        ProducerSnapshot { end_offset, producers }
    }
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

fn is_expired(producer: &Producer, now_ms: i64, limits: ProducerLimits) -> bool {
    let idle_ms = now_ms.saturating_sub(producer.last_used_ms);
    u64::try_from(idle_ms).is_ok_and(|idle_ms| idle_ms >= limits.expiration_ms)
}

fn judge(producer: &Producer, stamp: ProducerStamp, last_offset_delta: u32) -> Verdict {
    if stamp.epoch < producer.epoch {
        return Verdict::Refused(Refusal::Fenced { current: producer.epoch });
    }
    if stamp.epoch > producer.epoch {
        let begins = stamp.base_sequence == Sequence::ZERO;
        return if begins {
            Verdict::Append
        } else {
            Verdict::Refused(Refusal::OutOfOrder { expected: Sequence::ZERO })
        };
    }
    let expected = producer.last().last_sequence().after(1);
    if stamp.base_sequence == expected {
        return Verdict::Append;
    }
    let is_same = |batch: &&RememberedBatch| {
        batch.base_sequence == stamp.base_sequence && batch.last_offset_delta == last_offset_delta
    };
    if let Some(batch) = producer.batches().iter().rev().find(is_same) {
        return Verdict::Duplicate(*batch);
    }
    let end = stamp.base_sequence.after(last_offset_delta).after(1);
    let is_older = end.is_at_most(producer.batches()[0].base_sequence);
    // If a producer was first seen in the middle of its sequence, nobody knows whether the log has its earlier batches.
    Verdict::Refused(if is_older && producer.complete {
        Refusal::TooOld { expected }
    } else {
        Refusal::OutOfOrder { expected }
    })
}

/// Remembers an appended batch: after the others if it follows them, otherwise in their place.
fn extend(producer: &mut Producer, epoch: ProducerEpoch, batch: RememberedBatch, now_ms: i64) -> PreviousState {
    if epoch == producer.epoch && batch.base_sequence == producer.last().last_sequence().after(1) {
        let last_used_ms = std::mem::replace(&mut producer.last_used_ms, now_ms);
        return PreviousState::Shorter { forgotten: producer.push(batch), last_used_ms };
    }
    let was = std::mem::replace(producer, Producer::new(epoch, batch, now_ms));
    PreviousState::Was(Box::new(was))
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
