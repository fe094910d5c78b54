//! Remembers the batches that this shard has rejected with a retriable error, until their producers send them again. An
//! idempotent producer may already have later batches in flight, and those must not overtake the rejected one
//! (rule J17). The table is usually empty. It never reads the clock, so callers pass the time in milliseconds since
//! 1970.
//!
//! It is the partition's owner that enforces the order. If a batch is rejected on the connection's shard instead, that
//! fact is sent to the owner along with the producer's next batch.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use ouzel_protocol::holders::{Holder, Holdings};
use ouzel_protocol::{BatchHeader, ErrorCode, PartitionIndex, ProducerId, ProducerStamp, Sequence, TopicId};
use ouzel_storage::producers::RefusedBatches;

use crate::requests::partition_requests::PartitionRef;

/// Time for which a refusal is at least kept if there is room: the longest delivery timeout of the clients' defaults.
const GENERATION_MS: u64 = 300_000;

type Key = (TopicId, PartitionIndex, ProducerId);

/// The refusals in two generations. If the newer one is old, the older one is forgotten. If the table is full, its
/// largest holders lose their older entries.
#[derive(Default)]
pub(crate) struct Refusals {
    entries: BTreeMap<Key, Entry>,
    next_number: u64,
    /// The first number of the newer generation.
    newer_number: u64,
    newer_since_ms: i64,
    count_max: usize,
}

struct Entry {
    refused: RefusedBatches,
    holder: Holder,
    /// Rises with each change of any entry.
    number: u64,
}

impl Refusals {
    pub(crate) fn new(count_max: usize) -> Self {
        Self { count_max, ..Self::default() }
    }

    /// Returns the refusals that the producer of a batch has had in the batch's partition.
    pub(crate) fn find(&self, at: PartitionRef, stamp: ProducerStamp) -> Option<RefusedBatches> {
        self.entries.get(&key(at, stamp)).map(|entry| entry.refused)
    }

    /// Gives a topic the refusals that were recorded under the [`placeholder_id`] of its name.
    pub(crate) fn adopt(&mut self, name: &str, topic_id: TopicId) {
        if self.entries.is_empty() {
            return;
        }
        let id = placeholder_id(name);
        let keys = (id, PartitionIndex(0), ProducerId(0))..=(id, PartitionIndex(u32::MAX), ProducerId(u64::MAX));
        let early: Vec<_> = self.entries.extract_if(keys, |_, _| true).collect();
        for ((_, partition, producer), entry) in early {
            self.entries.insert((topic_id, partition, producer), entry);
        }
    }

    /// Removes and returns the result of [`Self::find`].
    pub(crate) fn take(&mut self, at: PartitionRef, stamp: ProducerStamp) -> Option<RefusedBatches> {
        self.entries.remove(&key(at, stamp)).map(|entry| entry.refused)
    }

    /// Records a batch that was not appended, if its producer is idempotent and will retry after this error. A batch
    /// that must abort its transaction counts too, because its response may be lost.
    pub(crate) fn note_refused(
        &mut self,
        at: PartitionRef,
        holder: &Holder,
        header: &BatchHeader,
        error: ErrorCode,
        now_ms: i64,
    ) {
        let Some(stamp) = header.producer() else { return };
        if (error.is_retriable() && error != ErrorCode::CorruptMessage) || error == ErrorCode::UnknownProducerId {
            let ProducerStamp { epoch, base_sequence: first, .. } = stamp;
            let end = end_of(stamp, header);
            let refused = RefusedBatches { epoch, first, end, refused_ms: now_ms, overtaken_ms: None };
            self.merge(at, holder, stamp, refused, now_ms);
        }
    }

    /// Adds refusals of the producer of `stamp`.
    pub(crate) fn merge(
        &mut self,
        at: PartitionRef,
        holder: &Holder,
        stamp: ProducerStamp,
        new: RefusedBatches,
        now_ms: i64,
    ) {
        let merged = match self.take(at, stamp) {
            Some(old) if old.epoch > new.epoch => old,
            Some(old) if old.epoch == new.epoch => {
                let lowest = if new.first.is_at_most(old.first) { new } else { old };
                RefusedBatches { end: if old.end.is_at_most(new.end) { new.end } else { old.end }, ..lowest }
            }
            _ => new,
        };
        self.insert(key(at, stamp), holder.clone(), merged, now_ms);
    }

    /// Records that a batch has tried to overtake the refused ones. From then on, the wait for them is bounded.
    pub(crate) fn note_overtaken(&mut self, at: PartitionRef, stamp: ProducerStamp, now_ms: i64) {
        if let Some(Entry { mut refused, holder, .. }) = self.entries.remove(&key(at, stamp)) {
            refused.overtaken_ms.get_or_insert(now_ms);
            self.insert(key(at, stamp), holder, refused, now_ms);
        }
    }

    /// Records that a batch is now in the log. Only the refusals of later batches remain.
    pub(crate) fn note_appended(&mut self, at: PartitionRef, stamp: ProducerStamp, header: &BatchHeader, now_ms: i64) {
        let Some(Entry { refused, holder, .. }) = self.entries.remove(&key(at, stamp)) else { return };
        let next = end_of(stamp, header);
        if stamp.epoch < refused.epoch || (stamp.epoch == refused.epoch && next.is_at_most(refused.first)) {
            self.insert(key(at, stamp), holder, refused, now_ms);
        } else if stamp.epoch == refused.epoch && refused.contains(next) {
            self.insert(key(at, stamp), holder, RefusedBatches { first: next, overtaken_ms: None, ..refused }, now_ms);
        }
    }

    /// Forgets the older generation if its time has come.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        if now_ms.abs_diff(self.newer_since_ms) >= GENERATION_MS {
            self.entries.retain(|_, entry| entry.number >= self.newer_number);
            self.newer_number = self.next_number;
            self.newer_since_ms = now_ms;
        }
    }

    fn insert(&mut self, key: Key, holder: Holder, refused: RefusedBatches, now_ms: i64) {
        self.expire(now_ms);
        if self.entries.len() >= self.count_max {
            self.evict();
        }
        self.entries.insert(key, Entry { refused, holder, number: self.next_number });
        self.next_number += 1;
    }

    /// Frees half of the table. Cuts the largest holders to an equal size, and keeps their newest entries.
    fn evict(&mut self) {
        let holdings: Holdings = self.entries.values().map(|entry| (&entry.holder, 1)).collect();
        let kept = holdings.cut_to(self.count_max as u64 / 2);
        let mut numbers = BTreeMap::<&Holder, Vec<u64>>::new();
        self.entries.values().for_each(|entry| numbers.entry(&entry.holder).or_default().push(entry.number));

        let mut last_evicted = BTreeMap::new();
        for (holder, mut numbers) in numbers {
            if let Some(index) = numbers.len().checked_sub(kept.of(holder) as usize + 1) {
                last_evicted.insert(holder.clone(), *numbers.select_nth_unstable(index).1);
            }
        }
        self.entries.retain(|_, entry| last_evicted.get(&entry.holder).is_none_or(|last| entry.number > *last));
    }
}

/// Returns the id for the batches of a topic that this node does not know yet. The ids of topics have 128 random bits.
pub(crate) fn placeholder_id(name: &str) -> TopicId {
    let mut hasher = DefaultHasher::new();
    hasher.write(name.as_bytes());
    TopicId(hasher.finish().into())
}

fn key(at: PartitionRef, stamp: ProducerStamp) -> Key {
    (at.topic_id, at.partition, stamp.id)
}

fn end_of(stamp: ProducerStamp, header: &BatchHeader) -> Sequence {
    stamp.base_sequence.after(header.last_offset_delta).after(1)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{LeaderEpoch, Offset};

    use super::*;

    const AT: PartitionRef = PartitionRef { topic_id: TopicId(7), partition: PartitionIndex(0) };

    /// Returns a batch of two records.
    fn batch(producer_id: i64, base_sequence: i32) -> (ProducerStamp, BatchHeader) {
        let plain = BatchHeader::placeholder(Offset(0), Offset(2), LeaderEpoch(0));
        let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..plain };
        (header.producer().expect("a stamp"), header)
    }

    fn found(refusals: &Refusals, producer_id: i64) -> Option<(u32, u32, Option<i64>)> {
        refusals.find(AT, batch(producer_id, 0).0).map(|one| (one.first.0, one.end.0, one.overtaken_ms))
    }

    #[test]
    fn refused_batches_are_remembered_until_the_last_one_has_returned() {
        let mut refusals = Refusals::new(8);
        refusals.note_refused(AT, &Holder::UNKNOWN, &batch(1, 2).1, ErrorCode::MessageTooLarge, 0);
        refusals.note_refused(AT, &Holder::UNKNOWN, &batch(1, 4).1, ErrorCode::NotLeader, 0);
        for now_ms in [5, 6] {
            refusals.note_overtaken(AT, batch(1, 6).0, now_ms);
            refusals.note_refused(AT, &Holder::UNKNOWN, &batch(1, 6).1, ErrorCode::NotEnoughReplicas, now_ms);
        }
        assert_eq!(found(&refusals, 2), None, "another producer");

        for (sequence, left) in [(2, Some((4, 8, Some(5)))), (4, Some((6, 8, None))), (6, None)] {
            let (stamp, header) = batch(1, sequence);
            refusals.note_appended(AT, stamp, &header, 7);
            assert_eq!(found(&refusals, 1), left, "after sequence {sequence}");
        }
    }

    #[test]
    fn a_topic_adopts_the_refusals_of_its_name_once() {
        let mut refusals = Refusals::new(8);
        for (name, sequence) in [("late", 0), ("other", 2)] {
            let unknown = PartitionRef { topic_id: placeholder_id(name), ..AT };
            refusals.note_refused(unknown, &Holder::UNKNOWN, &batch(1, sequence).1, ErrorCode::UnknownTopicId, 0);
        }
        for end in [Some(Sequence(2)), None] {
            refusals.adopt("late", AT.topic_id);
            assert_eq!(refusals.take(AT, batch(1, 2).0).map(|refused| refused.end), end);
        }
    }

    #[test]
    fn the_refusals_of_three_users_do_not_displace_that_of_a_fourth() {
        let mut refusals = Refusals::new(16);
        for (producer, user) in (0..200).zip(["shop"].iter().chain(["a", "b", "c"].iter().cycle())) {
            refusals.note_refused(AT, &Holder::user(user), &batch(producer, 0).1, ErrorCode::NotLeader, 0);
            assert!(found(&refusals, 0).is_some() && refusals.entries.len() <= 16);
        }
    }

    #[test]
    fn the_oldest_refusals_are_forgotten() {
        let mut refusals = Refusals::new(8);
        (0..12).for_each(|producer| {
            refusals.note_refused(AT, &Holder::UNKNOWN, &batch(producer, 0).1, ErrorCode::DiskFull, 0)
        });
        for (generation, first_known) in [(0, 4), (1, 4), (2, 12)] {
            refusals.expire(generation * GENERATION_MS as i64);
            assert!((0..12).filter(|producer| found(&refusals, *producer).is_some()).eq(first_known..12));
        }
    }
}
