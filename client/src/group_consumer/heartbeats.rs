//! The background task of a group member. It sends heartbeats while the program is busy, and notifies the program of
//! changes. It does the I/O and reads the clock; the membership makes the decisions.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::membership::{FailureAction, Membership};
use crate::cluster::Cluster;
use crate::error::ClientError;
use crate::group_config::GroupConsumerConfig;
use crate::shutdown::spawn_member;

/// Longest time between two checks whether the program is stuck.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The state that a member's program and its background task share.
pub(crate) struct Shared {
    pub(crate) cluster: Arc<Cluster>,
    membership: Mutex<Membership>,
    /// A counter that rises whenever there is news for the program.
    news: watch::Sender<u64>,
    /// Requests a heartbeat now.
    pub(crate) heartbeat: Notify,
    /// Set when offsets must be committed.
    pub(crate) commit_due: AtomicBool,
    /// Set when a commit in the background has failed.
    pub(crate) commit_failed: AtomicBool,
    /// Number of polls by calls for records.
    pub(crate) calls: AtomicU64,
    /// Wakes the last call for records.
    pub(crate) reader: AtomicWaker,
    /// The error of the last heartbeat, while that heartbeat is retried.
    pub(crate) last_error: parking_lot::Mutex<Option<ClientError>>,
    pub(crate) is_closed: AtomicBool,
}

impl Shared {
    pub(crate) fn new(cluster: Arc<Cluster>, membership: Membership) -> Shared {
        Shared {
            cluster,
            membership: Mutex::new(membership),
            news: watch::Sender::new(0),
            heartbeat: Notify::new(),
            commit_due: AtomicBool::new(false),
            commit_failed: AtomicBool::new(false),
            calls: AtomicU64::new(0),
            reader: AtomicWaker::new(),
            last_error: parking_lot::Mutex::new(None),
            is_closed: AtomicBool::new(false),
        }
    }

    // Ignores a poisoned lock: the state is a plain value and stays valid.
    pub(crate) fn membership(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn news(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }

    pub(crate) fn tell(&self) {
        self.news.send_modify(|version| *version += 1);
        self.reader.wake();
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.heartbeat.notify_one();
    }
}

/// Starts the background task.
pub(crate) fn spawn(shared: &Arc<Shared>, config: GroupConsumerConfig) -> JoinHandle<()> {
    spawn_member(Arc::clone(&shared.cluster), run(Arc::clone(shared), config), reconnect_and_leave(Arc::clone(shared)))
}

/// Sends heartbeats until the member is closed, and then leaves the group.
async fn run(shared: Arc<Shared>, config: GroupConsumerConfig) {
    let mut poll_timer = PollTimer { calls: 0, since: Instant::now() };
    let mut commit_at = config.auto_commit_interval.map(|interval| Instant::now() + interval);
    let mut heartbeat_at = Some(Instant::now());
    let mut failures = 0;
    let mut failing_since = Instant::now();
    while !shared.is_closed.load(Ordering::Acquire) {
        let now = Instant::now();
        if poll_timer.look(&shared, now) >= config.poll_interval_max && shared.membership().may_lapse() {
            lapse(&shared, config.poll_interval_max).await;
            heartbeat_at = None;
        }
        if commit_at.is_some_and(|at| at <= now) {
            commit_at = config.auto_commit_interval.map(|interval| now + interval);
            shared.commit_due.store(true, Ordering::Release);
            shared.tell();
        }
        if heartbeat_at.is_some_and(|at| at <= now) {
            match heartbeat(&shared).await {
                HeartbeatOutcome::Accepted(interval) => {
                    failures = 0;
                    heartbeat_at = Some(Instant::now() + interval);
                }
                HeartbeatOutcome::Failed(error, FailureAction::Retry) => {
                    if failures == 0 {
                        failing_since = now;
                    }
                    failures += 1;
                    let is_over =
                        !error.is_retriable() && failing_since.elapsed() > shared.cluster.config.operation_timeout;
                    if is_over {
                        shared.membership().give_up(error);
                        shared.tell();
                    }
                    let wait = shared.cluster.config.backoff().random_delay(failures);
                    heartbeat_at = (!is_over).then(|| Instant::now() + wait);
                }
                HeartbeatOutcome::Failed(_, FailureAction::Rejoin) => heartbeat_at = Some(Instant::now()),
                HeartbeatOutcome::Failed(_, FailureAction::End) => heartbeat_at = None,
            }
            continue;
        }
        let next = [heartbeat_at, commit_at].into_iter().flatten().fold(now + LOOK_INTERVAL, Instant::min);
        tokio::select! {
            () = sleep_until(next) => {}
            () = shared.heartbeat.notified() => {
                // A member that has failed for good sends nothing more. During a failure, the backoff decides.
                if shared.membership().failure().is_none() && failures == 0 && !shared.membership().has_lapsed() {
                    heartbeat_at = Some(Instant::now());
                }
            }
        }
    }
    say_farewell(&shared).await;
}

enum HeartbeatOutcome {
    Accepted(Duration),
    Failed(ClientError, FailureAction),
}

async fn heartbeat(shared: &Shared) -> HeartbeatOutcome {
    let request = shared.membership().heartbeat();
    let outcome = shared.cluster.group_heartbeat(&request).await;
    *shared.last_error.lock() = outcome.as_ref().err().filter(|error| error.is_retriable()).cloned();
    let (spoken, is_news) = {
        let mut membership = shared.membership();
        let before = (membership.epoch(), membership.wanted());
        let spoken = match outcome {
            Ok(response) => HeartbeatOutcome::Accepted(membership.on_response(response)),
            Err(error) => {
                let next = membership.failed(error.clone());
                let group = &request.group_id;
                let member_id = membership.member_id();
                tracing::debug!(%group, %member_id, %error, ?next, "heartbeat failed");
                HeartbeatOutcome::Failed(error, next)
            }
        };
        let has_changed = before != (membership.epoch(), membership.wanted());
        let is_news = has_changed || membership.failure().is_some() || !membership.owns_its_target();
        (spoken, is_news)
    };
    if is_news {
        shared.tell();
    }
    spoken
}

/// Leaves the group because the program is stuck, so that other members get its partitions.
async fn lapse(shared: &Shared, after: Duration) {
    tracing::warn!(?after, "poll_interval_max exceeded; leaving the group until the next poll");
    say_farewell(shared).await;
    shared.membership().lapse();
    shared.tell();
}

async fn say_farewell(shared: &Shared) {
    let Some(farewell) = shared.membership().farewell() else { return };
    if let Err(error) = shared.cluster.group_heartbeat(&farewell).await {
        // The broker then ends the membership after the session timeout.
        tracing::debug!(%error, "could not leave the group");
    }
}

async fn reconnect_and_leave(shared: Arc<Shared>) -> Result<(), ClientError> {
    let Some(farewell) = shared.membership().farewell() else { return Ok(()) };
    let cluster = shared.cluster.reconnect().await?;
    cluster.group_heartbeat(&farewell).await.map(drop)
}

/// The time since the program last called for records.
struct PollTimer {
    calls: u64,
    since: Instant,
}

impl PollTimer {
    /// Returns the time without a call for records. A stream cannot see whether the program still waits for its next
    /// item. So each look wakes the last call, and a call in progress then counts as a new one.
    fn look(&mut self, shared: &Shared, now: Instant) -> Duration {
        let calls = shared.calls.load(Ordering::Relaxed);
        shared.reader.wake();
        if calls != self.calls {
            *self = PollTimer { calls, since: now };
            return Duration::ZERO;
        }
        now - self.since
    }
}
