//! The order of the turns. In each round every target has a turn, and the target that goes first changes from round to
//! round. The steps of a search alternate between the targets too. Runs on the main thread, and blocks it.

use ouzel_toolkit::kafka::{Cluster, RunError, Target};

use super::args::{RunArgs, Workload};
use super::load::Load;
use super::results::{Comparison, TargetFacts, WorkloadResult};
use super::search::Search;
use super::turn::{self, Outcome, ReadyTarget};
use super::turn_result::TurnResult;
use crate::process::Usage;
use crate::progress::Progress;

/// Copies of each partition, if the target has that many nodes.
const REPLICATION_FACTOR_DEFAULT: i16 = 3;

/// Runs the workloads against the targets, and passes one line for each turn to `note`. A failure after the first turn
/// ends the run and is part of the result, so that the finished turns are not lost.
pub fn run(
    args: &RunArgs,
    targets: &[Target],
    progress: &Progress,
    note: &mut dyn FnMut(&str),
) -> Result<Comparison, RunError> {
    let loads = args.workloads.iter().map(|workload| Load::new(*workload, args)).collect::<Result<Vec<_>, _>>()?;
    check_broker_pids(args, targets)?;
    let (ready_targets, facts) = connect(args, targets)?;
    let mut comparison = Comparison::new(facts);
    let mut runner = Runner { args, ready_targets: &ready_targets, progress, note };
    for (workload, load) in args.workloads.iter().zip(loads) {
        (runner.note)(&format!("{}: {}", workload.name(), load.line(*workload)));
        let mut turns = Vec::new();
        let ended = (0..load.rounds).try_for_each(|round| runner.round(*workload, &load, round, &mut turns));
        if !turns.is_empty() {
            let p99_ms_max = (*workload == Workload::MaxRate).then_some(args.p99_ms_max);
            comparison.add(WorkloadResult::new(*workload, load, p99_ms_max, targets, turns));
        }
        match ended {
            Err(error) if comparison.workloads.is_empty() => return Err(error),
            Err(error) => comparison.failure = Some(error.to_string()),
            Ok(()) => {}
        }
        comparison.cancelled = progress.is_cancelled();
        if comparison.cancelled || comparison.failure.is_some() {
            break;
        }
    }
    Ok(comparison)
}

fn check_broker_pids(args: &RunArgs, targets: &[Target]) -> Result<(), RunError> {
    for (name, pid) in &args.broker_pids {
        let problem = if targets.iter().all(|target| target.name != *name) {
            format!("--broker-pid refers to an unknown target: {name}; add --target {name}=HOST:PORT")
        } else if let Err(error) = Usage::of(*pid) {
            format!("cannot read process {pid}: {error}; --broker-pid needs a broker on this machine")
        } else {
            continue;
        };
        return Err(RunError::Flags { problem });
    }
    Ok(())
}

/// Connects to every target, so that a wrong address or login ends the run before its first turn.
fn connect<'a>(args: &RunArgs, targets: &'a [Target]) -> Result<(Vec<ReadyTarget<'a>>, Vec<TargetFacts>), RunError> {
    let runtime = turn::runtime()?;
    let (mut ready_targets, mut facts) = (Vec::new(), Vec::new());
    for target in targets {
        if targets.iter().filter(|other| other.name == target.name).count() > 1 {
            let problem = format!("two targets are named {}; give each a unique name with NAME=HOST:PORT", target.name);
            return Err(RunError::Flags { problem });
        }
        let (cluster, layout) = runtime.block_on(Cluster::connect(target)).map_err(|error| of_target(target, error))?;
        let nodes = i16::try_from(layout.nodes.len()).unwrap_or(i16::MAX);
        let replication_factor = args.replication_factor.unwrap_or(nodes.clamp(1, REPLICATION_FACTOR_DEFAULT));
        facts.push(TargetFacts::new(target, &layout, replication_factor));
        let own_pids = args.broker_pids.iter().filter(|(name, _)| *name == target.name);
        let broker_pids = own_pids.map(|(_, pid)| *pid).collect();
        ready_targets.push(ReadyTarget { target, cluster: cluster.sibling(), replication_factor, broker_pids });
    }
    Ok((ready_targets, facts))
}

fn of_target(target: &Target, error: RunError) -> RunError {
    RunError::Target { target: target.name.clone(), source: Box::new(error) }
}

struct Runner<'a> {
    args: &'a RunArgs,
    ready_targets: &'a [ReadyTarget<'a>],
    progress: &'a Progress,
    note: &'a mut dyn FnMut(&str),
}

impl Runner<'_> {
    /// Runs one round, and appends its turns.
    fn round(
        &mut self,
        workload: Workload,
        load: &Load,
        round: u32,
        turns: &mut Vec<TurnResult>,
    ) -> Result<(), RunError> {
        let mut order: Vec<&ReadyTarget<'_>> = self.ready_targets.iter().collect();
        order.rotate_left(round as usize % self.ready_targets.len().max(1));
        let Some(first_rate) = load.rate.filter(|_| workload == Workload::MaxRate) else {
            return order.iter().try_for_each(|ready_target| self.turn(ready_target, load, round, turns).map(drop));
        };
        let mut searches = vec![Search::new(first_rate, self.args.rate_max); order.len()];
        while searches.iter().any(|search| search.next_rate().is_some()) {
            for (ready_target, search) in order.iter().zip(&mut searches) {
                let Some(rate) = search.next_rate() else { continue };
                let step = Load { rate: Some(rate), ..load.clone() };
                let Some(turn) = self.turn(ready_target, &step, round, turns)? else { return Ok(()) };
                search.record(turn.passes(self.args.p99_ms_max));
                turn.is_search_open = search.next_rate().is_some();
            }
        }
        Ok(())
    }

    /// Runs one turn, appends it to `turns`, and returns it. Returns `None` after Ctrl-C.
    fn turn<'t>(
        &mut self,
        ready_target: &ReadyTarget<'_>,
        load: &Load,
        round: u32,
        turns: &'t mut Vec<TurnResult>,
    ) -> Result<Option<&'t mut TurnResult>, RunError> {
        if self.progress.is_cancelled() {
            return Ok(None);
        }
        let target = ready_target.target;
        let outcome = turn::run(ready_target, load, self.progress).map_err(|error| of_target(target, error))?;
        let Some(Outcome { tally, jobs, durability, left }) = outcome else { return Ok(None) };
        let turn = TurnResult { jobs, ..TurnResult::new(&target.name, round + 1, load, tally, durability) };
        (self.note)(&format!("  round {} of {}, {}", turn.round, load.rounds, turn.line()));
        turns.push(turn);
        left.map_or(Ok(turns.last_mut()), |error| Err(of_target(target, error)))
    }
}
