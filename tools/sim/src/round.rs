//! One round: a node on one simulated disk through several incarnations. Each incarnation ends with a power cut, a kill
//! or an orderly stop, and the next one reads everything back. The same seed always gives the same round.

use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::sim::{DiskStats, SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{Shard, timeout_at};
use ouzel_storage::{RecoveryReport, StoreStats};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::ledger::Counts;
use crate::load::Load;
use crate::lost_end;
use crate::node::{Node, Phase, World};
use crate::plan::{End, IncarnationPlan, RoundPlan};

/// Largest duration of an incarnation in simulated time. An incarnation that has not ended by then never will.
const INCARNATION_MAX: Duration = Duration::from_secs(3_600);

/// Longest time without a commit under load, in simulated time. A node that is quiet for longer never commits again.
const QUIET_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub(crate) struct RoundReport {
    pub(crate) counts: Counts,
    pub(crate) disk: DiskStats,
    pub(crate) incarnations: u64,
    pub(crate) recoveries_cut: u64,
    pub(crate) torn_tails: u64,
    pub(crate) unproven: u64,
    pub(crate) wraps: u64,
    pub(crate) carries: u64,
    pub(crate) direct_write_bytes: u64,
    pub(crate) checkpoints: u64,
    pub(crate) trace: u64,
}

impl RoundReport {
    /// Adds the results that the world and the disk have at the end.
    pub(crate) fn finish(&mut self, world: &World, disk: &SimDisk) {
        for recovery in world.reports.borrow().iter() {
            add_recovery(self, recovery);
        }
        self.counts = world.ledger.borrow().counts;
        self.disk = disk.stats();
        self.trace = disk.trace_hash();
    }
}

/// Plays the round of `seed`.
pub(crate) fn play(seed: u64, verbose: bool) -> Result<RoundReport, String> {
    let plan = RoundPlan::draw(seed);
    if verbose {
        println!("{plan:#?}");
    }
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x5eed);
    let disk = SimDisk::new(rng.random());
    let mut incarnations = plan.incarnations.clone();
    let shards = rng.random_range(1..=3);
    // Two more incarnations: the first reads back the remains of the last one, and the second reads everything again
    // after an orderly stop.
    incarnations.push(IncarnationPlan::last(rng.random(), shards));
    incarnations.push(IncarnationPlan::last(rng.random(), shards));
    let world = Rc::new(World::new(plan, verbose, SmallRng::seed_from_u64(rng.random())));
    let mut report = RoundReport::default();
    for (number, incarnation) in incarnations.iter().enumerate() {
        world.ledger.borrow().tell(|| format!("incarnation {} {incarnation:?}", number + 1));
        play_incarnation(&world, &disk, *incarnation, &mut report);
        if let Some(what) = world.ledger.borrow().violation() {
            let number = number + 1;
            let count = incarnations.len();
            let phase = world.phase.get();
            return Err(format!("{what} [{phase:?} in incarnation {number} of {count}: {incarnation:?}]"));
        }
    }
    report.finish(&world, &disk);
    lost_end::play(&world, &disk, &mut rng).map_err(|what| format!("{what} [with a lost end of a journal]"))?;
    Ok(report)
}

/// Plays one incarnation, and applies its end to the disk and to the promises.
pub(crate) fn play_incarnation(
    world: &Rc<World>,
    disk: &SimDisk,
    incarnation: IncarnationPlan,
    report: &mut RoundReport,
) {
    match incarnation.end {
        End::PowerCut(event) => disk.cut_power_after(event),
        End::Kill(event) => disk.kill_after(event),
        End::Close => {}
    }
    let main_world = world.clone();
    let outcome = run_sim(incarnation.seed, disk.clone(), |shard| async move {
        let deadline = shard.now() + INCARNATION_MAX;
        let ended = timeout_at(&shard, deadline, run_incarnation(&shard, &main_world, incarnation)).await;
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(what)) => main_world.violate(what),
            Err(_) => main_world.violate(format!("stuck: no end after {} s of fake time", INCARNATION_MAX.as_secs())),
        }
    });
    disk.spare();
    let started = world.phase.get() >= Phase::Serving;
    world.ledger.borrow().tell(|| format!("ended {outcome:?} in {:?}, {:?}", world.phase.get(), disk.stats()));
    let cut = match (&outcome, incarnation.end) {
        (SimOutcome::PowerCut, _) => true,
        (SimOutcome::Done(()), End::PowerCut(_)) => {
            disk.cut_power();
            true
        }
        (SimOutcome::Stalled, _) => {
            world.violate("stalled: no task is ready, no timer set, no operation in flight".to_owned());
            false
        }
        _ => false,
    };
    report.incarnations += 1;
    report.recoveries_cut += u64::from(!started);
    for stats in world.stats.take() {
        report.wraps += stats.wraps;
        report.carries += stats.carries;
        report.direct_write_bytes += stats.direct_write_bytes;
        report.checkpoints += stats.checkpoints;
    }
    if cut {
        world.ledger.borrow_mut().power_cut();
    }
}

async fn run_incarnation(shard: &Shard, world: &Rc<World>, incarnation: IncarnationPlan) -> Result<(), String> {
    let node = Node::start(shard.clone(), world.clone(), incarnation.shards).await?;
    under_load(shard, world, &node, incarnation).await?;
    // This is sometimes long enough for the witness and lazy syncs.
    let idle_ms = SmallRng::seed_from_u64(incarnation.seed).random_range(0..300);
    shard.sleep(Duration::from_millis(idle_ms)).await;
    for (index, store) in node.stores.iter().enumerate() {
        world.note_stats(index, store.stats());
    }
    if !world.disk_fails.get() {
        node.check_files().await?;
    }
    if incarnation.end == End::Close {
        world.phase.set(Phase::Closing);
        for store in &node.stores {
            store.close().await.map_err(|error| format!("close: {error}"))?;
        }
    }
    Ok(())
}

/// Runs the load to its end. Fails if the node stops committing before that.
async fn under_load(shard: &Shard, world: &World, node: &Rc<Node>, incarnation: IncarnationPlan) -> Result<(), String> {
    let commits = || node.stores.iter().map(|store| store.stats().journal_commits).sum::<u64>();
    let mut load = Box::pin(Load::run(node.clone(), incarnation));
    let mut before = commits();
    while timeout_at(shard, shard.now() + QUIET_MAX, &mut load).await.is_err() {
        let now = commits();
        if now == before && !world.disk_fails.get() {
            let stats: Vec<_> = node.stores.iter().map(|store| store.stats()).collect();
            return Err(format!("stuck: nothing was committed for {} s of fake time: {stats:?}", QUIET_MAX.as_secs()));
        }
        before = now;
    }
    Ok(())
}

impl World {
    /// Keeps the latest counters of a shard, because there is no store to ask after a cut.
    pub(crate) fn note_stats(&self, shard: usize, stats: StoreStats) {
        let mut all = self.stats.borrow_mut();
        if all.len() <= shard {
            all.resize_with(shard + 1, StoreStats::default);
        }
        all[shard] = stats;
    }
}

fn add_recovery(report: &mut RoundReport, recovery: &RecoveryReport) {
    report.torn_tails += recovery.torn_tails() as u64;
    report.unproven += recovery.unproven as u64;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_deterministic() {
        for seed in 0..3 {
            let first = play(seed, false).unwrap();
            let second = play(seed, false).unwrap();
            assert_eq!(first.trace, second.trace, "seed {seed}");
            assert_eq!(first.disk, second.disk);
        }
    }
}
