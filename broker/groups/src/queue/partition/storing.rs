//! The stored form of a share partition, and the leader's side of its loads and stores (rules S1 to S5).

use std::collections::BTreeMap;
use std::ops::Range;

use ouzel_broker_core::GroupRules;
use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::{OffsetRange, ShareSequence, ShareState, ShareTicket, UNFINISHED_COUNT_MAX, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset};

use super::SharePartition;
use crate::queue::changes::Changes;
use crate::queue::runs::{Key, Run, Runs, State, count_of};
use crate::queue::stores::{Receipt, Stores};

/// A call that stores a share partition at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStore {
    /// The ticket of the load.
    pub ticket: ShareTicket,
    /// The sequence. If the coordinator has it already, the call only checks the ticket.
    pub sequence: ShareSequence,
    /// The sequence of the last confirmed store.
    pub base: ShareSequence,
    /// The offsets that have changed since that store.
    pub replaced: Vec<OffsetRange>,
    /// The state, with only the runs that lie in `replaced`.
    pub state: ShareState,
    /// Whether this leader has [closed](SharePartition::close) the share partition, or has no need to.
    pub is_closed: bool,
}

impl SharePartition {
    /// Creates the share partition from a sound stored state. `epoch_end` is the offset at which the state's leader
    /// epoch ends in this leader's log. Later offsets have other records than those that the state knows (rule S12).
    pub fn load(
        ticket: ShareTicket,
        stored: &ShareState,
        leader_epoch: LeaderEpoch,
        epoch_end: Offset,
        rules: &GroupRules,
        now: Now,
    ) -> Self {
        let mut stores = Stores::new(now.monotonic);
        let mut unsent = Changes::default();
        let mut read_end = stored.next_offset;
        if epoch_end < read_end && !Mutation::ShareStateNotCut.is_active() {
            unsent.add(epoch_end..read_end);
            read_end = epoch_end;
            stores.note_change();
        }

        let key = if rules.share.is_ordered_by_key { Key::Unread } else { Key::None };
        let mut runs = Runs::default();
        for run in stored.unfinished.iter().take_while(|run| run.first_offset < read_end) {
            let wait_ms = run.due_ms.saturating_sub(now.wall.0).clamp(0, i64::from(u32::MAX)) as u32;
            let state = match run.archiving {
                Some(cause) => State::Archiving { cause, receipt: Receipt::default() },
                None if wait_ms > 0 => State::BackingOff { until: now.monotonic.after(wait_ms) },
                None => State::Available,
            };
            let mut loaded = Run::fresh(run.end_offset().min(read_end), key);
            loaded.state = state;
            loaded.history = run.history;
            runs.push(run.first_offset, loaded);
        }

        let mut partition = Self {
            ticket,
            leader_epoch,
            rules: rules.share,
            keeps_dead_letters: rules.dead_letters.is_some(),
            unfinished_count_max: UNFINISHED_COUNT_MAX,
            runs,
            read_end,
            unstored_gaps: BTreeMap::new(),
            delivered_end: read_end,
            log_start: Offset::ZERO,
            delayed_until: None,
            is_healthy_turn: false,
            is_closed: false,
            stores,
            unsent,
            in_flight: Changes::default(),
            history_end: read_end,
            totals: stored.totals,
        };
        partition.apply(rules, now);
        partition
    }

    /// Notes the end of the log at the load. Workers may still acknowledge any earlier record, because the state does
    /// not show the deliveries under the last ticket (rule S5).
    pub fn assume_delivered(&mut self, log_end: Offset) {
        self.delivered_end = self.delivered_end.max(log_end);
    }

    /// Returns the ticket of the load.
    pub fn ticket(&self) -> ShareTicket {
        self.ticket
    }

    /// Ends all deliveries, and turns each lock into a back-off until the time at which it would have expired. The next
    /// leader then does not deliver a record, or a later one of its key, while a worker is still running it (rule S16).
    pub fn close(&mut self) -> Receipt {
        self.is_closed = true;
        for offsets in self.active_where(|run| matches!(run.state, State::Acquired { .. })) {
            self.note_change(offsets.clone());
            self.runs.update(offsets, |_, run| {
                let State::Acquired { until, .. } = run.state else { unreachable!("the run was just found") };
                run.state = State::BackingOff { until };
            });
        }
        self.stores.note_change()
    }

    /// Requests a check of the ticket. A new session waits for the receipt before it acquires (rule S7).
    pub fn check_ticket(&mut self) -> Receipt {
        self.stores.request()
    }

    /// Returns whether the coordinator has confirmed the store of a receipt.
    pub fn is_confirmed(&self, receipt: Receipt) -> bool {
        self.stores.is_confirmed(receipt)
    }

    /// Returns whether every change is stored.
    pub fn is_settled(&self) -> bool {
        self.stores.is_settled()
    }

    /// Returns the time from which [`next_store`](Self::next_store) has a call.
    pub fn store_deadline(&self) -> MonotonicMs {
        self.stores.deadline()
    }

    /// Begins a store if one is due. Report its result to [`stored`](Self::stored) or to
    /// [`store_failed`](Self::store_failed).
    pub fn next_store(&mut self, now: Now) -> Option<ShareStore> {
        if now.monotonic < self.stores.deadline() {
            return None;
        }

        self.in_flight = std::mem::take(&mut self.unsent);
        let replaced =
            Vec::from_iter(self.in_flight.iter().map(|range| OffsetRange { start: range.start, end: range.end }));
        let state = ShareState {
            leader_epoch: self.leader_epoch,
            next_offset: self.history_end,
            unfinished: self.changed_runs(now),
            totals: self.totals,
        };

        let bytes = size_of::<ShareStore>() + size_of_val(&*replaced) + size_of_val(&*state.unfinished);
        let base = self.stores.confirmed_sequence();
        let sequence = self.stores.begin(bytes, now.monotonic);
        let is_closed = self.is_closed || !self.needs_keys();
        Some(ShareStore { ticket: self.ticket, sequence, base, replaced, state, is_closed })
    }

    /// Notes that the store in flight is durable. Its finished records free their room and their keys.
    pub fn stored(&mut self) {
        self.stores.succeed();
        self.in_flight = Changes::default();
        self.unstored_gaps.retain(|receipt, _| !self.stores.is_confirmed(*receipt));

        let is_finished = |run: &Run| matches!(run.state, State::Finishing { receipt } if self.is_confirmed(receipt));
        for offsets in self.active_where(is_finished) {
            self.runs.retain(offsets, |_, _| false);
        }
    }

    /// Notes that the store in flight has no result. The next store has its changes too.
    pub fn store_failed(&mut self, now: Now) {
        self.stores.fail(now.monotonic);
        self.unsent.merge(std::mem::take(&mut self.in_flight));
    }

    /// Returns the stored form of the records that the store in flight replaces.
    fn changed_runs(&self, now: Now) -> Vec<UnfinishedRun> {
        let mut unfinished = Vec::new();
        let runs = self
            .in_flight
            .iter()
            .flat_map(|Range { start, end }| self.runs.within(start.min(self.history_end)..end.min(self.history_end)));
        for (offsets, run) in runs {
            let (due_ms, archiving) = match run.state {
                State::Available | State::Acquired { .. } => (0, None),
                State::BackingOff { until } => (now.wall.0.saturating_add_unsigned(now.monotonic.until(until)), None),
                State::Archiving { cause, .. } => (0, Some(cause)),
                State::Finishing { .. } => continue,
            };
            let record_count = u32::try_from(count_of(&offsets)).expect("a run fits the limit of unfinished records");
            UnfinishedRun { first_offset: offsets.start, record_count, history: run.history, due_ms, archiving }
                .push_to(&mut unfinished);
        }
        unfinished
    }
}
