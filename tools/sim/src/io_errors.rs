//! Runs in which the Nth I/O operation fails, for N = 1, 2, 3, ... until a run has fewer operations. A write, a sync, a
//! read, or an operation that needs space fails, or a write is short. Afterwards the disk is healthy again, and
//! everything that was promised must be there. This module owns the rules for a store on a failing disk; the ledger
//! owns the promises.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::Offset;
use ouzel_runtime::Shard;
use ouzel_runtime::sim::{Fault, OpClass};
use ouzel_storage::StorageError;

use crate::load::Load;
use crate::node::{Node, Phase, VisibleLog, World};
use crate::plan::IncarnationPlan;
use crate::recorded::{Fork, Steps};

/// A way for an operation to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Failure {
    /// A write fails with EIO, perhaps in part.
    Write,
    /// A write is short.
    ShortWrite,
    /// An fdatasync, or the sync of a directory, fails and drops some of the writes that it covered.
    Sync,
    /// A read fails with EIO.
    Read,
    /// A write, an allocation or a creation finds the disk full.
    Full,
}

impl Failure {
    fn fault(self) -> (OpClass, Fault) {
        match self {
            Failure::Write => (OpClass::Write, Fault::Eio),
            Failure::ShortWrite => (OpClass::Write, Fault::Short),
            Failure::Sync => (OpClass::Sync, Fault::Eio),
            Failure::Read => (OpClass::Read, Fault::Eio),
            Failure::Full => (OpClass::Space, Fault::Enospc),
        }
    }
}

/// Results of all failures of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// Number of operations that failed, one for each run.
    pub(crate) failed: u64,
    pub(crate) refused: u64,
    /// Number of runs in which a log was poisoned.
    pub(crate) poisoned: u64,
}

/// Fails one operation after the other of a recorded run.
pub(crate) fn play(failure: Failure, steps: Steps) -> Result<Tally, String> {
    let mut tally = Tally::default();
    let fault = format!("failure {failure:?} of operation");
    steps.play(&fault, |fork, incarnation, n| fail_one(fork, incarnation, failure, n, &mut tally))?;
    Ok(tally)
}

/// Fails operation `n` of one run. Returns false if the run has fewer operations.
fn fail_one(
    fork: &mut Fork,
    incarnation: IncarnationPlan,
    failure: Failure,
    n: u64,
    tally: &mut Tally,
) -> Result<bool, String> {
    let (class, fault) = failure.fault();
    let faults = fork.disk.stats().faults;
    fork.disk.fail_nth(class, n, fault);
    fork.world.disk_fails.set(failure != Failure::ShortWrite);
    let outcome =
        fork.run(incarnation.seed, async |shard, world| run_incarnation(shard, world, incarnation, failure).await)?;
    let happened = fork.disk.stats().faults > faults;
    fork.disk.heal();
    fork.world.disk_fails.set(false);
    if happened {
        tally.failed += 1;
        tally.refused += u64::from(outcome == Outcome::Refused);
        tally.poisoned += u64::from(outcome == Outcome::Poisoned);
    } else if outcome != Outcome::Success {
        return Err(format!("{outcome:?} although nothing failed"));
    }
    if n.is_multiple_of(2) {
        fork.disk.cut_power();
    }
    if n.is_multiple_of(2) || (failure == Failure::Sync && happened) {
        // A failed sync may have dropped records that were acknowledged at `written`, as a power cut may.
        fork.world.ledger.borrow_mut().power_cut();
    }
    fork.settle()?;
    Ok(happened)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Success,
    Refused,
    Poisoned,
}

async fn run_incarnation(
    shard: &Shard,
    world: &Rc<World>,
    incarnation: IncarnationPlan,
    failure: Failure,
) -> Result<Outcome, String> {
    let node = match Node::start(shard.clone(), world.clone(), incarnation.shards).await {
        Ok(node) => node,
        // If a failing disk prevents the start, the error names the file. It must not claim that bytes are damaged.
        Err(what) if world.disk_fails.get() && what.contains("/data") && !what.contains("corrupt") => {
            return Ok(Outcome::Refused);
        }
        Err(what) => return Err(format!("start: {what}")),
    };
    Load::run(node.clone(), incarnation).await;
    shard.sleep(Duration::from_secs(2)).await;
    let mut outcome = Outcome::Success;
    for store in &node.stores {
        let Some(error) = store.poisoned() else { continue };
        outcome = Outcome::Poisoned;
        if failure == Failure::Read {
            return Err(format!("a failed read poisoned the log: {error}"));
        }
        match store.reserve(100).await {
            Err(StorageError::Poisoned { .. }) => {}
            other => return Err(format!("a poisoned log responds to a producer with {other:?}")),
        }
    }
    read_all(&node).await?;
    if outcome == Outcome::Success && !node.stores.iter().any(|store| store.stats().disk_full) {
        world.phase.set(Phase::Closing);
        for store in &node.stores {
            match store.close().await {
                Err(error) if !world.excuses(&error) => return Err(format!("close: {error}")),
                _ => {}
            }
        }
    } else if failure == Failure::Full && outcome == Outcome::Success {
        return Err("the disk has space again but the store has not noticed".to_owned());
    }
    Ok(outcome)
}

/// Checks that all durable records are readable, even if the log is poisoned.
pub(crate) async fn read_all(node: &Node) -> Result<(), String> {
    let all: Vec<_> = node.open.borrow().values().cloned().collect();
    for open in all {
        if open.gone.get() {
            continue;
        }
        let visible = open.store.offsets(open.partition).map_or(Offset::ZERO, |own| own.high_watermark);
        let from = open.store.log_start(open.partition).unwrap_or(Offset::ZERO);
        let expected = node.world.ledger.borrow_mut().expect(open.partition, from, visible);
        // The planned failure may hit this read. It hits no second one, so the read is repeated once.
        let mut read = node.read_visible(&open).await;
        if read.as_ref().is_err_and(|what| !what.contains("corrupt")) {
            read = node.read_visible(&open).await;
        }
        let VisibleLog { seen, .. } = read.map_err(|what| format!("durable records cannot be read: {what}"))?;
        node.world.ledger.borrow_mut().shown(open.partition, from, &expected, &seen);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    #[ignore = "slow: a long search"]
    fn no_failed_operation_loses_an_acknowledged_batch() {
        for failure in Failure::value_variants() {
            let tally = play(*failure, Steps { seed: 2, only: None, stride: 13 }).unwrap();
            println!("{failure:?}: {tally:?}");
            assert!(tally.failed > 3, "{failure:?}: {tally:?}");
        }
    }
}
