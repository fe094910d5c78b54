//! One group's state in one partition, at the partition's leader. Owns the states of the records, their locks and their
//! timers. Never reads the log or calls the coordinator: it names the next read and the next store, and gets their
//! results. Lives on the partition's owner.
//!
//! ```text
//!             fetch               accept                  stored
//! Available ---------> Acquired ------------> Finishing ---------> (finished)
//!     ^                 |     |                   ^
//!     | due    release, |     | reject,           | dead letter is durable
//!     |        timeout  |     | last attempt      |
//! BackingOff <----------+     +-------------> Archiving
//! ```
//!
//! A group without a back-off skips `BackingOff`, and one without dead letters skips `Archiving`. Apart from a load and
//! a change of the settings, no event visits the records that are only waiting.

mod acknowledging;
mod acquiring;
mod reading;
mod storing;

use std::collections::BTreeMap;
use std::ops::Range;

pub use acknowledging::{DeadRange, SessionEnd};
pub use acquiring::{AcquireRequest, Acquired, AcquiredRange, Company};
use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_broker_core::{GroupRules, ShareRules};
use ouzel_protocol::share::{ShareTicket, ShareTotals, UNFINISHED_COUNT_MAX};
use ouzel_protocol::{LeaderEpoch, Offset};
pub use reading::{BatchRecords, ListedRecord, LogBatch};
pub use storing::ShareStore;

use super::changes::Changes;
use super::retries;
use super::runs::{Key, Runs, State, count_of};
use super::stores::{Receipt, Stores};
use crate::limits::TIGHT_UNFINISHED_COUNT_MAX;

/// A share partition under one ticket. If the coordinator refuses the ticket or the leader epoch ends, the leader drops
/// the value with its locks (rule S5).
#[derive(Debug)]
pub struct SharePartition {
    ticket: ShareTicket,
    leader_epoch: LeaderEpoch,
    rules: ShareRules,
    keeps_dead_letters: bool,
    /// The number of unfinished records that the partition works on, which is low while memory is tight (rule S13).
    unfinished_count_max: u32,
    /// The unfinished records below `read_end`. All other offsets below it are finished.
    runs: Runs,
    /// The first offset that the state does not cover yet.
    read_end: Offset,
    /// With order by key, the first offset that has finished without a delivery, for each of the next two stores.
    unstored_gaps: BTreeMap<Receipt, Offset>,
    /// The offset behind the last record that this leader or an earlier one may have delivered.
    delivered_end: Offset,
    log_start: Offset,
    /// The time until which the batch at `read_end` is too young.
    delayed_until: Option<MonotonicMs>,
    /// Set after the delivery of suspects, so that they take turns with healthy records.
    is_healthy_turn: bool,
    /// Set once the locks have been given up for the next leader (rule S16).
    is_closed: bool,
    stores: Stores,
    /// The changes for the next store, and those of the store in flight.
    unsent: Changes,
    in_flight: Changes,
    /// The offset from which no record has a history that needs storing.
    history_end: Offset,
    totals: ShareTotals,
}

/// The numbers of records that only the leader knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareFigures {
    /// Records that a member has acquired.
    pub locked: u64,
    /// Records that have failed, and wait for their next delivery.
    pub retrying: u64,
    /// Records that wait for an earlier record of their key.
    pub key_blocked: u64,
    /// Records that wait for their dead letters.
    pub archiving: u64,
}

impl SharePartition {
    /// Applies the group's settings. Locks keep their times. Costs one comparison if nothing has changed.
    pub fn configure(&mut self, rules: &GroupRules, now: Now) {
        if (self.rules, self.keeps_dead_letters) != (rules.share, rules.dead_letters.is_some()) {
            self.apply(rules, now);
        }
    }

    /// Limits the work to the first few unfinished records while memory is tight, or lifts that limit (rule S13).
    pub fn set_tight(&mut self, is_tight: bool) {
        self.unfinished_count_max = if is_tight { TIGHT_UNFINISHED_COUNT_MAX } else { UNFINISHED_COUNT_MAX };
    }

    /// Returns the time of the next [`tick`](Self::tick).
    pub fn deadline(&self) -> MonotonicMs {
        let timer = self.runs.next_timer().map(|(time, ..)| time);
        timer.into_iter().chain(self.delayed_until).min().unwrap_or(MonotonicMs::NEVER)
    }

    /// Ends the locks, the back-offs and the delay that are due.
    pub fn tick(&mut self, now: Now) {
        self.delayed_until.take_if(|until| *until <= now.monotonic);
        while let Some((time, offsets, run)) = self.runs.next_timer()
            && time <= now.monotonic
        {
            if matches!(run.state, State::Acquired { .. }) {
                self.expire_lock(offsets, now);
            } else {
                self.runs.update(offsets, |_, run| run.state = State::Available);
            }
        }
    }

    /// Returns the number of records that have been given up since the last reset.
    pub fn dead_count(&self) -> u64 {
        self.totals.dead_count
    }

    /// Returns the first unfinished offset.
    pub fn start_offset(&self) -> Offset {
        self.runs.iter().next().map_or(self.read_end, |(offsets, _)| offsets.start)
    }

    /// Counts the records by their states.
    pub fn figures(&self) -> ShareFigures {
        let mut figures = ShareFigures::default();
        for (offsets, run) in self.runs.iter() {
            let figure = match run.state {
                State::Acquired { .. } => &mut figures.locked,
                State::Archiving { .. } => &mut figures.archiving,
                State::Available | State::BackingOff { .. } if run.history.failure_count > 0 => &mut figures.retrying,
                State::Available if run.is_blocked() => &mut figures.key_blocked,
                _ => continue,
            };
            *figure += count_of(&offsets);
        }
        figures
    }

    /// Returns an estimate of the memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.runs.bytes()
    }

    /// Takes new settings, and ends the waits that they would not have caused.
    fn apply(&mut self, rules: &GroupRules, now: Now) {
        let was_ordered = std::mem::replace(&mut self.rules, rules.share).is_ordered_by_key;
        self.keeps_dead_letters = rules.dead_letters.is_some();
        if !self.keeps_dead_letters {
            self.archived(self.covered());
        }

        let new_key = (was_ordered != self.needs_keys()).then(|| self.unknown_key());
        if new_key.is_some() {
            // The coordinator has to know whether the next leader should wait for our locks (rule S16).
            self.stores.note_change();
        }

        let latest_due = now.monotonic.after(retries::wait_ms_max(&self.rules));
        self.runs.update(self.covered(), |_, run| {
            run.key = new_key.unwrap_or(run.key);
            run.is_suspect = retries::is_suspect(&self.rules, run.history);
            if let State::BackingOff { until } = &mut run.state {
                *until = latest_due.min(*until);
            }
        });

        self.delayed_until = None;
        self.tick(now);
    }

    /// Returns the key of a record that no read has listed.
    fn unknown_key(&self) -> Key {
        if self.needs_keys() { Key::Unread } else { Key::None }
    }

    /// Notes that the stored form of some offsets has changed. Returns the store that will have the change.
    fn note_change(&mut self, offsets: Range<Offset>) -> Receipt {
        // The unfinished records before these offsets are now part of the stored state too.
        self.unsent.add(offsets.start.min(self.history_end)..offsets.end);
        self.history_end = self.history_end.max(offsets.end);
        self.stores.note_change()
    }

    /// Returns the number of further records that workers may lock (rule S8).
    fn lock_room(&self) -> u64 {
        let used = self.runs.active_count() + self.unsent.failed_count + self.in_flight.failed_count;
        if self.is_closed { 0 } else { u64::from(self.rules.lock_count_max).saturating_sub(used) }
    }

    fn covered(&self) -> Range<Offset> {
        Offset::ZERO..self.read_end
    }
}
