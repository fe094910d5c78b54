//! `ouzel-sim replicas`: the real state machines of one replica set over drawn time, links, disks and crashes. A
//! schedule takes milliseconds, because it has no shards, files or sockets. This file owns the command line and the
//! output. The course of a schedule is in `schedule.rs`, and the promises are in `history.rs`. Uses one thread.

mod early_acks;
mod faults;
mod history;
mod membership;
mod node;
mod rng;
mod schedule;
mod world;

use std::time::Instant;

use ouzel_protocol::mutation;

use crate::mutations::Simulator;
use history::Counts;

/// One of this many seeds is played twice, to show that the seed decides everything.
const REPLAY_STRIDE: u64 = 32;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Schedules to play; schedule i has seed SEED + i [default: 1000, or no limit with --seconds].
    #[arg(long, value_name = "N")]
    seeds: Option<u64>,
    /// Seed of the first schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Begin no schedule after this time.
    #[arg(long, value_name = "T")]
    seconds: Option<u64>,
    /// Break each rule in turn; passes only if every fault is caught and the unbroken code passes.
    #[arg(long)]
    mutations: bool,
    /// Print every event.
    #[arg(long)]
    verbose: bool,
}

impl Options {
    fn seeds(&self) -> impl Iterator<Item = u64> {
        let begun = Instant::now();
        let count = self.seeds.unwrap_or(self.seconds.map_or(1_000, |_| u64::MAX));
        let in_time = (0..count).take_while(move |_| self.seconds.is_none_or(|max| begun.elapsed().as_secs() < max));
        in_time.map(|index| self.seed.wrapping_add(index))
    }
}

/// Plays the schedules. Returns false if a promise was broken, or a mutation was not caught.
pub(crate) fn run(options: &Options) -> anyhow::Result<bool> {
    let can_mutate = mutation::IS_AVAILABLE && cfg!(panic = "unwind");
    anyhow::ensure!(can_mutate || !options.mutations, "--mutations needs a build in the dev profile");
    let is_kept = play_all(options) && (!options.mutations || catch_mutations(options));
    drop(std::panic::take_hook());
    Ok(is_kept)
}

fn play_all(options: &Options) -> bool {
    let begun = Instant::now();
    let mut played = 0;
    let mut totals = Counts::default();
    for seed in options.seeds() {
        // The hook also runs in a build whose panics end the process.
        std::panic::set_hook(Box::new(move |panic| {
            println!("FAILED: {panic}\nto repeat: ouzel-sim replicas --seed {seed} --seeds 1 --verbose");
            println!("then script the bug in broker/core/tests/replica, because a seed changes with the code");
        }));
        let play = || {
            let outcome = schedule::play(seed, options.verbose);
            if seed.is_multiple_of(REPLAY_STRIDE) {
                assert_eq!(outcome, schedule::play(seed, false), "a seed has two outcomes");
            }
            outcome.0
        };
        let Ok(counts) = std::panic::catch_unwind(play) else { return false };
        counts.into_iter().for_each(|(name, count)| *totals.entry(name).or_default() += count);
        played += 1;
    }
    let totals: Vec<_> = totals.iter().map(|(name, count)| format!("{count} {name}")).collect();
    println!("{played} schedules in {:.1?}: {}; every promise held", begun.elapsed(), totals.join(", "));
    true
}

fn catch_mutations(options: &Options) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let play = |seed, fault| {
        mutation::select(fault);
        std::panic::catch_unwind(|| schedule::play(seed, false))
    };
    let mut are_caught = true;
    for fault in Simulator::Replicas.mutations() {
        let failure = options.seeds().find_map(|seed| Some((seed, play(seed, Some(fault)).err()?)));
        if let Some((seed, panic)) = failure.filter(|(seed, _)| play(*seed, None).is_ok()) {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
            println!("{fault}: caught by seed {seed}: {}", text.and_then(|text| text.lines().next()).unwrap_or(""));
        } else {
            println!("FAILED: the mutation {fault} was not caught");
            are_caught = false;
        }
    }
    mutation::select(None);
    are_caught
}
