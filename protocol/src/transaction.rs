//! Transactions as partitions and consumers see them: markers, isolation levels, and aborted ranges.
//!
//! Owns the bytes of a marker and the layout of a transactional producer id. Never decides an outcome. Plain values,
//! any core.

use std::collections::BTreeSet;

use crate::batch::{BatchHeader, attributes, parse_header, with_attributes};
use crate::codec::Codec;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use crate::producer::Sequence;
use crate::records::{BatchBuilder, Dialect};

/// Bytes of a marker, its header included.
pub const MARKER_BYTES: usize = 78;

/// The bit that every transactional producer id has. Ids stay below 2^53, which JavaScript holds exactly.
const TRANSACTIONAL_ID_BIT: u64 = 1 << 52;
/// The lowest bits of a transactional producer id name the partition of its coordinator.
const COORDINATOR_BITS: u32 = 6;

/// The choice of whether a consumer sees uncommitted records, like Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions.
    ReadUncommitted,
    /// Only the records before the oldest open transaction, excluding those of aborted transactions.
    ReadCommitted,
}

impl IsolationLevel {
    /// Converts the number in a Kafka request to a level. Anything but 0 means `ReadCommitted`.
    #[must_use]
    pub const fn from_kafka(number: i8) -> Self {
        if number == 0 { Self::ReadUncommitted } else { Self::ReadCommitted }
    }

    /// Returns the number in Kafka's requests.
    #[must_use]
    pub const fn to_kafka(self) -> i8 {
        self as i8
    }
}

/// The end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Outcome {
    Abort,
    Commit,
}

/// The state of a transactional id's latest transaction, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
pub enum TransactionPhase {
    /// The producer has not started a transaction yet.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The transaction is committed, and its markers are being written.
    PrepareCommit,
    /// The transaction is aborted, and its markers are being written.
    PrepareAbort,
    /// The last transaction is committed in all of its partitions.
    CompleteCommit,
    /// The last transaction is aborted in all of its partitions.
    CompleteAbort,
    /// A phase that was added in a later version. No broker reports this name, and it cannot be parsed.
    #[strum(disabled)]
    Unknown,
}

/// The names that a broker reports and accepts as filters, which leaves out `Unknown`.
impl strum::VariantNames for TransactionPhase {
    const VARIANTS: &'static [&'static str] =
        &["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"];
}

impl From<TransactionPhase> for &'static str {
    fn from(phase: TransactionPhase) -> Self {
        match phase {
            TransactionPhase::Empty => "Empty",
            TransactionPhase::Ongoing => "Ongoing",
            TransactionPhase::PrepareCommit => "PrepareCommit",
            TransactionPhase::PrepareAbort => "PrepareAbort",
            TransactionPhase::CompleteCommit => "CompleteCommit",
            TransactionPhase::CompleteAbort => "CompleteAbort",
            TransactionPhase::Unknown => "Unknown",
        }
    }
}

/// Number of a transaction among those of its transactional id. It wraps around as a [`Sequence`] does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionNumber(pub u32);

impl TransactionNumber {
    /// Returns the number of the next transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(Sequence(self.0).after(1).0)
    }

    /// Returns whether this transaction is `other` or precedes it.
    #[must_use]
    pub const fn is_at_most(self, other: Self) -> bool {
        Sequence(self.0).is_at_most(Sequence(other.0))
    }
}

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct ProducerIdentity {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl ProducerIdentity {
    /// Returns the identity of two numbers in Kafka's messages; `None` if one of them is negative.
    #[must_use]
    pub fn from_wire(id: i64, epoch: i16) -> Option<Self> {
        Some(Self { id: ProducerId(id.try_into().ok()?), epoch: ProducerEpoch(epoch.try_into().ok()?) })
    }

    /// Returns the two numbers in Kafka's messages.
    #[must_use]
    pub const fn to_wire(self) -> (i64, i16) {
        (self.id.0.cast_signed(), self.epoch.0.cast_signed())
    }
}

impl ProducerId {
    /// Returns the id of an idempotent producer, which consists of the lowest 52 bits of `number`.
    #[must_use]
    pub fn idempotent(number: u64) -> Self {
        Self(number % TRANSACTIONAL_ID_BIT)
    }

    /// Builds a transactional producer id from the lowest 46 bits of `allocated`. The id includes its coordinator's
    /// partition, so that any partition leader can find the coordinator from a batch header.
    ///
    /// # Panics
    /// Panics if the coordinator's index does not fit in the bits reserved for it.
    #[must_use]
    pub fn transactional(allocated: ProducerId, coordinator: PartitionIndex) -> Self {
        assert!(coordinator.0 < 1 << COORDINATOR_BITS);
        let number = allocated.0 % (TRANSACTIONAL_ID_BIT >> COORDINATOR_BITS);
        Self(TRANSACTIONAL_ID_BIT | number << COORDINATOR_BITS | u64::from(coordinator.0))
    }

    /// Returns the `__transaction_state` partition that coordinates this producer, or `None` if it is not
    /// transactional.
    #[must_use]
    pub fn coordinator(self) -> Option<PartitionIndex> {
        (self.0 / TRANSACTIONAL_ID_BIT == 1).then_some(PartitionIndex((self.0 % (1 << COORDINATOR_BITS)) as u32))
    }
}

/// The batch that ends a producer's transaction in one partition.
///
/// It is Kafka's control batch with one record. The key is `00 00 00 01` for a commit and `00 00 00 00` for an abort.
/// The value is `00 00` and the leader epoch of the coordinator (`i32`). Recovery and replication read only headers, so
/// the header also has the outcome, in [`attributes::COMMIT`], and the number, as its base sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer, with its epoch after the decision.
    pub producer: ProducerIdentity,
    /// The end of the transaction.
    pub outcome: Outcome,
    /// `None` if the partition has aborted a range that no transaction claims (rule X6).
    pub number: Option<TransactionNumber>,
}

impl Marker {
    /// A marker that belongs to no transaction. It takes the last offset of a restored partition if no record does.
    pub const FILLER: Self = Self {
        producer: ProducerIdentity { id: ProducerId(TRANSACTIONAL_ID_BIT), epoch: ProducerEpoch(0) },
        outcome: Outcome::Commit,
        number: None,
    };

    /// Returns the batch and its header. The timestamp is in milliseconds since 1970.
    #[must_use]
    pub fn to_batch(self, coordinator_epoch: LeaderEpoch, timestamp: i64) -> (BatchHeader, Vec<u8>) {
        let is_commit = self.outcome == Outcome::Commit;
        let value = [&[0, 0][..], &coordinator_epoch.0.to_be_bytes()].concat();
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.push(timestamp, Some(&[0, 0, 0, is_commit.into()]), Some(&value), &[]);
        let (id, epoch) = self.producer.to_wire();
        builder.set_producer(id, epoch, self.number.map_or(-1, |number| number.0.cast_signed()));
        let mut batch = builder.build().expect("a marker is small");
        let bits = attributes::TRANSACTIONAL | attributes::CONTROL | if is_commit { attributes::COMMIT } else { 0 };
        let header = with_attributes(&parse_header(&batch).expect("it was just built"), &mut batch, bits);
        (header, batch)
    }
}

impl BatchHeader {
    /// Returns the producer of a batch or of a marker, if it has one.
    #[must_use]
    pub fn identity(&self) -> Option<ProducerIdentity> {
        ProducerIdentity::from_wire(self.producer_id, self.producer_epoch)
    }

    /// Returns the marker, if the batch is one.
    #[must_use]
    pub fn marker(&self) -> Option<Marker> {
        let producer = self.identity().filter(|_| self.is_control())?;
        let outcome = if self.attributes & attributes::COMMIT == 0 { Outcome::Abort } else { Outcome::Commit };
        Some(Marker { producer, outcome, number: u32::try_from(self.base_sequence).ok().map(TransactionNumber) })
    }

    /// Returns the producer, if the batch has records of a transaction.
    #[must_use]
    pub fn transaction(&self) -> Option<ProducerIdentity> {
        self.identity().filter(|_| self.is_transactional() && !self.is_control())
    }
}

/// The batches of an aborted transaction in one partition: those of its producer from an offset on, up to the next
/// marker of that producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct AbortedRange {
    pub producer: ProducerId,
    pub first_offset: Offset,
}

/// The filter of a consumer for the batches of one partition in one response. It hides markers and aborted batches.
#[derive(Clone, Debug, Default)]
pub struct BatchFilter {
    /// The ranges that have not begun yet, the next one last.
    coming: Vec<AbortedRange>,
    /// The producers whose present transaction is aborted.
    aborting: BTreeSet<ProducerId>,
}

impl BatchFilter {
    /// Creates the filter for a response with these aborted ranges, in any order.
    #[must_use]
    pub fn new(mut aborted: Vec<AbortedRange>) -> Self {
        aborted.sort_unstable_by_key(|range| std::cmp::Reverse(range.first_offset));
        Self { coming: aborted, aborting: BTreeSet::new() }
    }

    /// Returns whether the records of a batch are for the application. Call it for every batch, in order.
    pub fn admits(&mut self, header: &BatchHeader) -> bool {
        while let Some(range) = self.coming.pop_if(|range| range.first_offset < header.end_offset()) {
            self.aborting.insert(range.producer);
        }
        if let Some(marker) = header.marker() {
            self.aborting.remove(&marker.producer.id);
        }
        !header.is_control() && header.transaction().is_none_or(|producer| !self.aborting.contains(&producer.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check_batch;

    const PRODUCER: ProducerIdentity = ProducerIdentity { id: ProducerId(7), epoch: ProducerEpoch(3) };

    #[test]
    fn a_marker_has_kafkas_record_and_reads_back_from_its_header() {
        for (outcome, number) in [(Outcome::Commit, Some(TransactionNumber(9))), (Outcome::Abort, None)] {
            let marker = Marker { producer: PRODUCER, outcome, number };
            let (header, batch) = marker.to_batch(LeaderEpoch(5), 1_000);
            assert_eq!((batch.len(), check_batch(&batch)), (MARKER_BYTES, Ok(header)));
            assert_eq!(batch[22], 0x30, "the attributes that Kafka's clients read");
            assert_eq!(batch[61..], [32, 0, 0, 0, 8, 0, 0, 0, outcome as u8, 12, 0, 0, 0, 0, 0, 5, 0]);
            assert_eq!((header.marker(), header.producer(), header.transaction()), (Some(marker), None, None));
        }
    }

    #[test]
    fn only_a_transactional_producer_id_names_a_coordinator() {
        let id = ProducerId::transactional(ProducerId((1 << 46) - 1), PartitionIndex(49));
        assert!(id.0 < 1 << 53);
        assert_eq!(id.coordinator(), Some(PartitionIndex(49)));
        assert_eq!([ProducerId(49), ProducerId(3 << 52)].map(ProducerId::coordinator), [None, None]);
    }

    #[test]
    fn numbers_of_transactions_wrap_around() {
        let last = TransactionNumber(i32::MAX as u32);
        assert_eq!(last.next(), TransactionNumber(0));
        assert!(last.is_at_most(last.next()) && !last.next().is_at_most(last));
    }

    #[test]
    fn the_filter_hides_markers_and_the_batches_between_a_first_offset_and_its_marker() {
        let batch = |offset, id, bits| BatchHeader {
            producer_id: id,
            producer_epoch: 0,
            attributes: bits,
            ..BatchHeader::placeholder(Offset(offset), Offset(offset + 1), LeaderEpoch(0))
        };
        let data = attributes::TRANSACTIONAL;
        let marker = data | attributes::CONTROL;
        let log = [(1, data), (1, marker), (1, data), (2, data), (1, data), (1, marker), (1, data), (-1, 0)];
        let mut filter = BatchFilter::new(vec![AbortedRange { producer: ProducerId(1), first_offset: Offset(2) }]);
        let shown = (0..).zip(log).filter(|(offset, (id, bits))| filter.admits(&batch(*offset, *id, *bits)));
        assert_eq!(shown.map(|(offset, _)| offset).collect::<Vec<_>>(), [0, 3, 6, 7]);
    }
}
