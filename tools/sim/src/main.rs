//! `ouzel-sim`: power cuts, kills and restarts on a simulated disk, from a seed. This file owns the command line and
//! the output. The rounds are in `round.rs`, and the promises in `ledger.rs`. Uses one thread.
#![forbid(unsafe_code)]

mod cluster;
mod full_disk;
mod io_errors;
mod ledger;
mod load;
mod lost_end;
mod mutations;
mod node;
mod payload;
mod plan;
mod recorded;
mod replicas;
mod report;
mod round;
mod steps;

use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::io_errors::Failure;
use crate::recorded::Steps;
use crate::report::{Summary, Totals};

/// Each seed allocates its disks anew. The allocator of glibc would take their pages from the kernel each time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(
    name = "ouzel-sim",
    about = "Deterministic simulator of ouzel's storage: power cuts, kills, restarts",
    version
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Random loads on a disk that drops, tears and reorders unsynced writes; every guarantee is checked.
    PowerCut(PowerCut),
    /// The Nth write, sync, read or allocation of a recorded run fails, for N = 1, 2, 3, ...
    IoErrors(IoErrors),
    /// The disk is full from the Nth operation that needs space, for N = 1, 2, 3, ...
    FullDisk(Steps),
    /// The state machines of one replica set over drawn time, links, flushes and crashes.
    Replicas(replicas::Options),
    /// Three real nodes and their clients on simulated disks and a simulated network, under random faults.
    Cluster(cluster::Options),
}

#[derive(Args, Clone)]
struct IoErrors {
    /// The kind of failure; every kind in turn by default.
    #[arg(long, value_enum)]
    kind: Option<Failure>,
    #[command(flatten)]
    steps: Steps,
}

#[derive(Args, Clone)]
pub(crate) struct PowerCut {
    /// Rounds to play; round i has seed SEED + i.
    #[arg(long, default_value_t = 20)]
    pub(crate) rounds: u64,
    /// Seed of the first round. Another seed explores other schedules.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Break one rule on purpose (only in the dev profile).
    #[arg(long, value_name = "NAME", conflicts_with = "mutations")]
    pub(crate) mutation: Option<String>,
    /// Break each rule in turn; passes only if every fault is caught and the unbroken code passes.
    #[arg(long)]
    pub(crate) mutations: bool,
    /// Cut the power at every step of one recorded run instead of at random events of many.
    #[arg(long, conflicts_with_all = ["mutation", "mutations", "rounds"])]
    pub(crate) steps: bool,
    /// With --steps: cut only at every Nth step.
    #[arg(long, default_value_t = 1, requires = "steps")]
    pub(crate) stride: usize,
    /// With --steps: this step alone.
    #[arg(long, value_name = "N", requires = "steps")]
    pub(crate) only: Option<u64>,
    /// Print every event of each round.
    #[arg(long, conflicts_with = "json")]
    pub(crate) verbose: bool,
    /// Print nothing but the last line.
    #[arg(long)]
    pub(crate) json: bool,
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::PowerCut(args) if args.mutations => mutations::run_all(&args),
        Command::PowerCut(args) if args.steps => power_cut_steps(&args),
        Command::PowerCut(args) => power_cut(&args),
        Command::IoErrors(args) => Ok(is_kept(io_errors(&args))),
        Command::Cluster(options) => cluster::run(&options),
        Command::FullDisk(steps) => Ok(is_kept(full_disk(steps))),
        Command::Replicas(options) => replicas::run(&options),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ouzel-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Cuts the power at each step of one run. Returns false if a promise was broken.
fn power_cut_steps(args: &PowerCut) -> anyhow::Result<bool> {
    let steps = Steps { seed: args.seed, only: args.only, stride: args.stride };
    let mut totals = Totals::default();
    match steps::play(steps, |report| totals.add(report)) {
        Ok(_) => {
            totals.print(args);
            Ok(true)
        }
        Err(what) => {
            println!("FAILED: {what}");
            println!("{}", totals.line("fail", args.seed, Some(&what)));
            Ok(false)
        }
    }
}

/// Fails one operation after the other.
fn io_errors(args: &IoErrors) -> Result<(), String> {
    for kind in args.kind.as_ref().map_or(Failure::value_variants(), std::slice::from_ref) {
        let tally = io_errors::play(*kind, args.steps)?;
        println!(
            "{kind:?}: {} operations failed, each alone; {} starts refused, {} logs poisoned; every promise held",
            tally.failed, tally.refused, tally.poisoned
        );
    }
    Ok(())
}

/// Fills the disk at one operation after the other.
fn full_disk(steps: Steps) -> Result<(), String> {
    let played = full_disk::play(steps)?;
    println!("the disk got full at {played} operations, each alone; every promise held");
    Ok(())
}

/// Returns whether every promise was kept, and prints the broken one.
fn is_kept(result: Result<(), String>) -> bool {
    if let Err(what) = &result {
        println!("FAILED: {what}");
    }
    result.is_ok()
}

/// Plays the rounds. Returns false if a promise was broken.
fn power_cut(args: &PowerCut) -> anyhow::Result<bool> {
    if let Some(name) = &args.mutation {
        mutations::select(name)?;
    }
    let mut totals = Totals::default();
    for index in 0..args.rounds {
        let seed = args.seed.wrapping_add(index);
        let summary = Summary { args: args.clone(), seed, rounds: index + 1 };
        summary.on_panic();
        let played = round::play(seed, args.verbose);
        drop(std::panic::take_hook());
        match played {
            Ok(report) => totals.add(&report),
            Err(what) => {
                summary.print_failure(&totals, &what);
                return Ok(false);
            }
        }
        if !args.json && (index + 1) % 100 == 0 {
            println!("{} rounds", index + 1);
        }
    }
    totals.print(args);
    Ok(true)
}
