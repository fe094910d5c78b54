//! A run queue: woken tasks in order, preferred ones first. Polls nothing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::account::Account;
use crate::wake::TaskWaker;

/// Preferred tasks that run in a row while another task is ready. The other tasks are slowed down but never starve.
const PREFERRED_IN_A_ROW_MAX: u32 = 4;

#[derive(Default)]
pub(super) struct ReadyQueue {
    preferred: VecDeque<Arc<TaskWaker>>,
    others: VecDeque<Arc<TaskWaker>>,
    /// Preferred tasks taken since the last task of the other class.
    in_a_row: u32,
}

impl ReadyQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.preferred.is_empty() && self.others.is_empty()
    }

    /// Moves the tasks of an account to another queue, in their order.
    pub(super) fn move_tasks_of(&mut self, account: Account, target: &mut Self) {
        for (from, to) in [(&mut self.preferred, &mut target.preferred), (&mut self.others, &mut target.others)] {
            to.extend(from.iter().filter(|waker| waker.account() == account).cloned());
            from.retain(|waker| waker.account() != account);
        }
    }

    /// Queues a task behind the ready tasks of its class.
    pub(super) fn push(&mut self, waker: Arc<TaskWaker>) {
        if waker.preferred.load(Ordering::Relaxed) {
            self.preferred.push_back(waker);
        } else {
            self.others.push_back(waker);
        }
    }

    /// Queues a task behind all tasks that are not preferred, regardless of its own class.
    pub(super) fn push_last(&mut self, waker: Arc<TaskWaker>) {
        self.others.push_back(waker);
    }

    /// Takes the next task. The flag says whether it is preferred.
    pub(super) fn pop(&mut self) -> Option<(Arc<TaskWaker>, bool)> {
        if (self.in_a_row < PREFERRED_IN_A_ROW_MAX || self.others.is_empty())
            && let Some(next) = self.preferred.pop_front()
        {
            self.in_a_row = self.in_a_row.saturating_add(1);
            return Some((next, true));
        }
        self.in_a_row = 0;
        self.others.pop_front().map(|next| (next, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wake::{ShardShared, TaskKey};

    #[test]
    fn preferred_tasks_run_first_but_do_not_starve_the_others() {
        let shared = ShardShared::new().expect("an eventfd");
        let entry = |index, is_preferred| {
            let waker = TaskWaker::queued(TaskKey { index, generation: 0 }, &shared);
            waker.preferred.store(is_preferred, Ordering::Relaxed);
            waker
        };
        let mut queue = ReadyQueue::default();
        (0..3).for_each(|index| queue.push(entry(index, false)));
        (10..50).for_each(|index| queue.push(entry(index, true)));
        queue.push_last(entry(99, true));
        let order: Vec<u32> = std::iter::from_fn(|| queue.pop().map(|(waker, _)| waker.task.index)).collect();
        let first = (10..14).chain([0]).chain(14..18).chain([1]).chain(18..22).chain([2]);
        let expected = first.chain(22..26).chain([99]).chain(26..50);
        assert_eq!(order, expected.collect::<Vec<_>>());
        assert!(queue.is_empty());
    }
}
