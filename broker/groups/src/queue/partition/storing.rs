//! The stored form of a share partition, and the leader's side of its loads and stores (rules S1 to S5).

use std::collections::BTreeMap;

use ouzel_broker_core::GroupRules;
use ouzel_broker_core::coordination::{MonotonicMs, Now};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::share::{ShareSequence, ShareState, ShareTicket, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset};

use super::SharePartition;
use crate::queue::runs::{Key, Runs, State, count_of};
use crate::queue::stores::{Receipt, Stores};

/// A call that stores a share partition at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStore {
    /// The ticket of the load.
    pub ticket: ShareTicket,
    /// The sequence. If the coordinator has it already, the call only checks the ticket.
    pub sequence: ShareSequence,
    /// The whole state.
    pub state: ShareState,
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
        let mut read_end = stored.next_offset;
        if epoch_end < read_end && !Mutation::ShareStateNotCut.is_active() {
            read_end = epoch_end;
            stores.note_change();
        }

        let mut runs = Runs::default();
        for run in stored.unfinished.iter().take_while(|run| run.first_offset < read_end) {
            let wait_ms = run.due_ms.saturating_sub(now.wall.0).clamp(0, i64::from(u32::MAX)) as u32;
            let state = match run.archiving {
                Some(cause) => State::Archiving { cause, receipt: Receipt::default() },
                None if wait_ms > 0 => State::BackingOff { until: now.monotonic.after(wait_ms) },
                None => State::Available,
            };
            runs.push(run.first_offset..run.end_offset().min(read_end), state, run.delivery_count, Key::Unread);
        }

        let mut partition = Self {
            ticket,
            leader_epoch,
            rules: rules.share,
            keeps_dead_letters: rules.dead_letters.is_some(),
            runs,
            read_end,
            unstored_gaps: BTreeMap::new(),
            delivered_end: read_end,
            log_start: Offset::ZERO,
            delayed_until: None,
            deadline: MonotonicMs::NEVER,
            stores,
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
        let state = self.to_stored(now);
        let bytes = size_of::<ShareStore>() + size_of_val(state.unfinished.as_slice());
        Some(ShareStore { ticket: self.ticket, sequence: self.stores.begin(bytes, now.monotonic), state })
    }

    /// Notes that the store in flight is durable. Its finished records free their room and their keys.
    pub fn stored(&mut self) {
        self.stores.succeed();
        self.unstored_gaps.retain(|receipt, _| !self.stores.is_confirmed(*receipt));
        let is_finished = |state| matches!(state, State::Finishing { receipt } if self.stores.is_confirmed(receipt));
        let covered = self.covered();
        if self.runs.remove(covered, |run| is_finished(run.state)) > 0 {
            self.order_keys();
        }
    }

    /// Notes that the store in flight has no result. The next store has its changes too.
    pub fn store_failed(&mut self, now: Now) {
        self.stores.fail(now.monotonic);
    }

    fn to_stored(&self, now: Now) -> ShareState {
        let facts = |run: &UnfinishedRun| (run.delivery_count, run.due_ms, run.archiving);
        let mut unfinished: Vec<UnfinishedRun> = Vec::new();
        for (offsets, run) in self.runs.iter() {
            let (due_ms, archiving) = match run.state {
                State::Available | State::Acquired { .. } => (0, None),
                State::BackingOff { until } => (now.wall.0.saturating_add_unsigned(now.monotonic.until(until)), None),
                State::Archiving { cause, .. } => (0, Some(cause)),
                State::Finishing { .. } => continue,
            };
            let run = UnfinishedRun {
                first_offset: offsets.start,
                record_count: u32::try_from(count_of(&offsets)).expect("a run fits the lock limit"),
                delivery_count: run.failure_count,
                due_ms,
                archiving,
            };
            match unfinished.last_mut() {
                Some(last) if last.end_offset() == run.first_offset && facts(last) == facts(&run) => {
                    last.record_count += run.record_count;
                }
                _ => unfinished.push(run),
            }
        }

        // A last run without a history does not differ from the unread records behind it.
        let fresh = unfinished.pop_if(|last| last.end_offset() == self.read_end && facts(last) == (0, 0, None));
        let next_offset = fresh.map_or(self.read_end, |fresh| fresh.first_offset);
        ShareState { leader_epoch: self.leader_epoch, next_offset, unfinished, totals: self.totals }
    }
}
