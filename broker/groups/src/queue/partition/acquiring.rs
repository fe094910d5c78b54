//! The choice of the records that a fetch acquires.

use std::ops::Range;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::Offset;

use super::{LogBatch, SharePartition};
use crate::queue::lock_owner::LockOwner;
use crate::queue::retries::{halvings, needs_isolation};
use crate::queue::runs::{Run, State, count_of};

/// A fetch in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireRequest {
    /// The session that gets the locks.
    pub owner: LockOwner,
    /// The most records that the member wants.
    pub record_count_max: u32,
    /// What else the member gets or holds.
    pub company: Company,
}

/// The other records of the worker that is fetching, which decide whether it may get suspects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Company {
    /// The response already has records from another partition.
    Others,
    /// The response is still empty, but the worker may hold records from other responses.
    Unknown,
    /// The worker holds nothing on any node, and no other node will give it anything for now (rule S15).
    Alone,
}

/// The records that a fetch has acquired in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquired {
    /// The records, in ascending order.
    pub ranges: Vec<AcquiredRange>,
    /// Whether they are suspects, so that the response must not get any other records (rule S9).
    pub are_suspects: bool,
}

/// Adjacent records that a fetch has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The number of this delivery, from 1.
    pub delivery_count: u16,
}

impl SharePartition {
    /// Returns whether the record at this offset only goes to a worker that is [`Company::Alone`].
    pub fn needs_isolation(&self, offset: Offset) -> bool {
        self.runs.ready(offset..offset.next(), true).any(|(_, run)| needs_isolation(&self.rules, run.history))
    }

    /// Locks records among `batches`, which are the log from `read_from` on, with none left out. The state may have
    /// changed since [`next_read`](Self::next_read) named that offset.
    pub fn acquire(&mut self, request: AcquireRequest, read_from: Offset, batches: &[LogBatch], now: Now) -> Acquired {
        self.tick(now);
        // A read that was planned under an earlier ticket may begin after unread records.
        let Some(last) = batches.last().filter(|last| read_from < last.offsets.end && read_from <= self.read_end)
        else {
            return Acquired::default();
        };
        let window_end = self.window_end();
        let _ = self.note_read(read_from, batches, now);

        let end = window_end.min(self.ordered_end()).clamp(read_from, last.offsets.end);
        let chosen = self.choose(request, read_from..end, batches);
        let until = now.monotonic.after(self.rules.lock_duration_ms);
        for AcquiredRange { offsets, .. } in &chosen.ranges {
            self.runs.update(offsets.clone(), |_, run| {
                assert!(run.state == State::Available && !run.is_blocked(), "only available records are acquired");
                run.state = State::Acquired { owner: request.owner, until, is_renewed: false };
            });
            self.delivered_end = self.delivered_end.max(offsets.end);
            self.is_healthy_turn = chosen.are_suspects;
        }
        chosen
    }

    /// Chooses suspects if the read begins with one that this fetch may have, and healthy records otherwise (rule S9).
    fn choose(&self, request: AcquireRequest, read: Range<Offset>, batches: &[LogBatch]) -> Acquired {
        let wanted = u64::from(request.record_count_max).min(self.lock_room());
        let is_allowed = |run: &Run| match request.company {
            Company::Others => false,
            Company::Unknown => !needs_isolation(&self.rules, run.history),
            Company::Alone => true,
        };
        let first = self.runs.ready(read.clone(), true).next();
        let Some((_, suspect)) = first.filter(|(offsets, run)| offsets.start == read.start && is_allowed(run)) else {
            return Acquired { ranges: take(self.runs.ready(read, false), wanted), are_suspects: false };
        };

        let batch = &batches[batches.partition_point(|batch| batch.offsets.end <= read.start)].offsets;
        let halving_count = halvings(&self.rules, suspect.history);
        let part = count_of(batch).unbounded_shr(halving_count).max(1);
        let suspects = self.runs.ready(read.start..read.end.min(batch.end).max(read.start), true);
        let similar = suspects.take_while(|(_, run)| halvings(&self.rules, run.history) == halving_count);
        Acquired { ranges: take(similar, wanted.min(part)), are_suspects: true }
    }
}

/// Returns the first `count` records of some runs.
fn take<'a>(runs: impl Iterator<Item = (Range<Offset>, &'a Run)>, mut count: u64) -> Vec<AcquiredRange> {
    let mut taken: Vec<AcquiredRange> = Vec::new();
    for (offsets, run) in runs {
        if count == 0 {
            break;
        }
        let offsets = offsets.start..offsets.end.min(offsets.start + count);
        count -= count_of(&offsets);

        let delivery_count = run.history.delivery_count().saturating_add(1);
        match taken.last_mut() {
            Some(last) if (last.offsets.end, last.delivery_count) == (offsets.start, delivery_count) => {
                last.offsets.end = offsets.end;
            }
            _ => taken.push(AcquiredRange { offsets, delivery_count }),
        }
    }
    taken
}
