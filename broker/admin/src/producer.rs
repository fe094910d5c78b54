//! Produces the records that arrive over HTTP, from applications (`rest_proxy.rs`) and from the console.
//!
//! All requests of a node share one idempotent producer (`producer/connection.rs`), so concurrent requests share
//! batches, and the node takes one entry in each partition's producer table. That producer is a superuser without a
//! quota. Everything that depends on the caller therefore happens here, before a record reaches it: the ACL check, the
//! checks of the records (`producer/plan.rs`), the reservation of memory and the payment of the quota. A request that
//! fails any of these stores nothing.

mod connection;
mod plan;
mod record;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use ouzel_broker::admin::{NoResponse, ProduceQuota, QuotaWait, ShardHandle, View};
use ouzel_broker_core::access::Resource;
use ouzel_client::{ClientError, Delivery, Producer, Record, RecordMetadata};
use ouzel_protocol::access::Operation;
use ouzel_protocol::{PartitionIndex, ShardIndex};
use tokio::time::timeout;

use super::Admin;
use super::budget::{Budget, Reservation};
use super::gate::{self, HttpClient};
use super::responses::HttpError;
use super::server::Turns;
use super::shared_call::SharedCall;
use crate::limits::HTTP_QUOTA_WAIT_MS_MAX;
use connection::Connection;
pub(super) use connection::close_after_rotation;
use plan::{Plan, StickyPartition};
pub(super) use record::NewRecord;

/// How old the metadata may be by which records are accepted. They are never rejected by old metadata.
const VIEW_AGE_MAX: Duration = Duration::from_millis(100);

/// The state that all requests to produce share.
#[derive(Debug)]
pub(super) struct SharedProducer {
    /// The memory of unacknowledged records. It is separate from that of bodies, so slow uploads cannot use it up.
    budget: Arc<Budget>,
    view: SharedCall<Result<Arc<View>, NoResponse>>,
    sticky: StickyPartition,
    /// The single turn for steps that keep the listener's thread busy for a while.
    pub(super) slow_turn: Arc<Turns>,
    /// `None` until the first record arrives.
    connection: tokio::sync::Mutex<Option<Connection>>,
}

/// The results of a request's records, in their order.
#[derive(Debug)]
pub(super) struct Produced {
    pub(super) results: Vec<Result<RecordMetadata, ClientError>>,
    /// The memory of the request, which also covers a response that lists every record.
    pub(super) reservation: Reservation,
}

impl SharedProducer {
    pub(super) fn new(memory_bytes_max: u64) -> Self {
        Self {
            budget: Budget::new(memory_bytes_max),
            view: SharedCall::default(),
            sticky: StickyPartition::default(),
            slow_turn: Turns::new(0, 1),
            connection: tokio::sync::Mutex::default(),
        }
    }
}

/// Produces records for a client, and waits until each has been acknowledged or has failed. Parsing a body takes
/// time, so `parse` only runs if the client may write to the topic.
///
/// # Errors
/// The request was rejected as a whole, and no record was stored. The only exception is status 503 during a shutdown.
///
/// # Cancel safety
/// If you drop the future, either all records are sent or none. Their memory stays reserved until they are settled.
pub(super) async fn produce(
    admin: &Arc<Admin>,
    client: &HttpClient,
    topic: &str,
    parse: impl FnOnce() -> Result<Vec<NewRecord>, HttpError>,
) -> Result<Produced, HttpError> {
    client.authorizer.check(Operation::Write, Resource::topic(topic))?;
    let records = parse()?;
    let memory_bytes = records.iter().map(NewRecord::memory_bytes).sum();
    let mut reservation = admin.producer.budget.reserve(client.authorizer.holder(), memory_bytes)?;

    let plan = with_view(admin, |view| Plan::new(view, topic, &records, admin.producer.sticky.current())).await?;
    reservation.raise_to(plan.charge_bytes())?;
    if let Some(quota) = ProduceQuota::of(admin.broker.security(), &client.authorizer) {
        pay(quota, plan.stored_bytes).await?;
        // The user may have lost the permission while waiting (rule Q3).
        client.authorizer.renewed().check(Operation::Write, Resource::topic(topic))?;
    }

    let runtime = admin.http_runtime.as_ref().unwrap_or(&admin.api_runtime);
    let admin = Arc::clone(admin);
    let sending = runtime.spawn(async move {
        let producer = connection::producer_for(&admin, &plan).await?;
        Ok(Produced { results: send(&producer, &plan, records).await, reservation })
    });
    let stopping = |_| HttpError::unavailable("the records may have been stored", "the broker is shutting down");
    sending.await.map_err(stopping)?
}

/// Runs `decide` with recent metadata. If it fails, runs it again with the cluster's latest metadata, because the
/// client may just have created or changed its topic through another node (rule G13).
pub(super) async fn with_view<T>(
    admin: &Admin,
    decide: impl Fn(&Arc<View>) -> Result<T, HttpError>,
) -> Result<T, HttpError> {
    let now = Instant::now();
    if let Ok(view) = view_after(admin, now.checked_sub(VIEW_AGE_MAX).unwrap_or(now)).await
        && let Ok(decision) = decide(&view)
    {
        return Ok(decision);
    }

    if !gate::share_catch_up(admin).await {
        let why = "this node is starting, or cannot reach a majority of the nodes; try again, or use another node";
        return Err(HttpError::unavailable("cannot look up the topic", why));
    }
    let view = view_after(admin, Instant::now()).await?;
    decide(&view)
}

async fn view_after(admin: &Admin, since: Instant) -> Result<Arc<View>, NoResponse> {
    let call = async { admin.calls().one(ShardIndex(0), ShardHandle::view).await.map(Arc::new) };
    admin.producer.view.after(since, call).await
}

/// Waits until the quota allows this many bytes, or returns a 429 response if that takes too long.
async fn pay(quota: ProduceQuota, bytes: usize) -> Result<(), HttpError> {
    let started = Instant::now();
    let wait_max = Duration::from_millis(HTTP_QUOTA_WAIT_MS_MAX);
    let mut waited = Duration::ZERO;
    while let Err(QuotaWait { pause, woken }) = quota.try_pay(bytes) {
        if waited >= wait_max {
            let why = "the user's produce quota is used up; try again later";
            let error = HttpError::of(StatusCode::TOO_MANY_REQUESTS, "no record was stored", why);
            return Err(error.retry_after(quota.finish(waited)));
        }
        let _ = timeout(pause.min(wait_max - waited), woken).await;
        waited = started.elapsed();
    }
    quota.finish(waited);
    Ok(())
}

async fn send(producer: &Producer, plan: &Plan, records: Vec<NewRecord>) -> Vec<Result<RecordMetadata, ClientError>> {
    let mut deliveries: Vec<Result<Delivery, ClientError>> = Vec::with_capacity(records.len());
    for (new, partition) in records.into_iter().zip(&plan.partitions) {
        deliveries.push(match deliveries.last() {
            // The records were checked, so the cause is the topic. Each further attempt would wait for it again.
            Some(Err(error)) => Err(error.clone()),
            _ => enqueue(producer, &plan.topic.name, *partition, &new).await,
        });
    }

    let mut results = Vec::with_capacity(deliveries.len());
    for delivery in deliveries {
        results.push(match delivery {
            Ok(delivery) => delivery.await,
            Err(error) => Err(error),
        });
    }
    results
}

async fn enqueue(
    producer: &Producer,
    topic: &str,
    partition: PartitionIndex,
    new: &NewRecord,
) -> Result<Delivery, ClientError> {
    loop {
        let mut record = Record::to(topic).partition(partition).key(new.key.as_ref()).value(new.value.as_ref());
        record.headers.extend(new.headers.iter().map(|(name, value)| (name.into(), value.into())));
        match producer.enqueue(record).await {
            // This is reported once, and is about earlier requests to a topic that acknowledges before the fsync.
            Err(error @ ClientError::RecordsLost { .. }) => tracing::warn!(%error, "records sent over HTTP were lost"),
            enqueued => return enqueued,
        }
    }
}
