//! One broker with one data directory, over any number of rounds: its starts and ends, the load, and the check of all
//! records. This module owns the broker and its disk. The rules are in `ledger`. Runs on the caller's thread, and the
//! load on the run's tokio threads.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ouzel_protocol::Offset;
use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::host::default_parent;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::runtime::Runtime;

use super::bucket::{self, Bucket};
use super::disk::{CutWrites, Disk};
use super::ending::{End, Ending, Moment};
use super::layout;
use super::ledger::{Ledger, Loss, LostRecords};
use super::load::{Load, PRODUCERS};
use crate::args::VerifyArgs;
use crate::embedded::{Embedded, EmbeddedOptions, own_binary};

/// Time of load before the broker is killed, in milliseconds.
const LOAD_MS: std::ops::RangeInclusive<u64> = 200..=2000;
/// Time limit for requests that find or read everything.
const CONVERSATION_WAIT: Duration = Duration::from_secs(300);
/// Time between two checks whether the load has found a fault.
const LOAD_POLL: Duration = Duration::from_millis(20);
/// Additional age, beyond the flush interval, that a lost record of level `written` may have. The broker keeps the
/// interval by its own clock. But generator, broker and disk share a few cores. So the thread that received a response
/// may have been delayed, or a flush may have been in progress when the power was cut.
const CLOCK_SLACK: Duration = Duration::from_millis(500);
/// Duration of a disk flush under load in half of the rounds, so that a power cut finds many unsynced writes.
const FLUSH_LATENCY_MS: std::ops::RangeInclusive<u64> = 1..=25;

/// One broker with one data directory, over any number of rounds. The field of the broker is declared before that of
/// the disk, so that the broker is dropped first.
pub(super) struct Fixture<'a> {
    args: &'a VerifyArgs,
    pub(super) runtime: &'a Runtime,
    pub(super) seed: u64,
    pub(super) embedded: Embedded,
    pub(super) disk: Option<Disk>,
    pub(super) bucket: Option<Bucket>,
    pub(super) shards: u16,
    pub(super) layout: layout::Layout,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    /// High watermarks of the partitions after the last pass.
    pub(super) ends: Vec<Offset>,
    pub(super) kills: u32,
    pub(super) cuts: u32,
    pub(super) cut_writes: CutWrites,
    pub(super) lost: LostRecords,
}

impl<'a> Fixture<'a> {
    pub(super) fn open(
        args: &'a VerifyArgs,
        runtime: &'a Runtime,
        seed: u64,
        round: u32,
        shards: u16,
    ) -> Result<Fixture<'a>> {
        let parent = args.data_dir.clone().unwrap_or_else(default_parent);
        std::fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
        let disk_seed = seed.wrapping_add(u64::from(round));
        let start_disk =
            |program: &PathBuf| Disk::start(program, &parent, args.sizes().disk, &args.file_system, disk_seed);
        let disk = args.vdisk.as_ref().map(start_disk).transpose()?;
        let bucket = args.tiers.then(|| Bucket::create(&parent, disk.as_ref())).transpose()?;
        // The journal is small, so that it wraps.
        let mut arguments = vec!["--set".into(), "journal.bytes.max=32MiB".into()];
        arguments.extend(bucket.iter().flat_map(Bucket::arguments));
        if let Some(name) = &args.mutation {
            arguments.push(format!("--mutation={name}").into());
        }
        let embedded = Embedded::start(EmbeddedOptions {
            shards: Some(shards),
            data_dir: disk.as_ref().map(|disk| disk.mount().join("data")),
            parent: Some(parent),
            token_file: args.token_file.clone(),
            arguments,
            // A program reads the log, so it must have no colours.
            environment: vec![("NO_COLOR".into(), "1".into())],
            ..EmbeddedOptions::new(own_binary()?)
        })?;
        let bootstrap = embedded.bootstrap().to_owned();
        let names = layout::partition_names();
        let ends = vec![Offset::ZERO; names.len()];
        let ledger = Arc::new(Mutex::new(Ledger::new(seed, PRODUCERS, names)));
        let configs = if args.tiers { bucket::TOPIC_CONFIGS } else { &[] };
        let layout = block_on(runtime, async {
            layout::create_topics(&bootstrap, &args.security, configs).await?;
            layout::discover(&bootstrap, &args.security).await
        })?;
        let fixture = Fixture {
            args,
            runtime,
            seed,
            embedded,
            disk,
            bucket,
            shards,
            layout,
            ledger,
            ends,
            kills: 0,
            cuts: 0,
            cut_writes: CutWrites::default(),
            lost: LostRecords::default(),
        };
        fixture.note_start()?;
        Ok(fixture)
    }

    /// Waits for requests to the broker. Fails after a time limit instead of waiting for ever.
    pub(super) fn within<T>(&self, conversation: impl Future<Output = Result<T>>) -> Result<T> {
        let bounded = async { tokio::time::timeout(CONVERSATION_WAIT, conversation).await };
        block_on(self.runtime, bounded).context("the broker does not respond")?
    }

    fn note_start(&self) -> Result<()> {
        let epochs: Vec<_> = self.layout.partitions.iter().map(|target| target.leader_epoch).collect();
        Ok(self.ledger.lock().started(&epochs)?)
    }

    /// Returns the size of all partition files in the data directory, and of all objects in the bucket.
    pub(super) fn stored_bytes(&self) -> u64 {
        fn size(directory: &std::path::Path) -> u64 {
            let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
            let sizes = entries.flatten().map(|entry| match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => size(&entry.path()),
                Ok(metadata) => metadata.len(),
                Err(_) => 0,
            });
            sizes.sum()
        }
        size(&self.embedded.data_dir().join("partitions")) + self.bucket.as_ref().map_or(0, |one| size(one.path()))
    }

    /// Loads the broker, ends it, starts it with `shards_next` shards, and reads everything. Returns a summary in one
    /// line.
    pub(super) fn round(&mut self, rng: &mut SmallRng, round: u32, shards_next: u16) -> Result<String> {
        let before = self.ledger.lock().totals();
        let load_ms = rng.random_range(LOAD_MS);
        let ending = Ending::pick(rng, round, self.disk.is_some());

        if let Some(disk) = &self.disk {
            let latency_ms = if rng.random() { rng.random_range(FLUSH_LATENCY_MS) } else { 0 };
            disk.send(&format!("latency flushes {latency_ms}"))?;
        }
        let loss = self.load(rng.random(), Duration::from_millis(load_ms), &ending)?;
        if let Some(after) = ending.start_interrupted {
            self.interrupt_start(shards_next, after, ending.cut_while_starting)?;
        }
        let started = Instant::now();
        self.embedded.restart(Some(shards_next))?;
        let start_ms = started.elapsed().as_millis();
        let shards = std::mem::replace(&mut self.shards, shards_next);
        let acked_and_sent = self.ledger.lock().totals();
        let remote_count = bucket::count_shortened(&self.embedded.data_dir())?;
        let lost = self.read_everything(loss)?;
        if ending.cut_after_reading {
            self.cut(Moment::Now)?;
            self.embedded.kill();
            self.kills += 1;
            self.power_on()?;
            self.embedded.restart(None)?;
            // A reader has already seen all of these records, so none of them may be lost.
            self.read_everything(Loss::None)?;
        }
        let stored: u64 = self.ends.iter().map(|end| end.0).sum();
        let mut line = format!(
            "{shards} -> {shards_next} shards, {ending} after {load_ms} ms, ready again in {start_ms} ms; {} records \
             sent, {} acked, {stored} stored, all checks passed",
            acked_and_sent.records_sent - before.records_sent,
            acked_and_sent.records_acked - before.records_acked,
        );
        if self.bucket.is_some() && remote_count > 0 {
            line += &format!("; {remote_count} partitions begin in the bucket");
        }
        if lost.records() > 0 {
            let oldest_ms = lost.age_ms_max();
            line +=
                &format!("; {} lost with durability=written, the oldest {oldest_ms} ms old: {lost}", lost.records());
        }
        Ok(line)
    }

    /// Compares all records that the restarted broker stores with the ledger.
    pub(super) fn read_everything(&mut self, loss: Loss) -> Result<LostRecords> {
        let bootstrap = self.embedded.bootstrap().to_owned();
        self.layout = self.within(layout::discover(&bootstrap, &self.args.security))?;
        self.note_start()?;
        let (ends, lost) = self
            .within(layout::check_everything(&self.layout, &self.ledger, loss))
            .map_err(|error| self.blame(error))?;
        self.ends = ends;
        self.lost.add(&lost);
        Ok(lost)
    }

    pub(super) fn disk(&self) -> Result<&Disk> {
        self.disk.as_ref().context("this run has no disk of its own")
    }

    /// Cuts the power of the disk. Returns the time of the cut.
    pub(super) fn cut(&mut self, moment: Moment) -> Result<Instant> {
        let (writes, at) = self.disk()?.cut(moment)?;
        self.cut_writes.add(&writes);
        self.cuts += 1;
        Ok(at)
    }

    /// Switches the power on again. The broker must have ended.
    pub(super) fn power_on(&self) -> Result<()> {
        self.disk.as_ref().map_or(Ok(()), Disk::power_on)
    }

    fn interrupt_start(&mut self, shards: u16, after: Duration, cut: Option<Moment>) -> Result<()> {
        let disk = self.disk.as_ref();
        let mut writes = None;
        self.embedded.start_and_kill(Some(shards), after, || {
            if let (Some(disk), Some(moment)) = (disk, cut) {
                writes = Some(disk.cut(moment)?.0);
            }
            Ok(())
        })?;
        self.kills += 1;
        if let Some(writes) = writes {
            self.cut_writes.add(&writes);
            self.cuts += 1;
            self.power_on()?;
        }
        Ok(())
    }

    /// Starts a load that lasts until the broker is gone. If refusals are expected before that, `needs_responses`
    /// must be set.
    pub(super) fn start_load(&self, seed: u64, needs_responses: bool) -> Load {
        let _entered = self.runtime.enter();
        Load::start(
            self.ledger.clone(),
            self.layout.clone(),
            (seed, self.seed),
            self.args.sizes().round_max,
            self.ends.clone(),
            needs_responses,
        )
    }

    /// Loads the broker and ends it. Returns which records may be missing afterwards.
    fn load(&mut self, seed: u64, lasting: Duration, ending: &Ending) -> Result<Loss> {
        let load = self.start_load(seed, false);
        let deadline = Instant::now() + lasting;
        while Instant::now() < deadline && !load.has_failed() {
            std::thread::sleep(LOAD_POLL.min(deadline.saturating_duration_since(Instant::now())));
        }
        let died = self.embedded.ended();
        load.ending();
        let mut loss = Loss::None;
        match ending.end {
            _ if died.is_some() => {}
            End::Stop => self.embedded.stop()?,
            End::Kill => {
                // A power cut in the next start may still remove records that this process had not flushed.
                if ending.cut_while_starting.is_some() {
                    loss = written_loss(Instant::now());
                }
                self.kills += 1;
            }
            End::Cut { moment, killed_after } => {
                load.disk_dying();
                loss = written_loss(self.cut(moment)?);
                std::thread::sleep(killed_after);
                self.kills += 1;
            }
        }
        self.embedded.kill();
        let result = block_on(self.runtime, load.join());
        if let Some(status) = died {
            anyhow::bail!(
                "the broker exited unexpectedly with {status}; its log ends with: {}",
                self.embedded.log_tail()
            );
        }
        result?;
        if matches!(ending.end, End::Cut { .. }) {
            self.power_on()?;
        }
        Ok(loss)
    }

    /// Adds the exit status of the broker to an error if the broker has ended. This is the usual reason for a broken
    /// connection during a pass.
    pub(super) fn blame(&mut self, error: anyhow::Error) -> anyhow::Error {
        match self.embedded.ended() {
            Some(status) => error.context(format!(
                "the broker exited unexpectedly with {status}; its log ends with: {}",
                self.embedded.log_tail()
            )),
            None => error,
        }
    }
}

/// Returns the allowed loss for a broker that ended at `ended_at`.
pub(super) fn written_loss(ended_at: Instant) -> Loss {
    Loss::Written { ended_at, age_max: layout::FLUSH_INTERVAL + CLOCK_SLACK }
}
