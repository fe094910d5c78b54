//! Handles CreateTopics. All topics of a request are proposed together, but each is validated separately and succeeds
//! or fails on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::limits::{CONFIG_ENTRY_COUNT_MAX, TOPIC_PARTITION_COUNT_MAX};
use ouzel_broker_core::{ClusterKey, Command, ConfigEntry, TopicConfig};
use ouzel_protocol::access::Operation;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, CreatedConfig, CreatedTopic, KafkaError, RowWriter,
};
use ouzel_protocol::{NodeId, TopicId, check_topic_name};
use ouzel_runtime::pace;

use super::metadata::creates_on_first_use;
use super::quorum::METADATA_TOPIC;
use super::refusal::{ApiError, change_all, check_count, error_code, error_message, repeated_paced};
use super::{config_keys, replicas};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit, unspeakable};
use crate::requests::error_map;
use crate::shard::forming;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

/// Value with which a client asks for the broker's default.
const BROKERS_CHOICE: i32 = -1;
/// Bounds of the wait for a cluster that forms, in milliseconds. Some clients send the timeout 0, and most give a
/// request up after 30 s.
const FORMING_WAIT_MS: (i32, i32) = (12_000, 25_000);
const FORMING_PAUSE: Duration = Duration::from_millis(50);

/// A topic that was created, or that would have been without `validate_only`.
struct NewTopic {
    topic_id: TopicId,
    partitions: u32,
    replication_factor: u16,
    config: TopicConfig,
}

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: CreateTopicsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let changes = once_formed(connection, &body).await;
    let outcomes = change_all(state, request.requester(connection), changes, body.validate_only).await;
    if !body.validate_only {
        warn_of_refusal(state, &body, &outcomes).await;
    }
    // Each row has all settings of a topic, so only one row exists at a time.
    let unspeakable = |error| unspeakable(request.api, &error);
    let head = |topics| CreateTopicsResponse { topics, ..CreateTopicsResponse::default() };
    let mut writer =
        RowWriter::begin((request.version, request.correlation_id), 0, outcomes.len(), head).map_err(unspeakable)?;
    for (topic, outcome) in body.topics.iter().zip(outcomes) {
        let configs = outcome.as_ref().map(|created| created.config.describe()).unwrap_or_default();
        let sees_configs = connection.gate.authorizer().allows(Operation::DescribeConfigs, Resource::topic(topic.name));
        writer.push(&topic_response(topic.name, &outcome, sees_configs.then_some(&configs))).map_err(unspeakable)?;
        pace().await;
    }
    permit.respond_rows(connection, writer)
}

/// Returns the change for each topic. Waits while one of them needs more nodes, because few clients repeat the request.
async fn once_formed(
    connection: &KafkaConnection,
    request: &CreateTopicsRequest<'_>,
) -> Vec<Result<(NewTopic, Command), ApiError>> {
    let state = &connection.state;
    let wait_ms = request.timeout_ms.clamp(FORMING_WAIT_MS.0, FORMING_WAIT_MS.1);
    let deadline = state.shard.now() + Duration::from_millis(wait_ms.unsigned_abs().into());
    let repeated = repeated_paced(request.topics.iter().map(|topic| topic.name)).await;
    loop {
        let to_change = |topic: CreatableTopic<'_>| {
            connection.gate.authorizer().check_cluster_or_topic(Operation::Create, topic.name)?;
            to_create(state, &topic, &repeated)
        };
        let mut changes = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            changes.push(to_change(topic));
            pace().await;
        }
        let is_forming = changes.iter().any(|change| error_code(change) == KafkaError::NOT_CONTROLLER);
        if !is_forming || state.shard.now() >= deadline || state.stops_within(FORMING_PAUSE).await {
            return changes;
        }
    }
}

/// Logs the first rejected topic of a request, if it could still be auto-created with other settings. A program may
/// ignore the response, as MirrorMaker does.
async fn warn_of_refusal(
    state: &ShardState,
    request: &CreateTopicsRequest<'_>,
    outcomes: &[Result<NewTopic, ApiError>],
) {
    if !creates_on_first_use(state) {
        return;
    }
    for (topic, outcome) in request.topics.iter().zip(outcomes) {
        if let Err(refusal) = outcome
            && leaves_name_free(refusal)
        {
            tracing::warn!(topic = ?topic.name, reason = ?refusal.message,
                "topic creation was rejected; if a client uses the topic anyway, it will be auto-created with \
                 default settings unless auto.create.topics.enable is false");
            return;
        }
        pace().await;
    }
}

/// Returns whether a refusal is about the settings or the counts of a topic, so that its first use can create it.
fn leaves_name_free(refusal: &ApiError) -> bool {
    matches!(
        refusal.error,
        KafkaError::INVALID_CONFIG
            | KafkaError::INVALID_PARTITIONS
            | KafkaError::INVALID_REPLICATION_FACTOR
            | KafkaError::INVALID_REPLICA_ASSIGNMENT
    )
}

fn to_create(
    state: &ShardState,
    topic_request: &CreatableTopic<'_>,
    repeated: &BTreeSet<&str>,
) -> Result<(NewTopic, Command), ApiError> {
    let name = topic_request.name;
    if repeated.contains(name) {
        return Err(ApiError::new(KafkaError::INVALID_REQUEST, "Duplicate topic name."));
    }
    if name == METADATA_TOPIC {
        return Err(ApiError::new(
            KafkaError::INVALID_REQUEST,
            format!("The topic name {METADATA_TOPIC} is reserved."),
        ));
    }
    if let Err(error) = check_topic_name(name) {
        return Err(ApiError::new(KafkaError::INVALID_TOPIC_EXCEPTION, format!("Topic name is invalid: {error}")));
    }
    if state.topics.image().topic_named(name).is_some() {
        // Scripts search for this text.
        return Err(ApiError::new(KafkaError::TOPIC_ALREADY_EXISTS, format!("Topic '{name}' already exists.")));
    }
    let replicas = assigned(state, topic_request)?;
    let of_assigned = replicas.first().map(|nodes| Ok((replicas.len() as u32, nodes.len() as u16)));
    let (partitions, replication_factor) = of_assigned.unwrap_or_else(|| counts(state, topic_request))?;
    check_count("partitions", partitions as usize, TOPIC_PARTITION_COUNT_MAX as usize, KafkaError::POLICY_VIOLATION)?;
    let configs = configs(topic_request)?;
    let topic_id = TopicId(state.shard.random().max(1));
    let entries = configs.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    // Illegal settings are refused when the command is proposed, with a message of their own.
    let effective = TopicConfig::from_entries(entries).unwrap_or_default();
    let effective = effective.following(state.topics.image().topic_defaults());
    let command = if replicas.is_empty() || state.topics.image().members().is_empty() {
        Command::CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions,
            replication_factor,
            configs,
            holder: Holder::UNKNOWN,
        }
    } else {
        Command::CreateAssigned { name: name.to_owned(), topic_id, replicas, configs, holder: Holder::UNKNOWN }
    };
    forming::check(state, &command).map_err(|(code, message)| ApiError::new(error_map::kafka(code), message))?;
    let created = NewTopic {
        topic_id,
        partitions,
        // An impossible factor is refused when the command is proposed.
        replication_factor: state
            .topics
            .image()
            .replication_factor(name, replication_factor)
            .unwrap_or(replication_factor),
        config: effective,
    };
    Ok((created, command))
}

/// Returns the number of partitions and of replicas for a new topic. 0 replicas stand for the default.
fn counts(state: &ShardState, topic_request: &CreatableTopic<'_>) -> Result<(u32, u16), ApiError> {
    let partitions = match topic_request.num_partitions {
        BROKERS_CHOICE => state.topics.setting(ClusterKey::Partitions) as u32,
        count => u32::try_from(count).ok().filter(|count| *count > 0).ok_or_else(|| {
            let message = "Number of partitions was set to an invalid non-positive value.";
            ApiError::new(KafkaError::INVALID_PARTITIONS, message)
        })?,
    };
    let replication_factor = match i32::from(topic_request.replication_factor) {
        BROKERS_CHOICE => 0,
        factor => u16::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
            let message = "Replication factor must be larger than 0, or -1 to use the default value.";
            ApiError::new(KafkaError::INVALID_REPLICATION_FACTOR, message)
        })?,
    };
    Ok((partitions, replication_factor))
}

/// Returns the nodes of each partition, if a client has placed them by hand. Their indexes must begin at 0 and have no
/// gap.
fn assigned(state: &ShardState, topic_request: &CreatableTopic<'_>) -> Result<Vec<Vec<NodeId>>, ApiError> {
    if topic_request.assignments.is_empty() {
        return Ok(Vec::new());
    }
    let refused = |error, message: String| Err(ApiError::new(error, message));
    for (is_given, what) in [
        (topic_request.num_partitions != BROKERS_CHOICE, "numPartitions"),
        (i32::from(topic_request.replication_factor) != BROKERS_CHOICE, "replication factor"),
    ] {
        if is_given {
            let message = format!("A manual partition assignment was specified, but {what} was not set to -1.");
            return refused(KafkaError::INVALID_REQUEST, message);
        }
    }
    let count = topic_request.assignments.len();
    check_count("partitions", count, TOPIC_PARTITION_COUNT_MAX as usize, KafkaError::POLICY_VIOLATION)?;
    let mut indices = BTreeMap::new();
    for assignment in &topic_request.assignments {
        if indices
            .insert(assignment.partition_index, replicas::check(state, &assignment.broker_ids, &[])?.named)
            .is_some()
        {
            let index = assignment.partition_index;
            let message = format!("Found multiple manual partition assignments for partition {index}");
            return refused(KafkaError::INVALID_REPLICA_ASSIGNMENT, message);
        }
    }
    if !indices.keys().copied().eq((0..).take(indices.len())) {
        let message = "partitions should be a consecutive 0-based integer sequence".to_owned();
        return refused(KafkaError::INVALID_REPLICA_ASSIGNMENT, message);
    }
    Ok(indices.into_values().collect())
}

fn configs(topic_request: &CreatableTopic<'_>) -> Result<Vec<(String, String)>, ApiError> {
    check_count("settings", topic_request.configs.len(), CONFIG_ENTRY_COUNT_MAX, KafkaError::POLICY_VIOLATION)?;
    let mut configs = Vec::with_capacity(topic_request.configs.len());
    for config in &topic_request.configs {
        let Some(value) = config.value else {
            let message = format!("Null value not supported for topic configs: {}", config.name);
            return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
        };
        configs.push((config.name.to_owned(), value.to_owned()));
    }
    Ok(configs)
}

fn topic_response<'a>(
    name: &'a str,
    outcome: &'a Result<NewTopic, ApiError>,
    configs: Option<&'a [ConfigEntry]>,
) -> CreatedTopic<'a> {
    let response = CreatedTopic {
        name,
        error_code: error_code(outcome),
        error_message: error_message(outcome),
        ..CreatedTopic::default()
    };
    let Ok(created) = outcome else { return response };
    let Some(configs) = configs else {
        let topic_config_error_code = KafkaError::TOPIC_AUTHORIZATION_FAILED;
        return CreatedTopic { topic_id: created.topic_id, topic_config_error_code, ..response };
    };
    let configs = configs.iter().map(|entry| CreatedConfig {
        name: entry.key,
        value: Some(&entry.value),
        read_only: false,
        config_source: config_keys::source(entry.origin),
        is_sensitive: false,
    });
    CreatedTopic {
        topic_id: created.topic_id,
        num_partitions: i32::try_from(created.partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(created.replication_factor).unwrap_or(i16::MAX),
        configs: Some(configs.collect()),
        ..response
    }
}
