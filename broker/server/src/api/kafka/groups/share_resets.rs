//! Handles AlterShareGroupOffsets and DeleteShareGroupOffsets, with which an operator resets a share group that has no
//! members (rule S7). Each request is applied as a single event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_groups::limits::SHARE_PARTITION_COUNT_MAX;
use ouzel_groups::{Effects, GroupCoordinator, GroupError, Now, ShareStarts, TopicPartition, TopicView, Topics};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition,
    AlterShareOffsetsPartitionResponse, AlterShareOffsetsTopicResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DeleteShareOffsetsTopicResponse, KafkaError,
};
use ouzel_protocol::{Offset, PartitionIndex, TopicId};

use super::commits::in_words;
use super::{EncodeResult, Frame, at_group, encode_response};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::names::is_denied;
use crate::api::kafka::refusal::{ApiError, check_count};
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::change_log::Requester;
use crate::requests::paced::{Paced, pace_at};
use crate::services::groups::{CoordinatorRef, errors, offsets_topic_exists};
use ouzel_protocol::kafka::TopicRef;

/// A topic of a request as it was before the wait for the coordinator (rule Q3), or the error of its rows.
type CheckedTopic = Result<TopicView, KafkaError>;

pub(in crate::api::kafka) async fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterShareGroupOffsetsRequest<'_> = request.message_paced().await?;
    let topics = check_topics(connection, body.topics.iter().map(|topic| topic.topic_name)).await;
    if let Err(ApiError { error: error_code, message }) = check_reset(connection, body.group_id) {
        let error_message = Some(&*message);
        return permit
            .respond(connection, &AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() });
    }

    let requester = request.requester(connection);
    let work = |coordinator, frame| alter_here(coordinator, frame, topics, requester);
    let refused = |frame: &Frame, error| alter_refused(frame, error, None);
    at_group(connection, request, permit, body.group_id, true, work, refused).await
}

async fn alter_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    topics: Vec<CheckedTopic>,
    requester: Requester,
) -> EncodeResult {
    let request: AlterShareGroupOffsetsRequest<'_> = frame.message_paced().await?;
    let mut offsets = BTreeMap::new();
    for (position, topic) in request.topics.iter().enumerate() {
        topic.partitions.iter().for_each_paced(|row| offsets.extend(check_row(topics[position], &row))).await;
        pace_at(position).await;
    }

    let starts = match reset(&coordinator, &frame, request.group_id, &offsets).await {
        Ok(starts) => starts,
        Err(ApiError { error, message }) => return alter_refused(&frame, error, Some(&message)),
    };
    if let Some(topics) = topics_in_words(&coordinator, starts.keys().map(|at| at.topic_id)) {
        requester.log(format_args!("set offsets of group {} in {topics}", request.group_id));
    }
    encode_response(&coordinator, &frame, move |frame| alter_response(frame, &topics, &starts)).await
}

/// Resets the partitions that have a leader, and returns their new starts.
async fn reset(
    coordinator: &CoordinatorRef,
    frame: &Frame,
    group_id: &str,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Result<ShareStarts, ApiError> {
    check_count("partitions", offsets.len(), SHARE_PARTITION_COUNT_MAX, KafkaError::POLICY_VIOLATION)?;

    let starts = coordinator.host.look_up_starts(offsets).await;
    change(coordinator, |groups, now| groups.used_by(&frame.holder).reset_share(now, group_id, &starts)).await?;
    Ok(starts)
}

fn check_row(topic: CheckedTopic, row: &AlterShareOffsetsPartition) -> Result<(TopicPartition, Offset), KafkaError> {
    let TopicView { topic_id, partition_count } = topic?;
    let index = u32::try_from(row.partition_index).ok().filter(|index| *index < partition_count);
    let partition = PartitionIndex(index.ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)?);
    let offset = Offset(row.start_offset.try_into().map_err(|_| KafkaError::INVALID_REQUEST)?);
    Ok((TopicPartition { topic_id, partition }, offset))
}

fn alter_response(frame: &Frame, topics: &[CheckedTopic], starts: &ShareStarts) -> EncodeResult {
    let request: AlterShareGroupOffsetsRequest<'_> = frame.message()?;
    let responses = request.topics.iter().zip(topics).map(|(topic, checked)| {
        let partitions = topic.partitions.iter().map(|row| AlterShareOffsetsPartitionResponse {
            partition_index: row.partition_index,
            error_code: match check_row(*checked, &row) {
                Ok((at, _)) if starts.contains_key(&at) => KafkaError::NONE,
                Ok(_) => KafkaError::LEADER_NOT_AVAILABLE,
                Err(error) => error,
            },
            error_message: None,
        });
        let topic_id = checked.map_or(TopicId(0), |topic| topic.topic_id);
        AlterShareOffsetsTopicResponse { topic_name: topic.topic_name, topic_id, partitions: partitions.collect() }
    });
    frame.response(&AlterShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() })
}

fn alter_refused(frame: &Frame, error_code: KafkaError, error_message: Option<&str>) -> EncodeResult {
    frame.response(&AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() })
}

pub(in crate::api::kafka) async fn delete(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    if !offsets_topic_exists(&connection.state).await {
        let error_code = KafkaError::GROUP_ID_NOT_FOUND;
        return permit.respond(connection, &DeleteShareGroupOffsetsResponse { error_code, ..Default::default() });
    }
    let body: DeleteShareGroupOffsetsRequest<'_> = request.message_paced().await?;
    let topics = check_topics(connection, body.topics.iter().map(|topic| topic.topic_name)).await;
    if let Err(ApiError { error: error_code, message }) = check_reset(connection, body.group_id) {
        let error_message = Some(&*message);
        return permit
            .respond(connection, &DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() });
    }

    let requester = request.requester(connection);
    let work = |coordinator, frame| delete_here(coordinator, frame, topics, requester);
    let refused = |frame: &Frame, error| delete_refused(frame, error, None);
    at_group(connection, request, permit, body.group_id, false, work, refused).await
}

async fn delete_here(
    coordinator: CoordinatorRef,
    frame: Arc<Frame>,
    topics: Vec<CheckedTopic>,
    requester: Requester,
) -> EncodeResult {
    let DeleteShareGroupOffsetsRequest { group_id, .. } = frame.message_paced().await?;
    let mut topic_ids = BTreeSet::new();
    topics.iter().for_each_paced(|topic| topic_ids.extend(topic.map(|topic| topic.topic_id))).await;

    let deleted = match change(&coordinator, |groups, now| groups.delete_share_topics(now, group_id, &topic_ids)).await
    {
        Ok(deleted) => deleted,
        Err(ApiError { error, message }) => return delete_refused(&frame, error, Some(&message)),
    };
    if let Some(topics) = topics_in_words(&coordinator, deleted.iter().copied()) {
        requester.log(format_args!("delete offsets of group {group_id} in {topics}"));
    }
    encode_response(&coordinator, &frame, move |frame| delete_response(frame, &topics, &deleted)).await
}

fn delete_response(frame: &Frame, topics: &[CheckedTopic], deleted: &[TopicId]) -> EncodeResult {
    let request: DeleteShareGroupOffsetsRequest<'_> = frame.message()?;
    let responses = request.topics.iter().zip(topics).map(|(topic, checked)| {
        let (error_code, error_message) = match checked {
            Ok(topic) if deleted.binary_search(&topic.topic_id).is_ok() => (KafkaError::NONE, None),
            Ok(_) => (KafkaError::UNKNOWN_TOPIC_OR_PARTITION, Some("The group has no offsets in this topic.")),
            Err(error) => (*error, None),
        };
        let topic_id = checked.map_or(TopicId(0), |topic| topic.topic_id);
        DeleteShareOffsetsTopicResponse { topic_name: topic.topic_name, topic_id, error_code, error_message }
    });
    frame.response(&DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() })
}

fn delete_refused(frame: &Frame, error_code: KafkaError, error_message: Option<&str>) -> EncodeResult {
    frame.response(&DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() })
}

/// Checks the permission that a reset needs on the group's dead-letter topic.
pub(super) fn check_reset(connection: &KafkaConnection, group_id: &str) -> Result<(), ApiError> {
    let checked = connection.gate.authorizer().check_group_reset(&connection.state.topics.image(), group_id);
    checked.map_err(|denial| ApiError::new(KafkaError::TOPIC_AUTHORIZATION_FAILED, denial.message))
}

async fn check_topics<'a>(connection: &KafkaConnection, named: impl Iterator<Item = &'a str>) -> Vec<CheckedTopic> {
    let named = named.collect_paced().await;
    names::look_up(&connection.state, named.iter().copied()).await;
    let checked = named.into_iter().map(|name| match is_denied(connection, Operation::Read, TopicRef::Name(name)) {
        true => Err(KafkaError::TOPIC_AUTHORIZATION_FAILED),
        false => connection.state.topics.image().find(name).ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
    });
    checked.collect_paced().await
}

/// Handles an event, and returns its outcome when it is durable.
async fn change<R>(
    coordinator: &CoordinatorRef,
    event: impl FnOnce(&mut GroupCoordinator, Now) -> (Result<R, GroupError>, Effects),
) -> Result<R, ApiError> {
    match coordinator.commit(event).await {
        Ok(outcome) => outcome.map_err(|error| ApiError::new(errors::of_share_offsets(&error), error.to_string())),
        Err(error) => Err(ApiError::new(errors::of_unavailable(error), error.message())),
    }
}

fn topics_in_words(coordinator: &CoordinatorRef, topic_ids: impl Iterator<Item = TopicId>) -> Option<String> {
    let image = coordinator.state().topics.image();
    in_words(topic_ids.filter_map(|topic_id| image.name(topic_id)))
}
