//! The transactional ids of one coordinator without their transactions, packed into about 50 bytes and the name. These
//! bytes never leave memory. An entry is a list of numbers with seven bits in each byte, and then the name.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use ouzel_broker_core::allowance::Ledger;
use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::{Outcome, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber};

use super::connections::Connections;
use super::holder_numbers::HolderNumbers;
use super::pages::Pages;
use super::producer::Producer;
use crate::state::{EpochEndReason, TransactionState};

/// Usual memory of an id without its name.
pub(super) const PACKED_BYTES: usize = 56;
const NUMBER_COUNT: usize = 13;
const OUTCOMES: [Outcome; 2] = [Outcome::Abort, Outcome::Commit];
/// Bits of the last outcome. The holder has the rest of that number, so the first 32 holders take no byte.
const OUTCOME_BITS: u32 = 2;

#[derive(Clone, Debug, Default)]
pub(super) struct IdTable {
    /// The entries, by the hashes of their names.
    entries: Pages,
    /// The hashes of the names, by the hashes of their producer ids.
    names: Pages,
    count: usize,
    holders: HolderNumbers,
    /// The usual memory of the ids, by holder.
    pub(super) ledger: Ledger,
}

impl IdTable {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.bytes() + self.names.bytes()
    }

    pub(super) fn get(&self, id: &str) -> Option<Producer> {
        self.entries.get(hash(id)).map(|entry| unpack(entry, &self.holders)).find(|producer| *producer.id == *id)
    }

    pub(super) fn of_producer(&self, id: ProducerId) -> Option<Producer> {
        let names = self.names.get(hash(id.0)).map(|name| u32::from_le_bytes(name.try_into().expect("a hash")));
        names
            .flat_map(|name| self.entries.get(name))
            .map(|entry| unpack(entry, &self.holders))
            .find(|producer| producer.state.producer.id == id)
    }

    /// Returns a few ids from a position on, and the next position. The first one is 0. The position of an id never
    /// changes, so a walk finds each id once, also while others come and go.
    pub(super) fn page(&self, from: u32) -> (impl Iterator<Item = Producer>, Option<u32>) {
        let (entries, next) = self.entries.rest_of_page(from);
        (entries.map(|entry| unpack(entry, &self.holders)), next)
    }

    /// Adds an id, or replaces it.
    pub(super) fn set(&mut self, producer: &Producer) {
        self.remove(&producer.id);

        let name = hash(&*producer.id);
        self.entries.insert(name, &pack(producer, self.holders.number(&producer.holder)));
        self.names.insert(hash(producer.state.producer.id.0), &name.to_le_bytes());
        self.count += 1;
        self.ledger.replace(&producer.holder, 0, PACKED_BYTES + producer.id.len());
    }

    pub(super) fn remove(&mut self, id: &str) {
        let Some(producer) = self.get(id) else { return };
        let name = hash(id);
        self.entries.remove(name, &pack(&producer, self.holders.number(&producer.holder)));
        self.names.remove(hash(producer.state.producer.id.0), &name.to_le_bytes());
        self.count -= 1;
        self.ledger.replace(&producer.holder, PACKED_BYTES + id.len(), 0);
        if self.ledger.holdings().of(&producer.holder) == 0 {
            self.holders.remove(&producer.holder);
        }
    }
}

/// Returns a hash without a random seed. A client needs billions of attempts for each name with a given hash.
fn hash(key: impl Hash) -> u32 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key) as u32
}

fn pack(of: &Producer, holder: usize) -> Vec<u8> {
    let TransactionState { producer, previous, timeout_ms, last_outcome, number, changed_at, open: _, ending: _ } =
        of.state;
    let before = previous.map_or(producer, |(before, _)| before);
    let [newest, first_abandoned, abandoned_end, added_after_ms] = Connections::pack(of.connections.as_ref());
    let numbers: [u64; NUMBER_COUNT] = [
        producer.id.0,
        producer.epoch.0.into(),
        // The previous producer nearly always has the same id, which then takes one byte.
        before.id.0 ^ producer.id.0,
        before.epoch.0.into(),
        index_in(&EpochEndReason::ALL, previous.map(|(_, succession)| succession)),
        timeout_ms.into(),
        index_in(&OUTCOMES, last_outcome) | ((holder as u64) << OUTCOME_BITS),
        number.0.into(),
        changed_at.0.cast_unsigned(),
        newest,
        first_abandoned,
        abandoned_end,
        added_after_ms,
    ];

    let mut entry = Vec::with_capacity(PACKED_BYTES + of.id.len());
    for mut number in numbers {
        while number >= 0x80 {
            entry.push(number as u8 | 0x80);
            number >>= 7;
        }
        entry.push(number as u8);
    }
    entry.extend_from_slice(of.id.as_bytes());
    entry
}

fn unpack(mut entry: &[u8], holders: &HolderNumbers) -> Producer {
    let numbers: [u64; NUMBER_COUNT] = std::array::from_fn(|_| {
        let last = entry.iter().position(|byte| *byte < 0x80).expect("a number ends");
        let (bytes, rest) = entry.split_at(last + 1);
        entry = rest;
        bytes.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f))
    });
    let [id, epoch, id_change, epoch_before, succession, timeout_ms, outcome, number, changed_at, connections @ ..] =
        numbers;

    let identity = |id, epoch: u64| ProducerIdentity { id: ProducerId(id), epoch: ProducerEpoch(epoch as u16) };
    let state = TransactionState {
        producer: identity(id, epoch),
        previous: EpochEndReason::ALL
            .get(succession as usize)
            .map(|how| (identity(id ^ id_change, epoch_before), *how)),
        timeout_ms: timeout_ms as u32,
        last_outcome: OUTCOMES.get(outcome as usize % (1 << OUTCOME_BITS)).copied(),
        number: TransactionNumber(number as u32),
        changed_at: WallMs(changed_at.cast_signed()),
        open: None,
        ending: None,
    };
    let mut producer = Producer::new(str::from_utf8(entry).expect("a name is text").into(), state);
    producer.holder = holders.holder(outcome as usize >> OUTCOME_BITS).clone();
    producer.connections = Connections::unpack(connections);
    producer
}

/// Returns the index of a value in a list, and the length of the list for `None`.
fn index_in<T: Copy + PartialEq>(all: &[T], value: Option<T>) -> u64 {
    all.iter().take_while(|one| Some(**one) != value).count() as u64
}
