//! Rules broken on purpose (docs/rules.md M5), to show that the checker notices. Each fault runs in a process of its
//! own, because the code under test may also notice the fault itself and abort. The faults are in the code under test,
//! and not here.

use std::process::Command;

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::PowerCut;

/// Smallest number of rounds in the search for a fault. The search ends at the first round that fails.
const HUNT_ROUNDS_MIN: u64 = 500;

/// Length of the shown part of a failure, in characters.
const SHOWN_CHARS: usize = 140;

const MISSING: &str = "this build has no mutations in it: build with RUSTFLAGS=\"--cfg ouzel_mutations\"";

/// Breaks the rule with this name in this process.
#[cfg(ouzel_mutations)]
pub(crate) fn select(name: &str) -> anyhow::Result<()> {
    if name == ouzel_broker_core::mutation::EPOCH_NOT_RAISED {
        ouzel_broker_core::mutation::set_epoch_not_raised(true);
        return Ok(());
    }
    let known = ouzel_storage::mutation::Mutation::ALL.iter().find(|(known, _)| *known == name);
    let Some((_, mutation)) = known else {
        bail!("no mutation is called {name}; valid names are {}", names().join(", "))
    };
    ouzel_storage::mutation::set(Some(*mutation));
    Ok(())
}

/// Breaks the rule with this name in this process.
#[cfg(not(ouzel_mutations))]
pub(crate) fn select(_name: &str) -> anyhow::Result<()> {
    bail!(MISSING)
}

#[cfg(ouzel_mutations)]
fn names() -> Vec<&'static str> {
    let storage = ouzel_storage::mutation::Mutation::ALL.iter().map(|(name, _)| *name);
    storage.chain([ouzel_broker_core::mutation::EPOCH_NOT_RAISED]).collect()
}

#[cfg(not(ouzel_mutations))]
fn names() -> Vec<&'static str> {
    Vec::new()
}

/// Runs the unchanged code, and then the code with each rule broken. Returns true if the unchanged code passes and
/// every fault is caught.
pub(crate) fn run_all(args: &PowerCut) -> anyhow::Result<bool> {
    if cfg!(not(ouzel_mutations)) {
        bail!(MISSING);
    }
    let hunt_rounds = args.rounds.max(HUNT_ROUNDS_MIN);
    let sound = run(args, args.rounds, None)?;
    let mut all_good = sound.is_none();
    if !args.json {
        println!("{:<28} result", "mutation");
        let result =
            sound.as_deref().map_or_else(|| format!("passes {} rounds", args.rounds), |line| format!("FAILED {line}"));
        println!("{:<28} {result}", "(none)");
    }
    let (mut caught, mut survived) = (0, Vec::new());
    for name in names() {
        let line = run(args, hunt_rounds, Some(name))?;
        all_good &= line.is_some();
        match &line {
            Some(_) => caught += 1,
            None => survived.push(name),
        }
        if !args.json {
            let result = match &line {
                Some(line) => {
                    let report: Value = serde_json::from_str(line).unwrap_or_default();
                    let seed = report["seed"].as_u64().unwrap_or(args.seed);
                    let round = seed.wrapping_sub(args.seed).wrapping_add(1);
                    let what: String = report["failure"].as_str().unwrap_or(line).chars().take(SHOWN_CHARS).collect();
                    format!("caught in round {round}, seed {seed}: {what}")
                }
                None => format!("SURVIVED {hunt_rounds} rounds"),
            };
            println!("{name:<28} {result}");
        }
    }
    let result = |is_good| if is_good { "pass" } else { "fail" };
    let line = json!({
        "result": result(all_good),
        "unmutated": result(sound.is_none()),
        "caught": caught,
        "survived": survived,
        "rounds": args.rounds,
        "seed": args.seed,
    });
    println!("{line}");
    Ok(all_good)
}

/// Plays the rounds in a process of its own. Returns `None` if they pass, else the last line of the output.
fn run(args: &PowerCut, rounds: u64, mutation: Option<&str>) -> anyhow::Result<Option<String>> {
    let program = std::env::current_exe().context("find this program")?;
    let mut command = Command::new(program);
    command.args(["power-cut", "--json", "--rounds", &rounds.to_string(), "--seed", &args.seed.to_string()]);
    if let Some(name) = mutation {
        command.args(["--mutation", name]);
    }
    let output = command.output().context("start this program again")?;
    if output.status.success() {
        return Ok(None);
    }
    if output.status.code() == Some(2) {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    Ok(Some(stdout.lines().last().unwrap_or("the process exited without output").to_owned()))
}
