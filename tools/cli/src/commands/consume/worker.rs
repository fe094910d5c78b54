//! Reads as a worker of a queue. A job is accepted only after it has been read from stdout.

use std::collections::VecDeque;

use ouzel_client::{Client, ClientError, Confirmation, ConsumedRecord, Job, Queue};

use super::args::ConsumeArgs;
use super::pipe::Pipe;
use super::waiting::print_warning;
use crate::selection::Topics;

/// Most jobs that a worker locks at once. It prints all of them before it handles a signal.
const POLL_JOBS_MAX: u64 = 100;

/// A member of a share group.
pub(super) struct Worker {
    /// The records of the last poll that are not printed yet.
    pub(super) polled: VecDeque<ConsumedRecord>,
    pub(super) queue: Queue,
    /// The jobs of the last poll.
    jobs: Vec<Job>,
    confirmations: Vec<Confirmation>,
    json: bool,
}

impl Worker {
    pub(super) async fn join(client: &Client, group: &str, topics: Topics, json: bool) -> Result<Worker, ClientError> {
        let queue = client.queue(group, topics.into_keys()).await?;
        Ok(Worker { polled: VecDeque::new(), queue, jobs: Vec::new(), confirmations: Vec::new(), json })
    }

    /// Accepts the earlier jobs, so the reader of stdout must have them. Then locks at most `left` jobs, and returns
    /// the first. Cancel-safe.
    pub(super) async fn poll(&mut self, left: u64) -> Result<ConsumedRecord, ClientError> {
        self.accept().await;
        self.jobs = loop {
            match self.queue.poll(left.min(POLL_JOBS_MAX) as usize).await {
                // The client has released that job, and one producer must not be able to stop every worker.
                Err(error @ ClientError::DecodeLimit { .. }) => {
                    print_warning(&format!("failed a job: {error}"), self.json);
                }
                polled => break polled?,
            }
        };
        self.polled = self.jobs.iter().map(|job| ConsumedRecord::clone(job)).collect();
        Ok(self.polled.pop_front().expect("a poll returns a job"))
    }

    /// Leaves the group. Accepts the last jobs if they were read, and otherwise releases them.
    pub(super) async fn close(mut self, is_printed: bool) {
        if is_printed {
            self.accept().await;
        }
        self.queue.close().await;
    }

    /// Accepts the jobs of the last poll, and warns of the first without a confirmation. Cancel-safe.
    async fn accept(&mut self) {
        self.confirmations.extend(self.jobs.drain(..).rev().map(Job::accept));
        while let Some(confirmation) = self.confirmations.last_mut() {
            if let Err(error) = confirmation.await {
                print_warning(&error.to_string(), self.json);
                self.confirmations.clear();
            }
            self.confirmations.pop();
        }
    }
}

/// Warns if a worker would fill a pipe with jobs. No writer can know how many of them the reader handles.
pub(super) fn warn_of_pipe(args: &ConsumeArgs, json: bool) {
    if args.queue.is_some() && args.count.is_none() && !args.quiet && Pipe::of_stdout().is_some() {
        print_warning(
            "jobs are accepted once they have been read from the pipe, even if the reader then fails; use --count to \
             set a limit, or `ouzel queue work` to run a command for each job",
            json,
        );
    }
}
