//! Handles DeleteTopics, by name or, from version 6, by id. Deleting by id never affects a newer topic that has reused
//! the name.

use ouzel_broker_core::Command;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    DeletableTopic, DeleteTopicsRequest, DeleteTopicsResponse, DeletedTopic, KafkaError, TopicRef,
};
use ouzel_protocol::{ErrorCode, TopicId};

use super::refusal::{ApiError, change_all, error_code, error_message, repeated_paced};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

/// First version whose clients know TOPIC_DELETION_DISABLED.
const DISABLED_FROM: i16 = 3;
/// First version with the field `topics` instead of `topic_names`.
const TOPIC_IDS_FROM: i16 = 6;

/// The outcome for one topic, with the name and id for the response.
struct DeleteResult<'a> {
    name: Option<&'a str>,
    topic_id: TopicId,
    outcome: Result<(), ApiError>,
}

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DeleteTopicsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let topics: Vec<DeletableTopic<'_>> = if request.version >= TOPIC_IDS_FROM {
        body.topics.iter().collect()
    } else {
        let by_name = |name| DeletableTopic { name: Some(name), topic_id: TopicId(0) };
        body.topic_names.iter().map(by_name).collect()
    };
    refresh(state).await;
    let named: Vec<_> = topics.iter().map(|topic| named(connection, topic)).collect_paced().await;
    let repeated = repeated_paced(named.iter().flatten().map(|(_, topic_id)| *topic_id)).await;
    let to_change = |(topic, named): (&DeletableTopic<'_>, &TopicLookup)| match named {
        Ok((_, topic_id)) if repeated.contains(topic_id) => Err(duplicate(topic)),
        Ok((name, topic_id)) => Ok(((), to_delete(topic, name, *topic_id))),
        Err(refusal) => Err(refusal.clone()),
    };
    let changes = topics.iter().zip(&named).map(to_change);
    let outcomes = change_all(state, request.requester(connection), changes, false).await;
    let results: Vec<DeleteResult<'_>> = topics.iter().zip(&named).zip(outcomes).map(deleted).collect_paced().await;
    let responses = results.iter().map(|DeleteResult { name, topic_id, outcome }| DeletedTopic {
        name: *name,
        topic_id: *topic_id,
        error_code: match error_code(outcome) {
            KafkaError::TOPIC_DELETION_DISABLED if request.version < DISABLED_FROM => KafkaError::INVALID_REQUEST,
            other => other,
        },
        error_message: error_message(outcome),
    });
    permit
        .respond_paced(connection, responses, |responses| DeleteTopicsResponse { responses, ..Default::default() })
        .await
}

/// Finds the topic that a request means. Returns its name and id.
fn named(connection: &KafkaConnection, topic_request: &DeletableTopic<'_>) -> TopicLookup {
    let refused = |error, message: &str| Err(ApiError::new(error, message));
    let image = connection.state.topics.image();
    let authorizer = connection.gate.authorizer();
    // Unlike Metadata, this API rejects a row that fills in both fields, as Kafka does.
    let topic = match (topic_request.name, topic_request.topic_id) {
        (Some(_), TopicId(1..)) => {
            return refused(KafkaError::INVALID_REQUEST, "You may not specify both topic name and topic id.");
        }
        (None, TopicId(0)) => {
            return refused(KafkaError::INVALID_REQUEST, "Neither topic name nor id were specified.");
        }
        (name, topic_id) => TopicRef::from_fields(name, topic_id),
    };
    match (names::resolve(&image, topic), topic.name()) {
        (Ok(topic), _) if authorizer.check_cluster_or_topic(Operation::Delete, &topic.name).is_ok() => {
            Ok((topic.name.clone(), topic.topic_id))
        }
        // One refusal serves both cases. It reveals neither whether the topic exists, nor the name for an id.
        (Ok(_), _) => Err(ErrorCode::TopicAuthorizationFailed.into()),
        (Err(_), Some(name))
            if !authorizer.sees_topic(name) && authorizer.check_cluster_or_topic(Operation::Delete, name).is_err() =>
        {
            Err(ErrorCode::TopicAuthorizationFailed.into())
        }
        (Err(error), _) => refused(error, "This server does not host this topic."),
    }
}

fn duplicate(topic_request: &DeletableTopic<'_>) -> ApiError {
    let what = if topic_request.name.is_some() { "name" } else { "id" };
    ApiError::new(KafkaError::INVALID_REQUEST, format!("Duplicate topic {what}."))
}

fn to_delete(topic_request: &DeletableTopic<'_>, name: &str, topic_id: TopicId) -> Command {
    match topic_request.name {
        Some(_) => Command::DeleteTopic { name: name.to_owned() },
        None => Command::DeleteTopicById { topic_id },
    }
}

type TopicLookup = Result<(String, TopicId), ApiError>;

/// Returns the result of one topic. If the topic was refused before the proposal, the result has the name or id that
/// the client sent.
fn deleted<'a>(
    ((request, named), outcome): ((&DeletableTopic<'a>, &'a TopicLookup), Result<(), ApiError>),
) -> DeleteResult<'a> {
    let is_duplicate = outcome.as_ref().is_err_and(|refusal| refusal.error == KafkaError::INVALID_REQUEST);
    let Some((name, topic_id)) = named.as_ref().ok().filter(|_| !is_duplicate) else {
        return DeleteResult { name: request.name, topic_id: request.topic_id, outcome };
    };
    let outcome = outcome.map_err(|refusal| match refusal.error {
        // The topic was deleted after it was looked up. A client that sent an id gets the error for ids.
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION if request.name.is_none() => {
            ApiError { error: KafkaError::UNKNOWN_TOPIC_ID, ..refusal }
        }
        _ => refusal,
    });
    DeleteResult { name: Some(name), topic_id: *topic_id, outcome }
}
