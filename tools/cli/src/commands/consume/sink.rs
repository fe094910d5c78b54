//! `ouzel consume --exec CMD`: collects a batch, runs the user's command on it until that succeeds, and then commits.
//!
//! The member only gives up partitions while it polls, and it doesn't poll while the command runs. So a rebalance
//! either waits for the batch to be committed, or takes the partition's records out before the command has seen them.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use ouzel_protocol::units::counted;
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::args::ConsumeArgs;
use super::batch::Batch;
use super::member::Member;
use super::renderer::Renderer;
use super::waiting::{End, LOOK_EVERY, Progress};
use crate::interrupt::Signals;
use crate::output::warn;
use crate::refusal::explained;
use crate::user_command::{Ending, Launcher, RunningCommand};

/// The bounds of the pause before a retry, which doubles after each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How often a batch is tried with `-e`. Without it, there is no limit.
const ATTEMPTS_MAX: u64 = 5;
/// How long we wait for the coordinator to confirm the end, before we check for signals again.
const END_CHECK_MAX: Duration = Duration::from_secs(5);

/// A member of a group whose records go to a shell command.
pub(super) struct Sink<'a> {
    pub(super) args: &'a ConsumeArgs,
    pub(super) script: &'a str,
    pub(super) launcher: Launcher,
    pub(super) member: Member<'a>,
    pub(super) renderer: &'a mut Renderer,
    pub(super) progress: &'a Progress,
    pub(super) json: bool,
}

/// Whether a signal has asked us to stop.
type Stop = watch::Sender<bool>;

impl Sink<'_> {
    /// Delivers batches until the end, and leaves the group.
    pub(super) async fn run(mut self) -> Result<End> {
        let mut signals = Signals::new()?;
        let stop = Stop::new(false);

        let end = tokio::select! {
            biased;
            () = handle_signals(&mut signals, &stop) => {
                Err(anyhow!("interrupted before the last batch was committed, so the next run will get it again"))
            }
            end = self.deliver_batches(&stop) => end,
        };
        tokio::select! {
            () = self.member.consumer.leave() => {}
            () = handle_signals(&mut signals, &stop) => {}
        }
        end
    }

    async fn deliver_batches(&mut self, stop: &Stop) -> Result<End> {
        loop {
            let mut batch = Batch::default();
            let end = self.collect(&mut batch, stop).await?;
            if !batch.is_empty() {
                self.progress.waits_since.set(None);
                self.deliver(&batch, stop).await?;
                self.progress.printed.set(self.progress.printed.get() + batch.records);
            }

            let committed = self.member.commit().await;
            if let Some(end) = end.or((*stop.borrow()).then_some(End::Interrupted)) {
                committed.context("cannot commit, so the next run will get the last records again")?;
                return Ok(end);
            }
            // The next commit includes these offsets, unless their partitions have gone to another member.
            if let Err(error) = committed {
                warn(&format!("cannot commit, so some records may be repeated: {}", explained(&error)), self.json);
            }
        }
    }

    /// Fills a batch until it is full or due, and returns the end if it is the last one. An idle member returns empty
    /// batches, because transaction markers move its positions too.
    async fn collect(&mut self, batch: &mut Batch, stop: &Stop) -> Result<Option<End>> {
        let Self { args, progress, .. } = *self;
        let patience = args.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        let mut line = Vec::new();
        let mut started = Instant::now();
        loop {
            let left = args.count.map_or(u64::MAX, |count| count - progress.printed.get() - batch.records);
            if left == 0 {
                return Ok(Some(End::Reached));
            }
            if batch.records >= args.batch_count || batch.bytes >= args.batch_bytes {
                return Ok(None);
            }

            if let Some(record) = self.member.polled.pop_front() {
                if batch.is_empty() {
                    started = Instant::now();
                }
                progress.waits_since.set(None);
                self.renderer.render(&record, &mut line).await?;
                batch.push(record.topic_partition(), &line);
                continue;
            }

            let batch_time = if batch.is_empty() { Duration::MAX } else { Duration::from_millis(args.batch_ms) };
            if *stop.borrow() || started.elapsed() >= batch_time {
                return Ok(None);
            }

            let since = progress.waits_since.get().unwrap_or_else(Instant::now);
            progress.waits_since.set(Some(since));
            let at_most = |pause: Duration| {
                pause.min(patience.saturating_sub(since.elapsed())).min(batch_time.saturating_sub(started.elapsed()))
            };
            let moved = self.member.poll(left.min(args.batch_count - batch.records), at_most(LOOK_EVERY)).await?;
            moved.iter().for_each(|at| batch.remove(at));
            self.member.commit_starts().await;
            if !self.member.polled.is_empty() {
                continue;
            }

            progress.fetch_status.replace(self.member.consumer.statistics().into());
            if timeout(at_most(END_CHECK_MAX), self.member.is_done()).await.unwrap_or(Ok(false))? {
                return Ok(Some(End::Reached));
            }
            if since.elapsed() >= patience {
                return Ok(Some(End::TimedOut));
            }
            if batch.is_empty() {
                return Ok(None);
            }
        }
    }

    /// Runs the command on a batch until it succeeds.
    async fn deliver(&self, batch: &Batch, stop: &Stop) -> Result<()> {
        let mut backoff = BACKOFF_MIN;
        let mut attempt = 1;
        loop {
            let ending = self.run_command(batch).await.context("cannot run the command of --exec")?;
            if ending == Ending::Exited(0) {
                return Ok(());
            }

            let failure = format!("the command failed on a batch of {} ({ending})", counted(batch.records, "record"));
            if self.args.stop().is_some() && attempt == ATTEMPTS_MAX {
                bail!("{failure}; gave up after {attempt} attempts, and the next run will get these records again");
            }
            if !*stop.borrow() {
                warn(&format!("{failure} in attempt {attempt}; retrying in {backoff:?}"), self.json);
            }
            if timeout(backoff, stop.subscribe().wait_for(|is_stopped| *is_stopped)).await.is_ok() {
                bail!("{failure}; stopped by a signal, and the next run will get these records again");
            }
            backoff = BACKOFF_MAX.min(backoff * 2);
            attempt += 1;
        }
    }

    /// Runs the command once. Each attempt gets its own file, because an earlier one may have changed it.
    async fn run_command(&self, batch: &Batch) -> std::io::Result<Ending> {
        let mut command = self.launcher.command("/bin/sh");
        command.args(["-c", "--", self.script]);
        RunningCommand::start(command, batch.texts())?.wait().await
    }
}

/// Sets `stop` on the first signal, and returns if Ctrl-C follows. Other repeats do not count, because `timeout` and a
/// closing terminal send their signals twice.
async fn handle_signals(signals: &mut Signals, stop: &Stop) {
    loop {
        let signal = signals.next().await;
        if stop.send_replace(true) && signal == SignalKind::interrupt() {
            return;
        }
    }
}
