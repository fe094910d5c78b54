//! The choice of the records that a fetch acquires.

use std::ops::Range;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::Offset;

use super::{LogBatch, SharePartition};
use crate::queue::retries::halvings;
use crate::queue::runs::{LockOwner, State, count_of};

/// A fetch in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireRequest {
    /// The session that gets the locks.
    pub owner: LockOwner,
    /// The number of records that the member wants.
    pub record_count_max: u32,
    /// Whether that number is a strict limit. Otherwise it is rounded up to the end of a batch.
    pub is_exact: bool,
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
    /// Locks records among `batches`, and returns them in ascending order. The batches are the log from `read_from` on,
    /// with none left out. The state may have changed since [`next_read`](Self::next_read) named that offset.
    pub fn acquire(
        &mut self,
        request: AcquireRequest,
        read_from: Offset,
        batches: &[LogBatch],
        now: Now,
    ) -> Vec<AcquiredRange> {
        self.tick(now);
        // A read that was planned under an earlier ticket may begin behind unread records.
        let Some(last) = batches.last().filter(|last| read_from < last.offsets.end && read_from <= self.read_end)
        else {
            return Vec::new();
        };
        let window_end = self.window_end();
        let _ = self.note_read(read_from, batches, now);
        self.order_keys();

        let end = window_end.min(self.first_unstored_gap()).clamp(read_from, last.offsets.end);
        let chosen = self.choose(request, read_from..end, batches);
        let until = now.monotonic.after(self.rules.lock_duration_ms);
        for AcquiredRange { offsets, .. } in &chosen {
            for (_, run) in self.runs.within_mut(offsets.clone()) {
                assert!(run.is_ready(), "only available records are acquired");
                run.state = State::Acquired { owner: request.owner, until };
            }
            self.delivered_end = self.delivered_end.max(offsets.end);
            self.deadline = self.deadline.min(until);
        }
        chosen
    }

    /// Chooses the first ready records of a read. Records that have often failed stay among their like (rule S9).
    fn choose(&self, request: AcquireRequest, read: Range<Offset>, batches: &[LogBatch]) -> Vec<AcquiredRange> {
        let batch_at = |offset: Offset| &batches[batches.partition_point(|batch| batch.offsets.end <= offset)].offsets;
        let mut ready = self.runs.within(read.clone()).filter(|(_, run)| run.is_ready()).peekable();
        let Some((first, run)) = ready.peek().filter(|_| request.record_count_max > 0) else {
            return Vec::new();
        };

        let mut wanted = u64::from(request.record_count_max);
        let mut end = read.end;
        let halving_count = halvings(&self.rules, run.failure_count);
        if halving_count > 0 {
            let batch = batch_at(first.start);
            wanted = count_of(batch).unbounded_shr(halving_count).clamp(1, wanted);
            end = batch.end;
        }
        let is_exact = request.is_exact || halving_count > 0;

        let mut chosen: Vec<AcquiredRange> = Vec::new();
        for (offsets, run) in ready {
            if offsets.start >= end || halvings(&self.rules, run.failure_count) != halving_count {
                break;
            }
            if (1..=count_of(&offsets)).contains(&wanted) {
                let last = offsets.start + (wanted - 1);
                end = end.min(if is_exact { last.next() } else { batch_at(last).end });
            }
            wanted = wanted.saturating_sub(count_of(&offsets));

            let offsets = offsets.start..offsets.end.min(end);
            match chosen.last_mut() {
                Some(last) if (last.offsets.end, last.delivery_count) == (offsets.start, run.attempt()) => {
                    last.offsets.end = offsets.end;
                }
                _ => chosen.push(AcquiredRange { offsets, delivery_count: run.attempt() }),
            }
        }
        chosen
    }
}
