//! Idempotent producers: the sender of a batch, and the position of the batch among those of its sender.
//!
//! Owns the arithmetic of sequences. Never decides whether a batch is repeated: the owner of the partition does. Plain
//! values, any core.

use std::fmt;

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::crc;
use crate::ids::{ProducerEpoch, ProducerId};

/// Number of a record among those that one producer sent to one partition in one epoch, from 0. On Kafka's wire it is
/// an `i32`. After `i32::MAX` the numbers start again at 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Sequence(pub u32);

const SEQUENCE_COUNT: u64 = i32::MAX as u64 + 1;

impl Sequence {
    /// The first sequence of an epoch.
    pub const ZERO: Sequence = Sequence(0);
    /// The last sequence before the numbers start again at 0.
    pub const MAX: Sequence = Sequence(i32::MAX as u32);

    /// Returns the sequence that is `records` higher.
    #[must_use]
    pub const fn after(self, records: u32) -> Sequence {
        Sequence(((self.0 as u64 + records as u64) % SEQUENCE_COUNT) as u32)
    }

    /// Returns whether this sequence is equal to `other` or precedes it. Since the numbers wrap around, the shorter
    /// distance decides.
    #[must_use]
    pub const fn is_at_most(self, other: Sequence) -> bool {
        (other.0 as u64 + SEQUENCE_COUNT - self.0 as u64) % SEQUENCE_COUNT < SEQUENCE_COUNT / 2
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The producer id, epoch and sequence of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct ProducerStamp {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// Sequence of the batch's first record.
    pub base_sequence: Sequence,
}

impl ProducerStamp {
    /// Returns the three numbers as in Kafka's batch header.
    #[must_use]
    pub const fn to_wire(self) -> (i64, i16, i32) {
        (self.id.0.cast_signed(), self.epoch.0.cast_signed(), self.base_sequence.0.cast_signed())
    }
}

impl BatchHeader {
    /// Returns the idempotent producer of the batch; `None` if one of the three numbers is negative, and for a marker.
    #[must_use]
    pub fn producer(&self) -> Option<ProducerStamp> {
        Some(ProducerStamp {
            id: ProducerId(u64::try_from(self.producer_id).ok().filter(|_| !self.is_control())?),
            epoch: ProducerEpoch(u16::try_from(self.producer_epoch).ok()?),
            base_sequence: Sequence(u32::try_from(self.base_sequence).ok()?),
        })
    }
}

/// Replaces producer, epoch and sequence in a whole batch of our own and corrects its checksum, without reading its
/// records again. If the bytes are too few for a batch, they stay unchanged.
pub fn restamp(batch: &mut [u8], stamp: ProducerStamp) {
    if batch.len() < BATCH_HEADER_BYTES {
        return;
    }
    let before = crc::crc32c(&batch[21..BATCH_HEADER_BYTES]);
    let mut old = [0; 4];
    old.copy_from_slice(&batch[17..21]);
    let (id, epoch, sequence) = stamp.to_wire();
    batch[43..51].copy_from_slice(&id.to_be_bytes());
    batch[51..53].copy_from_slice(&epoch.to_be_bytes());
    batch[53..57].copy_from_slice(&sequence.to_be_bytes());
    // A checksum is linear: the effect of a changed header depends on the number of bytes after it, but not on their
    // values.
    let after = crc::crc32c(&batch[21..BATCH_HEADER_BYTES]);
    let change = crc::crc32c_combine(before ^ after, 0, batch.len() - BATCH_HEADER_BYTES);
    let crc = u32::from_be_bytes(old) ^ change;
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, Dialect, check_produced};

    #[test]
    fn sequences_wrap_around_and_the_shorter_distance_orders_them() {
        assert_eq!(Sequence::MAX.after(1), Sequence::ZERO);
        assert_eq!(Sequence(i32::MAX as u32 - 1).after(5), Sequence(3));
        assert_eq!(Sequence::ZERO.after(u32::MAX), Sequence((u64::from(u32::MAX) % SEQUENCE_COUNT) as u32));
        for (first, second) in [(0, 0), (0, 1), (5, 1000), (i32::MAX as u32, 0), (i32::MAX as u32 - 3, 7)] {
            assert!(Sequence(first).is_at_most(Sequence(second)), "{first} before {second}");
            assert_eq!(Sequence(second).is_at_most(Sequence(first)), first == second, "{second} before {first}");
        }
    }

    #[test]
    fn the_highest_epoch_is_the_highest_of_kafkas_field() {
        assert_eq!(ProducerEpoch(0).next(), Some(ProducerEpoch(1)));
        assert_eq!(ProducerEpoch::MAX.next(), None);
    }

    #[test]
    fn a_restamped_batch_equals_a_batch_built_with_that_stamp() {
        for dialect in [Dialect::Kafka2, Dialect::Native] {
            let build = |stamp: ProducerStamp| {
                let mut builder = BatchBuilder::new(dialect, Codec::None, None);
                builder.push(5, Some(b"key"), Some(&[7; 3000]), &[]);
                let (id, epoch, sequence) = stamp.to_wire();
                builder.set_producer(id, epoch, sequence);
                builder.build().expect("a small batch")
            };
            let stamp = |id, epoch, sequence| ProducerStamp {
                id: ProducerId(id),
                epoch: ProducerEpoch(epoch),
                base_sequence: Sequence(sequence),
            };
            let first = stamp(7, 1, 99);
            let second = stamp(u64::MAX >> 1, 32_767, i32::MAX as u32);
            let mut batch = build(first);
            assert_eq!(check_produced(&batch).map(|header| header.producer()), Ok(Some(first)));
            restamp(&mut batch, second);
            assert_eq!(batch, build(second));
            assert_eq!(check_produced(&batch).map(|header| header.producer()), Ok(Some(second)));
        }
        let mut short = [7; 60];
        restamp(&mut short, ProducerStamp { id: ProducerId(1), epoch: ProducerEpoch(1), base_sequence: Sequence(1) });
        assert_eq!(short, [7; 60]);
    }
}
