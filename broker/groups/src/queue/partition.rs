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
//! A group without a back-off skips `BackingOff`, and one without dead letters skips `Archiving`. No event visits more
//! than the unfinished records and the batches that it is given.

mod acknowledging;
mod acquiring;
mod reading;
mod storing;

use std::collections::BTreeMap;
use std::ops::Range;

pub use acknowledging::{DeadRange, SessionEnd};
pub use acquiring::{AcquireRequest, AcquiredRange};
use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_broker_core::{GroupRules, ShareRules};
use ouzel_protocol::share::{ShareTicket, ShareTotals};
use ouzel_protocol::{LeaderEpoch, Offset};
pub use reading::{BatchRecords, ListedRecord, LogBatch};
pub use storing::ShareStore;

use super::retries;
use super::runs::{Runs, State, count_of};
use super::stores::{Receipt, Stores};

/// A share partition under one ticket. If the coordinator refuses the ticket or the leader epoch ends, the leader drops
/// the value with its locks (rule S5).
#[derive(Debug)]
pub struct SharePartition {
    ticket: ShareTicket,
    leader_epoch: LeaderEpoch,
    rules: ShareRules,
    keeps_dead_letters: bool,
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
    /// No timer ends before this time.
    deadline: MonotonicMs,
    stores: Stores,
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

    /// Returns the time of the next [`tick`](Self::tick). That tick may find nothing to do.
    pub fn deadline(&self) -> MonotonicMs {
        self.deadline
    }

    /// Ends the locks, the back-offs and the delay that are due.
    pub fn tick(&mut self, now: Now) {
        if now.monotonic < self.deadline {
            return;
        }
        self.expire_locks(now);

        self.delayed_until.take_if(|until| *until <= now.monotonic);
        self.deadline = self.delayed_until.unwrap_or(MonotonicMs::NEVER);
        for (_, run) in self.runs.iter_mut() {
            if matches!(run.state, State::BackingOff { until } if until <= now.monotonic) {
                run.state = State::Available;
            }
            self.deadline = self.deadline.min(run.deadline());
        }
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
                State::Available | State::BackingOff { .. } if run.failure_count > 0 => &mut figures.retrying,
                State::Available if run.is_blocked => &mut figures.key_blocked,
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
        self.rules = rules.share;
        self.keeps_dead_letters = rules.dead_letters.is_some();
        if !self.keeps_dead_letters {
            self.archived(self.covered());
        }

        let latest_due = now.monotonic.after(retries::backoff_ms_max(&self.rules));
        for (_, run) in self.runs.iter_mut() {
            run.is_blocked = false;
            if let State::BackingOff { until } = &mut run.state {
                *until = latest_due.min(*until);
            }
        }
        self.order_keys();

        self.delayed_until = None;
        self.deadline = now.monotonic;
        self.tick(now);
    }

    /// Decides anew which records wait for their keys. Call it after records were added, removed or read.
    fn order_keys(&mut self) {
        if self.rules.is_ordered_by_key {
            self.runs.block_repeated_keys();
        }
    }

    fn covered(&self) -> Range<Offset> {
        Offset::ZERO..self.read_end
    }
}
