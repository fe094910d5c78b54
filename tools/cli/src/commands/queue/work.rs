//! `ouzel queue work`: takes a job whenever there is room to run one, and acknowledges it according to how its command
//! ends. The client library renews the locks in the background.

use std::os::fd::AsFd;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::{Args, FromArgMatches};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ouzel_client::{ClientError, Job, Queue};
use ouzel_protocol::units::counted;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use serde_json::json;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, interval, sleep_until};

use super::args::QueueWorkArgs;
use super::job_command::{Ending, JobCommand};
use super::topics_of;
use crate::commands::consume::{self, args::ConsumeArgs};
use crate::connect::{BrokerArgs, block_on, connect, connect_to};
use crate::interrupt::Signals;
use crate::output::{print_json, print_note, warn};
use crate::target::Target;

/// The exit code with which a command rejects its job. It is `EX_DATAERR` in sysexits.h.
const EXIT_REJECT: i32 = 65;
/// How often the worker checks whether it can reach the queue.
const CHECK_EVERY: Duration = Duration::from_secs(5);

pub(super) fn run(args: &QueueWorkArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    if args.command.is_empty() {
        return print_jobs(args, broker, json);
    }

    // A supervisor restarts a worker that fails, and each start would otherwise take a job and hand it back.
    JobCommand::check_program(args)?;
    // The commands run as our user, so they could otherwise read our environment and memory in /proc.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;

    block_on(async {
        let cluster = broker.target()?;
        let client = connect_to(&cluster, None).await?;
        let topics = topics_of(&client, &args.queue, &args.topics).await?;
        let queue = client.queue(&args.queue, topics).await?;
        let mut worker = Worker { args, cluster, json, queue, unstarted: Vec::new() };
        let result = worker.run(Signals::new()?).await;
        worker.queue.close().await;
        result
    })
}

/// Prints the jobs in the same way as `ouzel consume`.
fn print_jobs(args: &QueueWorkArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let topics = block_on(async { topics_of(&connect(broker).await?, &args.queue, &args.topics).await })?;
    let words = ["consume".to_owned(), "--".to_owned()].into_iter().chain(topics);
    let matches = ConsumeArgs::augment_args(clap::Command::new("consume")).try_get_matches_from(words)?;
    let consume = ConsumeArgs {
        queue: Some(args.queue.clone()),
        count: args.count,
        timeout_ms: args.idle_timeout,
        broker: broker.clone(),
        ..ConsumeArgs::from_arg_matches(&matches)?
    };
    consume::print(&consume, json, args.count.is_none()).map(drop)
}

struct Worker<'a> {
    args: &'a QueueWorkArgs,
    cluster: Target,
    json: bool,
    queue: Queue,
    /// Jobs whose command could not be started. They must outlive the queue, because dropping a job uses up one of its
    /// attempts, whereas closing the queue does not.
    unstarted: Vec<Job>,
}

impl Worker<'_> {
    /// Runs jobs until there is a reason to stop, and then waits for the running ones, even after an error.
    async fn run(&mut self, mut signals: Signals) -> Result<()> {
        let Self { args, json, .. } = *self;
        let concurrency = usize::from(args.concurrency.unwrap_or(1));
        let idle_timeout = Duration::from_millis(args.idle_timeout.unwrap_or(0));
        let mut running = FuturesUnordered::new();
        let mut left = args.count.unwrap_or(u64::MAX);
        let mut idle_since = Instant::now();
        let mut checks = interval(CHECK_EVERY);
        let mut is_stalled = false;
        let mut is_signalled = false;
        let mut stdout_closed = pin!(until_stdout_is_closed());
        let mut result = Ok(());

        loop {
            let takes_jobs = left > 0 && !is_signalled && result.is_ok();
            if !takes_jobs && running.is_empty() {
                return result;
            }

            tokio::select! {
                biased;
                signal = signals.next() => {
                    // `timeout` and a closing terminal send their signals twice, so only SIGINT may kill the jobs.
                    if is_signalled && signal == SignalKind::interrupt() {
                        bail!("killed {}, which will be retried", counted(running.len(), "running job"));
                    }
                    if !is_signalled && !running.is_empty() && !json {
                        print_note(&format!("waiting for {}", counted(running.len(), "running job")));
                    }
                    is_signalled = true;
                }
                () = &mut stdout_closed, if result.is_ok() => {
                    result = Err(anyhow!("stdout was closed, so every command that prints would fail its job"));
                }
                Some(finished) = running.next() => {
                    result = result.and(finished);
                    idle_since = Instant::now();
                }
                received = self.queue.recv(), if takes_jobs && running.len() < concurrency => {
                    // The client has released that job, and one producer must not be able to stop every worker.
                    if let Err(error @ ClientError::DecodeLimit { .. }) = &received {
                        warn(&format!("failed a job: {error}"), json);
                        continue;
                    }
                    match received.map_err(Into::into).and_then(|job| self.start(job)) {
                        Ok((job, command)) => running.push(finish(job, command, args, json)),
                        Err(error) => result = Err(error),
                    }
                    left -= 1;
                }
                () = sleep_until(idle_since + idle_timeout), if args.idle_timeout.is_some() && running.is_empty() => {
                    // Fail if the queue is unreachable, so that nobody mistakes it for an empty one.
                    return self.queue.last_error().map_or(Ok(()), |error| Err(error.into()));
                }
                _ = checks.tick() => {
                    let last_error = self.queue.last_error();
                    if !is_stalled && let Some(error) = &last_error {
                        warn(&format!("cannot fetch jobs, and will keep trying: {error}"), json);
                    }
                    is_stalled = last_error.is_some();
                }
            }
        }
    }

    fn start(&mut self, job: Job) -> Result<(Job, JobCommand)> {
        match JobCommand::start(self.args, &self.cluster, &job, self.json) {
            Ok(command) => Ok((job, command)),
            Err(error) => {
                self.unstarted.push(job);
                Err(error)
            }
        }
    }
}

/// Waits until stdout is a pipe whose reader has gone. Never returns for a file.
async fn until_stdout_is_closed() {
    // This constructor leaves the descriptor in blocking mode, which the commands that inherit it expect.
    if let Ok(stdout) = std::io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Waits for the command of a job, acknowledges the job, and reports the outcome.
async fn finish(job: Job, command: JobCommand, args: &QueueWorkArgs, json: bool) -> Result<()> {
    let ending = command.wait(args.job_timeout.map(Duration::from_millis)).await?;
    let at = job.topic_partition();
    let offset = job.offset;
    let attempt = job.delivery_count();

    let (outcome, confirmation) = match ending {
        Ending::Exited(0) => ("accepted", job.accept()),
        Ending::Exited(EXIT_REJECT) => ("rejected", job.reject()),
        _ => ("failed", job.release()),
    };
    let confirmed = confirmation.await;
    if let Err(error) = &confirmed {
        warn(&error.to_string(), json);
    }

    if json {
        return print_json(&json!({
            "topic": &*at.topic,
            "partition": at.partition.0,
            "offset": offset.0,
            "attempt": attempt,
            "outcome": outcome,
            "exit_code": ending.exit_code(),
            "confirmed": confirmed.is_ok(),
        }));
    }
    if ending != Ending::Exited(0) {
        let name = format!("{}/{} offset {offset}", at.topic, at.partition);
        print_note(&format!("job {name}, attempt {attempt}: {outcome} ({ending})"));
    }
    Ok(())
}
