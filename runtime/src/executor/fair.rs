//! Shares the time of one core among accounts (rule T5). Polls nothing and reads no clock.
//!
//! Tasks run in the order of one common queue. If an account has used a [`SHARE`] since the core was last idle, its
//! tasks are *deferred* to a queue of their own. The deferred accounts get one share each in rotation, and the common
//! queue gets one after each of them. An account whose queue is empty in its share returns to the common queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::ready::ReadyQueue;
use crate::account::Account;
use crate::wake::TaskWaker;

const SHARE: Duration = Duration::from_micros(500);
/// The most that one turn costs its account.
const CHARGE_MAX: Duration = Duration::from_millis(20);
/// Accounts of the common queue whose time is known. At this number, all begin anew.
const ACCOUNT_COUNT_MAX: usize = 1024;
/// Empty queues that are kept, so that deferring an account allocates nothing.
const SPARE_COUNT_MAX: usize = 16;

/// The woken tasks of one core.
#[derive(Default)]
pub(super) struct FairQueue {
    common: ReadyQueue,
    /// The time of the common queue since the last share of a deferred account.
    common_used: Duration,
    /// The time of the accounts in the common queue, sorted by account.
    used: Vec<(Account, Duration)>,
    /// The next account is the first.
    deferred: VecDeque<DeferredAccount>,
    /// Set during the share of the first deferred account.
    is_serving_deferred: bool,
    spare: Vec<ReadyQueue>,
    task_count: usize,
}

struct DeferredAccount {
    account: Account,
    /// The time that the account has used, less one [`SHARE`] for each rotation.
    used: Duration,
    tasks: ReadyQueue,
}

impl FairQueue {
    pub(super) fn len(&self) -> usize {
        self.task_count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.task_count == 0
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// See [`ReadyQueue::push`].
    pub(super) fn push(&mut self, waker: Arc<TaskWaker>) {
        self.task_count += 1;
        self.queue_of(waker.account()).push(waker);
    }

    /// See [`ReadyQueue::push_last`].
    pub(super) fn push_last(&mut self, waker: Arc<TaskWaker>) {
        self.task_count += 1;
        self.queue_of(waker.account()).push_last(waker);
    }

    /// Takes the next task. The flag says whether it is preferred.
    pub(super) fn pop(&mut self) -> Option<(Arc<TaskWaker>, bool)> {
        self.task_count = self.task_count.checked_sub(1)?;
        while let Some(first) = self.deferred.front_mut() {
            if !self.is_serving_deferred {
                if self.common_used < SHARE && !self.common.is_empty() {
                    break;
                }
                self.is_serving_deferred = true;
                self.common_used = Duration::ZERO;
                first.used = first.used.saturating_sub(SHARE);
            }

            if first.used >= SHARE {
                self.deferred.rotate_left(1);
            } else if let Some(next) = first.tasks.pop() {
                return Some(next);
            } else {
                self.release_first();
            }
            self.is_serving_deferred = false;
        }
        self.common.pop()
    }

    /// Charges the turn of the task that was taken last.
    pub(super) fn charge(&mut self, account: Account, time: Duration) {
        let time = time.min(CHARGE_MAX);
        if self.is_serving_deferred {
            self.deferred[0].used += time;
            return;
        }

        self.common_used += time;
        if account != Account::NODE {
            self.charge_common(account, time);
        }
    }

    /// Forgets the time of all accounts if no task is ready.
    pub(super) fn reset_if_idle(&mut self) {
        if !self.is_empty() {
            return;
        }

        self.used.clear();
        self.is_serving_deferred = false;
        while !self.deferred.is_empty() {
            self.release_first();
        }
    }

    fn charge_common(&mut self, account: Account, time: Duration) {
        if self.used.len() >= ACCOUNT_COUNT_MAX {
            self.used.clear();
        }
        let index = self.used.binary_search_by_key(&account, |(account, _)| *account).unwrap_or_else(|index| {
            self.used.insert(index, (account, Duration::ZERO));
            index
        });
        self.used[index].1 += time;

        // A task that has just changed its account may have joined a deferred one.
        if self.used[index].1 >= SHARE && self.deferred.iter().all(|deferred| deferred.account != account) {
            let (_, used) = self.used.remove(index);
            let mut tasks = self.spare.pop().unwrap_or_default();
            self.common.move_tasks_of(account, &mut tasks);
            self.deferred.push_back(DeferredAccount { account, used, tasks });
        }
    }

    fn release_first(&mut self) {
        let DeferredAccount { tasks, .. } = self.deferred.pop_front().expect("an account is deferred");
        assert!(tasks.is_empty(), "a released account has no deferred task");
        if self.spare.len() < SPARE_COUNT_MAX {
            self.spare.push(tasks);
        }
    }

    fn queue_of(&mut self, account: Account) -> &mut ReadyQueue {
        let deferred = self.deferred.iter_mut().find(|deferred| deferred.account == account);
        deferred.map_or(&mut self.common, |deferred| &mut deferred.tasks)
    }
}

impl Extend<Arc<TaskWaker>> for FairQueue {
    fn extend<T: IntoIterator<Item = Arc<TaskWaker>>>(&mut self, wakers: T) {
        wakers.into_iter().for_each(|waker| self.push(waker));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wake::{ShardShared, TaskKey};

    /// Runs tasks that never wait. The row of an account has its number of tasks and the microseconds of each turn. The
    /// last row is the node's. Returns the account and the task of each turn.
    fn schedule(rows: &[(u32, u64)], turn_count: usize) -> Vec<(usize, u32)> {
        let mut queue = FairQueue::default();
        for (row, (task_count, _)) in rows.iter().enumerate() {
            queue.extend((0..*task_count).map(|index| {
                let waker = TaskWaker::queued(TaskKey { index, generation: row as u32 }, &ShardShared::simulated());
                waker.set_account(Account((rows.len() - 1 - row) as u64));
                waker
            }));
        }

        let turn = || {
            let (next, _) = queue.pop().expect("no task ends");
            let row = next.task.generation as usize;
            queue.push(Arc::clone(&next));
            queue.charge(next.account(), Duration::from_micros(rows[row].1));
            (row, next.task.index)
        };
        std::iter::repeat_with(turn).take(turn_count).collect()
    }

    #[test]
    fn many_tasks_of_one_account_keep_their_order_and_delay_the_node_by_one_turn() {
        let turns = schedule(&[(500, 1000), (1, 100)], 10_000);
        assert!(turns.windows(2).all(|pair| pair[0].0 == 1 || pair[1].0 == 1));

        let of_client = turns.iter().filter(|(row, _)| *row == 0).map(|(_, task)| *task);
        assert!(of_client.take(600).eq((0..500).chain(0..100)));
    }

    #[test]
    fn busy_accounts_get_equal_time_and_the_node_gets_half() {
        let rows = [(500, 5000), (1, 50), (1, 100)];
        let mut micros = [0; 3];
        schedule(&rows, 100_000).into_iter().for_each(|(row, _)| micros[row] += rows[row].1);

        let total: u64 = micros.iter().sum();
        assert_eq!(micros.map(|part| (100 * part + total / 2) / total), [25, 25, 50]);
    }

    #[test]
    fn short_turns_keep_the_common_order() {
        assert_eq!(schedule(&[(2, 10), (1, 10), (1, 10)], 8), [(0, 0), (0, 1), (1, 0), (2, 0)].repeat(2));
    }
}
