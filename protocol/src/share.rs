//! The values that the leader of a partition and the coordinator of a share group exchange. A *share partition* is the
//! state of one group in one partition. Owns the values and their invariant. Never decides on a delivery. Any core.

pub use crate::ids::{ShareSequence, ShareTicket};

use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::native::Field;
use crate::native::table::{choices, structures};

/// The highest lock limit that a group can have (rule S8).
pub const LOCK_COUNT_MAX: u32 = 4000;
/// The most unfinished records that a share partition keeps track of, including those that wait for a retry or for
/// their key (rule S8).
pub const UNFINISHED_COUNT_MAX: u32 = 250_000;

const _: () = assert!(UNFINISHED_COUNT_MAX as usize <= <UnfinishedRun as Field>::LIST_MAX);

/// A member's verdict on a record, with its number on Kafka's wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record needs another attempt.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs more time.
    Renew = 4,
}

choices! {
    /// The reason why a record becomes a dead letter.
    #[derive(Copy)]
    DeadCause {
        /// A member has rejected the record.
        1: Rejected;
        /// The record has reached the limit of deliveries.
        2: Exhausted;
    }
}

structures! {
    /// The name of a share partition.
    #[derive(Hash, PartialOrd, Ord)]
    ShareKey {
        group: String;
        topic_id: TopicId;
        partition: PartitionIndex;
    }

    /// The durable state of a share partition. It has no locks (rule S5).
    #[derive(Default)]
    ShareState {
        /// The epoch of the log that the offsets refer to. A later leader cuts the state at the end of this epoch.
        leader_epoch: LeaderEpoch;
        /// The first offset that was never delivered.
        next_offset: Offset;
        /// The unfinished records below `next_offset`, in ascending order.
        unfinished: Vec<UnfinishedRun>;
        totals: ShareTotals;
    }

    /// Consecutive unfinished records in the same state.
    #[derive(Copy, Default)]
    UnfinishedRun {
        first_offset: Offset;
        record_count: u32;
        history: DeliveryHistory;
        /// The earliest time of the next delivery, in ms of the wall clock; 0 for any time.
        due_ms: i64;
        /// Set if the records only wait for their dead letters.
        archiving: Option<DeadCause>;
    }

    /// The earlier deliveries of a record. One that is under way does not count yet (rule S5).
    #[derive(Copy, Default)]
    DeliveryHistory {
        /// The deliveries that count towards the group's limit.
        failure_count: u16;
        /// The deliveries that do not, because the worker closed and may never have started the record (rule S14).
        return_count: u8;
        /// Whether any delivery has ended without an acknowledgement (rule S15).
        was_abandoned: bool;
    }

    /// The offsets from `start` up to, but not including, `end`.
    #[derive(Copy)]
    OffsetRange {
        start: Offset;
        end: Offset;
    }

    /// The records that have finished without an acceptance, since the last reset of a share partition.
    #[derive(Copy, Default)]
    ShareTotals {
        /// Records that were rejected, or have reached the limit of deliveries.
        dead_count: u64;
        /// Unfinished offsets that the log start has passed.
        expired_count: u64;
        /// The time at which `expired_count` last rose, in ms of the wall clock; 0 for never.
        expired_at_ms: i64;
    }
}

/// The main record of a share partition at its coordinator (rule S1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredShare {
    /// The ticket of the last load.
    pub ticket: ShareTicket,
    /// The sequence of the last store under the ticket.
    pub sequence: ShareSequence,
    /// The leader epoch of the last load. A load with a lower one is refused (rule S2).
    pub loader_epoch: LeaderEpoch,
    /// Whether the holder of the ticket may have locks that it has not stored yet (rule S16).
    pub is_open: bool,
    /// The state of the last store, without the runs that are in pages. A load does not change it.
    pub state: ShareState,
    /// The pages that hold the earlier runs.
    pub pages: PageIndex,
}

/// The pages that belong to a [`StoredShare`]. A page is a record of its own with a few dozen runs, so that a store
/// only has to write the part of a large state that has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageIndex {
    /// A bit for each page number that is in use, starting with the lowest bit of the first word.
    pub numbers: Vec<u64>,
    /// The wrapping sum of the pages' checksums, which reveals a page that a damaged log has lost.
    pub checksum: u64,
    /// The first offset in the pages, from which the group starts again after such a loss.
    pub start_offset: Offset,
}

impl PageIndex {
    /// Returns whether a page number is in use.
    #[must_use]
    pub fn has(&self, number: u16) -> bool {
        self.numbers.get(usize::from(number / 64)).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

impl ShareState {
    /// Returns the state of a group that begins to read at `offset`.
    #[must_use]
    pub fn starting_at(offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        Self { leader_epoch, next_offset: offset, ..Self::default() }
    }

    /// Returns the first unfinished offset.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.unfinished.first().map_or(self.next_offset, |run| run.first_offset)
    }

    /// Returns the number of unfinished records below `next_offset`.
    #[must_use]
    pub fn unfinished_count(&self) -> u64 {
        self.unfinished.iter().map(|run| u64::from(run.record_count)).sum()
    }

    /// Returns whether the runs have records, ascend without an overlap, and stay within `next_offset` and within their
    /// limit. Check each state that comes from a disk or a peer.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.unfinished_count() <= u64::from(UNFINISHED_COUNT_MAX)
            && end_of_runs(&self.unfinished).is_some_and(|end| (end..=Offset::MAX).contains(&self.next_offset))
    }
}

/// Returns the offset after the last run, or `None` unless the runs have records and ascend without an overlap.
#[must_use]
pub fn end_of_runs(runs: &[UnfinishedRun]) -> Option<Offset> {
    runs.iter().try_fold(Offset::ZERO, |end, run| {
        (run.record_count > 0 && (end..=Offset::MAX).contains(&run.first_offset)).then(|| run.end_offset())
    })
}

impl DeliveryHistory {
    /// Returns the number of earlier deliveries.
    #[must_use]
    pub fn delivery_count(self) -> u16 {
        self.failure_count.saturating_add(self.return_count.into())
    }
}

impl UnfinishedRun {
    /// Returns the offset after the last record.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.first_offset + u64::from(self.record_count)
    }

    /// Appends this run to a list, or extends the last run of the list if this one continues it.
    pub fn push_to(self, runs: &mut Vec<Self>) {
        let facts = |run: &Self| (run.history, run.due_ms, run.archiving);
        match runs.last_mut() {
            Some(last) if last.end_offset() == self.first_offset && facts(last) == facts(&self) => {
                last.record_count += self.record_count;
            }
            _ => runs.push(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(runs: &[(u64, u32)], next_offset: u64) -> ShareState {
        let run = |&(first, record_count): &(u64, u32)| UnfinishedRun {
            first_offset: Offset(first),
            record_count,
            ..UnfinishedRun::default()
        };
        let unfinished = runs.iter().map(run).collect();
        ShareState { unfinished, ..ShareState::starting_at(Offset(next_offset), LeaderEpoch(0)) }
    }

    #[test]
    fn finished_records_after_the_start_offset_are_not_counted() {
        let state = state(&[(3, 1), (7, 2)], 10);
        assert_eq!((state.start_offset(), state.unfinished_count()), (Offset(3), 3));
    }

    #[test]
    fn only_ascending_runs_below_the_next_offset_are_sound() {
        assert!(state(&[], 0).is_valid() && state(&[(3, 4), (7, 3)], 10).is_valid());
        for runs in [&[(3, 0)][..], &[(3, 5), (7, 1)], &[(7, 1), (3, 1)], &[(9, 2)], &[(u64::MAX, 1)]] {
            assert!(!state(runs, 10).is_valid(), "{runs:?}");
        }
        let too_many: Vec<_> = (0..=u64::from(UNFINISHED_COUNT_MAX)).map(|offset| (offset, 1)).collect();
        assert!(!state(&too_many, 1_000_000).is_valid() && !state(&[], u64::MAX).is_valid());
    }
}
