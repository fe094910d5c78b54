//! Handles CreatePartitions, which adds partitions to existing topics. All topics of a request are proposed together,
//! but each succeeds or fails on its own.

use ouzel_broker_core::Command;
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::limits::TOPIC_PARTITION_COUNT_MAX;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsResult, CreatePartitionsTopic, KafkaError,
};

use super::refusal::{ApiError, change_all, check_count, error_code, error_message, repeated_paced};
use super::replicas;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: CreatePartitionsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let repeated = repeated_paced(body.topics.iter().map(|topic| topic.name)).await;
    let to_change = |topic: CreatePartitionsTopic<'_>| {
        if repeated.contains(topic.name) {
            return Err(ApiError::new(KafkaError::INVALID_REQUEST, "Duplicate topic name."));
        }
        connection.gate.authorizer().check(Operation::Alter, Resource::topic(topic.name))?;
        Ok(((), to_add(state, &topic)?))
    };
    let changes = body.topics.iter().map(to_change);
    let outcomes = change_all(state, request.requester(connection), changes, body.validate_only).await;
    let results = body.topics.iter().zip(&outcomes).map(|(topic, outcome)| CreatePartitionsResult {
        name: topic.name,
        error_code: error_code(outcome),
        error_message: error_message(outcome),
    });
    permit
        .respond_paced(connection, results, |results| CreatePartitionsResponse { results, ..Default::default() })
        .await
}

fn to_add(state: &ShardState, topic_request: &CreatePartitionsTopic<'_>) -> Result<Command, ApiError> {
    let refused = |error, message: String| Err(ApiError::new(error, message));
    let Some(topic) = names::topic(state, topic_request.name) else {
        let message = "This server does not host this topic-partition.".to_owned();
        return refused(KafkaError::UNKNOWN_TOPIC_OR_PARTITION, message);
    };
    let has = topic.partitions.len();
    let wanted = match usize::try_from(topic_request.count) {
        Ok(wanted) if wanted > has => wanted,
        Ok(wanted) if wanted == has => {
            let message = format!("Topic already has {has} partition(s).");
            return refused(KafkaError::INVALID_PARTITIONS, message);
        }
        _ => {
            let wanted = topic_request.count;
            let message = format!(
                "The topic {} currently has {has} partition(s); {wanted} would not be an increase.",
                topic_request.name
            );
            return refused(KafkaError::INVALID_PARTITIONS, message);
        }
    };
    if let Some(assignments) = &topic_request.assignments {
        let added = wanted - has;
        let given = assignments.len();
        if added != given {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {given} assignment(s) were specified."
            );
            return refused(KafkaError::INVALID_REPLICA_ASSIGNMENT, message);
        }
        check_count("partitions", wanted, TOPIC_PARTITION_COUNT_MAX as usize, KafkaError::INVALID_PARTITIONS)?;
        let replicas =
            assignments.iter().map(|assignment| Ok(replicas::check(state, &assignment.broker_ids, &[])?.named));
        let replicas: Vec<_> = replicas.collect::<Result<_, ApiError>>()?;
        // As in Kafka, the first partition decides. That is also where tools read the factor.
        let factor = state.topics.image().declared_factor(&topic, &topic.partitions[0]);
        if replicas.iter().any(|nodes| nodes.len() != factor) {
            let message = format!("Each new partition needs {factor} replica(s), to match the existing partitions.");
            return refused(KafkaError::INVALID_REPLICA_ASSIGNMENT, message);
        }
        if !state.topics.image().members().is_empty() {
            let partitions = u32::try_from(wanted).unwrap_or(u32::MAX);
            return Ok(Command::AddAssigned { name: topic_request.name.to_owned(), partitions, replicas });
        }
    }
    Ok(Command::AlterTopic {
        name: topic_request.name.to_owned(),
        partitions: Some(u32::try_from(wanted).unwrap_or(u32::MAX)),
        configs: Vec::new(),
    })
}
