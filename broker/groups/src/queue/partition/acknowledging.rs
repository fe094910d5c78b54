//! The end of a delivery: an acknowledgement, an expired lock or a closed session, and the dead letter after the last.

use std::ops::Range;

use ouzel_broker_core::ShareRules;
use ouzel_broker_core::coordination::Now;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::{AcknowledgeType, DeadCause, DeliveryHistory};

use super::SharePartition;
use crate::queue::acknowledgements::{AcknowledgeError, Acknowledgements};
use crate::queue::lock_owner::LockOwner;
use crate::queue::retries;
use crate::queue::runs::{Run, State, count_of};
use crate::queue::stores::Receipt;

/// The way in which a share session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The member has closed the session. Its records are available immediately, unless one is being tried alone.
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
    Released,
    /// The lock has expired, or the connection has ended.
    Abandoned,
    /// The worker has closed its session. It may have crashed on the record, or never have started it.
    Returned,
}

impl Outcome {
    /// Adds the delivery to a record's history. Returns whether it counts as a failed attempt, and why the record is
    /// dead if it is.
    fn record(self, rules: &ShareRules, history: &mut DeliveryHistory) -> (bool, Option<DeadCause>) {
        let was_isolated = retries::needs_isolation(rules, *history);
        history.was_abandoned |= matches!(self, Self::Abandoned | Self::Returned);
        if self == Self::Returned && !was_isolated {
            history.return_count = history.return_count.saturating_add(1);
            return (false, None);
        }

        history.failure_count = history.failure_count.saturating_add(1);
        // A record that has made a worker close twice is to blame for its earlier returns too (rule S14).
        let is_culprit = self == Self::Returned && history.failure_count > 1;
        let used_count = if is_culprit { history.delivery_count() } else { history.failure_count };
        let exhausted = (used_count >= rules.delivery_count_max).then_some(DeadCause::Exhausted);
        (true, if self == Self::Rejected { Some(DeadCause::Rejected) } else { exhausted })
    }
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
                AcknowledgeType::Release => receipt = self.unlock(offsets, Outcome::Released, now),
                AcknowledgeType::Reject => receipt = self.unlock(offsets, Outcome::Rejected, now),
            }
        }
        self.finish_deleted(now);
        Ok(if Mutation::ConfirmBeforeStore.is_active() { Receipt::default() } else { receipt })
    }

    /// Releases the records of a session that has ended.
    pub fn release_all(&mut self, owner: LockOwner, end: SessionEnd, now: Now) -> Receipt {
        self.tick(now);
        let outcome = if end == SessionEnd::Lost { Outcome::Abandoned } else { Outcome::Returned };
        let mut receipt = Receipt::default();
        for offsets in self.active_where(|run| run.is_locked_by(owner)) {
            receipt = self.unlock(offsets, outcome, now);
        }
        self.finish_deleted(now);
        receipt
    }

    /// Returns whether any session holds a lock.
    pub fn has_locks(&self) -> bool {
        self.runs.active().any(|(_, run)| matches!(run.state, State::Acquired { .. }))
    }

    /// Returns whether this session holds a lock.
    pub fn has_locks_of(&self, owner: LockOwner) -> bool {
        self.runs.active().any(|(_, run)| run.is_locked_by(owner))
    }

    /// Returns whether any session of a member holds a record that it may not have started. Renewed locks do not count,
    /// because a worker that renews them while it fetches runs its jobs concurrently (rule S15).
    pub fn keeps_busy(&self, member: u32) -> bool {
        let is_held =
            |state| matches!(state, State::Acquired { owner, is_renewed: false, .. } if owner.member() == member);
        self.runs.active().any(|(_, run)| is_held(run.state))
    }

    /// Takes back acquired records that were left out of the response. Their delivery does not count.
    pub fn withdraw(&mut self, owner: LockOwner, offsets: Range<Offset>, now: Now) {
        self.runs.update(offsets, |_, run| {
            if run.is_locked_by(owner) {
                run.state = State::Available;
            }
        });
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
        let archiving = self.runs.within(offsets).filter(|(_, run)| matches!(run.state, State::Archiving { .. }));
        for offsets in Vec::from_iter(archiving.map(|(offsets, _)| offsets)) {
            let receipt = self.note_change(offsets.clone());
            self.runs.update(offsets, |_, run| run.state = State::Finishing { receipt });
        }
    }

    pub(super) fn expire_lock(&mut self, offsets: Range<Offset>, now: Now) {
        self.unlock(offsets, Outcome::Abandoned, now);
        self.finish_deleted(now);
    }

    /// Returns the acquired, archiving and finishing records that meet a condition.
    pub(super) fn active_where(&self, condition: impl Fn(&Run) -> bool) -> Vec<Range<Offset>> {
        self.runs.active().filter(|(_, run)| condition(run)).map(|(offsets, _)| offsets).collect()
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
        self.runs.update(offsets, |_, run| {
            let State::Acquired { owner, .. } = run.state else { unreachable!("the locks were checked") };
            let until = now.monotonic.after(self.rules.lock_duration_ms);
            run.state = State::Acquired { owner, until, is_renewed: true };
        });
    }

    /// Ends the delivery of acquired records.
    fn unlock(&mut self, offsets: Range<Offset>, outcome: Outcome, now: Now) -> Receipt {
        let receipt = self.note_change(offsets.clone());
        self.runs.update(offsets, |offsets, run| {
            assert!(matches!(run.state, State::Acquired { .. }), "only acquired records are unlocked");
            if outcome == Outcome::Accepted {
                run.state = State::Finishing { receipt };
                return;
            }

            let (has_failed, death) = outcome.record(&self.rules, &mut run.history);
            run.is_suspect = retries::is_suspect(&self.rules, run.history);
            run.state = match death {
                Some(cause) if self.keeps_dead_letters => State::Archiving { cause, receipt },
                Some(_) => State::Finishing { receipt },
                None if has_failed && self.rules.backoff_ms > 0 => {
                    let seed = self.ticket.0 ^ offsets.start.0;
                    let wait_ms = retries::backoff_ms(&self.rules, run.history.failure_count, seed);
                    State::BackingOff { until: now.monotonic.after(wait_ms) }
                }
                None => State::Available,
            };
            if death.is_some() {
                self.totals.dead_count = self.totals.dead_count.saturating_add(count_of(&offsets));
            } else {
                self.unsent.failed_count += count_of(&offsets);
            }
        });
        receipt
    }

    fn dead_ranges(&self) -> impl Iterator<Item = DeadRange> {
        self.runs.active().filter_map(|(offsets, run)| match run.state {
            State::Archiving { cause, receipt } if self.stores.is_confirmed(receipt) => {
                Some(DeadRange { offsets, delivery_count: run.history.delivery_count(), cause })
            }
            _ => None,
        })
    }
}
