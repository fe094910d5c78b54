//! The turns of one core's tasks: their budget, their measurement, and the account and name under which they run.

use std::time::Duration;

use super::Core;
use super::stalls::{Stalls, TaskName};
use crate::account::Account;
use crate::driver::Driver;
use crate::pace::TurnBudget;
use crate::sys;
use crate::time::Instant;

/// Time after which [`pace`](crate::pace()) yields.
const TURN: Duration = Duration::from_micros(250);
/// The same in the simulator, in calls.
const SIMULATED_CHECK_COUNT: u32 = 256;

impl Core {
    /// Returns the account of the task that is being polled.
    pub(crate) fn account(&self) -> Account {
        self.with_task(self.polled.get(), |task| Some(task.queue_entry.account())).unwrap_or(Account::NODE)
    }

    pub(crate) fn charge_to(&self, account: Account) {
        self.with_task(self.polled.get(), |task| {
            task.queue_entry.set_account(account);
            Some(())
        });
    }

    pub(crate) fn name_turn(&self, request: &'static str) {
        self.polled_name.set(TaskName { request: Some(request), ..self.polled_name.get() });
    }

    pub(crate) fn stalls(&self) -> Stalls {
        self.detector.borrow().stalls
    }

    /// Returns the CPU time since the last call, which is zero in the simulator. Call it before a row of turns.
    pub(super) fn lap(&self) -> Duration {
        match self.driver {
            Driver::Ring(_) => self.detector.borrow_mut().lap(Instant::monotonic(), sys::thread_cpu_time),
            Driver::Sim(_) => Duration::ZERO,
        }
    }

    /// Runs `poll` as a turn that has begun with the last [`lap`](Self::lap). Also returns its CPU time.
    pub(super) fn take_turn<T>(&self, poll: impl FnOnce() -> T) -> (T, Duration) {
        let budget = match self.driver {
            Driver::Ring(_) => TurnBudget::Until(self.detector.borrow().lap_start + TURN),
            Driver::Sim(_) => TurnBudget::Checks(SIMULATED_CHECK_COUNT),
        };
        let output = budget.apply(poll);

        let time = self.lap();
        self.detector.borrow_mut().record(self.index, self.polled_name.take(), time);
        (output, time)
    }
}
