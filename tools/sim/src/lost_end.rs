//! The fault that ends a round: the disk loses the last commits of a journal, seconds after they were durable. The
//! next start must be refused, or have every record (rule J4).

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{AlignedBuf, OpenMode, Shard};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::commit::{CommitHeader, parse_commit};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use crate::load::Load;
use crate::node::{Node, World, data_dir};
use crate::plan::IncarnationPlan;

/// The time between the load and the power cut.
const IDLE: Duration = Duration::from_secs(2);
const LOST_COUNT_MAX: usize = 10;

/// A whole commit in a journal file.
pub(crate) struct StoredCommit {
    pub(crate) path: PathBuf,
    pub(crate) position: usize,
    pub(crate) header: CommitHeader,
}

/// Plays an incarnation, cuts the power, zeroes the end of one journal, and starts again.
pub(crate) fn play(world: &Rc<World>, disk: &SimDisk, rng: &mut SmallRng) -> Result<(), String> {
    let incarnation = IncarnationPlan::last(rng.random(), rng.random_range(1..=2));
    let start = async |shard: &Shard| Node::start(shard.clone(), world.clone(), incarnation.shards).await;
    run(disk, rng.random(), async |shard| {
        Load::run(start(shard).await?, incarnation).await;
        shard.sleep(IDLE).await;
        Ok(())
    })?;

    // The power cut may bring the journals of earlier starts back.
    let journals = data_dir().join("journals");
    let names = disk.read_dir(&journals).expect("the node has started");
    disk.cut_power();
    let commits = commits_of(disk, &journals.join(names.choose(rng).expect("the node has a shard")));
    let lost_count = rng.random_range(1..=LOST_COUNT_MAX);
    run(disk, rng.random(), async |shard| {
        for commit in commits.iter().rev().take(lost_count) {
            let file = shard.fs().open(&commit.path, OpenMode::ReadWrite).await.expect("the file exists");
            let zeros = AlignedBuf::zeroed(commit.header.padded_bytes());
            file.write_synced_at(zeros, commit.position as u64).await.0.expect("the disk works");
        }
        match start(shard).await {
            Err(refusal) if refusal.contains("is damaged or missing, but the journal proves") => Ok(()),
            started => started.map(drop),
        }
    })?;
    world.ledger.borrow().violation().map_or(Ok(()), |what| Err(what.to_string()))
}

/// Returns the commits in the directory of a journal, in the order of their sequences.
pub(crate) fn commits_of(disk: &SimDisk, journal: &Path) -> Vec<StoredCommit> {
    let mut commits = Vec::new();
    for name in disk.read_dir(journal).expect("the journal exists").iter().filter(|name| name.ends_with(".journal")) {
        let path = journal.join(name);
        let bytes = disk.read_file(&path).expect("the file exists");
        commits.extend((0..bytes.len()).step_by(BLOCK).filter_map(|position| {
            let header = *parse_commit(&bytes[position..]).ok()?.header();
            Some(StoredCommit { path: path.clone(), position, header })
        }));
    }
    commits.sort_by_key(|commit| commit.header.fields.sequence);
    commits
}

fn run(disk: &SimDisk, seed: u64, main: impl AsyncFnOnce(&Shard) -> Result<(), String>) -> Result<(), String> {
    match run_sim(seed, disk.clone(), |shard| async move { main(&shard).await }) {
        SimOutcome::Done(ended) => ended,
        other => Err(format!("the run has ended as {other:?}")),
    }
}
