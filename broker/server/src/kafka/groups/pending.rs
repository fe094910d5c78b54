//! TxnOffsetCommit: offsets that share the fate of a transaction (KIP-447). The coordinator of the group is a
//! participant, so the offsets need an enrolment as any batch does.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_groups::{Caller, CommitTopic, Generation, GroupError, OffsetCommitRequest, Response, TopicOutcomes};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    KafkaError, OffsetCommitPartition, TransactionPartitionResponse, TxnOffsetCommitPartition, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, TxnOffsetCommitTopic, TxnOffsetCommitTopicResponse,
};
use ouzel_protocol::{ErrorCode, ProducerIdentity};

use super::commits::{CheckedTopics, code, commit_error, commit_partition, topic_of};
use super::{EncodeResult, Frame, at_group};
use crate::coordinators::Framing;
use crate::error_map;
use crate::groups::{CoordinatorRef, errors};
use crate::kafka::connection::KafkaConnection;
use crate::kafka::refused_response::refuse_with;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::kafka::transactions::{check_id, identity};
use crate::partition_requests::TransactionProtocol;
use crate::partitions::participation::{BatchTerms, ENROLMENT_WAIT};
use crate::transactions::group_log::GroupLog;
use crate::wire_protocol::TopicNaming;

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// First version that adds its group to the transaction (KIP-890).
const JOINS_FROM: i16 = 5;
/// First version that names topics by id, and has errors for a stale member epoch and for an unknown group.
const IDS_FROM: i16 = 6;

pub(in crate::kafka) async fn commit(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    ticket: Ticket,
) -> HandlerResult {
    let body: TxnOffsetCommitRequest<'_> = request.message()?;
    let allowed = async {
        check_id(connection, Operation::Write, body.transactional_id)?;
        let allowed = connection.gate.authorizer().check(Operation::Read, Resource::group(body.group_id));
        allowed.map_err(|denial| error_map::kafka(denial.code))?;
        let producer = identity(body.producer_id, body.producer_epoch)?;
        let checked = connection.transactional_ids.check(&connection.state, &connection.gate, producer.id).await;
        checked.map(|()| producer).map_err(|error| of_transaction(error, request.version))
    };
    let producer = match allowed.await {
        Ok(producer) => producer,
        Err(error) => return refuse_with(connection, request, ticket, error, error.sentence()).await,
    };
    let checked = CheckedTopics::of(connection, body.topics.iter().map(|topic| (topic.name, topic.topic_id)));
    let work = async move |coordinator: CoordinatorRef, frame| {
        let state = Rc::clone(coordinator.state());
        let committed = state.to_the_end(commit_here(coordinator, frame, producer, checked)).await;
        committed.unwrap_or(Err(crate::connection_error::ConnectionError::Protocol("the broker stops")))
    };
    let refused = |frame: &Frame, error| response(frame, |_, _| Some(error), &[]);
    at_group(connection, request, ticket, body.group_id, true, work, refused).await
}

async fn commit_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    producer: ProducerIdentity,
    checked: CheckedTopics,
) -> EncodeResult {
    let request: TxnOffsetCommitRequest<'_> = frame.message()?;
    let image = coordinator.state().topics.image();
    let topics_by = TopicNaming::of(frame.version, IDS_FROM);
    let error_of = |topic: &TxnOffsetCommitTopic<'_>, partition: &TxnOffsetCommitPartition<'_>| {
        let known = topic_of(&image, topics_by, topic.name, topic.topic_id).filter(|known| checked.existed(known));
        checked.denial(topic.name, topic.topic_id).or_else(|| commit_error(known, topics_by, &plain(partition)))
    };
    let topics = request.topics.iter().map(|topic| {
        let known = topic_of(&image, topics_by, topic.name, topic.topic_id);
        let partitions = topic.partitions.iter().filter(|partition| error_of(&topic, partition).is_none());
        CommitTopic {
            topic: known.map_or(topic.name, |known| &known.name),
            topic_id: known.map(|topic| topic.topic_id),
            partitions: partitions.filter_map(|partition| commit_partition(&plain(&partition))).collect(),
        }
    });
    let generation = Generation(request.generation_id_or_member_epoch);
    let caller = Caller { member_id: request.member_id, instance_id: request.group_instance_id, generation };
    let wish = OffsetCommitRequest { caller, retention_ms: None, topics: topics.collect() };
    if wish.topics.iter().all(|topic| topic.partitions.is_empty()) {
        return response(&frame, error_of, &[]);
    }
    let error = match commit_enrolled(coordinator, producer, frame.version, request.group_id, wish).await {
        Ok(Ok(outcomes)) => return response(&frame, error_of, &outcomes),
        Ok(Err(GroupError::StaleMemberEpoch { .. })) if frame.version < IDS_FROM => KafkaError::ILLEGAL_GENERATION,
        Ok(Err(GroupError::UnknownGroup)) if frame.version >= IDS_FROM => KafkaError::GROUP_ID_NOT_FOUND,
        Ok(Err(error)) => errors::of_commit(&error),
        Err(error) => of_transaction(error, frame.version),
    };
    response(&frame, |topic, partition| error_of(topic, partition).or(Some(error)), &[])
}

/// Writes the offsets under an enrolment. Returns when both are durable (rule X2).
async fn commit_enrolled(
    coordinator: CoordinatorRef,
    producer: ProducerIdentity,
    version: i16,
    group_id: &str,
    wish: OffsetCommitRequest<'_>,
) -> Result<Result<Vec<TopicOutcomes>, GroupError>, ErrorCode> {
    let deadline = coordinator.state().shard.now() + ENROLMENT_WAIT;
    let terms = BatchTerms { epoch: producer.epoch, protocol: TransactionProtocol::of(version, JOINS_FROM), deadline };
    let log = GroupLog::new(coordinator, producer.id)?;
    let append = async || {
        let framing = Framing::Transaction(producer);
        let asked = log
            .coordinator
            .ask_in(framing, |groups, now, waiter| groups.commit_as(Some(producer.id), now, waiter, group_id, wish));
        Ok(asked.await?)
    };
    let (response, enrolment) = log.leader().admit(terms, append).await?;
    let Response::OffsetCommit(outcomes) = response else { unreachable!("a commit got the response {response:?}") };
    log.leader().confirm(terms, enrolment).await.map(|()| outcomes)
}

fn of_transaction(error: ErrorCode, version: i16) -> KafkaError {
    match error {
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => KafkaError::INVALID_TXN_STATE,
        ErrorCode::NotLeader | ErrorCode::NotCoordinator => KafkaError::NOT_COORDINATOR,
        // Clients ask the same coordinator again.
        error if error.is_retriable() => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        error => error_map::kafka(error),
    }
}

fn plain<'a>(partition: &TxnOffsetCommitPartition<'a>) -> OffsetCommitPartition<'a> {
    let TxnOffsetCommitPartition { partition_index, committed_offset, committed_leader_epoch, committed_metadata } =
        *partition;
    OffsetCommitPartition { partition_index, committed_offset, committed_leader_epoch, committed_metadata }
}

/// Encodes a response with one result for each partition of the request: the error of the partition itself, or the
/// group's outcome for it.
fn response(
    frame: &Frame,
    error_of: impl Fn(&TxnOffsetCommitTopic<'_>, &TxnOffsetCommitPartition<'_>) -> Option<KafkaError>,
    outcomes: &[TopicOutcomes],
) -> EncodeResult {
    let request: TxnOffsetCommitRequest<'_> = frame.message()?;
    let mut results =
        outcomes.iter().flat_map(|topic| &topic.partitions).map(|result| code(result.outcome.as_ref().err()));
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| TransactionPartitionResponse {
            partition_index: partition.partition_index,
            error_code: error_of(&topic, &partition)
                .or_else(|| results.next())
                .unwrap_or(KafkaError::UNKNOWN_SERVER_ERROR),
        });
        TxnOffsetCommitTopicResponse { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    frame.response(&TxnOffsetCommitResponse { topics: topics.collect(), throttle_time_ms: 0 })
}
