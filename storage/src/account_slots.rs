//! Slots for work, of which one account gets only a share. Any shard.
//!
//! A task first waits for its account's share, and then for a slot. So accounts take turns, however many tasks they
//! have. A slot may be dropped on any thread.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_runtime::sync::{RemotePermit, RemoteSemaphore};
use ouzel_runtime::{Account, cancel_safe};

#[derive(Debug)]
pub(crate) struct AccountSlots {
    slots: RemoteSemaphore,
    share_count: usize,
    shares: Mutex<BTreeMap<Account, Arc<RemoteSemaphore>>>,
}

/// One slot. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Slot {
    _permits: [RemotePermit; 2],
    /// Keeps the account in the table.
    _share: Arc<RemoteSemaphore>,
}

impl AccountSlots {
    /// Creates `count` slots. One account gets half of them, and at least one.
    pub(crate) fn new(count: usize) -> Self {
        Self { slots: RemoteSemaphore::new(count), share_count: (count / 2).max(1), shares: Mutex::default() }
    }

    /// Takes a slot, if that needs no wait.
    pub(crate) fn try_acquire(&self, account: Account) -> Option<Slot> {
        let share = self.share(account);
        let permits = [share.try_acquire(1)?, self.slots.try_acquire(1)?];
        Some(Slot { _permits: permits, _share: share })
    }

    /// Waits for a slot. The caller must be [`cancel_safe`] here.
    pub(crate) async fn acquire(&self, account: Account) -> Slot {
        if let Some(slot) = self.try_acquire(account) {
            return slot;
        }
        let share = self.share(account);
        let permits = cancel_safe(pin!(async { [share.acquire(1).await, self.slots.acquire(1).await] })).await;
        Slot { _permits: permits, _share: share }
    }

    fn share(&self, account: Account) -> Arc<RemoteSemaphore> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        if !shares.contains_key(&account) {
            shares.retain(|_, share| Arc::strong_count(share) > 1);
        }
        Arc::clone(shares.entry(account).or_insert_with(|| Arc::new(RemoteSemaphore::new(self.share_count))))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_account_with_many_tasks_leaves_slots_to_others() {
        let slots = AccountSlots::new(4);
        let mut waits: Vec<_> = (0..9).map(|_| Box::pin(slots.acquire(Account::of("busy")))).collect();
        let held: Vec<_> = waits.iter_mut().filter_map(|wait| wait.now_or_never()).collect();
        assert_eq!(held.len(), 2);
        assert!(slots.try_acquire(Account::of("other")).is_some());
    }

    #[test]
    fn accounts_take_turns_for_a_single_slot() {
        let slots = AccountSlots::new(1);
        let held = slots.try_acquire(Account::of("busy")).expect("free");
        let mut waits = ["busy", "other"].map(|name| Box::pin(slots.acquire(Account::of(name))));
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));

        drop(held);
        assert_eq!(waits.each_mut().map(|wait| wait.now_or_never().is_some()), [false, true]);
    }
}
