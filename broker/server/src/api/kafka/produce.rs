//! Handles Kafka's Produce. `partitions/produce.rs` does the work and explains the two moments of a request,
//! *dispatched* and *produced*. This module parses the request, remembers its topic names in between, and builds the
//! response.
//!
//! A batch is stored exactly as it was sent, except that the broker may set the timestamps in its header, and
//! recompresses it if the topic requires a different codec.

use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::{Operation, QuotaKey, ResourceType};
use ouzel_protocol::kafka::{
    Array, KafkaError, ProducePartitionResponse, ProduceRequest, ProduceResponse, ProduceTopic, ProduceTopicResponse,
    RecordError, check_records, range_in,
};
use ouzel_protocol::records::InvalidRecord;
use ouzel_protocol::{BatchHeader, ErrorCode, TopicId};
use smallvec::SmallVec;

use super::leader_hint::LeaderHints;
use super::refused_response::refuse;
use super::request::{HandlerResult, Header, KafkaRequest, ResponsePermit};
use super::{cost, names};
use crate::api::kafka::connection::KafkaConnection;
use crate::connection::request::{ReceivedRequest, RequestResources};
use crate::limits::{INLINE_PARTITION_COUNT_MAX, UNPACED_BYTES_MAX, WORK_FREE_BYTES};
use crate::net::connection_error::ConnectionError;
use crate::partitions::produce::{self, Batch, Targets};
use crate::partitions::produce_queues::{
    PartitionAppend, PendingProduce, ProduceConnection, ProduceQueues, may_keep_spare,
};
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::partition_requests::{DENIED_TOPIC, TransactionProtocol, UNKNOWN_TOPIC};
use crate::requests::wire_protocol::TopicNaming;
use crate::shard::refusals;
use crate::shard::work_memory::Growth;

const ACKS: [i16; 3] = [-1, 0, 1];

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// First version whose batches add their partitions to their transaction (KIP-890).
const JOINS_FROM: i16 = 12;
/// First version in which requests name topics by id (KIP-516).
pub(super) const IDS_FROM: i16 = 13;

/// Refused batches of one request whose message has figures and names. This bounds the memory for the messages.
const EXPLAINED_COUNT_MAX: usize = 16;

/// The part of a request that its response repeats. The memory is reused.
#[derive(Default)]
pub(crate) struct Topics {
    /// The names of all topics, one after the other.
    names: String,
    ends: SmallVec<TopicEnd, 2>,
}

/// The end of one topic's name and the end of its partitions, with the id that the request gave.
#[derive(Clone, Copy)]
struct TopicEnd {
    name: usize,
    partitions: usize,
    topic_id: TopicId,
}

impl Topics {
    fn push(&mut self, topic: &ProduceTopic<'_>) {
        let partitions = self.ends.last().map_or(0, |end| end.partitions) + topic.partition_data.len();
        self.names.push_str(topic.name);
        self.ends.push(TopicEnd { name: self.names.len(), partitions, topic_id: topic.topic_id });
    }

    /// Returns the name and the id of each topic, and the positions of its partitions in the request.
    fn iter(&self) -> impl Iterator<Item = (&str, TopicId, Range<usize>)> {
        let mut name_from = 0;
        let mut partitions_from = 0;
        self.ends.iter().map(move |end| {
            let name = &self.names[std::mem::replace(&mut name_from, end.name)..end.name];
            (name, end.topic_id, std::mem::replace(&mut partitions_from, end.partitions)..end.partitions)
        })
    }
}

/// A request between dispatch and response.
pub(crate) struct ProduceContext {
    header: Header,
    topics: Topics,
}

impl ProduceConnection for KafkaConnection {
    type Request = ProduceContext;

    fn producing(&self) -> &ProduceQueues<ProduceContext> {
        &self.producing
    }

    fn transaction_protocol(request: &ProduceContext) -> TransactionProtocol {
        TransactionProtocol::of(request.header.version, JOINS_FROM)
    }

    async fn respond(&self, pending: PendingProduce<ProduceContext>, appends: &[PartitionAppend]) {
        let PendingProduce { acks, resources, request: ProduceContext { header, topics }, .. } = pending;
        let permit = ResponsePermit::new(header, resources);
        if acks == 0 {
            permit.respond_nothing(self);
        } else {
            let is_large = appends.len().max(topics.ends.len()) > INLINE_PARTITION_COUNT_MAX
                || topics.names.len() > UNPACED_BYTES_MAX;
            let refusals = refusal_messages(self, appends);
            let responded = if is_large {
                Box::pin(respond_paced(self, permit, &topics, appends, &refusals)).await
            } else {
                respond_at_once(self, permit, &topics, appends, &refusals)
            };
            if let Err(error) = responded {
                self.fail(&error);
            }
        }

        self.give_back(topics);
    }
}

impl KafkaConnection {
    /// Returns an empty list of topics, a used one if possible.
    fn take_topics(&self) -> Topics {
        self.spare_topics.borrow_mut().pop().unwrap_or_default()
    }

    /// Keeps a list of topics for a later request.
    fn give_back(&self, mut topics: Topics) {
        let mut spare = self.spare_topics.borrow_mut();
        if may_keep_spare(spare.len(), topics.names.capacity() + topics.ends.capacity() * size_of::<TopicEnd>()) {
            topics.names.clear();
            topics.ends.clear();
            spare.push(topics);
        }
    }
}

/// Dispatches a request if `partitions/produce/inline.rs` can do that without waiting. Otherwise returns the request.
pub(crate) fn try_dispatch(
    connection: &Rc<KafkaConnection>,
    header: Header,
    mut request: ReceivedRequest<Option<Header>>,
    frame: &[u8],
) -> Result<Option<ReceivedRequest<Option<Header>>>, ConnectionError> {
    let (produce, weight): (ProduceRequest<'_>, _) = header.weighed(frame)?;
    connection.check_awaited(produce.acks != 0, produce.timeout_ms.unsigned_abs())?;

    let bytes = cost::of_weight(header.api, weight);
    if produce.topic_data.len() > INLINE_PARTITION_COUNT_MAX
        || refusal(connection, &produce).is_some()
        || must_wait_for_fetches(connection, header, bytes)
    {
        return Ok(Some(request));
    }

    let state = &connection.state;
    let Some(work) = state.memory.work.try_grant(bytes) else { return Ok(Some(request)) };
    request.resources.work = work;

    let mut topics = connection.take_topics();
    let mut targets = Targets::new(&connection.scratch.targets);
    for topic in &produce.topic_data {
        let topic_id = topic_id(connection, &topic, header.version);
        topics.push(&topic);
        for partition in &topic.partition_data {
            let at = names::partition_ref(topic_id, partition.index);
            if !targets.add(connection, at, frame, partition.records.bytes().unwrap_or_default()) {
                connection.give_back(topics);
                return Ok(Some(request));
            }
        }
    }

    let pending = pending_produce(&produce, header, topics, request);
    let left = produce::try_dispatch(connection, pending, targets, frame, parse(&produce, header.version));
    Ok(left.map(|PendingProduce { received, resources, .. }| ReceivedRequest {
        header: Some(header),
        received,
        resources,
    }))
}

/// Dispatches any request. With `refused`, every batch gets that error.
pub(crate) async fn dispatch(
    connection: &Rc<KafkaConnection>,
    request: KafkaRequest,
    mut resources: RequestResources,
    refused: Option<ErrorCode>,
) -> Result<(), ConnectionError> {
    let (produce, weight): (ProduceRequest<'_>, _) = request.weighed(&request.frame)?;
    connection.check_awaited(produce.acks != 0, produce.timeout_ms.unsigned_abs())?;

    let state = &connection.state;
    let parked_count = if produce.transactional_id.is_some() { weight.inner_rows as usize } else { 0 };
    let bytes = cost::of_weight(request.api, weight) + parked_count * crate::limits::PARKED_BATCH_BYTES;
    if must_wait_for_fetches(connection, request.header, bytes) {
        connection.response_order.turn_of(request.slot).await;
    }
    match state.memory.work.grant(bytes, Growth::Fixed).await {
        Ok(work) => resources.work = work,
        Err(error) => {
            return Box::pin(refuse(connection, &request, ResponsePermit::new(request.header, resources), error)).await;
        }
    }

    request.pace().await;
    names::look_up(state, produce.topic_data.iter().map(|topic| topic.name)).await;
    request.pace().await;

    let header = request.header;
    let refused = refusal(connection, &produce).or(refused);
    let mut batches = Vec::with_capacity(weight.inner_rows as usize);
    let mut topics = connection.take_topics();
    for topic in &produce.topic_data {
        request.pace().await;
        let topic_id = topic_id(connection, &topic, header.version);
        topics.push(&topic);
        for partition in &topic.partition_data {
            pace_at(batches.len()).await;
            let records = partition.records.bytes().and_then(|records| range_in(&request.frame, records));
            let bytes = records.map_or_else(Bytes::new, |range| request.frame.slice(range));
            batches.push(Batch { at: names::partition_ref(topic_id, partition.index), bytes, refused });
        }
    }

    let incoming = ReceivedRequest { header: Some(header), received: request.received, resources };
    let pending = pending_produce(&produce, header, topics, incoming);
    let parse = parse(&produce, header.version);
    connection.while_producing(pending.acks, pin!(produce::dispatch(connection, pending, batches, parse))).await
}

/// Returns the id of a topic. Batches that come before their topic must not be overtaken either (rule J17).
fn topic_id(connection: &KafkaConnection, topic: &ProduceTopic<'_>, version: i16) -> TopicId {
    if TopicNaming::of(version, IDS_FROM) == TopicNaming::Id {
        return topic.topic_id;
    }

    match names::topic_id(connection, Operation::Write, topic.name) {
        DENIED_TOPIC => DENIED_TOPIC,
        UNKNOWN_TOPIC => refusals::placeholder_id(topic.name),
        topic_id => {
            connection.state.partitions.refusals.borrow_mut().adopt(topic.name, topic_id);
            topic_id
        }
    }
}

/// Returns whether a request must not take `bytes` of work memory yet. Its response would hold that memory while it is
/// queued after an earlier fetch, which may be waiting for the same memory.
fn must_wait_for_fetches(connection: &KafkaConnection, header: Header, bytes: usize) -> bool {
    bytes > WORK_FREE_BYTES && connection.fetches.is_served() && !connection.response_order.is_turn_of(header.slot)
}

/// Returns the error that refuses the whole request, if there is one.
fn refusal(connection: &KafkaConnection, produce: &ProduceRequest<'_>) -> Option<ErrorCode> {
    if !ACKS.contains(&produce.acks) {
        Some(ErrorCode::InvalidRequiredAcks)
    } else if let Some(id) = produce.transactional_id {
        let checked = connection.gate.authorizer().check(Operation::Write, Resource(ResourceType::TransactionalId, id));
        checked.err().map(|denial| denial.code)
    } else {
        None
    }
}

fn pending_produce(
    produce: &ProduceRequest<'_>,
    header: Header,
    topics: Topics,
    incoming: ReceivedRequest<Option<Header>>,
) -> PendingProduce<ProduceContext> {
    let ReceivedRequest { received, resources, .. } = incoming;
    let acks = produce.acks.signum() as i8;
    PendingProduce { acks, received, resources, request: ProduceContext { header, topics } }
}

/// Returns the check of a batch by the rules of the Kafka protocol.
fn parse(
    produce: &ProduceRequest<'_>,
    version: i16,
) -> impl Fn(&[u8]) -> Result<BatchHeader, ErrorCode> + Copy + use<> {
    let has_id = produce.transactional_id.is_some();
    move |bytes| match check_records(Some(bytes), version) {
        Ok(header) if header.is_transactional() && !has_id => Err(ErrorCode::TransactionalIdAuthorizationFailed),
        checked => checked.map_err(|error| error_map::of_records(&error)),
    }
}

fn respond_at_once(
    connection: &KafkaConnection,
    permit: ResponsePermit,
    topics: &Topics,
    appends: &[PartitionAppend],
    refusals: &[String],
) -> HandlerResult {
    let mut hints = LeaderHints::default();
    let partitions: SmallVec<_, 4> =
        partition_responses(connection, appends, permit.version(), refusals, &mut hints).collect();

    let rows = topics.iter().map(|(name, topic_id, range)| ProduceTopicResponse {
        name,
        topic_id,
        partition_responses: (&partitions[range]).into(),
    });
    let rows: SmallVec<ProduceTopicResponse<'_>, 2> = rows.collect();
    permit.respond(connection, &response(connection, rows.as_slice().into(), &hints))
}

/// Sends the same response as [`respond_at_once`], while other tasks run in between.
async fn respond_paced(
    connection: &KafkaConnection,
    permit: ResponsePermit,
    topics: &Topics,
    appends: &[PartitionAppend],
    refusals: &[String],
) -> HandlerResult {
    let mut hints = LeaderHints::default();
    let partitions = partition_responses(connection, appends, permit.version(), refusals, &mut hints);
    let mut partitions = partitions.collect_paced().await.into_iter();

    let mut writer = permit.begin_rows(topics.ends.len(), |rows| response(connection, rows, &hints))?;
    for (name, topic_id, range) in topics.iter() {
        let row = |partition_responses| ProduceTopicResponse { name, topic_id, partition_responses };
        permit.push_nested(&mut writer, partitions.by_ref().take(range.len()), row).await?;
    }
    permit.respond_rows(connection, writer)
}

/// Returns the messages for the first refused batches.
fn refusal_messages(connection: &KafkaConnection, appends: &[PartitionAppend]) -> Vec<String> {
    let refused = appends.iter().filter(|append| !append.outcome().error.is_none()).take(EXPLAINED_COUNT_MAX);
    refused.map(|append| append.refusal(&connection.state)).collect()
}

fn response<'a>(
    connection: &KafkaConnection,
    responses: Array<'a, ProduceTopicResponse<'a>>,
    hints: &'a LeaderHints,
) -> ProduceResponse<'a> {
    let throttle_time_ms = connection.throttle_time_ms(QuotaKey::ProducerByteRate);
    ProduceResponse { responses, node_endpoints: hints.endpoints(), throttle_time_ms }
}

/// Returns the response of each partition. The first refused partitions get the messages in `refusals`.
fn partition_responses<'a>(
    connection: &KafkaConnection,
    appends: &[PartitionAppend],
    version: i16,
    refusals: &'a [String],
    hints: &mut LeaderHints,
) -> impl ExactSizeIterator<Item = ProducePartitionResponse<'a>> {
    let mut refusals = refusals.iter().map(String::as_str);
    appends.iter().map(move |append| {
        let index = append.at.partition.0.cast_signed();
        let outcome = append.outcome();
        if outcome.error.is_none() {
            return ProducePartitionResponse {
                index,
                base_offset: signed(outcome.base_offset.0),
                log_append_time_ms: outcome.log_append_ms,
                log_start_offset: signed(outcome.log_start.0),
                ..ProducePartitionResponse::default()
            };
        }

        let error_code = match outcome.error {
            ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => KafkaError::INVALID_TXN_STATE,
            error => error_map::of_produce(error, TopicNaming::of(version, IDS_FROM)),
        };
        ProducePartitionResponse {
            index,
            error_code,
            current_leader: hints.of(connection, error_code, || append.at),
            base_offset: -1,
            record_errors: append.invalid_records.iter().map(record_error).collect(),
            error_message: refusals.next().or(Some(outcome.error.message())),
            ..ProducePartitionResponse::default()
        }
    })
}

fn record_error(invalid: &InvalidRecord) -> RecordError<'static> {
    RecordError { batch_index: invalid.index.cast_signed(), batch_index_error_message: Some(invalid.fault.message()) }
}

fn signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}
