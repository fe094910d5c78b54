//! The order of the turns. Each target first warms up in turns that do not count. Then every target has a turn in each
//! round, and the target that goes first changes from round to round. The steps of a search alternate between the
//! targets too. Runs on the main thread, and blocks it.

use std::time::Instant;

use anyhow::{Result, ensure};
use ouzel_protocol::units::counted;
use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::kafka::{RunError, Target};

use super::args::{RunArgs, Workload};
use super::load::Load;
use super::results::{Comparison, WorkloadResult};
use super::search::Search;
use super::software;
use super::targets::{self, ReadyTarget, TargetFacts, TemporaryBroker, of_target};
use super::turn::{self, Measured, Outcome};
use super::turn_result::TurnResult;
use super::validity::is_warm;
use crate::host::Hardware;
use crate::process;
use crate::progress::Progress;

/// The workloads of the standard suite, for messages.
const SUITE: &str = "small-requests, large-batches, compressed, latency and reads";
/// Measured seconds of a warm-up turn.
const WARM_UP_TURN_S: f64 = 1.0;
/// Warm-up turns for a broker that may be a JVM whose compilers we cannot watch. Fewer could all be on one plateau.
const UNKNOWN_BROKER_TURNS_MIN: usize = 6;
/// Seconds of load before them, in which the broker sets up the new topic.
const WARM_UP_LEAD_S: f64 = 0.2;

/// Runs the workloads against the temporary brokers that the flags ask for and the `named` targets. Passes one line
/// for each turn to `note`. A failure after the first turn ends the run and is part of the result, so that the finished
/// turns are not lost.
pub fn run(args: &RunArgs, named: &[Target], progress: &Progress, note: &mut dyn FnMut(&str)) -> Result<Comparison> {
    let mut hardware = Hardware::read();
    let loads = args.workloads.iter().map(|workload| Load::new(*workload, args, hardware.cores));
    let loads = loads.collect::<Result<Vec<_>, _>>()?;
    let shard_counts = if args.has_embedded() { args.shard_counts(hardware.cores) } else { Vec::new() };
    check_flags(args, &loads, shard_counts.len() > 1)?;

    process::raise_open_files();
    let mut temporary = targets::start_temporary(args, &shard_counts)?;
    for TemporaryBroker { embedded, .. } in &temporary {
        note(&format!("started a temporary broker in {}", embedded.data_dir().display()));
        hardware = hardware.with_data_dir(&embedded.data_dir());
    }
    if hardware.is_data_in_memory() {
        note("warning: that directory is in memory, so these results leave out the cost of the disk");
    }
    let ready_targets = targets::connect(&turn::runtime()?, args, &temporary, named)?;
    let comparison = Comparison::new(hardware, ready_targets.iter().map(|ready| ready.facts.clone()).collect());

    let mut runner = Runner { args, ready_targets: &ready_targets, progress, note, comparison };
    for load in loads {
        if let Err(error) = runner.workload(load) {
            let failure = temporary.iter_mut().find_map(crash_message).unwrap_or_else(|| error.to_string());
            ensure!(!runner.comparison.workloads.is_empty(), failure);
            runner.comparison.failure = Some(failure);
        }
        runner.comparison.cancelled = progress.is_cancelled();
        if runner.comparison.cancelled || runner.comparison.failure.is_some() {
            runner.comparison.valid = false;
            break;
        }
    }
    Ok(runner.comparison)
}

/// Describes the end of a temporary broker, if it has ended by itself.
fn crash_message(TemporaryBroker { embedded, .. }: &mut TemporaryBroker) -> Option<String> {
    let status = embedded.ended()?;
    Some(format!("the temporary broker exited with {status}; its log ends with: {}", embedded.log_tail()))
}

/// Rejects flags that would have no effect, because the report would not show what the user thinks it does.
fn check_flags(args: &RunArgs, loads: &[Load], compares_shards: bool) -> Result<()> {
    ensure!(
        args.rate.is_none() || loads.iter().any(|load| load.rate.is_some()),
        "--rate needs a workload with a fixed rate, such as `ouzel bench fixed-rate`"
    );
    ensure!(
        !args.native || loads.iter().all(|load| load.closed_loop.is_some()),
        "--native only works with the workloads {SUITE}"
    );
    ensure!(
        args.connections.or(args.in_flight).is_none() || loads.iter().any(|load| load.closed_loop.is_some()),
        "--connections and --in-flight only apply to the workloads {SUITE}"
    );
    ensure!(
        args.compression.is_none() || loads.iter().any(|load| load.compression.is_some()),
        "--compression only applies to the compressed workload; try `ouzel bench compressed`"
    );
    let has_client_flags = args.linger_ms.is_some() || args.consumers.or(args.subscriptions).is_some();
    ensure!(
        !has_client_flags || loads.iter().any(|load| load.closed_loop.is_none()),
        "--linger, --consumers and --subscriptions do not apply to the standard suite; try `ouzel bench fixed-rate`"
    );
    ensure!(
        !(args.scaling || compares_shards) || !(args.has_targets() || args.native),
        "--scaling and a list of --shards only compare temporary brokers; run other comparisons separately"
    );
    ensure!(args.set.iter().all(|(key, _)| key != "shards"), "--set cannot change the number of shards; use --shards");
    ensure!(
        args.has_embedded() || (args.shards == [1] && args.dir.is_none() && args.set.is_empty()),
        "--shards, --dir and --set configure the temporary broker; add --embedded to measure one too"
    );
    Ok(())
}

struct Runner<'a> {
    args: &'a RunArgs,
    ready_targets: &'a [ReadyTarget],
    progress: &'a Progress,
    note: &'a mut dyn FnMut(&str),
    comparison: Comparison,
}

impl Runner<'_> {
    /// Runs one workload, and adds the turns that finished to the comparison.
    fn workload(&mut self, load: Load) -> Result<(), RunError> {
        (self.note)(&format!("{}: {}", load.workload.name(), load.line()));
        // The other workloads have long turns, each of which includes its own warm-up.
        let mut cold_targets = Vec::new();
        if load.closed_loop.is_some() && load.warmup_s > 0.0 && self.args.warmup_max > 0.0 {
            for ready_target in self.ready_targets {
                if !self.warm_up(ready_target, &load)? {
                    cold_targets.push(&ready_target.target.name);
                }
            }
        }

        let mut turns = Vec::new();
        let ended = (0..load.rounds).try_for_each(|round| self.round(&load, round, &mut turns));
        turns.iter_mut().for_each(|turn| turn.is_warm_up_unfinished = cold_targets.contains(&&turn.target));
        if !turns.is_empty() {
            let p99_ms_max = (load.workload == Workload::MaxRate).then_some(self.args.p99_ms_max);
            self.comparison.add(WorkloadResult::new(load, p99_ms_max, &self.comparison.targets, turns));
        }
        ended
    }

    /// Runs short turns until the target stops getting faster, which takes a JVM much longer than other brokers. Returns
    /// false if the time runs out first.
    fn warm_up(&mut self, ready_target: &ReadyTarget, load: &Load) -> Result<bool, RunError> {
        let seconds = load.seconds.min(WARM_UP_TURN_S);
        let short = Load { seconds, warmup_s: load.warmup_s.min(WARM_UP_LEAD_S), ..load.clone() };
        let started = Instant::now();
        let mut turns = Vec::new();
        let mut has_warmed_up = false;
        while !has_warmed_up && started.elapsed().as_secs_f64() < self.args.warmup_max {
            if self.turn(ready_target, &short, None, &mut turns)?.is_none() {
                return Ok(false);
            }
            let is_known = self.facts(ready_target).is_ouzel() || !ready_target.broker_pids.is_empty();
            has_warmed_up = is_warm(load, &turns) && (is_known || turns.len() >= UNKNOWN_BROKER_TURNS_MIN);
        }

        let state = if has_warmed_up { "warm" } else { "not yet warm" };
        let time = counted(started.elapsed().as_secs(), "second");
        (self.note)(&format!("  {} is {state} after {time}", ready_target.target.name));
        Ok(has_warmed_up)
    }

    /// Runs one round, and appends its turns.
    fn round(&mut self, load: &Load, round: u32, turns: &mut Vec<TurnResult>) -> Result<(), RunError> {
        let mut order: Vec<&ReadyTarget> = self.ready_targets.iter().collect();
        order.rotate_left(round as usize % self.ready_targets.len().max(1));
        let Some(first_rate) = load.rate.filter(|_| load.workload == Workload::MaxRate) else {
            return order
                .iter()
                .try_for_each(|ready_target| self.turn(ready_target, load, Some(round), turns).map(drop));
        };
        let mut searches = vec![Search::new(first_rate, self.args.rate_max); order.len()];
        while searches.iter().any(|search| search.next_rate().is_some()) {
            for (ready_target, search) in order.iter().zip(&mut searches) {
                let Some(rate) = search.next_rate() else { continue };
                let step = Load { rate: Some(rate), ..load.clone() };
                let Some(turn) = self.turn(ready_target, &step, Some(round), turns)? else { return Ok(()) };
                search.record(turn.passes(self.args.p99_ms_max));
                turn.is_search_open = search.next_rate().is_some();
            }
        }
        Ok(())
    }

    /// Runs one turn of a round or of the warm-up, appends it to `turns`, and returns it. Returns `None` after Ctrl-C.
    fn turn<'t>(
        &mut self,
        ready_target: &ReadyTarget,
        load: &Load,
        round: Option<u32>,
        turns: &'t mut Vec<TurnResult>,
    ) -> Result<Option<&'t mut TurnResult>, RunError> {
        if self.progress.is_cancelled() {
            return Ok(None);
        }
        let target = &ready_target.target;
        let outcome = turn::run(ready_target, load, self.progress).map_err(|error| of_target(target, error))?;
        let Some(Outcome { measured: Measured { tally, host, jobs }, settings, left }) = outcome else {
            return Ok(None);
        };

        if self.facts(ready_target).software.is_none() {
            let software =
                block_on(&turn::runtime()?, software::identify(target, &settings, ready_target.metadata_level));
            self.facts(ready_target).software = Some(software);
        }
        let durability = software::durability(&settings, ready_target.facts.replication_factor);
        let number = round.map_or(0, |round| round + 1);
        let turn = TurnResult { jobs, host, ..TurnResult::new(&target.name, number, load, tally, durability) };

        if round.is_some() {
            (self.note)(&format!("  round {number} of {}, {}", load.rounds, turn.line(load)));
        } else if self.args.verbose {
            (self.note)(&format!("  warm-up, {}", turn.line(load)));
        }
        turns.push(turn);
        left.map_or(Ok(turns.last_mut()), |error| Err(of_target(target, error)))
    }

    /// Returns what the report says about a target.
    fn facts(&mut self, ready_target: &ReadyTarget) -> &mut TargetFacts {
        let mut all = self.comparison.targets.iter_mut();
        all.find(|facts| facts.name == ready_target.target.name).expect("the report has every target")
    }
}
