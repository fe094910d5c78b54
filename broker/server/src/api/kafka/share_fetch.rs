//! Handles ShareFetch and ShareAcknowledge. A request continues the connection's share session, applies its
//! acknowledgements, and then acquires new records. It runs to completion even if the client disconnects, so that no
//! record can be locked after its session has ended.

mod rows;

use std::time::Duration;

use bytes::Bytes;
use ouzel_groups::TopicPartition;
use ouzel_groups::limits::GROUP_ID_BYTES_MAX;
use ouzel_groups::queue::{AcquiredRange, SessionEnd, SessionError, ShareSession};
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::kafka::{KafkaError, ShareAcknowledgeRequest, ShareFetchRequest};
use ouzel_runtime::{Instant, pace};

use self::rows::Rows;
use super::connection::KafkaConnection;
use super::convert::{self, Conversion};
use super::names::partition_ref;
use super::refusal::ApiError;
use super::refused_response::refuse_with;
use super::request::{HandlerResult, KafkaRequest, ResponsePermit};
use super::share_session::{OpenSession, SessionTurn};
use crate::connection::records_permit::unshare;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::queues::acquire::{Delivery, Demand};
use crate::services::queues::batches::{keep_covered, thin};
use crate::services::queues::fetch::{Fetched, may_read};
use crate::services::queues::worker::Worker;
use crate::shard::state::ShardState;

/// Longest time for which one response thins its batches. The locks run meanwhile.
const THINNING_TIME_MAX: Duration = Duration::from_millis(100);

/// The reason why a request has no results for its partitions.
enum Failure {
    Refused(ApiError),
    Closed(ConnectionError),
}

pub(super) async fn fetch(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let fetch: ShareFetchRequest<'_> = request.message_paced().await?;
    // On the heap, because the requests of all other APIs would otherwise have memory for it.
    match Box::pin(try_fetch(connection, request, &fetch, &mut permit)).await {
        Ok(rows) => rows.respond_to_fetch(connection, permit, lock_duration_ms(connection, fetch.group_id)).await,
        Err(failure) => failure.respond(connection, request, permit).await,
    }
}

pub(super) async fn acknowledge(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: ShareAcknowledgeRequest<'_> = request.message_paced().await?;
    match Box::pin(try_acknowledge(connection, &body)).await {
        Ok(rows) => rows.respond_to_acknowledge(connection, permit, lock_duration_ms(connection, body.group_id)).await,
        Err(failure) => failure.respond(connection, request, permit).await,
    }
}

async fn try_fetch(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    fetch: &ShareFetchRequest<'_>,
    permit: &mut ResponsePermit,
) -> Result<Rows, Failure> {
    let state = &connection.state;
    let (group, member) = check_names(fetch.group_id, fetch.member_id)?;
    if fetch.is_renew_ack && [fetch.max_wait_ms, fetch.min_bytes, fetch.max_bytes, fetch.max_records] != [0; 4] {
        return Err(invalid(
            "a fetch that renews locks cannot acquire records; set its wait time and size limits to 0",
        ));
    }

    let mut turn = connection.share_slot().turn().await;
    let mut rows = Rows::read(&fetch.topics, fetch.is_renew_ack).await.map_err(Failure::Refused)?;
    let open = match fetch.share_session_epoch {
        ShareSession::OPENING_EPOCH if rows.has_acknowledgements() => {
            return Err(invalid("the fetch that opens a share session cannot include acknowledgements"));
        }
        // The end of the connection may have released its locks already.
        ShareSession::OPENING_EPOCH if connection.ended.is_set() => {
            return Err(Failure::Closed(ConnectionError::Closed));
        }
        ShareSession::OPENING_EPOCH => turn.reopen(connection, group, member).await,
        epoch => resume(&mut turn, (group, member), epoch)?,
    };
    open.worker.follow_quota(connection);
    if fetch.share_session_epoch == ShareSession::CLOSING_EPOCH {
        rows.acknowledge(connection, &open.worker).await;
        turn.close(SessionEnd::Closed).await;
        return Ok(rows);
    }

    change_partitions(&mut open.session, &rows, fetch).await;
    if !open.fit_memory(state) {
        turn.close(SessionEnd::Closed).await;
        let message = "not enough memory for the share session; fetch fewer partitions, or see `ouzel cluster usage`";
        return Err(Failure::Refused(ApiError::new(KafkaError::SHARE_SESSION_LIMIT_REACHED, message)));
    }
    rows.acknowledge(connection, &open.worker).await;
    if fetch.is_renew_ack {
        note_locks(connection, &open.worker);
    }

    permit.resources.work.keep(rows.bytes());
    if let Some(demand) = demand(fetch) {
        let deadline = deadline(request, fetch, &rows);
        let fetched = acquire(connection, open, demand, deadline).await.map_err(Failure::Closed)?;
        permit.resources.records = fetched.permit;
        rows.add_results(connection, fetched.results).await;
    }
    Ok(rows)
}

async fn try_acknowledge(connection: &KafkaConnection, body: &ShareAcknowledgeRequest<'_>) -> Result<Rows, Failure> {
    let names = check_names(body.group_id, body.member_id)?;
    if body.share_session_epoch == ShareSession::OPENING_EPOCH {
        let message = "ShareAcknowledge cannot open a share session; open it with a fetch of epoch 0";
        return Err(Failure::Refused(ApiError::new(KafkaError::INVALID_SHARE_SESSION_EPOCH, message)));
    }

    let mut turn = connection.share_slot().turn().await;
    let mut rows = Rows::read(&body.topics, body.is_renew_ack).await.map_err(Failure::Refused)?;
    let open = resume(&mut turn, names, body.share_session_epoch)?;
    open.worker.follow_quota(connection);
    rows.acknowledge(connection, &open.worker).await;
    if body.is_renew_ack {
        note_locks(connection, &open.worker);
    }
    if body.share_session_epoch == ShareSession::CLOSING_EPOCH {
        turn.close(SessionEnd::Closed).await;
    }
    Ok(rows)
}

/// Returns the group and the member of a request, if both are legal.
fn check_names<'a>(group: Option<&'a str>, member: Option<&'a str>) -> Result<(&'a str, &'a str), Failure> {
    let legal = |name: Option<&'a str>| name.filter(|name| (1..=GROUP_ID_BYTES_MAX).contains(&name.len()));
    let names = legal(group).zip(legal(member));
    names
        .ok_or_else(|| invalid(&format!("the group id and the member id must be 1 to {GROUP_ID_BYTES_MAX} bytes long")))
}

/// Counts a request in the session that it names.
fn resume<'t>(
    turn: &'t mut SessionTurn<'_>,
    (group, member): (&str, &str),
    epoch: i32,
) -> Result<&'t mut OpenSession, SessionError> {
    let open = turn.open.as_mut().ok_or(SessionError::NotFound)?;
    open.session.advance(group, member, epoch)?;
    Ok(open)
}

/// Adds the named partitions to a session. Then removes the forgotten ones, which may be named for acknowledgements.
async fn change_partitions(session: &mut ShareSession, rows: &Rows, fetch: &ShareFetchRequest<'_>) {
    let of_session = |PartitionRef { topic_id, partition }| TopicPartition { topic_id, partition };
    rows.partitions().for_each_paced(|at| _ = session.add(of_session(at))).await;

    for topic in &fetch.forgotten_topics_data {
        pace().await;
        let forgotten = topic.partitions.iter().map(|index| partition_ref(topic.topic_id, index));
        forgotten.for_each_paced(|at| session.forget(of_session(at))).await;
    }
}

/// Returns the records that a fetch wants; `None` if it only acknowledges.
fn demand(fetch: &ShareFetchRequest<'_>) -> Option<Demand> {
    let positive = |limit: i32| u32::try_from(limit).ok().filter(|limit| *limit > 0);
    Some(Demand { record_count: positive(fetch.max_records)?, bytes: positive(fetch.max_bytes)? as usize })
}

/// Returns the end of the long poll. A large request holds memory that others may need, so it waits only briefly.
fn deadline(request: &KafkaRequest, fetch: &ShareFetchRequest<'_>, rows: &Rows) -> Instant {
    let wait_ms = u32::try_from(fetch.max_wait_ms).unwrap_or(0).min(limits::FETCH_WAIT_MS_MAX);
    let wait = Duration::from_millis(wait_ms.into());
    let is_large = request.frame.len() + rows.bytes() > limits::WORK_FREE_BYTES;
    request.received + if is_large { wait.min(limits::WORK_CHECK_PAUSE) } else { wait }
}

/// Acquires records, prepares them for the client, and charges them to its quota.
async fn acquire(
    connection: &KafkaConnection,
    open: &mut OpenSession,
    demand: Demand,
    deadline: Instant,
) -> Result<Fetched, ConnectionError> {
    let state = &connection.state;
    let in_turn =
        open.session.next_turn().map(|TopicPartition { topic_id, partition }| PartitionRef { topic_id, partition });
    let mut partitions = in_turn.collect_paced().await;
    let OpenSession { worker, isolation_turn, .. } = open;
    let mut fetched =
        connection.queues.fetch(connection, worker, isolation_turn, &mut partitions, demand, deadline).await?;
    if let Some(PartitionRef { topic_id, partition }) = fetched.suspect {
        open.session.resume_at(TopicPartition { topic_id, partition });
    }

    let should_unshare = connection.should_unshare(fetched.read_bytes);
    let mut conversion = Conversion::default();
    let thinning_deadline = state.shard.now() + THINNING_TIME_MAX;
    for (at, result) in &mut fetched.results {
        let Ok(delivery) = result else { continue };
        let left_out = prepare(state, delivery, &mut conversion, thinning_deadline).await;
        if should_unshare {
            unshare(&mut delivery.records).await;
        }
        if !left_out.is_empty() {
            Box::pin(connection.queues.withdraw(&open.worker, *at, left_out)).await;
        }
        pace().await;
    }

    // The client's rights may have ended during the read (rule Q3).
    let is_allowed = may_read(connection, &open.worker);
    let mut withheld = Vec::new();
    if !matches!(is_allowed, Ok(true)) {
        withheld.extend(fetched.results.drain(..).filter_map(|(at, result)| Some((at, result.ok()?.ranges))));
    }
    let mut sent_bytes = 0;
    for (at, result) in &mut fetched.results {
        let Ok(delivery) = result else { continue };
        if let Err(denial) = connection.gate.check_topic(Operation::Read, at.topic_id) {
            withheld.push((*at, std::mem::take(&mut delivery.ranges)));
            *result = Err(denial);
            continue;
        }
        let bytes = delivery.records.iter().map(Bytes::len).sum();
        state.metrics.read(at.topic_id, bytes, || state.shard.now());
        state.partitions.traffic.count_fetched(*at, bytes);
        sent_bytes += bytes;
    }

    connection.pay(QuotaKey::ConsumerByteRate, sent_bytes);
    drop(fetched.turn.take());
    if sent_bytes > 0 {
        note_locks(connection, &open.worker);
    }

    for (at, ranges) in withheld {
        Box::pin(connection.queues.withdraw(&open.worker, at, ranges)).await;
        pace().await;
    }
    is_allowed.map(|_| fetched)
}

/// Thins the batches of a delivery, and converts the native ones. Returns the records that are left for a later fetch.
async fn prepare(
    state: &ShardState,
    delivery: &mut Delivery,
    conversion: &mut Conversion,
    thinning_deadline: Instant,
) -> Vec<AcquiredRange> {
    let mut records = thin(state, &delivery.records, &delivery.ranges, thinning_deadline).await;
    if convert::is_needed(&records) {
        records = Box::pin(conversion.for_kafka(state, records)).await.unwrap_or_else(|error| {
            tracing::error!(shard = state.index.0, %error, "a stored batch cannot be converted");
            // The locks expire, so that the queue passes this batch after its attempts.
            delivery.ranges.clear();
            Vec::new()
        });
    }
    delivery.records = records;
    keep_covered(&mut delivery.ranges, &delivery.records)
}

/// Keeps the connection open for the time of the locks that it has just got or renewed.
fn note_locks(connection: &KafkaConnection, worker: &Worker) {
    let duration_ms = lock_duration_ms(connection, Some(worker.group.as_str())).cast_unsigned();
    connection.watch().has_locks(connection.state.shard.now() + Duration::from_millis(duration_ms.into()));
}

fn lock_duration_ms(connection: &KafkaConnection, group: Option<&str>) -> i32 {
    connection.state.topics.image().group_rules(group.unwrap_or_default()).share.lock_duration_ms.cast_signed()
}

fn invalid(message: &str) -> Failure {
    Failure::Refused(ApiError::new(KafkaError::INVALID_REQUEST, message))
}

impl Failure {
    async fn respond(
        self,
        connection: &KafkaConnection,
        request: &KafkaRequest,
        permit: ResponsePermit,
    ) -> HandlerResult {
        match self {
            Self::Refused(ApiError { error, message }) => {
                refuse_with(connection, request, permit, error, &message).await
            }
            Self::Closed(error) => Err(error),
        }
    }
}

impl From<SessionError> for Failure {
    fn from(error: SessionError) -> Self {
        Self::Refused(ApiError::new(error_map::of_share_session(error), error.to_string()))
    }
}
