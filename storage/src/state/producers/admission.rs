//! The decision about one batch of an idempotent producer (rule J17). Pure: it knows one partition and one producer.
//!
//! A producer has several batches in flight. If the first one is refused, the others must neither be appended nor get
//! the error for a gap. At that error, librdkafka begins a new epoch, and repeats stored batches of all its partitions.

use ouzel_protocol::holders::Holder;
use ouzel_protocol::{BatchHeader, Outcome, ProducerEpoch, ProducerStamp, Sequence};

use crate::error::ProducerError;
use crate::format::producers::{Producer, RememberedBatch};

/// Longest wait for a missing batch, in milliseconds. A client that has given that batch up needs the error for a gap.
pub const MISSING_BATCH_WAIT_MS: i64 = 10_000;

/// The facts of a leader that its log does not have.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderState<'a> {
    /// The time of the last election or move, in milliseconds since 1970. Another node may have refused batches before.
    pub since_ms: Option<i64>,
    /// The batches of this producer that were refused with a retriable error.
    pub refused: Option<RefusedBatches>,
    /// Set if the first batch of each transaction has sequence 0 (KIP-890).
    pub starts_at_zero: bool,
    /// The client that has sent the batch.
    pub holder: Option<&'a Holder>,
}

/// The sequences that a producer has to send to one partition again. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusedBatches {
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// The lowest sequence.
    pub first: Sequence,
    /// The sequence after the highest one.
    pub end: Sequence,
    /// The time of the last refusal of the lowest sequence.
    pub refused_ms: i64,
    /// The time at which a later batch has first tried to overtake the lowest one.
    pub overtaken_ms: Option<i64>,
}

/// The entry of a producer in the table of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum ProducerEntry<'a> {
    /// The partition remembers the producer.
    Live(&'a Producer),
    /// The partition could have forgotten the producer already.
    Expired(&'a Producer),
    /// The producer is unknown, and there is memory for it.
    Vacant,
    /// The producer is unknown, and would displace one that may still retry.
    NoRoom,
}

/// The decision about a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The batch is new.
    Append,
    /// The batch is in the log already.
    Duplicate(RememberedBatch),
    /// The batch must not be appended.
    Reject(ProducerError),
}

/// Decides about the batch with this `header` and `stamp`. `now_ms` is in milliseconds since 1970.
pub(super) fn admit(
    leader: &LeaderState,
    entry: ProducerEntry<'_>,
    stamp: ProducerStamp,
    header: &BatchHeader,
    now_ms: i64,
) -> Admission {
    let is_recent = |ms: i64| (0..MISSING_BATCH_WAIT_MS).contains(&now_ms.saturating_sub(ms));
    let is_awaited =
        |refused: &RefusedBatches| refused.epoch == stamp.epoch && refused.overtaken_ms.is_none_or(is_recent);
    let leader = LeaderState {
        since_ms: leader.since_ms.filter(|ms| is_recent(*ms)),
        refused: leader.refused.filter(is_awaited),
        ..*leader
    };

    match entry {
        ProducerEntry::Live(producer) => admit_known(&leader, producer, stamp, header),
        ProducerEntry::Expired(producer) => match admit_known(&leader, producer, stamp, header) {
            Admission::Reject(_) => admit_unknown(&leader, stamp.base_sequence),
            admission => admission,
        },
        ProducerEntry::Vacant => admit_unknown(&leader, stamp.base_sequence),
        ProducerEntry::NoRoom => Admission::Reject(ProducerError::NoRoom),
    }
}

fn admit_known(leader: &LeaderState, producer: &Producer, stamp: ProducerStamp, header: &BatchHeader) -> Admission {
    if stamp.epoch < producer.epoch {
        return Admission::Reject(ProducerError::Fenced { current: producer.epoch });
    }
    if producer.open.is_some() && !header.is_transactional() {
        return Admission::Reject(ProducerError::OutsideTransaction);
    }

    let sequence = stamp.base_sequence;
    let is_same_epoch = stamp.epoch == producer.epoch;
    let expected = if is_same_epoch { producer.next_sequence() } else { Some(Sequence::ZERO) };
    let Some(expected) = expected else { return admit_unknown(leader, sequence) };
    // After an abort, librdkafka uses the sequences of its unacknowledged batches again, also of those that are stored.
    let may_reuse = is_same_epoch && producer.marker.is_some_and(|marker| marker.outcome == Outcome::Abort);

    if sequence == expected {
        let is_refused_since_marker = leader.refused.is_some_and(|refused| refused.refused_ms >= producer.last_used_ms);
        let overtakes =
            may_reuse && producer.open.is_none() && is_refused_since_marker && leader.has_refused_before(sequence);
        return if overtakes { Admission::Reject(ProducerError::Overtakes) } else { Admission::Append };
    }
    if is_same_epoch && let Some(original) = original_of(producer, sequence, header) {
        return Admission::Duplicate(original);
    }

    let leaves_gap = expected.is_at_most(sequence);
    let is_refused_here = leader.refused.is_some_and(|refused| refused.contains(expected));
    let may_be_refused_elsewhere = leader.since_ms.is_some_and(|since_ms| producer.last_used_ms <= since_ms);
    Admission::Reject(match leaves_gap {
        true if is_refused_here || may_be_refused_elsewhere => ProducerError::Overtakes,
        false if may_reuse => ProducerError::ReusedSequence,
        // An old sequence is no proof that the log has this batch, so it is never called a duplicate.
        _ => ProducerError::OutOfOrder { expected },
    })
}

/// Decides about a producer whose sequences are unknown. It may have been forgotten, so any sequence can be its next.
fn admit_unknown(leader: &LeaderState, sequence: Sequence) -> Admission {
    if sequence == Sequence::ZERO {
        return Admission::Append;
    }
    if leader.has_refused_before(sequence) {
        return Admission::Reject(ProducerError::Overtakes);
    }
    if leader.starts_at_zero {
        return Admission::Reject(ProducerError::OutOfOrder { expected: Sequence::ZERO });
    }

    // Clients retry from their oldest batch. So a new leader learns from one refusal whether a batch is the oldest.
    let has_returned = |since_ms| leader.refused.is_some_and(|refused| refused.refused_ms > since_ms);
    if leader.since_ms.is_none_or(has_returned) {
        Admission::Append
    } else {
        Admission::Reject(ProducerError::Overtakes)
    }
}

/// Returns the remembered batch that this one repeats. A batch before the producer's last marker is never an original,
/// because it belongs to another transaction.
fn original_of(producer: &Producer, sequence: Sequence, header: &BatchHeader) -> Option<RememberedBatch> {
    producer.batches().iter().copied().rfind(|batch| {
        batch.base_sequence == sequence
            && batch.last_offset_delta == header.last_offset_delta
            && producer.marker.is_none_or(|marker| marker.offset < batch.base_offset)
    })
}

impl LeaderState<'_> {
    fn has_refused_before(&self, sequence: Sequence) -> bool {
        self.refused.is_some_and(|refused| !sequence.is_at_most(refused.first))
    }
}

impl RefusedBatches {
    /// Returns whether a sequence is among the refused ones, or between two of them.
    pub fn contains(&self, sequence: Sequence) -> bool {
        self.first.is_at_most(sequence) && !self.end.is_at_most(sequence)
    }
}

#[cfg(test)]
mod tests;
