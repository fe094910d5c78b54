//! The worker threads of the process, for computations that are too long for a shard (rule T4). They start at first
//! use. After each turn, a thread serves the account that has used the least time. There is one thread more than there
//! are shards, and no account gets that last one: a step that cannot yield delays only its own account.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use crate::account::Account;
use crate::pace::{TurnBudget, note_pause};
use crate::sync::remote_oneshot;
use crate::sys;
use crate::time::Instant;

const TURN: Duration = Duration::from_millis(1);
/// A worker gets about a quarter of a core that a shard needs too.
const NICENESS: i32 = 5;
const STACK_BYTES: usize = 8 << 20;

type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());
static FILLED: Condvar = Condvar::new();

/// Allows enough threads for a process that has a shard with this index.
pub(crate) fn count_shard(index: u16) {
    let mut pool = lock();
    pool.shard_count = pool.shard_count.max(usize::from(index) + 1);
}

/// Runs `work` on the worker threads. If the process cannot start any, the calling task runs it.
pub(crate) async fn run<T: Send + 'static>(account: Account, mut work: Pin<Box<dyn Future<Output = T> + Send>>) -> T {
    if !ensure_thread() {
        return work.await;
    }

    let (sender, mut receiver) = remote_oneshot::channel();
    let job = async move {
        let unless_abandoned = |cx: &mut Context<'_>| {
            Poll::Ready(if sender.is_closed() { None } else { Some(ready!(work.as_mut().poll(cx))) })
        };
        if let Some(output) = poll_fn(unless_abandoned).await {
            drop(sender.send(output));
        }
    };
    lock().push(account, Box::pin(job));
    FILLED.notify_one();

    poll_fn(|cx| {
        let polled = Pin::new(&mut receiver).poll(cx);
        if polled.is_pending() {
            note_pause();
        }
        polled.map(|output| output.expect("offloaded work does not panic"))
    })
    .await
}

/// Starts another thread if each one has a job and the limit allows it. Returns whether there is any thread.
fn ensure_thread() -> bool {
    let mut pool = lock();
    if pool.thread_count <= pool.shard_count.min(pool.job_count) {
        match std::thread::Builder::new().name("worker".into()).stack_size(STACK_BYTES).spawn(serve) {
            Ok(_) => pool.thread_count += 1,
            Err(error) => tracing::debug!(%error, "cannot start a worker thread"),
        }
    }
    pool.thread_count > 0
}

fn serve() {
    // The thread has inherited the CPU and the priority of a shard.
    if let Err(error) = sys::unpin().and(sys::lower_priority(NICENESS)) {
        tracing::debug!(%error, "cannot unpin a worker thread or lower its priority");
    }

    let mut pool = lock();
    loop {
        let Some((account, mut job)) = pool.begin_turn() else {
            pool = FILLED.wait(pool).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        drop(pool);

        let began = Instant::monotonic();
        let polled =
            TurnBudget::Until(began + TURN).apply(|| job.as_mut().poll(&mut Context::from_waker(Waker::noop())));
        let rest = polled.is_pending().then_some(job);

        pool = lock();
        pool.end_turn(account, Instant::monotonic() - began, rest);
    }
}

/// Locks the pool. No job runs or is dropped under the lock.
fn lock() -> MutexGuard<'static, Pool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Pool {
    /// The accounts with unfinished jobs.
    accounts: BTreeMap<Account, AccountJobs>,
    /// The highest time that an account had used when it got a turn. A new account starts with it.
    used_floor: Duration,
    job_count: usize,
    shard_count: usize,
    thread_count: usize,
}

#[derive(Default)]
struct AccountJobs {
    waiting: VecDeque<Job>,
    running_count: usize,
    used: Duration,
}

impl Pool {
    const fn new() -> Self {
        Self { accounts: BTreeMap::new(), used_floor: Duration::ZERO, job_count: 0, shard_count: 1, thread_count: 0 }
    }

    fn push(&mut self, account: Account, job: Job) {
        let new = || AccountJobs { used: self.used_floor, ..AccountJobs::default() };
        self.accounts.entry(account).or_insert_with(new).waiting.push_back(job);
        self.job_count += 1;
    }

    fn begin_turn(&mut self) -> Option<(Account, Job)> {
        let may_run = |jobs: &AccountJobs| !jobs.waiting.is_empty() && jobs.running_count < self.shard_count;
        let (account, jobs) =
            self.accounts.iter_mut().filter(|(_, jobs)| may_run(jobs)).min_by_key(|(_, jobs)| jobs.used)?;

        self.used_floor = self.used_floor.max(jobs.used);
        jobs.running_count += 1;
        Some((*account, jobs.waiting.pop_front()?))
    }

    /// Charges a turn to its account. `rest` is the job, unless it has ended.
    fn end_turn(&mut self, account: Account, time: Duration, rest: Option<Job>) {
        let jobs = self.accounts.get_mut(&account).expect("an account stays while its job runs");
        self.job_count -= usize::from(rest.is_none());
        jobs.running_count -= 1;
        jobs.used += time;
        jobs.waiting.extend(rest);

        if jobs.running_count == 0 && jobs.waiting.is_empty() {
            // Otherwise accounts that return with one short job after another would stay ahead for ever.
            self.used_floor += time.min(TURN);
            self.accounts.remove(&account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Account = Account(1);
    const OTHER: Account = Account(2);

    fn pool_with_a_busy_account() -> Pool {
        let mut pool = Pool::new();
        (0..100).for_each(|_| pool.push(BUSY, Box::pin(async {})));
        pool
    }

    #[test]
    fn an_account_never_takes_the_last_thread() {
        let mut pool = pool_with_a_busy_account();
        assert!(pool.begin_turn().is_some());
        assert!(pool.begin_turn().is_none());

        pool.push(OTHER, Box::pin(async {}));
        assert_eq!(pool.begin_turn().map(|(account, _)| account), Some(OTHER));
    }

    #[test]
    fn accounts_get_equal_time_with_any_number_and_length_of_jobs() {
        let mut pool = pool_with_a_busy_account();
        pool.push(OTHER, Box::pin(async {}));

        for _ in 0..110 {
            let (account, job) = pool.begin_turn().expect("no job ends");
            pool.end_turn(account, if account == BUSY { 10 * TURN } else { TURN }, Some(job));
        }
        assert_eq!([BUSY, OTHER].map(|account| pool.accounts[&account].used), [100 * TURN; 2]);
    }
}
