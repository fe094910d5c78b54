//! A recorded run: a node with a history on its disk, and the incarnation that follows, from one seed. The incarnation
//! can be played again and again from the same disk, each time with one fault at another step. `steps.rs`,
//! `io_errors.rs` and `full_disk.rs` choose the fault.

use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{Shard, timeout_at};
use ouzel_storage::{ProducerLimits, StoreConfig};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::node::World;
use crate::plan::{End, IncarnationPlan, RoundPlan};
use crate::round::{RoundReport, play_incarnation};

const KIB: usize = 1024;
/// An event number that no incarnation reaches.
const NEVER: u64 = 1 << 40;
/// Largest duration of an incarnation in simulated time. An incarnation that has not ended by then never will.
const INCARNATION_MAX: Duration = Duration::from_secs(300);

/// The steps of the fault, one for each copy of a recorded run.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Steps {
    /// Seed of the recorded run.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Inject the fault only at this operation.
    #[arg(long, value_name = "N")]
    pub(crate) only: Option<u64>,
    /// Inject the fault only at every Nth operation.
    #[arg(long, default_value_t = 1)]
    pub(crate) stride: usize,
}

impl Steps {
    /// Plays a copy of the recorded run for each step, until `play` returns false because the run has no such step.
    /// Returns the number of replicas before that. `fault` begins the message about a broken promise.
    pub(crate) fn play(
        self,
        fault: &str,
        mut play: impl FnMut(&mut Fork, IncarnationPlan, u64) -> Result<bool, String>,
    ) -> Result<u64, String> {
        let recorded = Recording::record(self.seed)?;
        let steps = self.only.map_or(1..=u64::MAX, |only| only.max(1)..=only);
        let mut played = 0;
        for n in steps.step_by(self.stride.max(1)) {
            let is_there = play(&mut recorded.fork(n), recorded.incarnation, n);
            if !is_there.map_err(|what| format!("{fault} {n}, seed {}: {what}", self.seed))? {
                break;
            }
            played += 1;
        }
        Ok(played)
    }
}

/// A recorded run. [`Recording::fork`] copies it.
struct Recording {
    world: Rc<World>,
    disk: SimDisk,
    /// The incarnation to be played from here.
    incarnation: IncarnationPlan,
    rng: SmallRng,
}

/// An independent copy of a recorded run.
pub(crate) struct Fork {
    pub(crate) world: Rc<World>,
    pub(crate) disk: SimDisk,
    pub(crate) rng: SmallRng,
    pub(crate) report: RoundReport,
}

impl Recording {
    /// Records a run: plays a first incarnation and kills it without closing the store, so that the journal has every
    /// kind of content.
    fn record(seed: u64) -> Result<Recording, String> {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x7ec0_4ded);
        let disk = SimDisk::new(rng.random());
        let world = Rc::new(World::new(plan(), false, SmallRng::seed_from_u64(rng.random())));
        let shards = rng.random_range(1..=2);
        let first = incarnation(rng.random(), shards, 150, 6);
        let mut report = RoundReport::default();
        play_incarnation(&world, &disk, first, &mut report);
        if let Some(what) = world.ledger.borrow().violation() {
            return Err(format!("{what} [while recording]"));
        }
        let incarnation = incarnation(rng.random(), shards, 110, 8);
        Ok(Recording { world, disk, incarnation, rng })
    }

    /// Returns a copy of the world and its disk. `step` changes all later random choices.
    fn fork(&self, step: u64) -> Fork {
        let mut rng = self.rng.clone();
        let mixed = rng.random::<u64>() ^ step.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let disk = self.disk.snapshot();
        disk.reseed(mixed);
        Fork {
            world: Rc::new(self.world.fork()),
            disk,
            rng: SmallRng::seed_from_u64(mixed),
            report: RoundReport::default(),
        }
    }
}

impl Fork {
    /// Plays one more incarnation on this fork.
    pub(crate) fn play_incarnation(&mut self, incarnation: IncarnationPlan) -> Result<(), String> {
        play_incarnation(&self.world, &self.disk, incarnation, &mut self.report);
        self.verdict()
    }

    /// Plays an incarnation with its own code, and returns its result. It fails if it does not end.
    pub(crate) fn run<T>(
        &self,
        seed: u64,
        incarnation: impl AsyncFnOnce(&Shard, &Rc<World>) -> Result<T, String>,
    ) -> Result<T, String> {
        let world = self.world.clone();
        let outcome = run_sim(seed, self.disk.clone(), |shard| async move {
            let deadline = shard.now() + INCARNATION_MAX;
            let ended = timeout_at(&shard, deadline, incarnation(&shard, &world)).await;
            ended.unwrap_or_else(|_| Err(format!("stuck: no end after {} s of fake time", INCARNATION_MAX.as_secs())))
        });
        let SimOutcome::Done(ended) = outcome else {
            return Err("stalled: no task is ready, no timer set, no operation in flight".to_owned());
        };
        let ended = ended?;
        self.verdict()?;
        Ok(ended)
    }

    /// Plays two more incarnations. Each reads everything back, appends a few batches and stops in good order.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        for _ in 0..2 {
            let incarnation = IncarnationPlan::last(self.rng.random(), self.rng.random_range(1..=3));
            self.play_incarnation(incarnation)?;
        }
        Ok(())
    }

    pub(crate) fn finish(&mut self) {
        self.report.finish(&self.world, &self.disk);
    }

    /// Returns the first broken promise as an error.
    pub(crate) fn verdict(&self) -> Result<(), String> {
        match self.world.ledger.borrow().violation() {
            Some(what) => Err(format!("{what} [{:?}]", self.world.phase.get())),
            None => Ok(()),
        }
    }
}

/// Returns an incarnation whose process is killed when its load has ended.
fn incarnation(seed: u64, shards: u16, batches: u32, changes: u32) -> IncarnationPlan {
    IncarnationPlan {
        seed,
        shards,
        end: End::Kill(NEVER),
        batches,
        producers: 3,
        readers: 1,
        changes,
        changers: 3,
        in_flight: 4,
        pause_us_max: 300,
    }
}

/// Returns limits that are so small that a hundred batches roll segments, wrap the journal and evict open segments.
fn plan() -> RoundPlan {
    let store = StoreConfig {
        journal_bytes_max: 256 * KIB as u64,
        journal_file_bytes: 64 * KIB as u64,
        commit_bytes_max: 8 * KIB,
        dirty_bytes_max: 128 * KIB,
        cache_bytes_max: 160 * KIB,
        commits_in_flight: Some(2),
        direct_write_bytes_min: 0,
        remainder_percent_max: 0,
        compaction_bytes_max: 0,
        codec_memory: StoreConfig::default().codec_memory,
        throttle: Default::default(),
        disk_watch: Default::default(),
        background_bytes_per_second_max: None,
        segments_open_max: 2,
        syncs_apart_max: 1,
        witness_after_ms: 20,
        segment_bytes_max: 1 << 31,
        producers_max: 1024,
        producers: ProducerLimits::default(),
    };
    store.assert_sane();
    RoundPlan {
        store,
        segment_bytes: 32 * KIB as u64,
        topics: 3,
        partitions_max: 12,
        batch_bytes_typical: 4 * KIB,
        large_of_64: 1,
        written_of_8: 3,
        incarnations: Vec::new(),
    }
}
