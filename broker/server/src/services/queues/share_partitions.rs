//! The table of the share partitions that this shard leads, with one entry for each group and partition that a session
//! uses. An entry wraps the state machine of `ouzel_groups::queue`, and adds what tasks need to wait for it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::Partition;
use ouzel_groups::GroupId;
use ouzel_groups::queue::{LockOwner, Receipt, SharePartition};
use ouzel_protocol::holders::Holder;
use ouzel_runtime::Instant;
use ouzel_runtime::sync::{Notify, Semaphore};

use crate::log_limit::LogLimit;
use crate::memory::state_memory::EntryCharge;
use crate::requests::partition_requests::PartitionRef;
use crate::security::bucket::Bucket;

/// The memory that one session uses in a share partition.
const SESSION_BYTES: usize = 40;
/// A share partition's memory is charged in steps of this size, because each change takes a node-wide lock.
const CHARGE_STEP_BYTES: usize = 4 * 1024;
/// The record size that reads assume until the first delivery.
const FIRST_RECORD_BYTES: usize = 1024;
/// The time after which a stall causes a warning. It is longer than an election takes.
const STALL_TIME_MAX: Duration = Duration::from_secs(15);

/// The share partitions that this shard leads, by group and partition.
#[derive(Default)]
pub(super) struct SharePartitions {
    by_group: RefCell<BTreeMap<GroupId, BTreeMap<PartitionRef, Rc<LedShare>>>>,
    /// The share partitions that no longer deliver records, but are still handing over their locks (rule S16).
    leaving: RefCell<BTreeMap<(GroupId, PartitionRef), Rc<LedShare>>>,
    stall_lines: LogLimit,
}

/// Tracks how long one of a share partition's activities has been failing.
#[derive(Default)]
pub(super) struct Stall {
    since: Cell<Option<Instant>>,
    /// The last error, once the stall has lasted too long.
    warning: RefCell<Option<String>>,
}

/// The state of one group in one partition, for one ticket and one leader epoch. Once it has ended, it is never reused.
pub(crate) struct LedShare {
    pub(crate) group: GroupId,
    pub(crate) at: PartitionRef,
    pub(super) partition: Partition,
    /// Notified on each change, and when the share partition ends.
    pub(super) changed: Notify,
    /// Held by the fetch that is reading, so that no two fetches read the same records.
    pub(super) reading: Semaphore,
    /// Held by the first of the parked fetches, which is the only one that watches for records.
    pub(super) parked: Semaphore,
    /// The time until which a woken fetch is expected to read. No other fetch is woken meanwhile.
    pub(super) expects_fetch_until: Cell<Option<Instant>>,
    /// The bytes of log that the last delivery read for each of its records.
    pub(super) record_bytes: Cell<usize>,
    /// The number of records in the last delivery.
    pub(super) delivered_count: Cell<u32>,
    /// Whether the coordinator is too short of memory for a larger state (rule S13).
    pub(super) is_tight: Cell<bool>,
    /// The produce quota of the worker that sent the last request. Dead letters are charged to it.
    pub(super) produce_quota: RefCell<Option<Arc<Bucket>>>,
    pub(super) state_stall: Stall,
    pub(super) dead_letter_stall: Stall,
    /// `None` during the load.
    machine: RefCell<Option<SharePartition>>,
    /// The sessions, each with the ticket check that must pass before its first delivery (rule S7).
    sessions: RefCell<BTreeMap<LockOwner, Receipt>>,
    /// Notified after the load and after each store, and when the share partition ends.
    stored: Notify,
    is_leaving: Cell<bool>,
    has_ended: Cell<bool>,
    charge: EntryCharge,
}

impl SharePartitions {
    pub(super) fn find(&self, group: &str, at: PartitionRef) -> Option<Rc<LedShare>> {
        self.by_group.borrow().get(group)?.get(&at).cloned()
    }

    pub(super) fn in_group(&self, group: &str) -> Vec<Rc<LedShare>> {
        self.by_group.borrow().get(group).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn all(&self) -> Vec<Rc<LedShare>> {
        self.by_group.borrow().values().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn find_leaving(&self, group: &GroupId, at: PartitionRef) -> Option<Rc<LedShare>> {
        self.leaving.borrow().get(&(group.clone(), at)).cloned()
    }

    pub(super) fn leaving(&self) -> Vec<Rc<LedShare>> {
        self.leaving.borrow().values().cloned().collect()
    }

    /// Returns up to `count_max` groups that have been stalled for too long, each with one reason.
    pub(super) fn stalled(&self, count_max: usize) -> Vec<(GroupId, String)> {
        let by_group = self.by_group.borrow();
        let stalled = by_group.iter().filter_map(|(group, shares)| {
            let mut stalls = shares.values().flat_map(|share| [&share.state_stall, &share.dead_letter_stall]);
            stalls.find_map(|stall| stall.warning.borrow().clone()).map(|reason| (group.clone(), reason))
        });
        stalled.take(count_max).collect()
    }

    /// Records a failed attempt, and logs a warning once if the stall has lasted too long.
    pub(super) fn record_stall(&self, share: &LedShare, stall: &Stall, reason: &str, now: Instant) {
        let since = stall.since.get().unwrap_or(now);
        stall.since.set(Some(since));
        if now >= since + STALL_TIME_MAX
            && stall.warning.replace(Some(reason.to_owned())).is_none()
            && self.stall_lines.admits(now)
        {
            let partition = share.partition.partition_id.0;
            let group = share.group.as_str();
            tracing::warn!(group, partition, reason, "a queue is stalled");
        }
    }

    /// Adds a share partition, and retires its predecessor from an earlier leader epoch.
    pub(super) fn insert(&self, share: &Rc<LedShare>) {
        if let Some(earlier) = self.find(share.group.as_str(), share.at) {
            self.retire(&earlier);
        }
        self.by_group.borrow_mut().entry(share.group.clone()).or_default().insert(share.at, Rc::clone(share));
    }

    /// Stops offering a share partition to fetches, and wakes those that are parked. A second call has no effect.
    pub(super) fn retire(&self, share: &Rc<LedShare>) {
        if share.is_leaving.replace(true) {
            return;
        }
        share.wake_all();

        let mut by_group = self.by_group.borrow_mut();
        let shares = by_group.get_mut(&share.group).expect("a share partition is listed until it retires");
        shares.remove(&share.at);
        if shares.is_empty() {
            by_group.remove(&share.group);
        }
        self.leaving.borrow_mut().entry((share.group.clone(), share.at)).or_insert_with(|| Rc::clone(share));
    }

    /// Removes a share partition with its locks (rule S5), and wakes its requests.
    pub(super) fn end(&self, share: &Rc<LedShare>) {
        self.retire(share);
        share.has_ended.set(true);
        share.wake_all();

        if self.find_leaving(&share.group, share.at).is_some_and(|leaving| Rc::ptr_eq(&leaving, share)) {
            self.leaving.borrow_mut().remove(&(share.group.clone(), share.at));
        }
    }
}

impl Stall {
    pub(super) fn end(&self) {
        self.since.take();
        self.warning.take();
    }
}

impl LedShare {
    /// The memory of an entry and its task, not counting records and any sessions after the first.
    pub(super) const BYTES: usize = 6 * 1024;

    pub(super) fn new(group: &GroupId, at: PartitionRef, partition: Partition, charge: EntryCharge) -> Self {
        Self {
            group: group.clone(),
            at,
            partition,
            changed: Notify::new(),
            reading: Semaphore::new(1),
            parked: Semaphore::new(1),
            expects_fetch_until: Cell::new(None),
            record_bytes: Cell::new(FIRST_RECORD_BYTES),
            delivered_count: Cell::new(u32::MAX),
            is_tight: Cell::new(false),
            produce_quota: RefCell::default(),
            state_stall: Stall::default(),
            dead_letter_stall: Stall::default(),
            machine: RefCell::new(None),
            sessions: RefCell::default(),
            stored: Notify::new(),
            is_leaving: Cell::new(false),
            has_ended: Cell::new(false),
            charge,
        }
    }

    /// Returns whether the entry belongs to the leader epoch of `partition`.
    pub(super) fn is_in_epoch(&self, partition: Partition) -> bool {
        self.partition.leader_epoch == partition.leader_epoch
    }

    /// Returns whether the share partition has stopped delivering records.
    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.get()
    }

    /// Waits until the share partition has ended. Cancel-safe.
    pub(super) async fn until_ended(&self) {
        while !self.has_ended.get() {
            self.stored.notified().await;
        }
    }

    /// Reads the state machine. Returns `None` during the load, and after the end.
    pub(crate) fn view<R>(&self, read: impl FnOnce(&SharePartition) -> R) -> Option<R> {
        if self.has_ended.get() {
            return None;
        }
        self.machine.borrow().as_ref().map(read)
    }

    /// Changes the state machine. Returns `None` during the load, and after the end.
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut SharePartition) -> R) -> Option<R> {
        let result = if self.has_ended.get() { None } else { self.machine.borrow_mut().as_mut().map(change) };
        self.on_change();
        result
    }

    /// Waits until a condition holds for a loaded share partition. Returns false if it has ended. Cancel-safe.
    pub(super) async fn until(&self, holds: impl Fn(&SharePartition) -> bool) -> bool {
        while self.view(&holds) == Some(false) {
            self.changed.notified().await;
        }
        !self.has_ended.get()
    }

    /// Waits until [`Self::is_confirmed`] holds. Returns false if the share partition ends first. Cancel-safe.
    pub(super) async fn confirms(&self, receipt: Receipt) -> bool {
        while !self.is_confirmed(receipt) && !self.has_ended.get() {
            self.stored.notified().await;
        }
        self.is_confirmed(receipt)
    }

    /// Returns whether the state is loaded, and the store of a receipt is durable.
    pub(super) fn is_confirmed(&self, receipt: Receipt) -> bool {
        self.machine.borrow().as_ref().is_some_and(|machine| machine.is_confirmed(receipt))
    }

    pub(super) fn on_loaded(&self, machine: SharePartition) {
        self.machine.replace(Some(machine));
        self.wake_all();
    }

    pub(super) fn on_stored(&self) {
        self.update(SharePartition::stored);
        self.stored.notify_all();
    }

    /// Adds a session if it is new, and returns its ticket check. Returns `None` if there is not enough memory.
    pub(super) fn add_session(&self, owner: LockOwner, holder: &Holder) -> Option<Receipt> {
        // A user who has run out of memory must not hold up the workers of other users.
        self.charge.pass_if_full(holder, CHARGE_STEP_BYTES);

        // The first session is part of the entry. Without it, each fetch would load the state only to drop it again.
        let is_first = self.sessions.borrow().is_empty();
        if self.ticket_check(owner).is_none() && (is_first || self.may_grow()) {
            // While the state is still loading, the load itself serves as the check.
            let check = self.update(SharePartition::check_ticket).unwrap_or_default();
            self.sessions.borrow_mut().insert(owner, check);
        }
        self.ticket_check(owner)
    }

    /// Returns the ticket check that a session waits for, if the share partition has that session.
    pub(super) fn ticket_check(&self, owner: LockOwner) -> Option<Receipt> {
        self.sessions.borrow().get(&owner).copied()
    }

    /// Removes a session, and returns whether it was there. The caller must release its locks.
    pub(super) fn remove_session(&self, owner: LockOwner) -> bool {
        self.sessions.borrow_mut().remove(&owner).is_some()
    }

    /// Returns whether no session uses the share partition, and all its work is stored (rule S7).
    pub(super) fn is_unused(&self) -> bool {
        let is_done = |machine: &SharePartition| machine.is_settled() && !machine.has_dead_letters();
        self.sessions.borrow().is_empty() && self.view(is_done).unwrap_or(true)
    }

    /// Returns whether the holder of the entry has memory for more sessions and records.
    pub(super) fn may_grow(&self) -> bool {
        self.charge.admits(CHARGE_STEP_BYTES)
    }

    fn wake_all(&self) {
        self.on_change();
        self.stored.notify_all();
    }

    fn on_change(&self) {
        let bytes = self.view(SharePartition::bytes).unwrap_or(0) + self.sessions.borrow().len() * SESSION_BYTES;
        self.charge.set((Self::BYTES + self.group.as_str().len() + bytes).next_multiple_of(CHARGE_STEP_BYTES));
        self.changed.notify_all();
    }
}
