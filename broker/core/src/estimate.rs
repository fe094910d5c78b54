//! Estimates the time that all moves still take, from their progress in the last half minute.

use std::collections::{BTreeMap, VecDeque};

use ouzel_protocol::peer::{MoveEstimate, MoveProgress};
use ouzel_protocol::{NodeId, PartitionId};

/// The time over which the pace is measured, and the time between two of its samples.
const WINDOW_MS: u64 = 30_000;
const SAMPLE_MS: u64 = 500;

/// The progress of moves by partition and node: that of each new replica, and of each node that gives its replica up.
pub type CopyProgress = BTreeMap<(PartitionId, NodeId), MoveProgress>;

/// The recent progress of the moves.
#[derive(Debug, Default)]
pub struct Pace {
    /// The copied bytes of each replica, and the number of moves, at the last sample.
    copied: BTreeMap<(PartitionId, NodeId), u64>,
    move_count: usize,
    /// Oldest first.
    samples: VecDeque<Sample>,
}

/// The work that was done up to a time.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at_ms: u64,
    bytes: u64,
    ended_count: u64,
}

impl Pace {
    /// Notes the current state, and returns the estimate without its blockers.
    pub fn note(&mut self, now_ms: u64, copies: &CopyProgress, begun_count: usize, move_count: usize) -> MoveEstimate {
        let last = self.samples.back().copied();
        if last.is_none_or(|last| now_ms >= last.at_ms + SAMPLE_MS) {
            let last = last.unwrap_or_default();
            let gain = |(key, copy): (_, &MoveProgress)| {
                self.copied.get(key).map_or(0, |before| copy.copied_bytes.saturating_sub(*before))
            };
            let bytes = copies.iter().map(gain).fold(last.bytes, u64::saturating_add);
            let ended_count = last.ended_count + self.move_count.saturating_sub(move_count) as u64;
            self.samples.push_back(Sample { at_ms: now_ms, bytes, ended_count });
            self.samples.retain(|sample| sample.at_ms + WINDOW_MS >= now_ms);
            self.copied = copies.iter().map(|(key, copy)| (*key, copy.copied_bytes)).collect();
            self.move_count = move_count;
        }
        let sum = |bytes: fn(&MoveProgress) -> u64| copies.values().map(bytes).fold(0, u64::saturating_add);
        let (copied_bytes, total_bytes) =
            (sum(|copy| copy.copied_bytes.min(copy.total_bytes)), sum(|copy| copy.total_bytes));
        let seconds_left = self.seconds_left((total_bytes - copied_bytes, total_bytes), begun_count, move_count);
        MoveEstimate { copied_bytes, total_bytes, seconds_left, ..MoveEstimate::default() }
    }

    fn seconds_left(&self, (lacking, total): (u64, u64), begun_count: usize, move_count: usize) -> Option<u64> {
        let (first, last) = self.samples.front().zip(self.samples.back())?;
        let seconds = (last.at_ms - first.at_ms) as f64 / 1e3;
        let time_for = |work: f64, done: u64| (done > 0).then(|| work * seconds / done as f64);
        let for_bytes = |bytes: f64| time_for(bytes, last.bytes - first.bytes);
        let for_moves = |count: usize| time_for(count as f64, last.ended_count - first.ended_count);
        // Nobody knows the size of a queued move. It counts as a usual one.
        let queued_count = move_count - begun_count;
        let of_queued = for_moves(queued_count)
            .or_else(|| for_bytes(total as f64 * queued_count as f64 / begun_count.max(1) as f64));
        let of_begun = for_bytes(lacking as f64).or_else(|| for_moves(begun_count));
        Some((of_begun? + of_queued?).ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_replica(copied_bytes: u64) -> CopyProgress {
        let copy = MoveProgress { copied_bytes, total_bytes: 1_000, ..MoveProgress::default() };
        [((PartitionId(0), NodeId(0)), copy)].into()
    }

    #[test]
    fn the_time_left_follows_the_bytes_and_is_unknown_without_progress() {
        let mut pace = Pace::default();
        assert_eq!(
            pace.note(0, &one_replica(500), 1, 1).seconds_left,
            None,
            "earlier bytes say nothing about the pace"
        );
        assert_eq!(pace.note(10_000, &one_replica(600), 1, 1).seconds_left, Some(40));
        assert_eq!(pace.note(20_000, &one_replica(700), 1, 3).seconds_left, Some(230));
        assert_eq!(pace.note(45_000, &one_replica(700), 1, 3).seconds_left, None);
    }

    #[test]
    fn moves_without_bytes_count_by_their_number() {
        let mut pace = Pace::default();
        pace.note(0, &CopyProgress::new(), 100, 1_000);
        assert_eq!(pace.note(2_000, &CopyProgress::new(), 100, 800).seconds_left, Some(8));
    }
}
