//! `ouzel bench verify`: loads a broker, kills it with `kill -9` at a random moment, and starts it again with another
//! number of shards. Then it compares everything that the broker stores with a ledger of the sent and acknowledged
//! records. This repeats round after round. With a virtual disk, most rounds end with a power cut.
//!
//! This module owns the broker, its directory and the rounds. The rules are in `ledger`. It never prints. It runs on
//! the caller's thread, and the load on its own tokio threads.

mod broker_log;
mod bucket;
mod content;
mod disk;
mod ending;
mod faults;
mod fixture;
mod layout;
mod ledger;
mod load;

use std::path::PathBuf;

use anyhow::{Context, Result};
use rand::SeedableRng;
use rand::rngs::SmallRng;

pub use broker_log::Recoveries;
use bucket::Bucket;
pub use disk::CutWrites;
use disk::Disk;
use fixture::Fixture;
pub use ledger::LostRecords;
use ledger::Totals;

use crate::args::VerifyArgs;

/// Sizes of a run, in bytes.
struct Sizes {
    /// Size of the virtual disk, if there is one.
    disk: u64,
    /// Largest number of bytes that one round sends.
    round_max: u64,
    /// If the broker stores more than this, the next round starts with an empty directory.
    stored_max: u64,
}

const MIB: u64 = 1024 * 1024;
const KILLS: Sizes = Sizes { disk: 0, round_max: 160 * MIB, stored_max: 512 * MIB };
/// A disk, and limits that keep it from getting full.
const POWER_CUTS: Sizes = Sizes { disk: 1024 * MIB, round_max: 48 * MIB, stored_max: 256 * MIB };
/// A disk that gets full on purpose, and a load that lasts until then and beyond. XFS needs 300 MiB.
const FAULTS: Sizes = Sizes { disk: 300 * MIB, round_max: 64 * 1024 * MIB, stored_max: 512 * MIB };

impl VerifyArgs {
    fn sizes(&self) -> &'static Sizes {
        match &self.vdisk {
            None => &KILLS,
            Some(_) if self.faults => &FAULTS,
            Some(_) => &POWER_CUTS,
        }
    }
}

/// The result of a run. `passed + failed + skipped` is the number of rounds. The first failure ends the run.
#[derive(Clone, Debug, Default)]
pub struct VerifyReport {
    /// The seed of the run.
    pub seed: u64,
    /// Rounds in which every rule held.
    pub passed: u32,
    /// 0 or 1.
    pub failed: u32,
    /// Rounds that did not run because of the failure.
    pub skipped: u32,
    /// Number of times that the broker was killed with `kill -9`.
    pub kills: u32,
    /// Number of power cuts.
    pub cuts: u32,
    /// The effect of the power cuts on unsynced writes.
    pub cut_writes: CutWrites,
    /// Acknowledged records of level `written` that were lost in power cuts. Such losses are allowed.
    pub lost: LostRecords,
    /// Records that were sent.
    pub records_sent: u64,
    /// Records that were acknowledged.
    pub records_acked: u64,
    /// Records that were read. A record that is read again counts again.
    pub records_read: u64,
    /// Batches that the broker refused, because of missing space, a timeout or a failed disk.
    pub batches_refused: u64,
    /// The broker's own figures on its recoveries.
    pub recoveries: Recoveries,
    /// The error that ended the run, if there was one.
    pub failure: Option<String>,
    /// Path of the data and logs, if they were kept.
    pub kept: Option<PathBuf>,
    /// Path of the bucket, if it was kept outside of the disk.
    pub kept_bucket: Option<PathBuf>,
    /// Path of the disk's image, if there was a disk and it was kept.
    pub kept_image: Option<PathBuf>,
}

/// Runs all rounds. Calls `say` with one line for each round, and a few more. Failures in a round are in the report.
pub fn run(args: &VerifyArgs, say: &mut dyn FnMut(&str)) -> Result<VerifyReport> {
    let seed = args.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut report = VerifyReport { seed, ..VerifyReport::default() };
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut shards = args.shards.iter().copied().cycle();
    let mut fixture: Option<Fixture<'_>> = None;
    say(&format!("seed {seed}"));
    for round in 1..=args.rounds {
        let result = (|| -> Result<String> {
            if args.faults {
                // Each scenario needs a new broker, because the last one has met a fault.
                fixture.take().into_iter().for_each(|done| report.add(&done));
            }
            if fixture.as_ref().is_some_and(|fixture| fixture.stored_bytes() > args.sizes().stored_max) {
                fixture.take().into_iter().for_each(|done| report.add(&done));
                say("reached the data size limit; continuing in an empty directory");
            }
            let fixture = match &mut fixture {
                Some(fixture) => fixture,
                None => fixture.insert(Fixture::open(args, &runtime, seed, round, shards.next().context("cycle")?)?),
            };
            if args.faults {
                return faults::scenario(fixture, round, &mut rng);
            }
            fixture.round(&mut rng, round, shards.next().context("cycle")?)
        })();
        match result {
            Ok(line) => {
                report.passed += 1;
                say(&format!("round {round}/{}: {line}", args.rounds));
            }
            Err(error) => {
                report.failed = 1;
                report.skipped = args.rounds - round;
                report.failure = Some(format!("round {round} of seed {seed}: {error:#}"));
                break;
            }
        }
    }
    if let Some(mut fixture) = fixture {
        report.add(&fixture);
        if args.keep || report.failure.is_some() {
            fixture.embedded.kill();
            report.kept = Some(fixture.embedded.keep());
            report.kept_bucket = fixture.bucket.as_mut().and_then(Bucket::keep);
            report.kept_image = fixture.disk.as_mut().map(Disk::keep);
        }
    }
    Ok(report)
}

impl VerifyReport {
    fn add(&mut self, fixture: &Fixture<'_>) {
        let Totals { records_sent, records_acked, records_read, batches_refused, .. } = fixture.ledger.lock().totals();
        self.records_sent += records_sent;
        self.records_acked += records_acked;
        self.records_read += records_read;
        self.batches_refused += batches_refused;
        self.kills += fixture.kills;
        self.cuts += fixture.cuts;
        self.cut_writes.add(&fixture.cut_writes);
        self.lost.add(&fixture.lost);
        self.recoveries.add(&Recoveries::of_log(&fixture.embedded.log()));
    }

    /// Returns the totals as lines of text. The last line is `N passed, N failed, N skipped`, in rounds.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(failure) = &self.failure {
            lines.push(format!("FAILED: {failure}"));
            lines.push(format!("run the same load again with --seed {}", self.seed));
        }
        if let Some(kept) = &self.kept {
            lines.push(format!("data and log are kept in {}", kept.display()));
        }
        if let Some(bucket) = &self.kept_bucket {
            lines.push(format!("the bucket is kept in {}", bucket.display()));
        }
        if let Some(image) = &self.kept_image {
            lines.push(format!("the disk is kept: mount -o loop {} DIR", image.display()));
        }
        let found = &self.recoveries;
        lines.push(format!(
            "records: {} sent, {} acked, {} read; batches refused: {}",
            self.records_sent, self.records_acked, self.records_read, self.batches_refused
        ));
        lines.push(format!(
            "kills: {}; recoveries: {}; crashes with a commit in flight: {}; torn tails: {}; journal wraps: {}; commits replayed: {}",
            self.kills, found.count, found.unproven, found.torn_tails, found.wraps, found.commits
        ));
        if self.cuts > 0 {
            let CutWrites { kept, torn, lost } = self.cut_writes;
            lines.push(format!("power cuts: {}; unsynced writes kept {kept}, torn {torn}, lost {lost}", self.cuts));
            let promised_ms = layout::FLUSH_INTERVAL.as_millis() as u64;
            lines.push(format!(
                "acked records lost in a power cut with durability=written: {}, the oldest {} ms after its ack; {} \
                 were older than the flush interval of {promised_ms} ms",
                self.lost.records(),
                self.lost.age_ms_max(),
                self.lost.records_older_than(promised_ms),
            ));
        }
        lines.push(format!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped));
        lines
    }
}
