//! The task that serves a queue at one node. Acknowledgements and fetches take turns. They never share a request,
//! because the confirmation would then wait for the next job.
//!
//! Each request with outcomes waits for a sync. So while single jobs follow each other quickly, the link *gathers*
//! their acceptances.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::NodeId;
use ouzel_protocol::share::AcknowledgeType;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::job::{LockedRecord, SharedLocks};
use super::member::Identity;
use super::routes::{Route, Routes};
use super::session::{FetchedPartition, Session};
use crate::error::ClientError;

/// Shortest wait of a fetch for a job.
const WAIT_MIN: Duration = Duration::from_millis(5);
/// Longest wait of a fetch for a job, and so of `close` for that fetch.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Time after a request with acknowledgements for which further acceptances may wait.
const GATHERING_TIME: Duration = Duration::from_millis(5);
/// Longest time between two renewals. They also keep the connection from being idle, and reveal its end.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The instructions for all links of a queue.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) routes: Routes,
    pub(super) is_closed: bool,
    /// The number of jobs for which the program waits.
    jobs_wanted: usize,
    /// The error that each link is retrying.
    last_errors: BTreeMap<NodeId, ClientError>,
}

/// A message to the program.
pub(super) enum Arrival {
    /// The result of a fetch, which may be empty.
    Records(Vec<LockedRecord>),
    /// An error that no retry mends.
    Error(ClientError),
    /// The end of the membership.
    Failure(ClientError),
}

/// The state of a queue at one node.
pub(super) struct Link {
    identity: Arc<Identity>,
    node: NodeId,
    plan: watch::Sender<Plan>,
    inbox: mpsc::UnboundedSender<Arrival>,
    locks: Arc<SharedLocks>,
    /// The arrival of the newest job.
    acquired_at: Instant,
    /// A time before the start or the last renewal of each lock.
    renewed_at: Instant,
    /// The arrival of the newest results.
    acknowledged_at: Instant,
    /// Whether the last fetch has wanted one job, and has got it for its first attempt. A job that has failed before
    /// must not share the fate of the next one.
    may_gather: bool,
    /// Failures since the last fetch without one.
    failures: u32,
}

impl Plan {
    /// Sets the number of jobs for which the program waits. Returns whether the links must wake up.
    pub(super) fn want(&mut self, jobs: usize) -> bool {
        std::mem::replace(&mut self.jobs_wanted, jobs) == 0 && jobs > 0
    }

    /// Returns an error that is being retried at a node which still leads one of the worker's partitions.
    pub(super) fn last_error(&self) -> Option<ClientError> {
        self.last_errors
            .iter()
            .find(|(node, _)| self.routes.by_node.contains_key(*node))
            .map(|(_, error)| error.clone())
    }

    /// Returns the partitions and the size of the next fetch at a node, if the program waits.
    fn fetch_at(&self, node: NodeId) -> Option<(Arc<Route>, usize)> {
        let route = self.routes.by_node.get(&node)?;
        (self.jobs_wanted > 0 && !self.is_closed).then(|| (Arc::clone(route), self.jobs_wanted))
    }
}

impl Link {
    pub(super) fn new(
        identity: Arc<Identity>,
        node: NodeId,
        plan: watch::Sender<Plan>,
        inbox: mpsc::UnboundedSender<Arrival>,
    ) -> Link {
        let now = Instant::now();
        Link {
            identity,
            node,
            plan,
            inbox,
            locks: Arc::default(),
            acquired_at: now,
            renewed_at: now,
            acknowledged_at: now,
            may_gather: false,
            failures: 0,
        }
    }

    /// Opens a session whenever the program waits for jobs and has none at this node. Returns after the close.
    pub(super) async fn run(mut self) {
        let mut plans = self.plan.subscribe();
        while !plans.borrow_and_update().is_closed {
            let Some((route, _)) = plans.borrow().fetch_at(self.node) else {
                let _ = plans.changed().await;
                continue;
            };

            let ended = self.serve(&route).await;
            self.locks.table.lock().clear();
            if let Err(error) = ended
                && !plans.borrow().is_closed
            {
                self.report(error);
                self.back_off().await;
            }
        }
    }

    /// Runs one session to its end.
    async fn serve(&mut self, route: &Route) -> Result<(), ClientError> {
        let mut session = Session::connect(Arc::clone(&self.identity), &route.address).await?;
        let mut plans = self.plan.subscribe();
        while !plans.borrow_and_update().is_closed {
            let interval = (session.lock_duration / 3).min(RENEWAL_INTERVAL_MAX);
            if self.renewed_at.elapsed() >= interval {
                self.renewed_at = Instant::now();
                self.locks.table.lock().renew();
            }
            let gathering_end = self.gathering_end();
            let has_sent = gathering_end.is_none() && self.acknowledge(&mut session).await?;

            let is_busy = self.locks.table.lock().is_busy();
            let is_draining = !plans.borrow().routes.by_node.contains_key(&self.node);
            let fetch = plans.borrow().fetch_at(self.node);
            if let Some((route, jobs_max)) = fetch {
                // Acknowledgements wait for the fetch, so its wait is a small part of the time of any running job.
                let wait = if is_busy { (self.acquired_at.elapsed() / 4).min(interval / 2) } else { WAIT_MAX };
                let wait = if gathering_end.is_some() { Duration::ZERO } else { wait.clamp(WAIT_MIN, WAIT_MAX) };
                self.fetch(&mut session, &route, jobs_max, wait).await?;
            } else if is_draining && !is_busy {
                break;
            } else if !has_sent {
                tokio::select! {
                    _ = plans.changed() => {}
                    () = self.locks.changed.notified() => {}
                    () = sleep_until(gathering_end.unwrap_or(self.renewed_at + interval)), if is_busy => {}
                }
            }
        }

        while self.acknowledge(&mut session).await? {}
        session.close().await
    }

    /// Returns the time until which the unsent acknowledgements may wait for more.
    fn gathering_end(&self) -> Option<Instant> {
        let end = self.acknowledged_at + GATHERING_TIME;
        (self.may_gather && Instant::now() < end && !self.locks.table.lock().is_urgent).then_some(end)
    }

    /// Sends the next acknowledgements. Returns whether there were any.
    async fn acknowledge(&mut self, session: &mut Session) -> Result<bool, ClientError> {
        let unsent = self.locks.table.lock().take_unsent();
        if unsent.is_empty() {
            return Ok(false);
        }

        let results = session.acknowledge(&unsent).await?;
        self.acknowledged_at = Instant::now();
        let mut table = self.locks.table.lock();
        for ((partition, sent), code) in unsent.into_iter().zip(results) {
            table.settle(partition, sent, code);
        }
        Ok(true)
    }

    async fn fetch(
        &mut self,
        session: &mut Session,
        route: &Route,
        jobs_max: usize,
        wait: Duration,
    ) -> Result<(), ClientError> {
        let wait = wait.min(self.identity.cluster.config.request_timeout / 2);
        let mut records = Vec::new();
        let mut errors = Vec::new();
        for fetched in session.fetch(route, jobs_max, wait).await? {
            errors.extend(self.lock(fetched, &mut records).err());
        }

        self.may_gather = jobs_max == 1 && records.first().is_some_and(|job| job.delivery_count == 1);
        let has_records = !records.is_empty();
        if has_records {
            self.acquired_at = Instant::now();
        }
        self.deliver(Arrival::Records(records));

        let Some(error) = errors.into_iter().min_by_key(ClientError::is_retriable) else {
            self.failures = 0;
            self.set_last_error(None);
            return Ok(());
        };
        self.report(error);
        if !has_records {
            self.back_off().await;
        }
        Ok(())
    }

    /// Adds the locks of a partition to the table, and their records to `out`. Returns the error of the partition.
    fn lock(&self, fetched: FetchedPartition, out: &mut Vec<LockedRecord>) -> Result<(), ClientError> {
        let FetchedPartition { partition, acquired, mut records, rest } = fetched;
        let mut table = self.locks.table.lock();
        for (offset, delivery_count) in acquired {
            let id = table.acquire(partition, offset);
            let is_undecoded = match &rest {
                Ok(first) => first.is_some_and(|first| offset >= first),
                Err(_) => records.is_empty(),
            };

            if let Some(record) = records.pop_front_if(|record| record.offset == offset) {
                out.push(LockedRecord { record, delivery_count, id, locks: Arc::clone(&self.locks) });
            } else if is_undecoded {
                table.finish(id, AcknowledgeType::Release, None);
            } else {
                table.finish(id, AcknowledgeType::Gap, None);
            }
        }
        rest.map(drop)
    }

    /// Passes a lasting error to the program, and records any other as the link's last error.
    fn report(&self, error: ClientError) {
        self.set_last_error(error.is_retriable().then(|| error.clone()));
        if error.wants_metadata() {
            self.identity.cluster.refresh_soon();
        } else if !error.is_retriable() {
            return self.deliver(Arrival::Error(error));
        }
        tracing::debug!(group = %self.identity.group, node = %self.node, %error, "queue request failed");
    }

    fn set_last_error(&self, last_error: Option<ClientError>) {
        self.plan.send_if_modified(|plan| {
            match last_error {
                Some(error) => plan.last_errors.insert(self.node, error),
                None => plan.last_errors.remove(&self.node),
            };
            // The other links have no reason to wake up.
            false
        });
    }

    /// Wakes the program. If it still waits for jobs, it says so again. So a dropped call causes no further fetch.
    fn deliver(&self, arrival: Arrival) {
        self.plan.send_if_modified(|plan| {
            // Only a closed queue has no receiver.
            let _ = self.inbox.send(arrival);
            plan.want(0)
        });
    }

    async fn back_off(&mut self) {
        self.failures = self.failures.saturating_add(1);
        sleep(self.identity.cluster.config.backoff().random_delay(self.failures)).await;
    }
}
