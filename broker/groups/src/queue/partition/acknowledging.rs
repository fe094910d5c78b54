//! The end of a delivery: an acknowledgement, an expired lock or a closed session, and the dead letter after the last.

use std::ops::Range;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::{AcknowledgeType, DeadCause};

use super::SharePartition;
use crate::limits::RETURN_COUNT_MAX;
use crate::queue::acknowledgements::{AcknowledgeError, Acknowledgements};
use crate::queue::retries;
use crate::queue::runs::{LockOwner, Run, State, count_of};
use crate::queue::stores::Receipt;

/// The way in which a share session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The member has closed the session. Its records are available at once.
    Closed,
    /// The connection has ended. A record may have killed the worker, so the back-off applies.
    Lost,
}

/// Adjacent records that need dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadRange {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The number of deliveries that each record had.
    pub delivery_count: u16,
    /// The reason why there is no further delivery.
    pub cause: DeadCause,
}

/// The result of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Accepted,
    Rejected,
    Failed,
    /// The worker has stopped in an orderly way.
    Returned,
}

impl SharePartition {
    /// Applies all of the acknowledgements or none. The response waits for the receipt (rule S4).
    pub fn acknowledge(
        &mut self,
        owner: LockOwner,
        acknowledgements: &Acknowledgements,
        now: Now,
    ) -> Result<Receipt, AcknowledgeError> {
        self.tick(now);
        if acknowledgements.renews() && !self.rules.allows_renewal {
            return Err(AcknowledgeError::RenewalDisabled);
        }
        acknowledgements.ranges.iter().try_for_each(|(offsets, _)| self.check_locks(owner, offsets))?;

        let mut receipt = Receipt::default();
        for (offsets, kind) in acknowledgements.ranges.iter().cloned() {
            match kind {
                AcknowledgeType::Renew => self.renew(offsets, now),
                AcknowledgeType::Accept | AcknowledgeType::Gap => {
                    receipt = self.unlock(offsets, Outcome::Accepted, now)
                }
                AcknowledgeType::Release => receipt = self.unlock(offsets, Outcome::Failed, now),
                AcknowledgeType::Reject => receipt = self.unlock(offsets, Outcome::Rejected, now),
            }
        }
        self.finish_deleted(now);

        if Mutation::KeyFreedBeforeStore.is_active() {
            self.order_keys();
        }
        Ok(if Mutation::ConfirmBeforeStore.is_active() { Receipt::default() } else { receipt })
    }

    /// Releases the records of a session that has ended.
    pub fn release_all(&mut self, owner: LockOwner, end: SessionEnd, now: Now) -> Receipt {
        self.tick(now);
        if end == SessionEnd::Lost {
            return self.unlock_all(|run| run.is_locked_by(owner), Outcome::Failed, now);
        }

        // A last attempt has one record. The worker has only fetched its further ones in advance (rule S14).
        let own = self.runs.iter_mut().map(|(_, run)| run).filter(|run| run.is_locked_by(owner));
        let last_attempts = own.filter(|run| run.attempt() >= self.rules.delivery_count_max);
        last_attempts.skip(1).for_each(|run| run.state = State::Available);
        self.unlock_all(|run| run.is_locked_by(owner), Outcome::Returned, now)
    }

    /// Takes back acquired records that were left out of the response. Their delivery does not count.
    pub fn withdraw(&mut self, owner: LockOwner, offsets: Range<Offset>, now: Now) {
        for (_, run) in self.runs.within_mut(offsets).filter(|(_, run)| run.is_locked_by(owner)) {
            run.state = State::Available;
        }
        self.finish_deleted(now);
    }

    /// Returns whether [`next_dead_letters`](Self::next_dead_letters) has records.
    pub fn has_dead_letters(&self) -> bool {
        self.keeps_dead_letters && self.dead_ranges().next().is_some()
    }

    /// Returns the records that are stored as archiving, in ascending order (rule S11).
    pub fn next_dead_letters(&mut self) -> Vec<DeadRange> {
        let ranges: Vec<DeadRange> = self.dead_ranges().collect();
        if Mutation::FinishBeforeDeadLetter.is_active() {
            ranges.iter().for_each(|range| self.archived(range.offsets.clone()));
        }
        ranges
    }

    /// Finishes records whose dead letters are durable.
    pub fn archived(&mut self, offsets: Range<Offset>) {
        for (_, run) in self.runs.within_mut(offsets) {
            if matches!(run.state, State::Archiving { .. }) {
                run.state = State::Finishing { receipt: self.stores.note_change() };
            }
        }
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        let is_expired = |run: &Run| matches!(run.state, State::Acquired { until, .. } if until <= now.monotonic);
        self.unlock_all(is_expired, Outcome::Failed, now);
    }

    /// Checks that a session has the locks on these offsets. As in Kafka, offsets below the start need none.
    fn check_locks(&self, owner: LockOwner, offsets: &Range<Offset>) -> Result<(), AcknowledgeError> {
        let start = self.start_offset();
        let mut next = offsets.start.max(start);
        if next >= offsets.end {
            return Ok(());
        }
        // While no record is in flight, Kafka reports a missing lock instead.
        if offsets.end > self.delivered_end && start < self.delivered_end {
            return Err(AcknowledgeError::NeverDelivered(next.max(self.delivered_end)));
        }

        for (part, run) in self.runs.within(next..offsets.end) {
            let is_taken = Mutation::AcceptFromOtherMember.is_active() && matches!(run.state, State::Acquired { .. });
            if part.start > next || !(run.is_locked_by(owner) || is_taken) {
                break;
            }
            next = part.end;
        }
        if next < offsets.end { Err(AcknowledgeError::NotLocked(next)) } else { Ok(()) }
    }

    fn renew(&mut self, offsets: Range<Offset>, now: Now) {
        for (_, run) in self.runs.within_mut(offsets) {
            let State::Acquired { until, .. } = &mut run.state else { unreachable!("the locks were checked") };
            *until = now.monotonic.after(self.rules.lock_duration_ms);
            self.deadline = self.deadline.min(*until);
        }
    }

    fn unlock_all(&mut self, condition: impl Fn(&Run) -> bool, outcome: Outcome, now: Now) -> Receipt {
        let locked: Vec<_> = self.runs.iter().filter(|(_, run)| condition(run)).map(|(offsets, _)| offsets).collect();
        let mut receipt = Receipt::default();
        for offsets in locked {
            receipt = self.unlock(offsets, outcome, now);
        }
        self.finish_deleted(now);
        receipt
    }

    /// Ends the delivery of acquired records.
    fn unlock(&mut self, offsets: Range<Offset>, outcome: Outcome, now: Now) -> Receipt {
        let receipt = self.stores.note_change();
        let attempt_max =
            self.rules.delivery_count_max + if outcome == Outcome::Returned { RETURN_COUNT_MAX } else { 0 };
        for (offsets, run) in self.runs.within_mut(offsets) {
            assert!(matches!(run.state, State::Acquired { .. }), "only acquired records are unlocked");
            let mut give_up = |cause| {
                self.totals.dead_count = self.totals.dead_count.saturating_add(count_of(&offsets));
                if self.keeps_dead_letters { State::Archiving { cause, receipt } } else { State::Finishing { receipt } }
            };

            run.state = match outcome {
                Outcome::Accepted => State::Finishing { receipt },
                Outcome::Rejected => give_up(DeadCause::Rejected),
                _ if run.attempt() >= attempt_max => give_up(DeadCause::Exhausted),
                Outcome::Failed if self.rules.backoff_ms > 0 => {
                    let wait_ms = retries::backoff_ms(&self.rules, run.attempt(), self.ticket.0 ^ offsets.start.0);
                    State::BackingOff { until: now.monotonic.after(wait_ms) }
                }
                Outcome::Failed | Outcome::Returned => State::Available,
            };
            if outcome != Outcome::Accepted {
                run.failure_count = run.attempt();
            }
            self.deadline = self.deadline.min(run.deadline());
        }
        receipt
    }

    fn dead_ranges(&self) -> impl Iterator<Item = DeadRange> {
        self.runs.iter().filter_map(|(offsets, run)| match run.state {
            State::Archiving { cause, receipt } if self.stores.is_confirmed(receipt) => {
                Some(DeadRange { offsets, delivery_count: run.failure_count, cause })
            }
            _ => None,
        })
    }
}
