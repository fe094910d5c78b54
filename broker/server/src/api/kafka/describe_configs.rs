//! Handles DescribeConfigs, which returns the settings of topics, groups, this broker and its loggers, along with their
//! sources and documentation.

use std::collections::BTreeSet;

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    ConfigSynonym, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribedConfig,
    DescribedResource, KafkaError, resource_type,
};

use super::config_keys::{ConfigEntry, Name, broker_entries, default_entries, group_entries, topic_entries};
use super::refusal::{ApiError, error_code, error_message, known_topic, repeated_paced};
use super::{broker_loggers, config_resources};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::row_response::RowResponse;
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeConfigsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    // A resource may appear only once, because a response is many times as long as its request.
    let repeated =
        repeated_paced(body.resources.iter().map(|resource| (resource.resource_type, resource.resource_name))).await;
    let head = |results| DescribeConfigsResponse { results, ..DescribeConfigsResponse::default() };
    let mut response = RowResponse::begin(connection, request, permit, body.resources.len(), head)?;
    for resource in &body.resources {
        let outcome = describe(connection, &resource, &repeated).await;
        let result = DescribedResource {
            error_code: error_code(&outcome),
            error_message: error_message(&outcome),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: outcome.iter().flatten().map(|entry| config(&body, entry)).collect(),
        };
        if !response.push(result).await? {
            break;
        }
    }
    response.send().await
}

async fn describe(
    connection: &KafkaConnection,
    resource: &DescribeConfigsResource<'_>,
    repeated: &BTreeSet<(i8, &str)>,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let refused = |error, message: String| Err(ApiError::new(error, message));
    let state = &connection.state;
    let name = resource.resource_name;
    if repeated.contains(&(resource.resource_type, name)) {
        return refused(KafkaError::INVALID_REQUEST, "Each resource must appear at most once.".to_owned());
    }
    config_resources::authorize(connection, Operation::DescribeConfigs, resource.resource_type, name)?;
    let mut entries = match resource.resource_type {
        resource_type::TOPIC => topic_entries(&state.topics.image(), &*known_topic(state, name)?),
        resource_type::GROUP if name.is_empty() => {
            return refused(KafkaError::INVALID_REQUEST, "The group id is empty.".to_owned());
        }
        resource_type::GROUP => group_entries(&state.topics.image(), name),
        resource_type::BROKER if name.is_empty() => default_entries(state),
        resource_type::BROKER => {
            config_resources::check_this_node(state, name)?;
            broker_entries(state, connection.peer)
        }
        resource_type::BROKER_LOGGER => {
            config_resources::check_this_node(state, name)?;
            broker_loggers::entries()?
        }
        other => return refused(KafkaError::INVALID_REQUEST, format!("Unsupported resource type: {other}")),
    };
    if let Some(keys) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        let mut unwanted: BTreeSet<Name> = entries.iter().map(|entry| entry.name.clone()).collect();
        keys.iter().for_each_paced(|key| _ = unwanted.remove(key)).await;
        entries.retain(|entry| !unwanted.contains(&entry.name));
    }
    Ok(entries)
}

fn config<'a>(request: &DescribeConfigsRequest<'_>, entry: &'a ConfigEntry) -> DescribedConfig<'a> {
    let synonyms = entry.synonyms.iter().filter(|_| request.include_synonyms);
    DescribedConfig {
        name: &entry.name,
        value: entry.value.as_deref(),
        read_only: entry.read_only,
        config_source: entry.source,
        is_sensitive: false,
        synonyms: synonyms
            .map(|(name, value, source)| ConfigSynonym { name, value: Some(value), source: *source })
            .collect(),
        config_type: entry.kind,
        documentation: request.include_documentation.then_some(&*entry.about),
    }
}
