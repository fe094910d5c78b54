//! Posts jobs to an [`Endpoint`], and repeats their requests for as long as the [`OutageDetector`] says so.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use ouzel_client::{ConsumedHeader, Job};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{sleep, sleep_until, timeout};

use super::endpoint::{Endpoint, Reply};
use super::outage::{JobId, OutageDetector, Outcome, PAUSE_MIN, Room, Step, Tries};
use crate::output::{print_note, warn};

/// How often a worker that is starting tries to connect.
const CONNECT_EVERY: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(30);
const FULL_WARNING: &str = "too many jobs in a row were refused, so no further ones are tried; if the server is up and \
                            those jobs are to blame, make it respond to them with 422";

/// The state that all deliveries of a worker share. They run on one task.
pub(super) struct Deliveries {
    endpoint: Endpoint,
    json: bool,
    detector: RefCell<OutageDetector>,
    /// Limits the requests in flight, because the worker may hold more jobs than that.
    requests: Semaphore,
    /// Wakes the held jobs when the server has handled another one.
    succeeded: Notify,
    /// Wakes the worker when a job is held, which may make room for another.
    held: Notify,
    is_stopping: watch::Sender<bool>,
    warned_at: Cell<Option<Instant>>,
    /// Whether there has been a warning since the last note about a recovery.
    has_warned: Cell<bool>,
}

impl Deliveries {
    pub(super) fn new(endpoint: Endpoint, concurrency: usize, json: bool) -> Deliveries {
        Deliveries {
            endpoint,
            json,
            detector: RefCell::new(OutageDetector::new(concurrency, Instant::now())),
            requests: Semaphore::new(concurrency),
            succeeded: Notify::new(),
            held: Notify::new(),
            is_stopping: watch::Sender::new(false),
            warned_at: Cell::new(None),
            has_warned: Cell::new(false),
        }
    }

    /// Waits until the server accepts a connection. A worker must not take jobs before that, because the broker
    /// eventually blames a job that is handed back at every restart (rule S14).
    pub(super) async fn wait_for_server(&self, time_limit: Option<Duration>) -> Result<()> {
        let started_at = Instant::now();
        while let Some(reply) = self.endpoint.try_connect().await? {
            if time_limit.is_some_and(|limit| started_at.elapsed() >= limit) {
                bail!("cannot deliver jobs to {} ({reply}); start that server, or check --url", self.endpoint.name);
            }
            self.warn(&reply);
            sleep(CONNECT_EVERY).await;
        }
        self.warned_at.set(None);
        self.note_recovery();
        Ok(())
    }

    /// Waits until a worker that has `job_count` jobs may take more, and returns how many.
    pub(super) async fn wait_for_room(&self, job_count: usize) -> usize {
        loop {
            let room = self.detector.borrow().room(job_count);
            match room {
                Some(Room { at, job_count }) if at <= Instant::now() => return job_count,
                Some(Room { at, .. }) => sleep_until(at.into()).await,
                None => self.held.notified().await,
            }
        }
    }

    /// Sends a job until it has an outcome. Returns `None` if the worker stops before that.
    pub(super) async fn deliver(&self, job: &Job) -> Option<(Outcome, Reply)> {
        let id = JobId { partition: job.topic_partition(), offset: job.offset };
        let mut tries = Tries::new(id, bytes_of(job), Instant::now());
        let mut is_retry = false;
        loop {
            let permit = self.unless_stopping(self.requests.acquire()).await?;
            self.detector.borrow().note_request(&mut tries, Instant::now());
            let reply = self.endpoint.post(job).await;
            drop(permit);

            let step = self.detector.borrow_mut().note_reply(&mut tries, &reply, Instant::now());
            match step {
                Step::Finish(Outcome::Failed) => return Some((Outcome::Failed, reply)),
                Step::Finish(outcome) => {
                    self.succeeded.notify_waiters();
                    if is_retry {
                        self.note_recovery();
                    }
                    return Some((outcome, reply));
                }
                Step::RetryAfter(pause) => {
                    self.warn(&reply);
                    self.held.notify_waiters();
                    self.unless_stopping(self.pause(pause)).await?;
                    is_retry = true;
                }
            }
        }
    }

    /// Ends all deliveries, except for the requests that are in flight.
    pub(super) fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    async fn unless_stopping<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut is_stopping = self.is_stopping.subscribe();
        tokio::select! {
            biased;
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => None,
            output = future => Some(output),
        }
    }

    /// Waits before a retry. Another job's success cuts that short, so that held jobs go before new ones.
    async fn pause(&self, pause: Duration) {
        let succeeded = self.succeeded.notified();
        sleep(PAUSE_MIN).await;
        let _ = timeout(pause.saturating_sub(PAUSE_MIN), succeeded).await;
    }

    fn warn(&self, reply: &Reply) {
        if self.warned_at.get().is_some_and(|at| at.elapsed() < WARN_EVERY) {
            return;
        }
        self.warned_at.set(Some(Instant::now()));
        self.has_warned.set(true);

        let hint = match reply.status().map(|status| status.as_u16()) {
            Some(300..=399) => "; redirects are not followed, so pass the final URL",
            Some(401 | 403) => "; check the credentials in --header-file",
            Some(404 | 405) => "; check that the path in --url accepts POST",
            Some(415) => "; set the Content-Type that the handler expects in --header-file",
            _ => "",
        };
        warn(&format!("cannot deliver to {} ({reply}), and will keep trying{hint}", self.endpoint.name), self.json);
        if self.detector.borrow().is_full() {
            warn(FULL_WARNING, self.json);
        }
    }

    fn note_recovery(&self) {
        if self.has_warned.replace(false) && !self.json {
            print_note(&format!("delivering to {} again", self.endpoint.name));
        }
    }
}

/// Returns the memory that a job takes. It can be far more than its producer has sent, because of compression.
fn bytes_of(job: &Job) -> usize {
    let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
    let fields = job.headers.iter().map(|header| header.key.len() + length(header.value.as_deref()));
    let header_bytes = job.headers.len() * size_of::<ConsumedHeader>() + fields.sum::<usize>();
    length(job.key.as_deref()) + length(job.value.as_deref()) + header_bytes
}
