//! `ouzel-sim cluster`: one to six real nodes and their clients in a simulated world, from a seed. This file owns
//! the command line and the output. A broken promise is a panic, so each seed has a thread of its own.
//!
//! A seed loses its schedule when the code changes. So a bug that a seed has found gets a test in `scenarios.rs`.

mod admin;
mod bucket;
mod busy;
mod catch_up;
mod clients;
mod comparisons;
mod connection;
mod damaged_start;
mod deadlines;
mod direct_writes;
mod events;
mod files;
#[cfg(test)]
mod health_scenarios;
mod ledger;
mod mirrors;
mod mistakes;
mod move_scenarios;
mod mover;
mod moves;
mod nemesis;
mod nodes;
mod progress;
mod restores;
mod rot;
mod round;
#[cfg(test)]
mod scenarios;
mod tiers;
mod transactions;

use std::sync::Mutex;
use std::time::{Duration, Instant};

use clap::Args;
use ouzel_protocol::mutation::{self, Mutation};

use crate::mutations::Simulator;
use events::Counts;

/// The seed of `--catch-up`, `--busy`, `--deadlines` and `--direct-writes` that every run plays.
const SCENARIO_SEED: u64 = 1;
/// The partitions of `--busy` in that seed.
const BUSY_PARTITIONS: u32 = 60;
/// Seeds in which a mutation must be caught.
const MUTATION_SEEDS: u64 = 500;
/// One of this many seeds is played twice, to compare the traces.
const REPLAY_EVERY: u64 = 50;
/// Failed seeds after which a run ends.
const FAILURE_COUNT_MAX: u64 = 12;

#[derive(Args, Clone)]
pub(crate) struct Options {
    /// Seeds to play.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first of these seeds.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Play seeds for this long instead.
    #[arg(long, conflicts_with = "seeds")]
    seconds: Option<u64>,
    /// Play this seed alone, and print the faults and the logs of the nodes.
    #[arg(long, conflicts_with_all = ["seeds", "seconds", "first"])]
    seed: Option<u64>,
    /// Let a follower catch up under load with the smallest journal, instead of random faults.
    #[arg(long)]
    catch_up: bool,
    /// Check the time limits of a cluster, instead of random faults.
    #[arg(long, conflicts_with = "catch_up")]
    deadlines: bool,
    /// Let a follower catch up while producers keep this many partitions as busy as they can, instead of random faults.
    #[arg(long, value_name = "PARTITIONS", conflicts_with_all = ["catch_up", "deadlines"])]
    busy: Option<u32>,
    /// Move partitions all the time, and aim the faults at their freezes.
    #[arg(long, conflicts_with_all = ["catch_up", "deadlines", "busy"])]
    moves: bool,
    /// Let transactional clients write and read, instead of idempotent ones. With --mutations --only, look for that
    /// fault in such seeds, instead of its scenario or its test.
    #[arg(long, conflicts_with_all = ["catch_up", "deadlines", "busy"])]
    transactions: bool,
    /// Let the workers of a share group take the records of the transactions as jobs.
    #[arg(long, requires = "transactions")]
    queues: bool,
    /// End each seed with a mistake of an operator, and search the files for the records.
    #[arg(long, conflicts_with_all = ["catch_up", "deadlines", "busy", "moves", "transactions"])]
    mistakes: bool,
    /// Aim the faults at direct writes of adjacent small batches.
    #[arg(long, conflicts_with_all = ["catch_up", "deadlines", "busy", "moves", "transactions", "mistakes"])]
    direct_writes: bool,
    /// Give the cluster a bucket with faults of its own, and end each seed with restores of its backups. With
    /// --mutations --only, look for that fault in such seeds.
    #[arg(long, conflicts_with_all = ["catch_up", "deadlines", "busy", "mistakes", "direct_writes"])]
    tiers: bool,
    /// Let two copiers import into a mirror, and promote it partway.
    #[arg(long, conflicts_with_all = [
        "catch_up", "deadlines", "busy", "moves", "transactions", "mistakes", "direct_writes", "tiers",
    ])]
    mirrors: bool,
    /// Break each rule in turn; passes only if every fault is caught.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "seconds", "catch_up", "deadlines", "busy", "moves"])]
    mutations: bool,
    /// Break only this rule; may be repeated.
    #[arg(long, value_name = "MUTATION", requires = "mutations")]
    only: Vec<Mutation>,
    /// Seeds that are played at the same time.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

/// Plays the seeds. Returns false if a promise was broken.
pub(crate) fn run(options: &Options) -> anyhow::Result<bool> {
    events::install(options.seed.is_some())?;
    if options.mutations {
        anyhow::ensure!(mutation::IS_AVAILABLE && cfg!(panic = "unwind"), "--mutations needs the dev profile");
        return Ok(std::thread::scope(|scope| {
            let search = |fault| scope.spawn(move || is_caught(fault, options));
            let all = Simulator::Cluster.mutations().filter(|_| options.only.is_empty());
            let searches: Vec<_> = all.chain(options.only.iter().copied()).map(search).collect();
            searches.into_iter().all(|search| search.join().unwrap_or(false))
        }));
    }
    let begun = Instant::now();
    let totals = Mutex::new((0_u64, 0, Counts::new()));
    let Options { catch_up, deadlines, busy, moves, transactions, mistakes, direct_writes, tiers, .. } = *options;
    let is_scenario = catch_up || deadlines || direct_writes || busy.is_some();
    let is_random = !(is_scenario || moves || transactions || mistakes || tiers || options.mirrors);
    let count = options.seconds.map_or(options.seeds, |_| u64::MAX);
    let range = options.first..options.first.saturating_add(count);
    let seeds = Mutex::new(options.seed.into_iter().chain(range.take_while(|_| options.seed.is_none())));
    let next = || seeds.lock().ok()?.next();
    let work = || {
        while let Some(seed) = next() {
            let played = play_checked(seed, options);
            let (seeds, failed, counts) = &mut *totals.lock().expect("no panic holds the lock");
            (*seeds, *failed) = (*seeds + 1, *failed + u64::from(played.is_none()));
            played.into_iter().flatten().for_each(|(name, count)| *counts.entry(name).or_default() += count);
            if *failed >= FAILURE_COUNT_MAX
                || begun.elapsed() > options.seconds.map_or(Duration::MAX, Duration::from_secs)
            {
                return;
            }
        }
    };
    std::thread::scope(|scope| (0..options.threads.max(1)).for_each(|_| drop(scope.spawn(work))));
    let (seeds, mut failed, counts) = totals.into_inner()?;
    for (flag, scenario) in [
        ("--catch-up", Options { catch_up: true, ..options.clone() }),
        ("--busy 60", Options { busy: Some(BUSY_PARTITIONS), ..options.clone() }),
        ("--deadlines", Options { deadlines: true, ..options.clone() }),
        ("--direct-writes", Options { direct_writes: true, ..options.clone() }),
    ] {
        if options.seed.is_none() && is_random && play(SCENARIO_SEED, None, &scenario).is_none() {
            println!("that was a seed of {flag}");
            failed += 1;
        }
    }
    counts.iter().for_each(|(name, count)| println!("{count:>10}  {name}"));
    let verdict =
        if failed == 0 { "every promise held".to_owned() } else { format!("{failed} FAILED; see one with --seed") };
    println!("{seeds} seeds in {:.1} s: {verdict}", begun.elapsed().as_secs_f64());
    Ok(failed == 0)
}

fn is_caught(fault: Mutation, options: &Options) -> bool {
    let wants_seeds = (options.transactions || options.mistakes || options.tiers) && !options.only.is_empty();
    if let Some(scenario) = move_scenarios::of(fault).filter(|_| !wants_seeds) {
        let is_caught = on_thread("its scenario".to_owned(), Some(fault), scenario).is_none()
            && on_thread(format!("the scenario of {fault}"), None, scenario).is_some();
        println!("{fault}: {}", if is_caught { "caught by its scenario" } else { "NOT CAUGHT" });
        return is_caught;
    }
    // Random seeds have too little load for a throttle.
    let needs_load = matches!(fault, Mutation::CatchUpWithoutBrake | Mutation::BrakeWithoutLimit);
    let transactions = options.transactions && !options.only.is_empty();
    let mirrors = fault == Mutation::LenientImport;
    let options = &Options { busy: needs_load.then_some(BUSY_PARTITIONS), transactions, mirrors, ..options.clone() };
    let seed = (options.first..options.first + MUTATION_SEEDS).find(|seed| play(*seed, Some(fault), options).is_none());
    let is_caught = seed.is_some_and(|seed| play(seed, None, options).is_some());
    match seed.filter(|_| is_caught) {
        Some(seed) => println!("{fault}: caught by seed {seed}"),
        None => println!("{fault}: NOT CAUGHT"),
    }
    is_caught
}

fn play_checked(seed: u64, options: &Options) -> Option<Counts> {
    let played = play(seed, None, options)?;
    if seed.is_multiple_of(REPLAY_EVERY) && play(seed, None, options)? != played {
        println!("seed {seed}: a second run has another trace");
        return None;
    }
    Some(played.1)
}

/// Returns the hash of the trace and the counts of events; `None` after a panic.
fn play(seed: u64, fault: Option<Mutation>, options: &Options) -> Option<(u64, Counts)> {
    let Options { catch_up, deadlines, busy, moves, transactions, mistakes, direct_writes, tiers, queues, .. } =
        *options;
    let mirrors = options.mirrors;
    let scenario = move |seed| match busy {
        Some(partitions) => busy::play(seed, partitions),
        None if catch_up => catch_up::play(seed),
        None if deadlines => deadlines::play(seed),
        None if direct_writes => direct_writes::play(seed),
        None if mirrors => mirrors::play(seed),
        None if transactions => transactions::play(seed, moves, tiers, queues),
        None if moves => moves::play(seed, tiers),
        None => round::play(seed, mistakes, tiers),
    };
    on_thread(format!("seed {seed}"), fault, move || scenario(seed))
}

/// Returns the result of a scenario and the counts of its events; `None` after a panic.
fn on_thread<T: Send + 'static>(
    name: String,
    fault: Option<Mutation>,
    scenario: impl FnOnce() -> T + Send + 'static,
) -> Option<(T, Counts)> {
    let name = fault.map_or(name.clone(), |fault| format!("{name} with {fault}"));
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        mutation::select(fault);
        (scenario(), events::take())
    });
    thread.expect("there can be one more thread").join().ok()
}
