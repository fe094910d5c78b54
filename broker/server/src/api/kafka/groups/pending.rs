//! Handles TxnOffsetCommit, whose offsets stay pending until their transaction commits or aborts (KIP-447). This makes
//! the group's coordinator a participant in the transaction, so the offsets have to be verified like any other
//! transactional batch.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_groups::{Caller, Generation, GroupError, OffsetCommitRequest, Response, TopicOutcomes};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    KafkaError, OffsetCommitPartition, TransactionPartitionResponse, TxnOffsetCommitPartition, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, TxnOffsetCommitTopicResponse,
};
use ouzel_protocol::{ErrorCode, ProducerIdentity};
use ouzel_runtime::pace;

use super::commit_plan::CommitPlan;
use super::commits::CheckedTopics;
use super::{EncodeResult, Frame, at_group, encode_codes};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse_with;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::transactions::{check_id, identity};
use crate::partitions::participation::{BatchTerms, VERIFICATION_WAIT};
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::partition_requests::TransactionProtocol;
use crate::requests::wire_protocol::TopicNaming;
use crate::services::coordinators::Framing;
use crate::services::groups::{CoordinatorRef, errors};
use crate::services::transactions::group_log::GroupLog;

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// First version that adds its group to the transaction (KIP-890).
const JOINS_FROM: i16 = 5;
/// First version that names topics by id, and has errors for a stale member epoch and for an unknown group.
const IDS_FROM: i16 = 6;

pub(in crate::api::kafka) async fn commit(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: TxnOffsetCommitRequest<'_> = request.message_paced().await?;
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
        Err(error) => return refuse_with(connection, request, permit, error, error.message()).await,
    };
    let topics_by = TopicNaming::of(request.version, IDS_FROM);
    let topics = body.topics.iter().map(|row| topics_by.topic(row.name, row.topic_id));
    let checked = CheckedTopics::of(connection, topics).await;
    let work = async move |coordinator: CoordinatorRef, frame| {
        let state = Rc::clone(coordinator.state());
        let committed = state.to_the_end(commit_here(coordinator, frame, producer, checked)).await;
        committed.unwrap_or(Err(crate::net::connection_error::ConnectionError::Protocol("the broker is shutting down")))
    };
    let refused = |frame: &Frame, error| response(frame, std::iter::repeat(error));
    at_group(connection, request, permit, body.group_id, true, work, refused).await
}

async fn commit_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    producer: ProducerIdentity,
    checked: CheckedTopics,
) -> EncodeResult {
    let request: TxnOffsetCommitRequest<'_> = frame.message_paced().await?;
    let image = coordinator.state().topics.image();
    let topics_by = TopicNaming::of(frame.version, IDS_FROM);
    let mut plan = CommitPlan::default();
    for (position, topic) in request.topics.iter().enumerate() {
        let known = checked.admit(position, &image, topics_by.topic(topic.name, topic.topic_id));
        topic.partitions.iter().for_each_paced(|partition| plan.add(known, &plain(&partition))).await;
        pace_at(position).await;
    }

    let generation = Generation(request.generation_id_or_member_epoch);
    let caller = Caller { member_id: request.member_id, instance_id: request.group_instance_id, generation };
    let mut outcomes = Vec::new();
    let mut error = KafkaError::NONE;
    for topics in plan.take_events().filter(|topics| !topics.is_empty()) {
        let reassignment = OffsetCommitRequest { caller, retention_ms: None, topics };
        error = match commit_verified(coordinator.clone(), producer, &frame, request.group_id, reassignment).await {
            Ok(Ok(more)) => {
                outcomes.extend(more);
                pace().await;
                continue;
            }
            Ok(Err(GroupError::StaleMemberEpoch { .. })) if frame.version < IDS_FROM => KafkaError::ILLEGAL_GENERATION,
            Ok(Err(GroupError::UnknownGroup)) if frame.version >= IDS_FROM => KafkaError::GROUP_ID_NOT_FOUND,
            Ok(Err(error)) => errors::of_commit(&error),
            Err(error) => of_transaction(error, frame.version),
        };
        // The producer must repeat all offsets, or abort. The offsets of earlier events are only pending.
        outcomes.clear();
        break;
    }
    encode_codes(&coordinator, &frame, plan.codes(&outcomes, error), response).await
}

/// Writes the offsets under a verification. Returns when both are durable (rule X2).
async fn commit_verified(
    coordinator: CoordinatorRef,
    producer: ProducerIdentity,
    frame: &Frame,
    group_id: &str,
    reassignment: OffsetCommitRequest<'_>,
) -> Result<Result<Vec<TopicOutcomes>, GroupError>, ErrorCode> {
    let deadline = coordinator.state().shard.now() + VERIFICATION_WAIT;
    let terms =
        BatchTerms { epoch: producer.epoch, protocol: TransactionProtocol::of(frame.version, JOINS_FROM), deadline };
    let log = GroupLog::new(coordinator, producer.id)?;
    let append = async || {
        let framing = Framing::Transaction(producer);
        let asked = log.coordinator.ask_in(framing, |groups, now, waiter| {
            groups.used_by(&frame.holder).commit_as(Some(producer.id), now, waiter, group_id, reassignment)
        });
        Ok(asked.await?)
    };
    let (response, verification) = log.leader().admit(terms, append).await?;
    let Response::OffsetCommit(outcomes) = response else { unreachable!("a commit got the response {response:?}") };
    log.leader().confirm(terms, verification).await.map(|()| outcomes)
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

/// Encodes a response with the next of `codes` for each partition of the request.
fn response(frame: &Frame, mut codes: impl Iterator<Item = KafkaError>) -> EncodeResult {
    let request: TxnOffsetCommitRequest<'_> = frame.message()?;
    let topics = request.topics.iter().map(|topic| {
        let rows = topic.partitions.iter().map(|partition| partition.partition_index).zip(&mut codes);
        let partitions =
            rows.map(|(partition_index, error_code)| TransactionPartitionResponse { partition_index, error_code });
        TxnOffsetCommitTopicResponse { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    frame.response(&TxnOffsetCommitResponse { topics: topics.collect(), throttle_time_ms: 0 })
}
