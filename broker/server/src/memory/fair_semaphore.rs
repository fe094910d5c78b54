//! A semaphore that no single principal can exhaust (`docs/design/memory.md`). Permits are charged to the [`Account`]
//! of the task that takes them. One account can hold at most the *share*, while all accounts together can hold the
//! share plus a *reserve*.
//!
//! Each account's requests are served in order, and waiting accounts take turns. An account that is only waiting
//! because it has used up its own share does not block anyone else. Otherwise a request cannot be overtaken once it is
//! next in line, so large requests do not starve.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use ouzel_runtime::Account;
use ouzel_runtime::sync::Event;

/// The permits of one resource.
#[derive(Debug)]
pub(crate) struct FairSemaphore(Rc<RefCell<State>>);

/// Permits of one account. Dropping this returns them.
#[derive(Debug)]
pub(crate) struct FairPermit {
    state: Rc<RefCell<State>>,
    account: Account,
    count: usize,
}

/// A count for each account. It changes with every request, so it is a sorted list, which keeps its memory.
#[derive(Debug, Default)]
pub(crate) struct AccountCounts {
    counts: Vec<(Account, usize)>,
    total: usize,
}

#[derive(Debug)]
struct State {
    share: usize,
    /// See [`FairSemaphore::set_concurrent_max`].
    concurrent_max: usize,
    total: usize,
    held: AccountCounts,
    /// The waiting accounts in the order of their turns. Each has at least one request.
    queues: VecDeque<(Account, VecDeque<Rc<Request>>)>,
}

#[derive(Debug)]
struct Request {
    count: usize,
    /// The permits that the waiting task has already.
    held: usize,
    granted: Event,
}

/// A request in its queue. Dropping this removes the request, or returns the permits that it was granted.
struct QueuedRequest<'s> {
    state: &'s RefCell<State>,
    account: Account,
    request: Rc<Request>,
    is_claimed: bool,
}

impl FairSemaphore {
    pub(crate) fn new(share: usize, reserve: usize) -> Self {
        let held = AccountCounts::default();
        let state = State { share, concurrent_max: share, total: share + reserve, held, queues: VecDeque::new() };
        Self(Rc::new(RefCell::new(state)))
    }

    /// Limits the permits of several requests of one account. A single request may still take the whole share. With
    /// this limit, a task that holds permits must wait with [`acquire_beside`](Self::acquire_beside).
    pub(crate) fn set_concurrent_max(&self, count: usize) {
        let mut state = self.0.borrow_mut();
        if std::mem::replace(&mut state.concurrent_max, count) < count {
            state.grant_waiting();
        }
    }

    /// Returns `count` more permits for a request that is in progress, if that takes no waiting. Ignores the limit for
    /// several requests, and overtakes a request that waits only for that limit.
    pub(crate) fn try_acquire_more(&self, count: usize) -> Option<FairPermit> {
        let account = Account::current();
        let mut state = self.0.borrow_mut();
        let first_count = state.queue_of(account).map_or(0, |index| state.queues[index].1[0].count);
        if state.next().is_some() || count.max(first_count) > state.available(account) {
            return None;
        }
        state.held.change(account, 0, count);
        Some(FairPermit { state: Rc::clone(&self.0), account, count })
    }

    /// Returns `count` permits if that takes no waiting.
    pub(crate) fn try_acquire(&self, count: usize) -> Option<FairPermit> {
        self.try_acquire_for(Account::current(), count)
    }

    /// Waits for `count` permits. Cancel-safe. If `count` exceeds the share, waits for ever.
    pub(crate) fn acquire(&self, count: usize) -> impl Future<Output = FairPermit> {
        self.acquire_beside(0, count)
    }

    /// Waits for `count` permits, for a task that has `held` already. Cancel-safe. No other task may wait meanwhile.
    pub(crate) fn acquire_beside(&self, held: usize, count: usize) -> impl Future<Output = FairPermit> {
        self.acquire_for(Account::current(), held, count)
    }

    /// Returns the permits that are free for the running task.
    pub(crate) fn available(&self) -> usize {
        self.0.borrow().available(Account::current())
    }

    /// Returns the permits that are free for the running task within the limit for several requests.
    pub(crate) fn available_concurrently(&self) -> usize {
        self.0.borrow().available_concurrently(Account::current())
    }

    /// Returns whether an account holds permits and cannot get `count` more, or whether that is so for any account.
    pub(crate) fn is_exhausted(&self, account: Option<Account>, count: usize) -> bool {
        let state = self.0.borrow();
        let mut holders = state.held.counts.iter().filter(|(holder, _)| account.is_none_or(|one| one == *holder));
        holders.any(|(holder, _)| state.available_concurrently(*holder) < count)
    }

    /// Returns whether these permits are from this semaphore.
    pub(crate) fn has_granted(&self, permit: &FairPermit) -> bool {
        Rc::ptr_eq(&self.0, &permit.state)
    }

    /// Returns the permits of an account, or of all accounts.
    pub(crate) fn held(&self, account: Option<Account>) -> usize {
        self.0.borrow().held.of(account)
    }

    /// Returns whether a request waits for the permits of an account, or of any account.
    pub(crate) fn is_short(&self, account: Option<Account>) -> bool {
        let state = self.0.borrow();
        match account {
            None => !state.queues.is_empty(),
            Some(one) => state.queue_of(one).is_some() || (state.next().is_some() && state.held.of(account) > 0),
        }
    }

    fn try_acquire_for(&self, account: Account, count: usize) -> Option<FairPermit> {
        let mut state = self.0.borrow_mut();
        let fits = state.admits(account, 0, count) && count <= state.total - state.held.total;
        if !fits || state.queue_of(account).is_some() || state.next().is_some() {
            return None;
        }
        state.held.change(account, 0, count);
        Some(FairPermit { state: Rc::clone(&self.0), account, count })
    }

    async fn acquire_for(&self, account: Account, held: usize, count: usize) -> FairPermit {
        if let Some(permit) = self.try_acquire_for(account, count) {
            return permit;
        }

        let request = self.0.borrow_mut().enqueue(account, held, count);
        let mut queued = QueuedRequest { state: &self.0, account, request, is_claimed: false };
        queued.request.granted.wait().await;
        queued.is_claimed = true;
        drop(queued);
        FairPermit { state: Rc::clone(&self.0), account, count }
    }
}

impl FairPermit {
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Splits off `count` of the permits.
    pub(crate) fn split(&mut self, count: usize) -> Self {
        self.count -= count;
        Self { state: Rc::clone(&self.state), account: self.account, count }
    }

    /// Adds the permits of `other` to these, and to their account.
    pub(crate) fn merge(&mut self, other: Self) {
        assert!(Rc::ptr_eq(&self.state, &other.state), "merged permits have one semaphore");
        self.state.borrow_mut().held.change(self.account, 0, other.count);
        self.count += other.count;
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        if self.count > 0 {
            self.state.borrow_mut().release(self.account, self.count);
        }
    }
}

impl AccountCounts {
    /// Returns the count of an account, or the sum of all.
    pub(crate) fn of(&self, account: Option<Account>) -> usize {
        account.map_or(self.total, |account| self.find(account).map_or(0, |index| self.counts[index].1))
    }

    pub(crate) fn largest(&self) -> usize {
        self.counts.iter().map(|(_, count)| *count).max().unwrap_or(0)
    }

    pub(crate) fn change(&mut self, account: Account, removed: usize, added: usize) {
        self.total = self.total + added - removed;
        let index = self.find(account).unwrap_or_else(|index| {
            self.counts.insert(index, (account, 0));
            index
        });
        let (_, count) = &mut self.counts[index];
        *count = *count + added - removed;
        if *count == 0 {
            self.counts.remove(index);
        }
    }

    fn find(&self, account: Account) -> Result<usize, usize> {
        self.counts.binary_search_by_key(&account, |(account, _)| *account)
    }
}

impl State {
    fn available(&self, account: Account) -> usize {
        self.share_left(account).min(self.total - self.held.total)
    }

    fn available_concurrently(&self, account: Account) -> usize {
        self.available(account).min(self.concurrent_max.saturating_sub(self.held.of(Some(account))))
    }

    fn share_left(&self, account: Account) -> usize {
        self.share.saturating_sub(self.held.of(Some(account)))
    }

    /// Returns whether a request that has `own` permits already is within the limits of its account.
    fn admits(&self, account: Account, own: usize, count: usize) -> bool {
        let held = self.held.of(Some(account));
        let limit = if held <= own { self.share } else { self.share.min(self.concurrent_max) };
        count <= limit.saturating_sub(held)
    }

    fn queue_of(&self, account: Account) -> Option<usize> {
        self.queues.iter().position(|(waiting, _)| *waiting == account)
    }

    /// Returns the index of the first queue whose request is within its account's limits.
    fn next(&self) -> Option<usize> {
        self.queues.iter().position(|(account, requests)| self.admits(*account, requests[0].held, requests[0].count))
    }

    fn enqueue(&mut self, account: Account, held: usize, count: usize) -> Rc<Request> {
        let request = Rc::new(Request { count, held, granted: Event::new() });
        match self.queue_of(account) {
            Some(index) => self.queues[index].1.push_back(Rc::clone(&request)),
            None => self.queues.push_back((account, [Rc::clone(&request)].into())),
        }
        if held > 0 {
            self.grant_waiting();
        }
        request
    }

    /// Returns permits, and grants the requests that fit now.
    fn release(&mut self, account: Account, count: usize) {
        self.held.change(account, count, 0);
        self.grant_waiting();
    }

    fn grant_waiting(&mut self) {
        while let Some(index) = self.next()
            && self.queues[index].1[0].count <= self.total - self.held.total
        {
            let (account, mut requests) = self.queues.remove(index).expect("the queue was just found");
            let request = requests.pop_front().expect("no queue is empty");
            self.held.change(account, 0, request.count);
            request.granted.set();
            if !requests.is_empty() {
                self.queues.push_back((account, requests));
            }
        }
    }
}

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        if self.is_claimed {
            return;
        }
        let mut state = self.state.borrow_mut();
        if self.request.granted.is_set() {
            return state.release(self.account, self.request.count);
        }

        let index = state.queue_of(self.account).expect("a request stays in its queue until it is granted");
        state.queues[index].1.retain(|other| !Rc::ptr_eq(other, &self.request));
        if state.queues[index].1.is_empty() {
            state.queues.remove(index);
        }
        // A smaller request may have been queued after this one.
        state.release(self.account, 0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::LocalBoxFuture;

    use super::*;

    fn waiting(semaphore: &FairSemaphore, account: Account, count: usize) -> LocalBoxFuture<'_, FairPermit> {
        let mut waiting = semaphore.acquire_for(account, 0, count).boxed_local();
        assert!(waiting.as_mut().now_or_never().is_none());
        waiting
    }

    #[test]
    fn an_account_at_its_share_waits_alone_and_has_the_shortage_alone() {
        let [greedy, other] = ["greedy", "other"].map(Account::of);
        let semaphore = FairSemaphore::new(10, 5);
        let _share = semaphore.try_acquire_for(greedy, 10).expect("free");
        let _more = waiting(&semaphore, greedy, 1);
        let _reserve = semaphore.try_acquire_for(other, 5).expect("the reserve is free");
        assert_eq!([None, Some(greedy), Some(other)].map(|account| semaphore.is_short(account)), [true, true, false]);
        assert!(semaphore.try_acquire_for(other, 1).is_none());
    }

    #[test]
    fn a_request_grows_beyond_the_limit_for_several_once_it_is_alone() {
        let semaphore = FairSemaphore::new(10, 0);
        semaphore.set_concurrent_max(4);
        let [_own, other] = [3, 1].map(|count| semaphore.try_acquire(count).expect("free"));
        let mut more = semaphore.acquire_beside(3, 2).boxed_local();
        assert!(more.as_mut().now_or_never().is_none());

        drop(other);
        let _more = more.now_or_never().expect("the request is alone");
        assert!(semaphore.acquire_beside(5, 5).now_or_never().is_some());
    }

    #[test]
    fn waiting_accounts_take_turns() {
        let [greedy, other] = ["greedy", "other"].map(Account::of);
        let semaphore = FairSemaphore::new(1, 0);
        let held = semaphore.try_acquire_for(greedy, 1);
        let [first, third, second] = [greedy, greedy, other].map(|account| waiting(&semaphore, account, 1));
        drop(held);
        for turn in [first, second, third] {
            assert!(turn.now_or_never().is_some());
        }
    }

    #[test]
    fn a_large_request_is_not_overtaken_and_cancelled_ones_leave_nothing() {
        let [large, small] = ["large", "small"].map(Account::of);
        let semaphore = FairSemaphore::new(10, 2);
        let mut held = semaphore.try_acquire_for(small, 5).expect("free");
        let first = waiting(&semaphore, large, 10);
        assert!(semaphore.is_short(Some(small)));
        let second = waiting(&semaphore, small, 1);
        let part = held.split(2);
        held.merge(part);
        drop(first);
        assert_eq!(semaphore.held(Some(small)), 6);
        drop((second, held));
        assert_eq!((semaphore.held(None), semaphore.is_short(None)), (0, false));
    }
}
