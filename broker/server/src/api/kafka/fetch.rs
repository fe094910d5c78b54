//! Handles Fetch, with or without a fetch session (`fetch_session.rs`), using the same reads and long polls as the
//! native protocol. Records are sent as they are stored, except that native batches are converted first.
//!
//! This module also stores a connection's session between requests, and charges its memory to the shard.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::access::{Operation, QuotaKey};
use ouzel_protocol::kafka::{
    Array, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic, FetchTopicResponse, KafkaError, TopicRef,
};
use ouzel_protocol::{ErrorCode, IsolationLevel};
use ouzel_runtime::{Instant, Outgoing};
use ouzel_storage::LogOffsets;
use smallvec::SmallVec;

use super::convert::Conversion;
use super::fetch_session::{ChangedResults, FetchSession, PartitionResult, read_request};
use super::leader_hint::LeaderHints;
use super::refused_response::refuse;
use super::request::{Header, KafkaRequest, ResponsePermit};
use super::{convert, cost, names};
use crate::api::kafka::connection::KafkaConnection;
use crate::connection::records_permit::RecordsPermit;
use crate::connection::request::ReceivedRequest;
use crate::limits;
use crate::memory::fair_semaphore::FairPermit;
use crate::net::connection_error::ConnectionError;
use crate::partitions::fetch::{Collected, FetchLimits, collect, withhold_denied};
use crate::partitions::local_fetch::{FetchResults, FetchResultsGuard, LocalResult, gather, next_of};
use crate::partitions::log::Viewer;
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest};
use crate::requests::wire_protocol::TopicNaming;
use crate::shard::client_rack::ClientRack;
use crate::shard::state::ShardState;
use crate::shard::work_memory::{Growth, WorkGrant};

/// First version in which requests name topics by id (KIP-516).
const IDS_FROM: i16 = 13;
/// First version in which responses name new leaders with their addresses (KIP-951).
const HINTS_FROM: i16 = 16;
/// Session id and epoch of a client that uses no sessions, such as librdkafka.
const NO_SESSION: (i32, i32) = (0, -1);

/// A list that needs no allocation for the few partitions of a usual consumer.
type PartitionList<T> = SmallVec<T, 4>;

/// The session of a connection, except while a request uses it, and the permit for the session's memory.
#[derive(Default)]
pub(crate) struct SessionSlot {
    kept: RefCell<Option<FetchSession>>,
    memory: RefCell<Option<FairPermit>>,
}

impl SessionSlot {
    /// Takes the session for a request, see [`FetchSession::take_up`]. Adjusts the permit for the session's memory.
    fn take_up(
        &self,
        state: &ShardState,
        fetch: &FetchRequest<'_>,
        topics_by: TopicNaming,
    ) -> Result<Option<FetchSession>, KafkaError> {
        let mut kept = self.kept.borrow_mut();
        let had = self.memory.take();
        let had_bytes = had.as_ref().map_or(0, FairPermit::count);
        drop(had);

        // After an authentication, the session is charged to another principal, which may have no memory for it.
        kept.take_if(|_| had_bytes > state.memory.connections.session_bytes_free());
        let id = session_id(state);
        let taken =
            FetchSession::take_up(&mut kept, fetch, topics_by, id, state.memory.connections.session_bytes_free());

        let session = taken.as_ref().ok().and_then(Option::as_ref).or(kept.as_ref());
        let bytes = session.map_or(0, FetchSession::bytes);
        if bytes > 0 {
            self.memory.replace(Some(state.memory.connections.session(bytes)));
        }
        if bytes != had_bytes {
            state.memory_changed();
        }

        taken
    }

    /// Replaces the session by a new one. Other sessions may take the free memory meanwhile.
    async fn open(&self, state: &ShardState, fetch: &FetchRequest<'_>, topics_by: TopicNaming) -> Option<FetchSession> {
        drop((self.kept.take(), self.memory.take()));
        let session =
            FetchSession::open(fetch, topics_by, session_id(state), state.memory.connections.session_bytes_free())
                .await;
        let session = session.filter(|session| session.bytes() <= state.memory.connections.session_bytes_free());

        self.memory.replace(session.as_ref().map(|session| state.memory.connections.session(session.bytes())));
        state.memory_changed();
        session
    }

    /// Returns whether a request continues the session and only adds partitions or changes them.
    fn is_steady(&self, fetch: &FetchRequest<'_>) -> bool {
        let has_partitions = self.kept.borrow().as_ref().is_some_and(|session| !session.partitions().is_empty());
        has_partitions && fetch.session_epoch > 0 && fetch.forgotten_topics_data.is_empty()
    }

    fn put_back(&self, session: FetchSession) {
        self.kept.replace(Some(session));
    }
}

fn session_id(state: &ShardState) -> i32 {
    (state.shard.random() as i32 & i32::MAX).max(1)
}

/// A fetch for the task of its connection.
pub(crate) enum PendingFetch {
    Request(KafkaRequest, ResponsePermit),
    /// The session has all names, so a long poll need not hold the memory of its request.
    WithinSession(FetchSession, FetchLimits, ResponsePermit),
}

/// Queues a request after the connection's earlier fetches. One task handles them all, because they share a session.
pub(crate) fn queue(connection: &Rc<KafkaConnection>, waiting: PendingFetch) {
    if connection.fetches.push(waiting) {
        let connection = Rc::clone(connection);
        connection.state.shard.clone().spawn(async move {
            connection.state.shard.name_turn("Fetch");
            while let Some(waiting) = connection.fetches.next().await {
                connection.rank_task();
                let responded = match waiting {
                    PendingFetch::Request(request, permit) => {
                        connection.while_open(pin!(handle(&connection, request, permit))).await
                    }
                    PendingFetch::WithinSession(session, fetch_limits, permit) => {
                        connection.while_open(pin!(handle_within(&connection, session, fetch_limits, permit))).await
                    }
                };
                if let Err(error) = responded.flatten() {
                    connection.fail(&error);
                }
            }
        });
    }
}

/// Handles the steady requests of a consumer in the receive buffer, if no earlier request is in flight: those of a
/// session that remove no partition, and those without a session whose records are here. Returns any other request.
pub(crate) fn try_handle(
    connection: &Rc<KafkaConnection>,
    header: Header,
    mut request: ReceivedRequest<Option<Header>>,
    frame: &[u8],
) -> Result<Option<ReceivedRequest<Option<Header>>>, ConnectionError> {
    let (fetch, weight): (FetchRequest<'_>, _) = header.weighed(frame)?;
    let Some(work) = connection.state.memory.work.try_grant(cost::of_weight(header.api, weight)) else {
        return Ok(Some(request));
    };
    request.resources.work = work;

    if fetch.topics.len().max(weight.inner_rows as usize) > limits::INLINE_PARTITION_COUNT_MAX {
        return Ok(Some(request));
    }

    let is_turn = connection.response_order.is_turn_of(header.slot);
    if is_turn && (fetch.session_id, fetch.session_epoch) == NO_SESSION {
        return gather_outside(connection, header, &fetch, request);
    }
    if !is_turn || !connection.fetch_session.is_steady(&fetch) {
        return Ok(Some(request));
    }

    let ReceivedRequest { received, mut resources, .. } = request;
    resources.body = None;
    let permit = ResponsePermit::new(header, resources);

    let topics_by = TopicNaming::of(header.version, IDS_FROM);
    let taken = connection.fetch_session.take_up(&connection.state, &fetch, topics_by);
    let session = match taken.and_then(|session| session.ok_or(KafkaError::FETCH_SESSION_ID_NOT_FOUND)) {
        Ok(session) => session,
        Err(error_code) => {
            permit.respond(connection, &FetchResponse { error_code, ..FetchResponse::default() })?;
            return Ok(None);
        }
    };

    let fetch_limits = fetch_limits(connection, &fetch, received);
    if let Some((session, permit)) = respond_gathered(connection, session, &fetch_limits, permit)? {
        queue(connection, PendingFetch::WithinSession(session, fetch_limits, permit));
    }
    Ok(None)
}

async fn handle(
    connection: &Rc<KafkaConnection>,
    request: KafkaRequest,
    mut permit: ResponsePermit,
) -> Result<(), ConnectionError> {
    // Requests of other kinds come first. They must not wait for memory that this one holds.
    connection.response_order.turn_of(request.slot).await;

    let (fetch, weight): (FetchRequest<'_>, _) = request.weighed(&request.frame)?;
    request.pace().await;
    match connection.state.memory.work.grant(cost::of_weight(request.api, weight), Growth::Fixed).await {
        Ok(work) => permit.resources.work = work,
        Err(error) => return Box::pin(refuse(connection, &request, permit, error)).await,
    }

    let topics_by = TopicNaming::of(request.version, IDS_FROM);
    let fetch_limits = fetch_limits(connection, &fetch, request.received);
    let taken = if fetch.session_epoch == 0 && request.frame.len() > limits::UNPACED_BYTES_MAX {
        Ok(Box::pin(connection.fetch_session.open(&connection.state, &fetch, topics_by)).await)
    } else {
        connection.fetch_session.take_up(&connection.state, &fetch, topics_by)
    };

    match taken {
        Err(error_code) => permit.respond(connection, &FetchResponse { error_code, ..FetchResponse::default() }),
        Ok(None) => handle_outside(connection, &request, &fetch, topics_by, fetch_limits, permit).await,
        Ok(Some(session)) => {
            drop(request);
            permit.resources.body = None;
            handle_within(connection, session, fetch_limits, permit).await
        }
    }
}

fn fetch_limits(connection: &KafkaConnection, fetch: &FetchRequest<'_>, received: Instant) -> FetchLimits {
    let wait_ms = u64::try_from(fetch.max_wait_ms).unwrap_or(0).min(limits::FETCH_WAIT_MS_MAX.into());
    FetchLimits {
        bytes_min: usize::try_from(fetch.min_bytes).unwrap_or(0),
        bytes_max: u32::try_from(fetch.max_bytes).unwrap_or(0),
        deadline: received + Duration::from_millis(wait_ms),
        viewer: Viewer {
            client: connection.peer,
            rack: ClientRack::named(&connection.state, fetch.rack_id),
            isolation: IsolationLevel::from_kafka(fetch.isolation_level),
        },
    }
}

/// Handles a request without a session. The response borrows the names of topics from the frame. So the frame is kept
/// until the response is written, and so are the permits for all of its bytes, including those after the message.
async fn handle_outside(
    connection: &Rc<KafkaConnection>,
    request: &KafkaRequest,
    fetch: &FetchRequest<'_>,
    topics_by: TopicNaming,
    fetch_limits: FetchLimits,
    mut permit: ResponsePermit,
) -> Result<(), ConnectionError> {
    let state = &connection.state;
    if topics_by == TopicNaming::Name {
        names::look_up(state, fetch.topics.iter().map(|topic| topic.topic)).await;
        request.pace().await;
    }

    let mut reads = PartitionList::new();
    for topic in &fetch.topics {
        request.pace().await;
        read_requests(connection, &topic, topics_by).for_each_paced(|read| reads.push(read)).await;
    }
    let (outcomes, records_permit) = collect_for_kafka(connection, &reads, fetch_limits).await?;

    let mut records = Vec::new();
    let mut partition_results = Vec::with_capacity(outcomes.len());
    for (read, outcome) in reads.iter().zip(outcomes) {
        pace_at(partition_results.len()).await;
        partition_results.push(found(state, read, outcome, (topics_by, fetch_limits.viewer.isolation), &mut records));
    }
    permit.resources.records = Some(records_permit);

    let mut partition_results = partition_results.into_iter();
    let mut responses = PartitionList::with_capacity(reads.len());
    let mut hints = LeaderHints::default();
    for topic in &fetch.topics {
        request.pace().await;
        let rows = partition_responses(connection, request.version, &topic, &mut partition_results, &mut hints);
        rows.for_each_paced(|response| responses.push(response)).await;
    }

    let records = next_of(records, Outgoing::push);
    if request.frame.len() > limits::UNPACED_BYTES_MAX {
        return Box::pin(respond_outside_paced(connection, fetch, responses.into_vec(), &hints, permit, records)).await;
    }
    let topics: PartitionList<_> = topic_responses(fetch, &responses).collect();
    respond_outside(connection, &topics, &hints, permit, records)
}

/// Handles a request without a session, if all records are in this shard's memory and they are enough for a response.
/// Otherwise returns the request.
fn gather_outside(
    connection: &KafkaConnection,
    header: Header,
    fetch: &FetchRequest<'_>,
    request: ReceivedRequest<Option<Header>>,
) -> Result<Option<ReceivedRequest<Option<Header>>>, ConnectionError> {
    let topics_by = TopicNaming::of(header.version, IDS_FROM);
    let mut reads = PartitionList::new();
    for topic in &fetch.topics {
        reads.extend(read_requests(connection, &topic, topics_by));
    }

    let fetch_limits = fetch_limits(connection, fetch, request.received);
    let Some((mut fetched, records_permit)) = gather_for_kafka(connection, reads.iter().copied(), &fetch_limits) else {
        return Ok(Some(request));
    };

    let mut permit = ResponsePermit::new(header, request.resources);
    permit.resources.records = Some(records_permit);

    let FetchResults { results, pieces } = &mut *fetched;
    let mut partition_results =
        results.iter().map(|result| result_of(result, topics_by, fetch_limits.viewer.isolation));
    let mut responses = PartitionList::new();
    let mut hints = LeaderHints::default();
    for topic in &fetch.topics {
        responses.extend(partition_responses(connection, header.version, &topic, &mut partition_results, &mut hints));
    }

    let topics: PartitionList<_> = topic_responses(fetch, &responses).collect();
    respond_outside(connection, &topics, &hints, permit, next_of(pieces.drain(..), Outgoing::share)).map(|()| None)
}

/// Returns the partitions that a request names in one topic.
fn read_requests(
    connection: &KafkaConnection,
    topic: &FetchTopic<'_>,
    topics_by: TopicNaming,
) -> impl Iterator<Item = ReadRequest> {
    let topic_id = match topics_by.topic(topic.topic, topic.topic_id) {
        TopicRef::Id(topic_id) => topic_id,
        TopicRef::Name(name) => names::topic_id(connection, Operation::Read, name),
    };
    topic.partitions.iter().map(move |request| read_request(topic_id, &request))
}

/// Returns the responses for the partitions of one topic, from the next of `results`.
fn partition_responses(
    connection: &KafkaConnection,
    version: i16,
    topic: &FetchTopic<'_>,
    results: impl Iterator<Item = PartitionResult>,
    hints: &mut LeaderHints,
) -> impl Iterator<Item = FetchPartitionResponse<'static>> {
    topic.partitions.iter().zip(results).map(move |(request, found)| {
        let mut response = found.response(request.partition);
        if version >= HINTS_FROM {
            response.current_leader =
                hints.of(connection, found.error, || names::partition_ref(topic.topic_id, request.partition));
        }
        response
    })
}

/// Divides the responses for all partitions of a request among its topics.
fn topic_responses<'a>(
    fetch: &'a FetchRequest<'a>,
    mut rest: &'a [FetchPartitionResponse<'a>],
) -> impl Iterator<Item = FetchTopicResponse<'a>> {
    fetch.topics.iter().map(move |topic| {
        let partitions = rest.split_off(..topic.partitions.len()).unwrap_or_default().into();
        FetchTopicResponse { topic: topic.topic, topic_id: topic.topic_id, partitions }
    })
}

/// Sends one result for each partition of the request.
fn respond_outside(
    connection: &KafkaConnection,
    topics: &[FetchTopicResponse<'_>],
    hints: &LeaderHints,
    permit: ResponsePermit,
    records: impl FnMut(&mut Outgoing, usize),
) -> Result<(), ConnectionError> {
    permit.respond_with_records(connection, &response_outside(connection, topics.into(), hints), records)
}

/// Sends the same response as [`respond_outside`], while other tasks run in between.
async fn respond_outside_paced(
    connection: &KafkaConnection,
    fetch: &FetchRequest<'_>,
    partitions: Vec<FetchPartitionResponse<'_>>,
    hints: &LeaderHints,
    permit: ResponsePermit,
    records: impl FnMut(&mut Outgoing, usize),
) -> Result<(), ConnectionError> {
    let mut partitions = partitions.into_iter();
    let mut writer = permit.begin_rows(fetch.topics.len(), |topics| response_outside(connection, topics, hints))?;
    for topic in &fetch.topics {
        let row = |partitions| FetchTopicResponse { topic: topic.topic, topic_id: topic.topic_id, partitions };
        permit.push_nested(&mut writer, partitions.by_ref().take(topic.partitions.len()), row).await?;
    }
    permit.respond_rows_with_records(connection, writer, records)
}

fn response_outside<'a>(
    connection: &KafkaConnection,
    responses: Array<'a, FetchTopicResponse<'a>>,
    hints: &'a LeaderHints,
) -> FetchResponse<'a> {
    FetchResponse {
        throttle_time_ms: connection.throttle_time_ms(QuotaKey::ConsumerByteRate),
        responses,
        node_endpoints: hints.endpoints(),
        ..FetchResponse::default()
    }
}

/// Reads as [`collect`] does, and converts native batches.
async fn collect_for_kafka(
    connection: &KafkaConnection,
    reads: &[impl AsRef<ReadRequest>],
    fetch_limits: FetchLimits,
) -> Result<(Vec<ReadOutcome>, RecordsPermit), ConnectionError> {
    let state = &connection.state;
    let Collected { mut outcomes, permit, order } = collect(connection, reads, fetch_limits).await?;

    let mut conversion: Option<Conversion> = None;
    for index in order.indices() {
        let outcome = &mut outcomes[index];
        if !convert::is_needed(&outcome.records) {
            continue;
        }

        let conversion = conversion.get_or_insert_default();
        match Box::pin(conversion.for_kafka(state, std::mem::take(&mut outcome.records))).await {
            Ok(records) => outcome.records = records,
            Err(error) => {
                tracing::error!(shard = state.index.0, %error, "a stored batch cannot be converted");
                outcome.error = ErrorCode::CorruptMessage;
            }
        }
        outcome.is_cut_short |= conversion.has_left_out;
    }

    if let Some(conversion) = conversion {
        if conversion.has_left_out {
            order.advance(connection, reads, &outcomes, fetch_limits.viewer.isolation).await;
        }
        withhold_denied(connection, reads, &mut outcomes)?;
    }
    Ok((outcomes, permit))
}

/// Reads as [`gather`] does, unless a batch must be converted.
fn gather_for_kafka<'c>(
    connection: &'c KafkaConnection,
    reads: impl Iterator<Item = ReadRequest> + Clone,
    fetch_limits: &FetchLimits,
) -> Option<(FetchResultsGuard<'c>, RecordsPermit)> {
    gather(connection, &connection.scratch.fetch_results, reads, fetch_limits, |pieces| !convert::is_needed(pieces))
}

fn result_of(result: &LocalResult, topics_by: TopicNaming, isolation: IsolationLevel) -> PartitionResult {
    PartitionResult::new(error_map::of_fetch(result.error, topics_by), result.offsets, isolation, result.records_bytes)
}

/// Handles a request in a session, and puts the session back. The response has only partitions with news for the
/// client.
async fn handle_within(
    connection: &Rc<KafkaConnection>,
    mut session: FetchSession,
    fetch_limits: FetchLimits,
    mut permit: ResponsePermit,
) -> Result<(), ConnectionError> {
    let state = &connection.state;
    permit.resources.work = WorkGrant::default();
    let granted = state.memory.work.grant(session_work_bytes(state, &session), Growth::Fixed).await;
    permit.resources.work = granted.expect("a session needs no more than one request may have");

    if !session.is_found_at(state.topics.version()) {
        names::look_up(state, session.names()).await;
        session.find(state.topics.version(), |name| names::topic_id(connection, Operation::Read, name));
    }

    let (outcomes, records_permit) = collect_for_kafka(connection, session.partitions(), fetch_limits).await?;
    let mut records = Vec::new();
    let mut news = ChangedResults::new();
    for (position, outcome) in outcomes.into_iter().enumerate() {
        pace_at(position).await;
        let read = session.partitions()[position].as_ref();
        let partition_result =
            found(state, read, outcome, (session.topics_by(), fetch_limits.viewer.isolation), &mut records);
        if session.note(position, &partition_result) {
            news.push((position, partition_result));
        }
    }

    permit.resources.records = Some(records_permit);
    respond_news(connection, session, &news, permit, next_of(records, Outgoing::push))
}

/// Handles a request in a session, and puts the session back, if all records are in this shard's memory and they are
/// enough for a response. Otherwise returns the session.
fn respond_gathered(
    connection: &Rc<KafkaConnection>,
    mut session: FetchSession,
    fetch_limits: &FetchLimits,
    mut permit: ResponsePermit,
) -> Result<Option<(FetchSession, ResponsePermit)>, ConnectionError> {
    let state = &connection.state;
    permit.resources.work = WorkGrant::default();
    let work = state.memory.work.try_grant(session_work_bytes(state, &session));
    let Some(work) = work.filter(|_| session.is_found_at(state.topics.version())) else {
        return Ok(Some((session, permit)));
    };

    let reads = session.partitions().iter().map(|cached| *cached.as_ref());
    let Some((mut fetched, records_permit)) = gather_for_kafka(connection, reads, fetch_limits) else {
        return Ok(Some((session, permit)));
    };

    let mut news = ChangedResults::new();
    for (position, result) in fetched.results.iter().enumerate() {
        let partition_result = result_of(result, session.topics_by(), fetch_limits.viewer.isolation);
        if session.note(position, &partition_result) {
            news.push((position, partition_result));
        }
    }

    permit.resources.records = Some(records_permit);
    permit.resources.work = work;
    let records = next_of(fetched.pieces.drain(..), Outgoing::share);
    respond_news(connection, session, &news, permit, records)?;
    Ok(None)
}

/// Returns the work memory of a fetch within a session. It reads all partitions, however few its request names.
fn session_work_bytes(state: &ShardState, session: &FetchSession) -> usize {
    (session.partitions().len() * limits::FETCH_PARTITION_BYTES).min(state.memory.work.request_bytes_max())
}

/// Sends the results that are news for the client, and puts the session back.
fn respond_news(
    connection: &KafkaConnection,
    mut session: FetchSession,
    news: &ChangedResults,
    permit: ResponsePermit,
    records: impl FnMut(&mut Outgoing, usize),
) -> Result<(), ConnectionError> {
    let responded = {
        let mut partitions = session.partition_responses(news);
        let mut hints = LeaderHints::default();
        if permit.version() >= HINTS_FROM {
            for (response, (position, found)) in partitions.iter_mut().zip(news) {
                response.current_leader = hints.of(connection, found.error, || session.partitions()[*position].at());
            }
        }

        let responses = session.responses(news, &partitions);
        let response = FetchResponse {
            throttle_time_ms: connection.throttle_time_ms(QuotaKey::ConsumerByteRate),
            session_id: session.id(),
            responses: responses.as_slice().into(),
            node_endpoints: hints.endpoints(),
            ..FetchResponse::default()
        };
        permit.respond_with_records(connection, &response, records)
    };

    session.take_turns();
    connection.fetch_session.put_back(session);
    responded
}

/// Returns the result for a partition. Appends its records to `records`.
fn found(
    state: &ShardState,
    read: &ReadRequest,
    outcome: ReadOutcome,
    (topics_by, isolation): (TopicNaming, IsolationLevel),
    records: &mut Vec<Bytes>,
) -> PartitionResult {
    let ReadOutcome { error, high_watermark, last_stable, log_start, records: pieces, aborted, preferred, .. } =
        outcome;
    let error = match error_map::of_fetch(error, topics_by) {
        error @ KafkaError::NOT_LEADER_OR_FOLLOWER => epoch_error(state, read).unwrap_or(error),
        error => error,
    };

    let records_bytes = pieces.iter().map(Bytes::len).sum();
    records.extend(pieces);
    let preferred = preferred.filter(|_| error.is_none());
    let result =
        PartitionResult::new(error, LogOffsets { log_start, last_stable, high_watermark }, isolation, records_bytes);
    PartitionResult { preferred, aborted: result.aborted.is_some().then_some(aborted), ..result }
}

/// Returns Kafka's more exact code for a refused read that names another leader epoch. A frozen partition has no epoch.
fn epoch_error(state: &ShardState, read: &ReadRequest) -> Option<KafkaError> {
    if state.topics.is_frozen(read.at) {
        return None;
    }

    let image = state.topics.image();
    let partition = image.partition(read.at.topic_id, read.at.partition)?;
    error_map::of_epoch(read.leader_epoch, state.topics.resolve(partition).leader_epoch)
}
