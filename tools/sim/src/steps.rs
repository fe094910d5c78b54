//! Power cuts at every step of a recorded run: after disk event 1, 2, 3, ... of an incarnation. Unsynced writes are
//! kept, dropped, torn or reordered. Then the node recovers and appends, and the power is cut again.

use rand::RngExt;

use crate::plan::{End, IncarnationPlan};
use crate::recorded::Steps;
use crate::round::RoundReport;

/// Cuts the power at each step. Passes the report of every step to `each`, and returns the number of steps.
pub(crate) fn play(steps: Steps, mut each: impl FnMut(&RoundReport)) -> Result<u64, String> {
    steps.play("power cut at step", |fork, incarnation, step| {
        let before = fork.disk.stats();
        fork.play_incarnation(IncarnationPlan { end: End::PowerCut(step), ..incarnation })?;
        let is_over = fork.disk.stats().events - before.events < step;
        assert_eq!(fork.disk.stats().cuts, before.cuts + 1, "the power went once");
        let second = fork.rng.random_range(1..1_000);
        let again = IncarnationPlan { end: End::PowerCut(second), seed: fork.rng.random(), ..incarnation };
        fork.play_incarnation(again)?;
        fork.settle()?;
        fork.finish();
        each(&fork.report);
        Ok(!is_over)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_promise_is_kept_if_the_power_is_cut_at_any_step() {
        let mut recoveries_cut = 0;
        let steps = Steps { seed: 1, only: None, stride: 29 };
        let played = play(steps, |report| recoveries_cut += report.recoveries_cut).unwrap();
        assert!(played > 20 && recoveries_cut > 3, "{played} steps, {recoveries_cut} recoveries cut");
    }
}
