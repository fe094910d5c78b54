//! The task behind a consumer. It sends the fetches that the state plans, and passes the results to the state. It does
//! the I/O and reads the clock; the state makes the decisions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use ouzel_protocol::native::{FEATURE_TRANSACTIONS, FetchResponse};
use ouzel_protocol::{IsolationLevel, Offset, OffsetSpec, PartitionIndex};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::fetch_state::{FetchPlan, FetchState, PartitionRequest, Reset};
use crate::followers;
use crate::metadata::MetadataImage;

/// Time between two looks whether followers must be chosen, and the shortest and the longest time between two choices.
const FOLLOWERS_LOOK: Duration = Duration::from_millis(50);
const FOLLOWERS_PAUSE: Duration = Duration::from_secs(1);
const FOLLOWERS_AGE_MAX: Duration = Duration::from_secs(10);

/// The state that a consumer and its fetches share.
pub(crate) struct Shared {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) state: Mutex<FetchState>,
    /// Wakes the fetcher when there may be something new to fetch.
    pub(crate) wake: Notify,
    /// Wakes the reader when there are records or an error.
    pub(crate) arrived: AtomicWaker,
}

impl Shared {
    pub(crate) fn new(cluster: Arc<Cluster>, state: FetchState) -> Shared {
        Shared { cluster, state: Mutex::new(state), wake: Notify::new(), arrived: AtomicWaker::new() }
    }

    /// Looks up offsets with the consumer's isolation level.
    pub(crate) async fn list_offsets(
        &self,
        topic: &str,
        wanted: &[(PartitionIndex, OffsetSpec)],
    ) -> Result<Vec<Offset>, ClientError> {
        let isolation = self.state.lock().config.isolation;
        self.cluster.list_offsets(topic, wanted, isolation).await
    }
}

/// Sends fetches until the consumer is dropped.
pub(crate) async fn run(shared: Arc<Shared>) {
    let Some(rack) = &shared.cluster.config.rack else { return send_fetches(&shared).await };
    shared.state.lock().placed_topics = Some(BTreeSet::new());
    tokio::select! {
        () = send_fetches(&shared) => {}
        () = choose_followers(&shared, rack) => {}
    }
}

/// Renews the choice of followers: soon after a partition has lacked one, and otherwise from time to time.
async fn choose_followers(shared: &Shared, rack: &str) {
    let mut due = Instant::now();
    loop {
        let topics = {
            let mut state = shared.state.lock();
            let is_due = std::mem::take(&mut state.wants_followers) || Instant::now() >= due;
            if is_due { std::mem::take(&mut state.read_topics) } else { BTreeSet::new() }
        };
        if !topics.is_empty() {
            match followers::find(&shared.cluster, rack, &topics).await {
                Ok(found) => shared.state.lock().followers.extend(found),
                Err(error) => tracing::debug!(%error, "could not choose followers to fetch from"),
            }
            shared.state.lock().placed_topics.get_or_insert_default().extend(&topics);
            shared.wake.notify_one();
            due = Instant::now() + FOLLOWERS_AGE_MAX;
        }
        tokio::time::sleep(if topics.is_empty() { FOLLOWERS_LOOK } else { FOLLOWERS_PAUSE }).await;
    }
}

async fn send_fetches(shared: &Arc<Shared>) {
    loop {
        let image = shared.cluster.image();
        let (plans, retry, wants_metadata) = {
            let mut state = shared.state.lock();
            if state.closed {
                return;
            }
            let plans = state.plan(&image, Instant::now());
            if state.has_error() {
                shared.arrived.wake();
            }
            (plans, state.next_retry(), std::mem::take(&mut state.wants_metadata))
        };
        if wants_metadata {
            tokio::spawn(refresh(Arc::clone(shared), image.generation));
        }
        for plan in plans {
            tokio::spawn(fetch(Arc::clone(shared), plan));
        }
        match retry {
            Some(at) => tokio::select! {
                () = shared.wake.notified() => {}
                () = tokio::time::sleep_until(at.into()) => {}
            },
            None => shared.wake.notified().await,
        }
    }
}

async fn fetch(shared: Arc<Shared>, mut plan: FetchPlan) {
    let cluster = &shared.cluster;
    let seen = cluster.image().generation;
    let max_wait = Duration::from_millis(plan.request.max_wait_ms.into());
    let responded = async {
        let connection = cluster.connection_towards(plan.owner.as_ref()).await?;
        if connection.hello().features & FEATURE_TRANSACTIONS == 0 {
            // An older broker has no transactions, and would refuse the level.
            plan.request.isolation = IsolationLevel::ReadUncommitted;
        }
        let response = connection.fetch(&plan.request, cluster.config.request_timeout + max_wait).await?;
        check_partitions(&plan.requested, &response, &connection)?;
        Ok::<FetchResponse, ClientError>(response)
    };
    let has_moved = |image: &MetadataImage| {
        plan.requested.iter().any(|request| image.owner(request.topic_id, request.partition) != plan.owner.as_ref())
    };
    let responded = cluster.unless_outdated(max_wait, responded, has_moved).await;
    let mut wants_metadata = false;
    let mut wake_reader = false;
    {
        let mut state = shared.state.lock();
        let now = Instant::now();
        for (index, requested) in plan.requested.iter().enumerate() {
            let result = match &responded {
                Ok(response) => Ok(&response.partitions[index]),
                Err(error) => Err(error.clone()),
            };
            let outcome = state.apply(requested, result, now, rand::random());
            wants_metadata |= outcome.wants_metadata;
            wake_reader |= outcome.wake_reader;
            if let Some(reset) = outcome.reset {
                tokio::spawn(look_up(Arc::clone(&shared), reset));
            }
        }
        state.fetch_done(&plan.owner);
    }
    if wake_reader {
        shared.arrived.wake();
    }
    shared.wake.notify_one();
    if wants_metadata {
        refresh(shared, seen).await;
    }
}

async fn refresh(shared: Arc<Shared>, seen: u64) {
    match shared.cluster.refresh(seen).await {
        Ok(_) => shared.wake.notify_one(),
        Err(error) => tracing::debug!(%error, "metadata refresh failed"),
    }
}

/// Checks that the partitions of a response are those of its request, in the same order.
fn check_partitions(
    requested: &[PartitionRequest],
    response: &FetchResponse,
    connection: &Connection,
) -> Result<(), ClientError> {
    let matches = requested.len() == response.partitions.len()
        && requested.iter().zip(&response.partitions).all(|(requested, result)| {
            requested.topic_id == result.topic_id && requested.partition == result.partition
        });
    if matches {
        return Ok(());
    }
    let problem = "the partitions in the fetch response do not match the request".to_owned();
    Err(ClientError::Protocol { address: connection.address().clone(), problem })
}

async fn look_up(shared: Arc<Shared>, reset: Reset) {
    let wanted = [(reset.partition, reset.spec)];
    let found = shared.list_offsets(&reset.topic, &wanted).await;
    let found = found.and_then(|offsets| match offsets.first() {
        Some(offset) => Ok(*offset),
        None => Err(ClientError::NothingAssigned),
    });
    if shared.state.lock().reset_done(&reset, found) {
        shared.arrived.wake();
    }
    shared.wake.notify_one();
}
