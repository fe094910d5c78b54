//! Tracks the entries that a leader has proposed but not yet applied, and the open entry that is still collecting
//! operations.
//!
//! The open entry is closed by a timer and never waits for this node's flush, because otherwise one slow disk would
//! stall the whole replica set.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::replica::{Replica, Role, TICK_MS};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Payload;
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Event;

use crate::peers::buffers::Buffers;

/// Shortest time between closing an entry and closing the next one by timer, while the first is still in flight.
const ENTRY_PAUSE: Duration = Duration::from_micros(250);
/// Ticks after which the requests of an entry time out. Kafka's clients wait twice as long by default.
const COMMIT_TICKS_MAX: u64 = 15_000 / TICK_MS;

/// The outcome of one entry, shared by all requests that have operations in it.
#[derive(Debug, Default)]
pub(crate) struct ProposalOutcome {
    /// The index at which the entry was applied in its own term. It is `None` until then, and for good if the
    /// leadership ends first. An entry that has timed out still gets its index if it is applied later.
    index: Cell<Option<u64>>,
    /// The value of `Proposals::ticks` at which requests stop waiting. Set when the entry closes.
    deadline: Cell<Option<u64>>,
    /// Set once every voter has the entry in memory (rule G33).
    received: Cell<Option<Reception>>,
    /// Set once the entry is applied or abandoned, its leadership has ended, or its deadline has passed.
    pub(super) decided: Event,
    /// Set as soon as either `received` or `decided` is.
    pub(super) received_or_decided: Event,
}

/// The moment at which every voter was known to have an entry in memory.
#[derive(Clone, Copy, Debug)]
struct Reception {
    index: u64,
    at: Instant,
}

impl ProposalOutcome {
    /// Returns the index of the entry if every voter has received it, unless it has been applied in its term.
    pub(super) fn received_but_unapplied(&self) -> Option<u64> {
        if self.index.get().is_some() {
            return None;
        }
        self.received.get().map(|reception| reception.index)
    }

    /// Wakes the entry's requests with success at `index`, or with failure if it is `None`. After a timeout this is
    /// called a second time, which overwrites the result.
    fn decide(&self, index: Option<u64>) {
        self.index.set(index);
        self.decided.set();
        self.received_or_decided.set();
    }
}

/// A leader's entries that aren't applied yet.
#[derive(Default)]
pub(super) struct Proposals {
    /// The body of the entry that is still collecting operations.
    open: Vec<u8>,
    /// Recycles the allocations of entry bodies.
    buffers: Buffers,
    /// The outcome that the open entry's requests wait on. It moves to `closed` with the entry.
    open_outcome: Rc<ProposalOutcome>,
    /// Set if a batch in the open entry may be acknowledged early.
    wants_receipts: bool,
    /// The entries that were proposed to Raft in the current leadership and are not applied yet, oldest first. This
    /// includes those whose requests have timed out.
    closed: VecDeque<ClosedEntry>,
    /// When the last entry was closed, which is when [`ENTRY_PAUSE`] starts.
    last_closed_at: Option<Instant>,
    /// The size of the last closed entry, which is our guess for the next one.
    last_closed_bytes: usize,
    /// The clock for deadlines. It stands still while entries are crossing a slow link.
    ticks: u64,
}

/// An entry that is in Raft's log.
struct ClosedEntry {
    term: u64,
    index: u64,
    outcome: Rc<ProposalOutcome>,
}

impl Proposals {
    pub(super) fn open_bytes(&self) -> usize {
        self.open.len()
    }

    /// Returns the open entry's body for appending operations, and takes a buffer for it if it has none yet.
    pub(super) fn open_body(&mut self) -> &mut Vec<u8> {
        if self.open.capacity() == 0 {
            self.open = self.buffers.take(self.last_closed_bytes).into();
        }
        &mut self.open
    }

    /// Marks the open entry as one for which the followers should send receipts, unless it is empty.
    pub(super) fn request_receipts(&mut self) {
        self.wants_receipts = !self.open.is_empty();
    }

    /// Returns the outcome of the newest entry, open or closed, which succeeds only after all earlier ones. If there is
    /// none, returns an outcome that has already succeeded at index `applied`.
    pub(super) fn newest_outcome(&self, applied: u64) -> Rc<ProposalOutcome> {
        if !self.open.is_empty() {
            return Rc::clone(&self.open_outcome);
        }
        if let Some(entry) = self.closed.back() {
            return Rc::clone(&entry.outcome);
        }

        let outcome =
            ProposalOutcome { deadline: Cell::new(Some(self.ticks + COMMIT_TICKS_MAX)), ..ProposalOutcome::default() };
        outcome.decide(Some(applied));
        Rc::new(outcome)
    }

    /// Returns when the open entry should be closed, or `None` if it is empty. That is [`ENTRY_PAUSE`] after the
    /// previous entry was closed if that one is still in flight, meaning neither applied nor received by every voter.
    /// Otherwise it is a time in the past, so batching adds no latency to an idle set.
    pub(super) fn closes_at(&self) -> Option<Instant> {
        if self.open.is_empty() {
            return None;
        }
        let is_previous_in_flight = self.closed.back().is_some_and(|entry| entry.outcome.received.get().is_none());
        match self.last_closed_at {
            Some(at) if is_previous_in_flight => Some(at + ENTRY_PAUSE),
            _ => Some(Instant::from_nanos(0)),
        }
    }

    /// Proposes the open entry to Raft, asks for receipts if a batch wants them, and starts the entry's deadline. A
    /// new, empty entry is open afterwards. The entry must not be empty, and `replica` must be leading.
    pub(super) fn close(&mut self, now: Instant, replica: &mut Replica) {
        let mut body = std::mem::take(&mut self.open);
        if body.capacity() > 2 * body.len() {
            body.shrink_to_fit();
        }
        self.last_closed_at = Some(now);
        self.last_closed_bytes = body.len();
        let body = Payload::new(self.buffers.lend(body.into()));
        let index = replica.propose(now.as_nanos() / 1_000_000, body).expect("only a leader has operations");
        if std::mem::take(&mut self.wants_receipts) {
            replica.request_receipts();
        }

        self.open_outcome.deadline.set(Some(self.ticks + COMMIT_TICKS_MAX));
        let outcome = std::mem::take(&mut self.open_outcome);
        self.closed.push_back(ClosedEntry { term: replica.term(), index, outcome });
    }

    /// Advances the clock, and times out the requests whose deadline it reaches. Their entries stay, because they may
    /// still be committed.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;

        // Go backwards, so that we can stop at the first entry that timed out in an earlier tick.
        let overdue_count = self.closed.partition_point(|entry| self.is_overdue(&entry.outcome));
        for entry in self.closed.range(..overdue_count).rev() {
            if entry.outcome.decided.is_set() {
                break;
            }
            entry.outcome.decide(None);
        }
    }

    /// Returns whether an entry's deadline has passed, whether or not it was applied. An open entry has no deadline.
    pub(super) fn is_overdue(&self, outcome: &ProposalOutcome) -> bool {
        outcome.deadline.get().is_some_and(|deadline| deadline <= self.ticks)
    }

    /// Returns whether the oldest unapplied entry is past its deadline.
    pub(super) fn is_stuck(&self) -> bool {
        self.closed.front().is_some_and(|entry| self.is_overdue(&entry.outcome))
    }

    /// Returns the index at which a decided entry was applied. If it wasn't, returns `RequestTimedOut` if its deadline
    /// has passed by now, and `NotLeader` otherwise.
    pub(super) fn result_of(&self, outcome: &ProposalOutcome) -> Result<u64, ErrorCode> {
        match outcome.index.get() {
            Some(index) => Ok(index),
            None if self.is_overdue(outcome) => Err(ErrorCode::RequestTimedOut),
            None => Err(ErrorCode::NotLeader),
        }
    }

    /// Returns whether a closed entry up to `index` may still be applied in its term.
    pub(super) fn is_pending(&self, index: u64) -> bool {
        self.closed.front().is_some_and(|oldest| oldest.index <= index)
    }

    /// Drops the open entry and fails its requests, because the leader has stopped serving (rule G14). Closed entries
    /// are left to [`Self::decide`].
    pub(super) fn abandon_open_entry(&mut self) {
        self.open = Vec::new();
        self.wants_receipts = false;
        std::mem::take(&mut self.open_outcome).decide(None);
    }

    /// Removes and completes the closed entries that are applied, and removes and fails those whose leadership is over.
    /// `leader_term` is the current term if this replica is Raft's leader, whether or not it is serving, so `None`
    /// fails them all. An entry only succeeds in its own term, because a later leader may have put a different entry at
    /// the same index (rule G15).
    pub(super) fn decide(&mut self, leader_term: Option<u64>, applied: u64) {
        while let Some(entry) =
            self.closed.pop_front_if(|entry| Some(entry.term) != leader_term || entry.index <= applied)
        {
            if Some(entry.term) == leader_term || Mutation::AckAfterLostTerm.is_active() {
                entry.outcome.decide(Some(entry.index));
            } else {
                entry.outcome.decide(None);
            }
        }
    }

    /// Notes that every voter has the entries up to `received` in memory, and wakes the requests that may now be
    /// acknowledged early. Call it after [`Self::decide`].
    pub(super) fn note_received(&self, received: u64, now: impl Fn() -> Instant) {
        // Search backwards for the entries that are new, but wake their requests in log order.
        let end = self.closed.partition_point(|entry| entry.index <= received);
        let new_count =
            self.closed.range(..end).rev().take_while(|entry| entry.outcome.received.get().is_none()).count();

        for entry in self.closed.range(end - new_count..end) {
            entry.outcome.received.set(Some(Reception { index: entry.index, at: now() }));
            entry.outcome.received_or_decided.set();
        }
    }

    /// Returns the index of the last entry that every voter had received by `time` and that is not applied yet, or 0.
    pub(super) fn received_by(&self, time: Instant) -> u64 {
        let received = self.closed.iter().map_while(|entry| entry.outcome.received.get());
        received.take_while(|reception| reception.at <= time).last().map_or(0, |reception| reception.index)
    }

    /// Checks the entries against their replica, in constant time. Call it at the end of each event.
    pub(super) fn assert_invariants(&self, replica: &Replica) {
        let role = replica.role();
        assert!(self.open.is_empty() || role == Role::Leading, "only a serving leader has an open entry (rule G14)");
        assert!(!self.open_outcome.decided.is_set(), "an entry is closed before it is decided");

        let Some(oldest) = self.closed.front() else { return };
        let newest = &self.closed[self.closed.len() - 1];
        assert!(matches!(role, Role::Leading | Role::Elected), "only a leader has closed entries");
        assert_eq!(oldest.term, replica.term(), "an entry is decided when its term ends (rule G15)");
        assert!(replica.applied() < oldest.index, "an entry is decided when it is applied (rule G15)");
        assert!(oldest.index + self.closed.len() as u64 <= newest.index + 1, "each entry has an index of its own");
        assert!(newest.index <= replica.last(), "closed entries are in the log");
        assert!(oldest.outcome.index.get().is_none(), "no entry is acknowledged before it is applied (rule G15)");
        assert!(
            oldest.outcome.deadline.get() <= newest.outcome.deadline.get(),
            "deadlines are in the order of the entries"
        );
        assert_eq!(
            oldest.outcome.decided.is_set(),
            self.is_overdue(&oldest.outcome),
            "only the deadline ends a wait early"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each request looks at its outcome whenever its task gets to run. So if the end of a term cancelled the receipts,
    /// a batch could fail after a later one of the same producer had been acknowledged.
    #[test]
    fn an_entry_that_every_voter_has_received_can_still_be_acknowledged_after_its_term_has_ended() {
        const TERM: u64 = 7;
        let outcomes: [Rc<ProposalOutcome>; 4] = Default::default();
        let early_acks = || outcomes.each_ref().map(|outcome| outcome.received_but_unapplied());
        let closed =
            (1..).zip(&outcomes).map(|(index, outcome)| ClosedEntry { term: TERM, index, outcome: Rc::clone(outcome) });
        let mut proposals = Proposals { closed: closed.collect(), ..Proposals::default() };

        proposals.note_received(3, || Instant::from_nanos(0));
        proposals.decide(Some(TERM), 1);
        assert_eq!(early_acks(), [None, Some(2), Some(3), None]);

        proposals.decide(None, 1);
        assert_eq!(early_acks(), [None, Some(2), Some(3), None]);
        assert_eq!(proposals.result_of(&outcomes[0]), Ok(1));
        assert_eq!(proposals.result_of(&outcomes[3]), Err(ErrorCode::NotLeader));
    }
}
