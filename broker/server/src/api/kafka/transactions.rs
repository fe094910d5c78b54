//! Handles the requests that a transactional producer sends to its coordinator: InitProducerId, AddPartitionsToTxn,
//! AddOffsetsToTxn and EndTxn. Each becomes an action for the coordinator, whose result is mapped to an error code that
//! the request's version understands.

pub(super) mod admin;

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{ClusterKey, Topic};
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::kafka::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Array,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, KafkaError, TransactionPartitionResponse, TransactionTopic,
    TransactionTopicResponse,
};
use ouzel_protocol::{ErrorCode, Outcome, PartitionId, PartitionIndex, ProducerIdentity};
use ouzel_transactions::Action;
use ouzel_transactions::limits::PARTICIPANT_COUNT_MAX;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::EVENT_ROW_COUNT_MAX;
use crate::net::connection_error::ConnectionError;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::services::coordinators::partition_of;
use crate::services::groups::{ensure_offsets_topic, offsets_topic};
use crate::services::transactions::{TransactionError, ensure_topic};
use crate::shard::metadata_changes::confirm;

/// First version of InitProducerId with PRODUCER_FENCED.
const INIT_FENCED_FROM: i16 = 4;
/// First version of the other requests with PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// First version of EndTxn that raises the epoch (KIP-890).
const RAISES_FROM: i16 = 5;

/// The id and epoch with which a producer continues, or the error of its request.
type ProducerResult = Result<ProducerIdentity, KafkaError>;

/// Handles InitProducerId with a transactional id.
pub(super) async fn init(
    connection: &KafkaConnection,
    permit: &ResponsePermit,
    id: &str,
    body: &InitProducerIdRequest<'_>,
) -> Result<ProducerResult, ConnectionError> {
    let state = &connection.state;
    let known = ProducerIdentity::from_wire(body.producer_id, body.producer_epoch);
    let is_malformed = id.is_empty() || (known.is_none() && (body.producer_id, body.producer_epoch) != (-1, -1));
    let ready = match check_id(connection, Operation::Write, id) {
        Err(error) => Err(error),
        Ok(()) if is_malformed => Err(KafkaError::INVALID_REQUEST),
        Ok(()) => ensure_topic(state).await.map_err(error_map::without_coordinator),
    };
    let action = ready.map(|()| Action::Init { timeout_ms: body.transaction_timeout_ms, known });
    let result = ask(connection, permit, id, action, INIT_FENCED_FROM).await?;
    if result == Err(KafkaError::INVALID_TRANSACTION_TIMEOUT) && state.lines.timeout_refused.admits(state.shard.now()) {
        let key = ClusterKey::TransactionTimeoutMsMax;
        tracing::warn!(
            transactional_id = %id.escape_debug(),
            timeout_ms = body.transaction_timeout_ms,
            limit_ms = state.topics.setting(key),
            "a producer was refused: change its transaction.timeout.ms, or raise {}",
            key.name()
        );
    }
    Ok(result)
}

pub(super) async fn add_partitions(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AddPartitionsToTxnRequest<'_> = request.message_paced().await?;
    let allowed = check_id(connection, Operation::Write, body.transactional_id);
    if allowed.is_ok() {
        names::look_up(&connection.state, body.topics.iter().map(|topic| topic.name)).await;
    }
    let mut found = Vec::new();
    let mut is_confirmed = None;
    for topic in &body.topics {
        let find = || allowed.and_then(|()| writable(connection, topic.name));
        // This node may not have heard of a promotion yet (rule C1).
        if is_confirmed.is_none() && find().is_ok_and(|topic| topic.is_mirror()) {
            is_confirmed = Some(Box::pin(confirm(&connection.state)).await);
        }
        let known = match find() {
            Ok(topic) if !topic.is_mirror() => Ok(topic),
            Ok(_) if is_confirmed == Some(true) => Err(error_map::kafka(ErrorCode::TopicIsMirror)),
            Ok(_) => Err(KafkaError::COORDINATOR_NOT_AVAILABLE),
            Err(error) => Err(error),
        };
        let id_of = |index: i32| {
            let partition = known.as_ref().map_err(|error| *error)?.partition(PartitionIndex(index.cast_unsigned()));
            partition.map(|partition| partition.partition_id).ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
        };
        topic.partitions.iter().for_each_paced(|index| found.push(id_of(index))).await;
        request.pace().await;
    }

    let result = match allowed {
        Ok(()) if found.iter().all(Result::is_ok) => {
            add_all(connection, &permit, &body, found.iter().flatten().copied()).await?
        }
        _ => Err(KafkaError::OPERATION_NOT_ATTEMPTED),
    };
    let topics = topic_responses(&body.topics, found.into_iter().map(|found| code(found.and(result))));
    permit.respond_paced(connection, topics, |topics| AddPartitionsToTxnResponse { topics, ..Default::default() }).await
}

/// Adds partitions in as many events as they need. After an error, those of earlier events only get a needless marker.
async fn add_all(
    connection: &KafkaConnection,
    permit: &ResponsePermit,
    body: &AddPartitionsToTxnRequest<'_>,
    partitions: impl Iterator<Item = PartitionId>,
) -> Result<ProducerResult, ConnectionError> {
    let mut distinct = BTreeSet::new();
    partitions.for_each_paced(|id| _ = distinct.insert(id)).await;
    if distinct.len() > PARTICIPANT_COUNT_MAX {
        return Ok(Err(KafkaError::POLICY_VIOLATION));
    }

    let mut rest = distinct.into_iter();
    loop {
        let partitions = rest.by_ref().take(EVENT_ROW_COUNT_MAX).collect();
        let action =
            identity(body.producer_id, body.producer_epoch).map(|producer| Action::Add { producer, partitions });
        let result = ask(connection, permit, body.transactional_id, action, FENCED_FROM).await?;
        if result.is_err() || rest.len() == 0 {
            return Ok(result);
        }
    }
}

pub(super) async fn add_offsets(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AddOffsetsToTxnRequest<'_> = request.message()?;
    let state = &connection.state;
    let action = async {
        check_id(connection, Operation::Write, body.transactional_id)?;
        let allowed = connection.gate.authorizer().check(Operation::Read, Resource::group(body.group_id));
        allowed.map_err(|denial| error_map::kafka(denial.code))?;
        ensure_offsets_topic(state).await.map_err(error_map::without_coordinator)?;
        let topic = offsets_topic(state).ok_or(KafkaError::COORDINATOR_NOT_AVAILABLE)?;
        let partition = topic.partition(partition_of(&topic, body.group_id).partition);
        let partitions = partition.iter().map(|partition| partition.partition_id).collect();
        Ok(Action::Add { producer: identity(body.producer_id, body.producer_epoch)?, partitions })
    };
    let error_code = code(ask(connection, &permit, body.transactional_id, action.await, FENCED_FROM).await?);
    permit.respond(connection, &AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() })
}

pub(super) async fn end(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: EndTxnRequest<'_> = request.message()?;
    let action = check_id(connection, Operation::Write, body.transactional_id).and_then(|()| {
        let producer = identity(body.producer_id, body.producer_epoch)?;
        let outcome = if body.committed { Outcome::Commit } else { Outcome::Abort };
        Ok(Action::End { producer, outcome, raises: request.version >= RAISES_FROM })
    });
    let result = ask(connection, &permit, body.transactional_id, action, FENCED_FROM).await?;
    let (producer_id, producer_epoch) = result.map_or((-1, -1), ProducerIdentity::to_wire);
    let response = EndTxnResponse { error_code: code(result), producer_id, producer_epoch, throttle_time_ms: 0 };
    permit.respond(connection, &response)
}

/// Takes an action to the coordinator of an id, unless it is refused already.
async fn ask(
    connection: &KafkaConnection,
    permit: &ResponsePermit,
    id: &str,
    action: Result<Action, KafkaError>,
    fenced_from: i16,
) -> Result<ProducerResult, ConnectionError> {
    let Ok(action) = action else { return Ok(Err(code(action))) };
    match connection
        .transactions
        .request(permit.leader_wait(), id, action, connection.opened, connection.gate.holder())
        .await
    {
        Ok(producer) => Ok(Ok(producer)),
        Err(TransactionError::Refused(ErrorCode::ProducerFenced)) if permit.version() < fenced_from => {
            Ok(Err(KafkaError::INVALID_PRODUCER_EPOCH))
        }
        Err(TransactionError::Refused(error)) => Ok(Err(error_map::kafka(error))),
        Err(TransactionError::OldConnection) => Err(ConnectionError::Superseded),
    }
}

/// Checks an operation on a transactional id.
pub(super) fn check_id(connection: &KafkaConnection, operation: Operation, id: &str) -> Result<(), KafkaError> {
    let checked = connection.gate.authorizer().check(operation, Resource(ResourceType::TransactionalId, id));
    checked.map_err(|denial| error_map::kafka(denial.code))
}

pub(super) fn identity(id: i64, epoch: i16) -> Result<ProducerIdentity, KafkaError> {
    ProducerIdentity::from_wire(id, epoch).ok_or(KafkaError::INVALID_PRODUCER_ID_MAPPING)
}

/// Returns a topic that the client may write to.
fn writable(connection: &KafkaConnection, name: &str) -> Result<Arc<Topic>, KafkaError> {
    let at = names::partition_ref(names::topic_id(connection, Operation::Write, name), 0);
    let image = connection.state.topics.image();
    let topic = image.topic(at.topic_id).ok_or(error_map::kafka(at.unknown_topic()))?;
    if topic.is_internal() {
        return Err(KafkaError::TOPIC_AUTHORIZATION_FAILED);
    }
    Ok(Arc::clone(topic))
}

fn code<T>(result: Result<T, KafkaError>) -> KafkaError {
    result.err().unwrap_or(KafkaError::NONE)
}

/// Returns one result for each partition of a request, with the next of `codes`.
fn topic_responses<'a>(
    topics: &Array<'a, TransactionTopic<'a>>,
    mut codes: impl Iterator<Item = KafkaError>,
) -> impl ExactSizeIterator<Item = TransactionTopicResponse<'a>> {
    let of_topic = move |topic: TransactionTopic<'a>| {
        let rows = topic.partitions.iter().zip(&mut codes);
        let partitions =
            rows.map(|(partition_index, error_code)| TransactionPartitionResponse { partition_index, error_code });
        TransactionTopicResponse { name: topic.name, partitions: partitions.collect() }
    };
    topics.iter().map(of_topic)
}
