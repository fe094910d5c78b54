//! Limits the memory of the long-lived state that clients create: groups, members, topics and transactional ids. The
//! state machines estimate their own size and decide what to reject, while this module keeps the totals and limits, and
//! reports the rejections.
//!
//! The limits apply to the whole node rather than to each shard, because a large group lives on a single shard and has
//! to fit however many shards there are (`docs/design/memory.md`).

mod takeover;

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ouzel_broker_core::allowance::{Allowance, Ledger, MemoryRequester, NEWCOMER_QUARTERS, NodeHoldings};
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_broker_core::{MetadataImage, StateKind};
use ouzel_groups::MemoryHeadroom;
use ouzel_protocol::NodeId;
use ouzel_protocol::holders::{Holder, Holdings};
use ouzel_runtime::Instant;

use crate::log_limit::LogLimit;
use takeover::Takeover;

/// The memory of a node's state, by kind.
#[derive(Debug)]
pub(crate) struct StateMemory {
    accounts: [Account; StateKind::ALL.len()],
    /// The memory of the schema registry, which the admin server limits and reports.
    pub(crate) registry_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct Account {
    /// The limit of a node that has taken over from a failed one, or that has no peers.
    bytes_max: usize,
    used_bytes: AtomicUsize,
    /// The part of the used bytes that open transactions take.
    transaction_bytes: AtomicUsize,
    /// The used bytes by holder.
    holdings: NodeHoldings,
    /// The bytes of open transactions by holder.
    transaction_holdings: NodeHoldings,
    /// The coordinators that are loaded.
    led_count: AtomicUsize,
    /// See [`Takeover::own_count`].
    own_count: AtomicUsize,
    /// See [`Takeover::count_max`].
    count_max: AtomicUsize,
    refusals: AtomicU64,
    lines: Mutex<LogLimit>,
}

/// The memory of one kind of state at one moment.
#[derive(Clone, Copy, Debug)]
pub struct StateUsage {
    /// The kind of state.
    pub kind: StateKind,
    /// Estimate of the memory that the state takes.
    pub used_bytes: usize,
    /// Limit beyond which the state does not grow. It rises when the node takes over coordinators.
    pub bytes_max: usize,
    /// Requests that were refused because of the limit, since the start.
    pub refusals: u64,
}

impl StateMemory {
    /// Derives the limits from the memory of the whole node.
    pub(crate) fn new(node_bytes: u64) -> Self {
        let node_bytes = usize::try_from(node_bytes).unwrap_or(usize::MAX);
        let accounts = StateKind::ALL.map(|kind| Account {
            bytes_max: match kind {
                StateKind::Groups | StateKind::Topics | StateKind::Transactions => node_bytes / 4,
                StateKind::Members => node_bytes / 8,
            },
            ..Account::default()
        });
        Self { accounts, registry_bytes: AtomicUsize::new(0) }
    }

    pub(crate) fn usage(&self, kind: StateKind) -> StateUsage {
        let account = self.account(kind);
        let used_bytes = account.used_bytes.load(Ordering::Relaxed);
        let refusals = account.refusals.load(Ordering::Relaxed);
        let takeover = Takeover {
            own_count: account.own_count.load(Ordering::Relaxed),
            count_max: account.count_max.load(Ordering::Relaxed),
        };
        let mut bytes_max = takeover.part_of(account.bytes_max, account.led_count.load(Ordering::Relaxed));
        if kind == StateKind::Members {
            // Share sessions and share partitions are on the leaders of the data, so a node needs room for them even
            // if it has few coordinators, as it does while it joins or is drained.
            bytes_max = bytes_max.max(account.bytes_max / 2);
        }
        StateUsage { kind, used_bytes, bytes_max, refusals }
    }

    /// Returns the memory of all kinds together.
    pub(crate) fn used_bytes(&self) -> usize {
        let used = self.accounts.iter().map(|account| &account.used_bytes).chain([&self.registry_bytes]);
        used.map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Returns the room for the next event of a group. Events on other shards may take the same room at the same time,
    /// so each shard can exceed a limit by one event.
    pub(crate) fn room(&self) -> MemoryHeadroom {
        use StateKind::{Groups, Members};

        MemoryHeadroom::new(self.allowance(Groups), self.allowance(Members), self.transaction_allowance(Groups))
    }

    /// Returns the room for the next event of a transactional id.
    pub(crate) fn room_of_transactions(&self) -> ouzel_transactions::MemoryHeadroom {
        let kind = StateKind::Transactions;
        ouzel_transactions::MemoryHeadroom { ids: self.allowance(kind), transactions: self.transaction_allowance(kind) }
    }

    /// Returns the largest holders with their bytes, the largest first. Topics have no holders here.
    pub(crate) fn holders(&self, kind: StateKind) -> Vec<(Holder, u64)> {
        locked(&self.account(kind).holdings).shown()
    }

    /// Counts the memory of the topics on this node, and the coordinators that the node may have to take over.
    pub(crate) fn follow(&self, image: &MetadataImage, node: NodeId) {
        use StateKind::{Groups, Members, Topics, Transactions};

        self.account(Topics).used_bytes.store(image.memory_bytes(node), Ordering::Relaxed);
        for (kind, name) in [(Groups, OFFSETS_TOPIC), (Members, OFFSETS_TOPIC), (Transactions, TRANSACTIONS_TOPIC)] {
            let partitions = image.topic_named(name).into_iter().flat_map(|topic| &topic.partitions);
            let takeover = Takeover::of(node, partitions.map(|partition| image.replicas(partition)));
            self.account(kind).own_count.store(takeover.own_count, Ordering::Relaxed);
            self.account(kind).count_max.store(takeover.count_max, Ordering::Relaxed);
        }
    }

    /// Counts a refusal, and logs it unless there were many.
    pub(crate) fn refused(&self, kind: StateKind, now: Instant) {
        let account = self.account(kind);
        account.refusals.fetch_add(1, Ordering::Relaxed);
        if locked(&account.lines).admits(now) {
            let StateUsage { used_bytes, bytes_max, refusals, .. } = self.usage(kind);
            let name = kind.name();
            let largest_holder = locked(&account.holdings).largest().map(|(holder, _)| holder.to_string());
            tracing::warn!(
                used_bytes,
                bytes_max,
                refusals,
                largest_holder,
                "no memory left for more {name}: {}",
                kind.remedy()
            );
        }
    }

    fn allowance(&self, kind: StateKind) -> Allowance {
        let StateUsage { used_bytes, bytes_max, .. } = self.usage(kind);
        Allowance::new(used_bytes, bytes_max, Some(Arc::clone(&self.account(kind).holdings)))
    }

    fn admits(&self, kind: StateKind, holder: &Holder, requester: MemoryRequester, bytes: usize) -> bool {
        let mut allowance = self.allowance(kind);
        allowance.charge_to(holder, holder);
        allowance.admits(requester, bytes)
    }

    /// Returns the memory that open transactions may still add, however much the other state takes (rule X12).
    fn transaction_allowance(&self, kind: StateKind) -> Allowance {
        let account = self.account(kind);
        let used_bytes = account.transaction_bytes.load(Ordering::Relaxed);
        let bytes_max = self.usage(kind).bytes_max / 4 * (4 - NEWCOMER_QUARTERS);
        Allowance::new(used_bytes, bytes_max, Some(Arc::clone(&account.transaction_holdings)))
    }

    fn account(&self, kind: StateKind) -> &Account {
        &self.accounts[kind as usize]
    }
}

/// One coordinator's part of the node's sums. Dropping the value takes the part out of them.
pub(crate) struct Charge {
    memory: Arc<StateMemory>,
    parts: [Part; StateKind::ALL.len()],
    /// The two ledgers of each kind, as the sums have them.
    counted: [[Holdings; 2]; StateKind::ALL.len()],
}

/// One coordinator's part of the sums in an [`Account`].
#[derive(Clone, Copy, Default)]
struct Part {
    used_bytes: usize,
    transaction_bytes: usize,
    led_count: usize,
}

impl Charge {
    pub(crate) fn new(memory: &Arc<StateMemory>) -> Self {
        Self { memory: Arc::clone(memory), parts: Default::default(), counted: Default::default() }
    }

    /// Sets the memory of one kind. Takes the changes of its ledgers: of the entries, and of their open transactions.
    pub(crate) fn set(&mut self, kind: StateKind, used_bytes: usize, entries: &mut Ledger, transactions: &mut Ledger) {
        self.replace(kind, Part { used_bytes, transaction_bytes: transactions.total(), led_count: 1 });

        let Account { holdings, transaction_holdings, .. } = self.memory.account(kind);
        let [counted_entries, counted_transactions] = &mut self.counted[kind as usize];
        count_changes(entries, counted_entries, &[holdings]);
        count_changes(transactions, counted_transactions, &[holdings, transaction_holdings]);
    }

    /// Replaces the part of one kind. Writes to shared memory only if the part has changed.
    fn replace(&mut self, kind: StateKind, part: Part) {
        let old = std::mem::replace(&mut self.parts[kind as usize], part);
        let account = self.memory.account(kind);
        for (sum, before, after) in [
            (&account.used_bytes, old.used_bytes, part.used_bytes),
            (&account.transaction_bytes, old.transaction_bytes, part.transaction_bytes),
            (&account.led_count, old.led_count, part.led_count),
        ] {
            if after != before {
                // The addition wraps around, so it subtracts if the part has shrunk.
                sum.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for kind in StateKind::ALL {
            self.replace(kind, Part::default());

            let Account { holdings, transaction_holdings, .. } = self.memory.account(kind);
            let [entries, transactions] = &self.counted[kind as usize];
            for (sums, counted) in [(holdings, entries), (holdings, transactions), (transaction_holdings, transactions)]
            {
                counted.iter().for_each(|(holder, bytes)| locked(sums).remove(holder, bytes));
            }
        }
    }
}

/// The part of the node's sums for one entry that no coordinator has. Dropping the value takes the part out of them.
pub(crate) struct EntryCharge {
    memory: Arc<StateMemory>,
    kind: StateKind,
    holder: RefCell<Holder>,
    bytes: Cell<usize>,
}

impl EntryCharge {
    /// Charges a new entry, if its holder has the room.
    pub(crate) fn admit(
        memory: &Arc<StateMemory>,
        kind: StateKind,
        holder: &Holder,
        requester: MemoryRequester,
        bytes: usize,
    ) -> Option<Self> {
        memory.admits(kind, holder, requester, bytes).then(|| {
            let holder = RefCell::new(holder.clone());
            let charge = Self { memory: Arc::clone(memory), kind, holder, bytes: Cell::new(0) };
            charge.set(bytes);
            charge
        })
    }

    /// Returns whether the entry may grow by `bytes`.
    pub(crate) fn admits(&self, bytes: usize) -> bool {
        self.memory.admits(self.kind, &self.holder.borrow(), MemoryRequester::Resident, bytes)
    }

    /// Passes the entry to `caller` if its holder has no room to grow it by `growth_bytes`, while the caller has room
    /// for that and for the entry itself.
    pub(crate) fn pass_if_full(&self, caller: &Holder, growth_bytes: usize) {
        if *self.holder.borrow() == *caller || self.admits(growth_bytes) {
            return;
        }

        let bytes = self.bytes.get();
        if self.memory.admits(self.kind, caller, MemoryRequester::Resident, bytes + growth_bytes) {
            self.set(0);
            self.holder.replace(caller.clone());
            self.set(bytes);
        }
    }

    /// Sets the memory of the entry, if its holder has the room. Returns whether it has.
    pub(crate) fn try_set(&self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes.get() || self.admits(bytes - self.bytes.get());
        if fits {
            self.set(bytes);
        }
        fits
    }

    /// Sets the memory of the entry. Writes to shared memory only if it has changed.
    pub(crate) fn set(&self, bytes: usize) {
        let before = self.bytes.replace(bytes);
        if bytes != before {
            let account = self.memory.account(self.kind);
            account.used_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
            locked(&account.holdings).replace(&self.holder.borrow(), before as u64, bytes as u64);
        }
    }
}

impl Drop for EntryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Carries the changes of a ledger into the sums of the node. Takes a lock only for a part that has changed.
fn count_changes(ledger: &mut Ledger, counted: &mut Holdings, sums: &[&NodeHoldings]) {
    while let Some((holder, after)) = ledger.take_change() {
        let before = counted.of(&holder);
        if before != after {
            counted.replace(&holder, before, after);
            sums.iter().for_each(|sums| locked(sums).replace(&holder, before, after));
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_gives_its_coordinators_away_keeps_room_for_share_sessions_and_new_members() {
        let memory = Arc::new(StateMemory::new(1 << 30));
        let account = memory.account(StateKind::Members);
        account.count_max.store(32, Ordering::Relaxed);
        account.own_count.store(16, Ordering::Relaxed);
        let admit =
            |bytes| EntryCharge::admit(&memory, StateKind::Members, &Holder::UNKNOWN, MemoryRequester::Newcomer, bytes);
        let _sessions = admit(account.bytes_max / 4).expect("a balanced node has room");

        for own_count in (0..16).rev() {
            account.own_count.store(own_count, Ordering::Relaxed);
            assert!(admit(1024).is_some(), "with {own_count} coordinators");
            assert!(admit(account.bytes_max / 4).is_none(), "the room for a takeover stays free");
        }
    }
}
