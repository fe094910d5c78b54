//! The public interface to work on a queue, as a member of a share group.
//!
//! | Module | Job |
//! |---|---|
//! | `member` | Sends the heartbeats. |
//! | `routes` | Sorts the assigned partitions by node. |
//! | `link` | Fetches, acknowledges and renews at one node, with one session after another. |
//! | `session` | Writes the requests of a share session, and reads their responses. |
//! | `locks` | Keeps the jobs of a session, and decides on its next acknowledgements. |
//! | `job` | Carries a record to the program, and its outcome back. |

mod job;
mod link;
mod locks;
mod member;
mod routes;
mod session;

use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use self::job::LockedRecord;
pub use self::job::{Confirmation, Job};
use self::link::{Arrival, Link, Plan};
use self::member::Member;
use self::routes::Routes;
use crate::cluster::Cluster;
use crate::config::invalid;
use crate::error::ClientError;
use crate::group_calls::check_group_id;
use crate::group_consumer::Assignment;
use crate::shutdown::spawn_member;

/// A worker in a share group. Any number of workers can read the same partition, and each record becomes a [`Job`] that
/// is locked for one of them. Every job is delivered at least once.
///
/// A worker only locks jobs when you ask for some. It then asks every node that leads one of its partitions, and if
/// several of them respond, the extra jobs stay locked for your next calls. A broker restart or a leader change only
/// causes a delay, although jobs that were in progress are delivered again.
///
/// The start position, the number of attempts, retry backoff, ordering and dead letters are all group settings on the
/// broker, which you can change with [`Admin::alter_group`](crate::Admin::alter_group).
///
/// # As a `Stream`
/// The stream yields the results of [`recv`](Self::recv), and `next` is cancel-safe too. It only ends after an error
/// that ends the membership.
pub struct Queue {
    plan: watch::Sender<Plan>,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
    arrived: VecDeque<LockedRecord>,
    /// The error that has ended the membership.
    failure: Option<ClientError>,
    task: JoinHandle<()>,
    /// The task leaves the group when this sender is dropped.
    open: oneshot::Sender<()>,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

impl Queue {
    pub(crate) async fn join(cluster: Arc<Cluster>, group: &str, topics: Vec<String>) -> Result<Queue, ClientError> {
        check_group_id(group)?;
        if topics.is_empty() {
            return Err(invalid("topics", "expected at least one"));
        }
        for topic in &topics {
            cluster.fresh_topic(topic).await?;
        }

        let patience = cluster.config.operation_timeout;
        let member = Member::join(Arc::clone(&cluster), group, topics).await?;
        let mut assignment = member.assignment();
        let plan = watch::Sender::new(Plan::default());
        // Each arrival responds to a call for jobs, which bounds the channel.
        let (inbox, arrivals) = mpsc::unbounded_channel();
        let (open, closed) = oneshot::channel();
        let leave = Member::reconnect_and_leave(Arc::clone(&member.identity));
        let task = spawn_member(cluster, run(member, plan.clone(), inbox, closed), leave);

        // The coordinator fixes the start of a partition before it assigns the partition.
        let _ = timeout(patience, assignment.wait_for(|assignment| !assignment.is_empty())).await;
        Ok(Queue { plan, arrivals, arrived: VecDeque::new(), failure: None, task, open })
    }

    /// Waits for the next job.
    ///
    /// # Errors
    /// Fails if you are not authorized, or a batch cannot be read. You can call this again afterwards, but if the
    /// coordinator has rejected the worker, every call returns the same error.
    ///
    /// # Cancel safety
    /// Cancel-safe: a job that arrives after you drop the future stays locked for your next call.
    pub async fn recv(&mut self) -> Result<Job, ClientError> {
        poll_fn(|context| self.poll_job(context, 1)).await
    }

    /// Waits for at least one job, and returns up to `jobs_max`. They are fetched in one request, so this is faster
    /// than [`recv`](Self::recv) for short jobs.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Cancel-safe, like [`recv`](Self::recv).
    pub async fn poll(&mut self, jobs_max: usize) -> Result<Vec<Job>, ClientError> {
        let jobs_max = jobs_max.max(1);
        let mut jobs = vec![poll_fn(|context| self.poll_job(context, jobs_max)).await?];
        jobs.extend(std::iter::from_fn(|| self.pop()).take(jobs_max - 1));
        Ok(jobs)
    }

    /// Returns the error of the last fetch if the worker is retrying it, such as an unreachable broker or an
    /// unavailable bucket. Use it to tell a stalled queue from an empty one. It does not contact the broker.
    #[must_use]
    pub fn last_error(&self) -> Option<ClientError> {
        self.plan.borrow().last_error()
    }

    /// Sends any pending acknowledgements, releases all other jobs, and leaves the group. This never returns an error,
    /// so await a job's [`Confirmation`] if you need to know that its acknowledgement was stored.
    ///
    /// Dropping the queue does the same in the background. If the runtime shuts down first, for example because `main`
    /// returned, the shutdown waits up to 2 seconds for the worker to leave, and the broker releases its jobs. Unsent
    /// acknowledgements are lost in that case, so those jobs are delivered again.
    ///
    /// # Cancel safety
    /// Dropping the future has the same effect as dropping the queue.
    pub async fn close(self) {
        drop(self.open);
        // If the task panicked, the panic was already reported.
        let _ = self.task.await;
    }

    fn poll_job(&mut self, context: &mut Context<'_>, jobs_max: usize) -> Poll<Result<Job, ClientError>> {
        loop {
            if let Some(failure) = &self.failure {
                return Poll::Ready(Err(failure.clone()));
            }
            if let Some(job) = self.pop() {
                return Poll::Ready(Ok(job));
            }

            // Links deliver under the same lock, so the plan never wants jobs that have just arrived.
            let mut arrival = Poll::Pending;
            self.plan.send_if_modified(|plan| {
                arrival = self.arrivals.poll_recv(context);
                plan.want(if arrival.is_pending() && self.arrivals.is_empty() { jobs_max } else { 0 })
            });
            match ready!(arrival).expect("the task of a queue reports its failure before it ends") {
                Arrival::Records(records) => self.arrived.extend(records),
                Arrival::Error(error) => return Poll::Ready(Err(error)),
                Arrival::Failure(error) => self.failure = Some(error),
            }
        }
    }

    /// Returns the next job that has arrived, and has not lost its lock since then.
    fn pop(&mut self) -> Option<Job> {
        std::iter::from_fn(|| self.arrived.pop_front()).map(Job::new).find(Job::is_locked)
    }
}

impl Stream for Queue {
    type Item = Result<Job, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.failure.is_some() {
            return Poll::Ready(None);
        }
        self.poll_job(context, 1).map(Some)
    }
}

/// Keeps the membership and a link to each leader, until the queue is closed.
async fn run(
    mut member: Member,
    plan: watch::Sender<Plan>,
    inbox: mpsc::UnboundedSender<Arrival>,
    closed: oneshot::Receiver<()>,
) {
    let identity = Arc::clone(&member.identity);
    let mut links = JoinSet::new();
    let mut linked = HashSet::new();
    let routing = follow_leaders(&identity.cluster, member.assignment(), |routes| {
        for node in routes.by_node.keys().filter(|node| linked.insert(**node)) {
            links.spawn(Link::new(Arc::clone(&identity), *node, plan.clone(), inbox.clone()).run());
        }
        plan.send_modify(|plan| plan.routes = routes);
    });
    tokio::select! {
        _ = closed => {}
        failure = member.stay() => drop(inbox.send(Arrival::Failure(failure))),
        () = routing => unreachable!("it follows for ever"),
    }

    plan.send_modify(|plan| plan.is_closed = true);
    // `join_all` would panic if the runtime is shutting down and has cancelled a link.
    while links.join_next().await.is_some() {}
    member.leave().await;
}

/// Passes the routes to `publish` whenever the assignment or the metadata changes. Never returns.
async fn follow_leaders(
    cluster: &Cluster,
    mut assignment: watch::Receiver<Assignment>,
    mut publish: impl FnMut(Routes),
) {
    let mut images = cluster.images();
    loop {
        let routes = Routes::new(&assignment.borrow_and_update(), &images.borrow_and_update());
        let leaderless = routes.leaderless.clone();
        publish(routes);

        let look_up = async {
            sleep(cluster.config.backoff_max).await;
            for topic in &leaderless {
                if let Err(error) = cluster.fresh_topic(topic).await {
                    tracing::debug!(%topic, %error, "metadata refresh failed");
                }
            }
        };
        tokio::select! {
            _ = assignment.changed() => {}
            _ = images.changed() => {}
            () = look_up, if !leaderless.is_empty() => {}
        }
    }
}
