//! `ouzel queue work`: takes a job whenever there is room to run one, and acknowledges it according to how its command
//! or its HTTP request ends. The client library renews the locks in the background.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, FromArgMatches};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ouzel_client::{ClientError, Job, Queue};
use ouzel_protocol::units::counted;
use serde_json::json;
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, interval, sleep_until, timeout};

use super::args::QueueWorkArgs;
use super::delivery::Deliveries;
use super::endpoint::Endpoint;
use super::outage::Outcome;
use super::{job_command, topics_of};
use crate::commands::consume::{self, args::ConsumeArgs};
use crate::connect::{BrokerArgs, block_on, connect, connect_to};
use crate::interrupt::Signals;
use crate::output::{print_json, print_note, until_stdout_is_closed, warn};
use crate::user_command::{Ending, Launcher, RunningCommand};

/// The exit code with which a command rejects its job. It is `EX_DATAERR` in sysexits.h.
const EXIT_REJECT: i32 = 65;
/// How often the worker checks whether it can reach the queue.
const CHECK_EVERY: Duration = Duration::from_secs(5);

pub(super) fn run(args: &QueueWorkArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let concurrency = usize::from(args.concurrency.unwrap_or(1));
    let deliveries = match &args.url {
        Some(url) => Some(Deliveries::new(Endpoint::new(url, args)?, concurrency, json)),
        None if args.command.is_empty() => return print_jobs(args, broker, json),
        None => {
            // A supervisor restarts a worker that fails, and each start would otherwise take a job and hand it back.
            job_command::check_program(args)?;
            None
        }
    };
    let deliveries = deliveries.as_ref();

    block_on(async {
        let cluster = broker.target()?;
        let client = connect_to(&cluster, None).await?;
        let launcher = deliveries.is_none().then(|| Launcher::new(cluster)).transpose()?;
        let topics = topics_of(&client, &args.queue, &args.topics).await?;
        let join = async {
            if let Some(deliveries) = deliveries {
                deliveries.wait_for_server(args.idle_timeout.map(Duration::from_millis)).await?;
            }
            anyhow::Ok(client.queue(&args.queue, topics).await?)
        };
        let mut signals = Signals::new()?;
        let queue = tokio::select! {
            queue = join => queue?,
            _ = signals.next() => return Ok(()),
        };

        let mut worker = Worker { args, launcher, json, concurrency, deliveries, queue, unstarted: VecDeque::new() };
        let result = worker.run(signals).await;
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
    /// `None` if the worker posts its jobs.
    launcher: Option<Launcher>,
    json: bool,
    concurrency: usize,
    /// `None` if the worker runs commands.
    deliveries: Option<&'a Deliveries>,
    queue: Queue,
    /// Jobs that are about to start, or that have no outcome when the worker stops. They must outlive the queue,
    /// because dropping a job uses up one of its attempts, whereas closing the queue does not.
    unstarted: VecDeque<Job>,
}

/// The work on one job.
enum Task<'a> {
    Command(Box<RunningCommand>),
    Request(&'a Deliveries),
}

/// The result of a task.
struct Report {
    outcome: Outcome,
    reason: String,
    /// The name of `code` in JSON.
    code_name: &'static str,
    code: Option<i32>,
}

impl<'a> Worker<'a> {
    /// Runs jobs until there is a reason to stop, and then waits for the running ones, even after an error.
    async fn run(&mut self, mut signals: Signals) -> Result<()> {
        let Self { args, json, deliveries, .. } = *self;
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
            let is_stopping = is_signalled || result.is_err();
            if is_stopping && let Some(deliveries) = deliveries {
                deliveries.stop();
            }
            let takes_jobs = left > 0 && !is_stopping;
            let job_count = running.len();
            if !takes_jobs && job_count == 0 {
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
                () = &mut stdout_closed, if result.is_ok() && deliveries.is_none() => {
                    result = Err(anyhow!("stdout was closed, so every command that prints would fail its job"));
                }
                Some(finished) = running.next() => {
                    match finished {
                        Ok(unstarted) => self.unstarted.extend(unstarted),
                        Err(error) => result = result.and(Err(error)),
                    }
                    idle_since = Instant::now();
                }
                received = self.next_job(job_count, left), if takes_jobs => {
                    // The client has released that job, and one producer must not be able to stop every worker.
                    if let Err(error @ ClientError::DecodeLimit { .. }) = &received {
                        warn(&format!("failed a job: {error}"), json);
                        continue;
                    }
                    match received.map_err(Into::into).and_then(|job| self.start(job)) {
                        Ok((job, task)) => running.push(finish(job, task, args, json)),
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

    /// Waits until there is room for another job, and then for that job. Cancel-safe.
    async fn next_job(&mut self, job_count: usize, left: u64) -> Result<Job, ClientError> {
        let Some(deliveries) = self.deliveries else {
            return if job_count < self.concurrency { self.queue.recv().await } else { std::future::pending().await };
        };

        if self.unstarted.is_empty() {
            // Fetches take turns with acknowledgements, which wait for a sync, so one job per fetch would be too slow.
            let room = deliveries.wait_for_room(job_count).await;
            self.unstarted = self.queue.poll(left.min(room as u64) as usize).await?.into();
        }
        Ok(self.unstarted.pop_front().expect("a poll returns at least one job"))
    }

    fn start(&mut self, job: Job) -> Result<(Job, Task<'a>)> {
        if let Some(deliveries) = self.deliveries {
            return Ok((job, Task::Request(deliveries)));
        }
        let launcher = self.launcher.as_ref().expect("a worker without a URL runs commands");
        match job_command::start(self.args, launcher, &job, self.json) {
            Ok(command) => Ok((job, Task::Command(Box::new(command)))),
            Err(error) => {
                self.unstarted.push_back(job);
                Err(error)
            }
        }
    }
}

/// Waits for the task of a job, and acknowledges the job. Returns the job instead if it has no outcome.
async fn finish(job: Job, task: Task<'_>, args: &QueueWorkArgs, json: bool) -> Result<Option<Job>> {
    let report = match task {
        Task::Command(command) => {
            let time_limit = args.job_timeout.map_or(Duration::MAX, Duration::from_millis);
            let ending = timeout(time_limit, command.wait()).await.ok();
            let ending = ending.transpose().context("cannot wait for the command")?;
            let (outcome, code) = match ending {
                Some(Ending::Exited(0)) => (Outcome::Accepted, Some(0)),
                Some(Ending::Exited(EXIT_REJECT)) => (Outcome::Rejected, Some(EXIT_REJECT)),
                Some(Ending::Exited(code)) => (Outcome::Failed, Some(code)),
                Some(Ending::Signalled(_)) | None => (Outcome::Failed, None),
            };
            let reason = ending.map_or_else(|| "killed after --job-timeout".to_owned(), |ending| ending.to_string());
            Report { outcome, reason, code_name: "exit_code", code }
        }
        Task::Request(deliveries) => {
            let Some((outcome, reply)) = deliveries.deliver(&job).await else { return Ok(Some(job)) };
            let code = reply.status().map(|status| status.as_u16().into());
            Report { outcome, reason: reply.to_string(), code_name: "status", code }
        }
    };
    acknowledge(job, report, json).await?;
    Ok(None)
}

/// Acknowledges a job, and prints its outcome.
async fn acknowledge(job: Job, report: Report, json: bool) -> Result<()> {
    let at = job.topic_partition();
    let offset = job.offset;
    let attempt = job.delivery_count();

    let (outcome, confirmation) = match report.outcome {
        Outcome::Accepted => ("accepted", job.accept()),
        Outcome::Rejected => ("rejected", job.reject()),
        Outcome::Failed => ("failed", job.release()),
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
            (report.code_name): report.code,
            "confirmed": confirmed.is_ok(),
        }));
    }
    if report.outcome != Outcome::Accepted {
        let name = format!("{}/{} offset {offset}", at.topic, at.partition);
        print_note(&format!("job {name}, attempt {attempt}: {outcome} ({})", report.reason));
    }
    Ok(())
}
