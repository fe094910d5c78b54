//! The unfinished records of a share partition, as runs of adjacent offsets in one state. A batch that one worker
//! acquires and accepts is one run, at any size.
//!
//! Hundreds of thousands of records may be waiting for a retry or for their key, so no event can afford to look at them
//! all. Every change goes through [`Runs::update`], which keeps an index for each question that the events ask.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::{DeadCause, DeliveryHistory};

use super::lock_owner::LockOwner;
use super::stores::Receipt;

/// Runs that do not overlap, by their first offsets.
#[derive(Debug, Default)]
pub(super) struct Runs {
    by_first: BTreeMap<Offset, Run>,
    record_count: u64,
    /// The runs that a fetch may acquire, without and with [`Run::is_suspect`].
    healthy: Subset,
    suspects: Subset,
    /// The runs that count towards the lock limit.
    active: Subset,
    /// The runs whose keys have not been read.
    unread: Subset,
    /// The runs whose lock or back-off ends at some time.
    timers: BTreeSet<(MonotonicMs, Offset)>,
    /// The records by the hashes of their keys.
    keys: BTreeSet<(u64, Offset)>,
}

/// The first offsets of some runs, and the number of their records.
#[derive(Debug, Default)]
struct Subset {
    firsts: BTreeSet<Offset>,
    record_count: u64,
}

/// Adjacent records that differ only in their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    end: Offset,
    pub(super) state: State,
    pub(super) history: DeliveryHistory,
    /// Whether the records have failed so often that they are delivered separately from others (rule S9).
    pub(super) is_suspect: bool,
    pub(super) key: Key,
    /// Whether an earlier unfinished record has the same key (rule S10).
    is_blocked: bool,
}

/// The state of an unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired {
        owner: LockOwner,
        until: MonotonicMs,
        is_renewed: bool,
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
    /// The record has no key, or the group does not order by key.
    None,
    Hash(u64),
}

impl Runs {
    pub(super) fn record_count(&self) -> u64 {
        self.record_count
    }

    /// Returns the number of records that are acquired, archiving or finishing.
    pub(super) fn active_count(&self) -> u64 {
        self.active.record_count
    }

    /// Returns the number of records that a fetch could acquire together with any others.
    pub(super) fn healthy_count(&self) -> u64 {
        self.healthy.record_count
    }

    /// Returns an estimate of the memory. The nodes of a tree may be half empty.
    pub(super) fn bytes(&self) -> usize {
        let subsets = [&self.healthy, &self.suspects, &self.active, &self.unread];
        let first_count: usize = subsets.iter().map(|subset| subset.firsts.len()).sum();
        2 * (self.by_first.len() * size_of::<(Offset, Run)>()
            + first_count * size_of::<Offset>()
            + (self.timers.len() + self.keys.len()) * size_of::<(u64, Offset)>())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        self.by_first.iter().map(|(first, run)| (*first..run.end, run))
    }

    /// Returns the runs that are acquired, archiving or finishing.
    pub(super) fn active(&self) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        self.active.firsts.iter().map(|first| self.run_at(*first))
    }

    /// Returns the parts within `offsets` of the runs that a fetch may acquire, either the suspects or the others.
    pub(super) fn ready(
        &self,
        offsets: Range<Offset>,
        is_suspect: bool,
    ) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        let firsts = if is_suspect { &self.suspects.firsts } else { &self.healthy.firsts };
        let before = firsts.range(..offsets.start).next_back();
        let runs = before.into_iter().chain(firsts.range(offsets.clone())).map(|first| self.run_at(*first));
        clip(runs, offsets)
    }

    pub(super) fn first_unread(&self) -> Option<Offset> {
        self.unread.firsts.first().copied()
    }

    /// Returns the run whose lock or back-off ends first, and the time of that.
    pub(super) fn next_timer(&self) -> Option<(MonotonicMs, Range<Offset>, &Run)> {
        let (time, first) = *self.timers.first()?;
        let (offsets, run) = self.run_at(first);
        Some((time, offsets, run))
    }

    /// Returns the offset after the first `count` records, if there are more.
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
        let before = self.by_first.range(..offsets.start).next_back();
        let runs = before.into_iter().chain(self.by_first.range(offsets.clone()));
        clip(runs.map(|(first, run)| (*first..run.end, run)), offsets)
    }

    /// Changes the records within `offsets`.
    pub(super) fn update(&mut self, offsets: Range<Offset>, mut change: impl FnMut(Range<Offset>, &mut Run)) {
        self.retain(offsets, |offsets, run| {
            change(offsets, run);
            true
        });
    }

    /// Changes the records within `offsets`, and removes those for which `keep` returns false. Returns their number.
    pub(super) fn retain(
        &mut self,
        offsets: Range<Offset>,
        mut keep: impl FnMut(Range<Offset>, &mut Run) -> bool,
    ) -> u64 {
        self.split_at(offsets.start);
        self.split_at(offsets.end);

        let before = self.record_count;
        let mut next = offsets.start;
        while let Some((&first, &old)) = self.by_first.range(next..offsets.end).next() {
            let mut new = old;
            let is_kept = keep(first..old.end, &mut new);
            if !is_kept || new != old {
                self.replace(first, is_kept.then_some(new));
            }
            next = old.end;
        }
        before - self.record_count
    }

    /// Adds a run after all others.
    pub(super) fn push(&mut self, first: Offset, run: Run) {
        assert!(first < run.end, "a run has records");
        if let Some((&last_first, last)) = self.by_first.last_key_value() {
            assert!(last.end <= first, "runs do not overlap");
            if !matches!(run.key, Key::Hash(_)) && *last == (Run { end: first, ..run }) {
                return self.replace(last_first, Some(run));
            }
        }
        self.replace(first, Some(run));
    }

    fn run_at(&self, first: Offset) -> (Range<Offset>, &Run) {
        let run = &self.by_first[&first];
        (first..run.end, run)
    }

    fn split_at(&mut self, offset: Offset) {
        if let Some((&first, &run)) = self.by_first.range(..offset).next_back()
            && run.end > offset
        {
            self.replace(first, Some(Run { end: offset, ..run }));
            self.replace(offset, Some(run));
        }
    }

    /// Adds, replaces or removes the run at an offset, and blocks or frees the next record of its key (rule S10).
    fn replace(&mut self, first: Offset, mut new: Option<Run>) {
        let old_hash = self.by_first.get(&first).and_then(Run::key_hash);
        let new_hash = new.as_ref().and_then(Run::key_hash);
        if old_hash != new_hash {
            if let Some(hash) = old_hash {
                self.keys.remove(&(hash, first));
                self.set_next_blocked(hash, first, self.has_earlier(hash, first));
            }
            if let Some(hash) = new_hash {
                self.keys.insert((hash, first));
                self.set_next_blocked(hash, first, true);
            }
            if let Some(run) = &mut new {
                run.is_blocked = new_hash.is_some_and(|hash| self.has_earlier(hash, first));
            }
        }

        let old = match new {
            Some(run) => self.by_first.insert(first, run),
            None => self.by_first.remove(&first),
        };
        old.inspect(|run| self.index(first, run, false));
        new.inspect(|run| self.index(first, run, true));
    }

    fn has_earlier(&self, hash: u64, offset: Offset) -> bool {
        self.keys.range((hash, Offset::ZERO)..(hash, offset)).next().is_some()
    }

    fn set_next_blocked(&mut self, hash: u64, offset: Offset, is_blocked: bool) {
        let later = (Bound::Excluded((hash, offset)), Bound::Included((hash, Offset::MAX)));
        if let Some(&(_, next)) = self.keys.range(later).next() {
            self.replace(next, Some(Run { is_blocked, ..self.by_first[&next] }));
        }
    }

    /// Adds a run to the indexes that it belongs to, or removes it from them.
    fn index(&mut self, first: Offset, run: &Run, is_added: bool) {
        let offsets = first..run.end;
        let count = count_of(&offsets);
        self.record_count = if is_added { self.record_count + count } else { self.record_count - count };

        match run.state {
            State::Available if run.is_blocked => {}
            State::Available if run.is_suspect => self.suspects.set(&offsets, is_added),
            State::Available => self.healthy.set(&offsets, is_added),
            State::BackingOff { .. } => {}
            State::Acquired { .. } | State::Archiving { .. } | State::Finishing { .. } => {
                self.active.set(&offsets, is_added);
            }
        }
        if run.key == Key::Unread {
            self.unread.set(&offsets, is_added);
        }
        if let State::Acquired { until, .. } | State::BackingOff { until } = run.state {
            if is_added {
                self.timers.insert((until, first));
            } else {
                self.timers.remove(&(until, first));
            }
        }
    }
}

impl Subset {
    fn set(&mut self, offsets: &Range<Offset>, is_added: bool) {
        if is_added {
            self.firsts.insert(offsets.start);
            self.record_count += count_of(offsets);
        } else {
            self.firsts.remove(&offsets.start);
            self.record_count -= count_of(offsets);
        }
    }
}

impl Run {
    /// Creates a run of records that have never been delivered.
    pub(super) fn fresh(end: Offset, key: Key) -> Self {
        let history = DeliveryHistory::default();
        Self { end, state: State::Available, history, is_suspect: false, key, is_blocked: false }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    pub(super) fn is_locked_by(&self, session: LockOwner) -> bool {
        matches!(self.state, State::Acquired { owner, .. } if owner == session)
    }

    /// Returns the hash of the key that this record keeps later records from using.
    fn key_hash(&self) -> Option<u64> {
        match (self.key, self.state) {
            (_, State::Finishing { .. }) if Mutation::KeyFreedBeforeStore.is_active() => None,
            (Key::Hash(hash), _) => Some(hash),
            (Key::Unread | Key::None, _) => None,
        }
    }
}

/// Returns the number of offsets in a range.
pub(super) fn count_of(offsets: &Range<Offset>) -> u64 {
    offsets.end.0 - offsets.start.0
}

fn clip<'a>(
    runs: impl Iterator<Item = (Range<Offset>, &'a Run)>,
    within: Range<Offset>,
) -> impl Iterator<Item = (Range<Offset>, &'a Run)> {
    let parts = runs.map(move |(all, run)| (within.start.max(all.start)..within.end.min(all.end), run));
    parts.filter(|(part, _)| !part.is_empty())
}
