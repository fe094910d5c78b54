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

/// Time between two entries while an earlier one is on its way.
const ENTRY_PAUSE: Duration = Duration::from_micros(250);
/// Ticks after which the requests of an entry time out. Kafka's clients wait twice as long by default.
const COMMIT_TICKS_MAX: u64 = 15_000 / TICK_MS;

/// The outcome of one entry.
#[derive(Debug, Default)]
pub(crate) struct ProposalOutcome {
    /// The index at which the entry was applied. Stays `None` if the leader was deposed or the deadline passed before.
    index: Cell<Option<u64>>,
    /// The tick at which requests stop waiting. Set when the entry closes.
    deadline: Cell<Option<u64>>,
    /// The index of the entry and the time, once every voter has it in memory (rule G33).
    received: Cell<Option<(u64, Instant)>>,
    pub(super) decided: Event,
    pub(super) received_or_decided: Event,
}

impl ProposalOutcome {
    /// Returns the index of the entry if every voter has received it, unless it has been applied in its term.
    pub(super) fn received_but_unapplied(&self) -> Option<u64> {
        if self.index.get().is_some() {
            return None;
        }
        self.received.get().map(|(index, _)| index)
    }

    fn decide(&self, index: Option<u64>) {
        self.index.set(index);
        self.decided.set();
        self.received_or_decided.set();
    }
}

#[derive(Default)]
pub(super) struct Proposals {
    open: Vec<u8>,
    buffers: Buffers,
    open_outcome: Rc<ProposalOutcome>,
    /// Set if a batch in the open entry may be acknowledged early.
    wants_receipts: bool,
    /// Term, index and outcome of each closed entry.
    closed: VecDeque<(u64, u64, Rc<ProposalOutcome>)>,
    /// Time and size of the last closed entry.
    last: Option<(Instant, usize)>,
    ticks: u64,
}

impl Proposals {
    pub(super) fn open_bytes(&self) -> usize {
        self.open.len()
    }

    /// Returns the body of the open entry.
    pub(super) fn body(&mut self) -> &mut Vec<u8> {
        if self.open.capacity() == 0 {
            self.open = self.buffers.take(self.last.map_or(0, |(_, bytes)| bytes)).into();
        }
        &mut self.open
    }

    /// Marks the open entry as one for which the followers should send receipts, unless it is empty.
    pub(super) fn request_receipts(&mut self) {
        self.wants_receipts = !self.open.is_empty();
    }

    /// Returns the outcome of the newest operation, which is decided after all earlier ones.
    pub(super) fn newest(&self, applied: u64) -> Rc<ProposalOutcome> {
        match self.closed.back() {
            _ if !self.open.is_empty() => Rc::clone(&self.open_outcome),
            Some((_, _, outcome)) => Rc::clone(outcome),
            None => {
                let outcome = ProposalOutcome {
                    deadline: Cell::new(Some(self.ticks + COMMIT_TICKS_MAX)),
                    ..ProposalOutcome::default()
                };
                outcome.decide(Some(applied));
                Rc::new(outcome)
            }
        }
    }

    /// Returns the time at which the open entry closes; `None` if it is empty.
    pub(super) fn closes_at(&self) -> Option<Instant> {
        let is_on_its_way = self.closed.back().is_some_and(|(.., outcome)| outcome.received.get().is_none());
        let last = self.last.filter(|_| is_on_its_way);
        (!self.open.is_empty()).then(|| last.map_or(Instant::from_nanos(0), |(at, _)| at + ENTRY_PAUSE))
    }

    /// Closes the open entry and proposes it. `replica` must be leading.
    pub(super) fn close(&mut self, now: Instant, replica: &mut Replica) {
        let mut body = std::mem::take(&mut self.open);
        if body.capacity() > 2 * body.len() {
            body.shrink_to_fit();
        }
        self.last = Some((now, body.len()));
        let body = Payload::new(self.buffers.lend(body.into()));
        let index = replica.propose(now.as_nanos() / 1_000_000, body).expect("only a leader has operations");
        if std::mem::take(&mut self.wants_receipts) {
            replica.request_receipts();
        }
        self.open_outcome.deadline.set(Some(self.ticks + COMMIT_TICKS_MAX));
        self.closed.push_back((replica.term(), index, std::mem::take(&mut self.open_outcome)));
    }

    /// Ends the waits for entries whose deadline is this tick. The entries stay, because they may still be committed.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        let overdue = self.closed.range(..self.closed.partition_point(|(.., outcome)| self.is_overdue(outcome)));
        overdue
            .rev()
            .take_while(|(.., outcome)| !outcome.decided.is_set())
            .for_each(|(.., outcome)| outcome.decide(None));
    }

    pub(super) fn is_overdue(&self, outcome: &ProposalOutcome) -> bool {
        outcome.deadline.get().is_some_and(|deadline| deadline <= self.ticks)
    }

    /// Returns whether the oldest entry is overdue.
    pub(super) fn is_stuck(&self) -> bool {
        self.closed.front().is_some_and(|(.., outcome)| self.is_overdue(outcome))
    }

    /// Returns the index at which a decided entry was applied.
    pub(super) fn outcome(&self, outcome: &ProposalOutcome) -> Result<u64, ErrorCode> {
        outcome
            .index
            .get()
            .ok_or_else(|| if self.is_overdue(outcome) { ErrorCode::RequestTimedOut } else { ErrorCode::NotLeader })
    }

    /// Returns whether a closed entry up to `index` may still be applied in its term.
    pub(super) fn is_pending(&self, index: u64) -> bool {
        self.closed.front().is_some_and(|(_, oldest, _)| *oldest <= index)
    }

    /// Drops the open entry (rule G14).
    pub(super) fn abandon(&mut self) {
        self.open = Vec::new();
        self.wants_receipts = false;
        std::mem::take(&mut self.open_outcome).decide(None);
    }

    /// Decides the entries that are applied in their own term, and those whose term is over (rule G15).
    pub(super) fn decide(&mut self, leads_in: Option<u64>, applied: u64) {
        while let Some((term, index, outcome)) =
            self.closed.pop_front_if(|(term, index, _)| Some(*term) != leads_in || *index <= applied)
        {
            outcome.decide((Some(term) == leads_in || Mutation::AckAfterLostTerm.is_active()).then_some(index));
        }
    }

    /// Notes that every voter has the entries up to `received` in memory. Call it after [`Self::decide`].
    pub(super) fn note_received(&self, received: u64, now: impl Fn() -> Instant) {
        let all = self.closed.range(..self.closed.partition_point(|(_, index, _)| *index <= received));
        let new_count = all.clone().rev().take_while(|(.., outcome)| outcome.received.get().is_none()).count();
        for (_, index, outcome) in all.clone().skip(all.len() - new_count) {
            outcome.received.set(Some((*index, now())));
            outcome.received_or_decided.set();
        }
    }

    /// Returns the last entry that every voter had received by `time` and that is not applied yet, or 0.
    pub(super) fn received_by(&self, time: Instant) -> u64 {
        let received = self.closed.iter().map_while(|(.., outcome)| outcome.received.get());
        received.take_while(|(_, at)| *at <= time).last().map_or(0, |(index, _)| index)
    }

    /// Checks the entries against their replica, in constant time. Call it at the end of each event.
    pub(super) fn assert_invariants(&self, replica: &Replica) {
        let role = replica.role();
        assert!(self.open.is_empty() || role == Role::Leading, "only a serving leader has an open entry (rule G14)");
        assert!(!self.open_outcome.decided.is_set(), "an entry is closed before it is decided");
        let Some((oldest_term, oldest_index, oldest)) = self.closed.front() else { return };
        let (_, newest_index, newest) = &self.closed[self.closed.len() - 1];
        assert!(matches!(role, Role::Leading | Role::Elected), "only a leader has closed entries");
        assert_eq!(*oldest_term, replica.term(), "an entry is decided when its term ends (rule G15)");
        assert!(replica.applied() < *oldest_index, "an entry is decided when it is applied (rule G15)");
        assert!(oldest_index + self.closed.len() as u64 <= newest_index + 1, "each entry has an index of its own");
        assert!(*newest_index <= replica.last(), "closed entries are in the log");
        assert!(oldest.index.get().is_none(), "no entry is acknowledged before it is applied (rule G15)");
        assert!(oldest.deadline.get() <= newest.deadline.get(), "deadlines are in the order of the entries");
        assert_eq!(oldest.decided.is_set(), self.is_overdue(oldest), "only the deadline ends a wait early");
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
        let closed = (1..).zip(&outcomes).map(|(index, outcome)| (TERM, index, Rc::clone(outcome)));
        let mut proposals = Proposals { closed: closed.collect(), ..Proposals::default() };

        proposals.note_received(3, || Instant::from_nanos(0));
        proposals.decide(Some(TERM), 1);
        assert_eq!(early_acks(), [None, Some(2), Some(3), None]);

        proposals.decide(None, 1);
        assert_eq!(early_acks(), [None, Some(2), Some(3), None]);
        assert_eq!(proposals.outcome(&outcomes[0]), Ok(1));
        assert_eq!(proposals.outcome(&outcomes[3]), Err(ErrorCode::NotLeader));
    }
}
