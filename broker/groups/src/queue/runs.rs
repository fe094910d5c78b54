//! The unfinished records of a share partition, as runs of adjacent offsets in one state. A batch that one worker
//! acquires and accepts is one run, at any size. Plain values, any core.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::DeadCause;

use super::stores::Receipt;

/// Memory of a run, in a tree whose nodes may be half empty.
const RUN_BYTES: usize = 2 * size_of::<(Offset, Run)>();

/// The share session that has a lock, as a number of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockOwner(pub u64);

/// Runs that do not overlap, by their first offsets.
#[derive(Debug, Default)]
pub(super) struct Runs {
    by_first: BTreeMap<Offset, Run>,
    record_count: u64,
}

/// Adjacent records that differ only in their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    end: Offset,
    pub(super) state: State,
    /// The deliveries that have failed. One that is under way does not count yet (rule S5).
    pub(super) failure_count: u16,
    pub(super) key: Key,
    /// Whether an earlier unfinished record has the same key, or may have it.
    pub(super) is_blocked: bool,
}

/// The state of an unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired {
        owner: LockOwner,
        until: MonotonicMs,
    },
    BackingOff {
        until: MonotonicMs,
    },
    /// The record needs a dead letter, once this state is stored.
    Archiving {
        cause: DeadCause,
        receipt: Receipt,
    },
    /// The record is finished once this state is stored.
    Finishing {
        receipt: Receipt,
    },
}

/// The key of a record, for the order by key. A run with a hash has one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Unread,
    None,
    Hash(u64),
}

impl Runs {
    pub(super) fn record_count(&self) -> u64 {
        self.record_count
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_first.len() * RUN_BYTES
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        self.by_first.iter().map(|(first, run)| (*first..run.end, run))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Range<Offset>, &mut Run)> {
        self.by_first.iter_mut().map(|(first, run)| (*first..run.end, run))
    }

    /// Returns the offset behind the first `count` records, if there are more.
    pub(super) fn end_of_first(&self, mut count: u64) -> Option<Offset> {
        if self.record_count <= count {
            return None;
        }
        self.iter().find_map(|(offsets, _)| {
            let end = offsets.start + count;
            count = count.saturating_sub(count_of(&offsets));
            (end <= offsets.end).then_some(end)
        })
    }

    /// Returns the parts of runs that lie within `offsets`.
    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        let Range { start, end } = offsets;
        let before = self.by_first.range(..start).next_back();
        let runs = before.into_iter().chain(self.by_first.range(start..end));
        runs.map(move |(first, run)| (start.max(*first)..end.min(run.end), run)).filter(|(part, _)| !part.is_empty())
    }

    /// Splits the runs at both ends of `offsets`, and returns the runs between.
    pub(super) fn within_mut(&mut self, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, &mut Run)> {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        self.by_first.range_mut(offsets).map(|(first, run)| (*first..run.end, run))
    }

    /// Adds records behind all others.
    pub(super) fn push(&mut self, offsets: Range<Offset>, state: State, failure_count: u16, key: Key) {
        assert!(!offsets.is_empty(), "a run has records");
        self.record_count += count_of(&offsets);
        let run = Run { end: offsets.end, state, failure_count, key, is_blocked: false };
        if let Some(last) = self.by_first.values_mut().next_back() {
            assert!(last.end <= offsets.start, "runs do not overlap");
            if !matches!(key, Key::Hash(_)) && *last == (Run { end: offsets.start, ..run }) {
                last.end = run.end;
                return;
            }
        }
        self.by_first.insert(offsets.start, run);
    }

    /// Removes the records within `offsets` that meet a condition. Returns their number.
    pub(super) fn remove(&mut self, offsets: Range<Offset>, mut condition: impl FnMut(&mut Run) -> bool) -> u64 {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        let removed = self.by_first.extract_if(offsets, |_, run| condition(run));
        let count = removed.map(|(first, run)| count_of(&(first..run.end))).sum();
        self.record_count -= count;
        count
    }

    /// Blocks each record that may not be the first one of its key (rule S10).
    pub(super) fn block_repeated_keys(&mut self) {
        let mut seen = BTreeSet::new();
        let mut has_unread = false;
        for run in self.by_first.values_mut() {
            if Mutation::KeyFreedBeforeStore.is_active() && matches!(run.state, State::Finishing { .. }) {
                continue;
            }
            has_unread |= run.key == Key::Unread;
            run.is_blocked = has_unread || matches!(run.key, Key::Hash(hash) if !seen.insert(hash));
        }
    }

    fn split_at(&mut self, offset: Offset) {
        if let Some((_, run)) = self.by_first.range_mut(..offset).next_back()
            && run.end > offset
        {
            let rest = *run;
            run.end = offset;
            self.by_first.insert(offset, rest);
        }
    }
}

impl Run {
    /// Returns whether a fetch may acquire the records.
    pub(super) fn is_ready(&self) -> bool {
        self.state == State::Available && !self.is_blocked
    }

    pub(super) fn is_locked_by(&self, session: LockOwner) -> bool {
        matches!(self.state, State::Acquired { owner, .. } if owner == session)
    }

    /// Returns the number of the delivery that is under way, or else of the next one.
    pub(super) fn attempt(&self) -> u16 {
        self.failure_count.saturating_add(1)
    }

    /// Returns the time at which the state changes by itself.
    pub(super) fn deadline(&self) -> MonotonicMs {
        match self.state {
            State::Acquired { until, .. } | State::BackingOff { until } => until,
            State::Available | State::Archiving { .. } | State::Finishing { .. } => MonotonicMs::NEVER,
        }
    }
}

/// Returns the number of offsets in a range.
pub(super) fn count_of(offsets: &Range<Offset>) -> u64 {
    offsets.end.0 - offsets.start.0
}
