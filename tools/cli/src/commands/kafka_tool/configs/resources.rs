//! The part of `kafka-configs` that uses the config APIs: topics, brokers, their loggers, and groups.

use anyhow::Result;
use ouzel_client::Address;
use ouzel_protocol::kafka::{
    ApiKey, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribedConfig,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource,
    KafkaError, ListConfigResourcesRequest, ListConfigResourcesResponse, Message, MetadataResponse, config_operation,
    config_source, resource_type,
};
use ouzel_toolkit::kafka::{Connection, Response, RunError};

use super::changes::Changes;
use super::entities::Entity;
use crate::commands::kafka_tool::bootstrap::{Bootstrap, request_brokers};

/// A topic, broker, logger or group. The name is empty for the default of all brokers.
#[derive(Clone, Copy)]
struct Resource<'a> {
    resource_type: i8,
    name: &'a str,
}

pub(super) async fn alter(bootstrap: &Bootstrap, resource_type: i8, name: &str, changes: &Changes) -> Result<()> {
    let configs = changes.iter().map(|(name, value)| {
        let config_operation = if value.is_some() { config_operation::SET } else { config_operation::DELETE };
        IncrementalConfig { name, config_operation, value }
    });
    let altered = IncrementalResource { resource_type, resource_name: name, configs: configs.collect() };
    let request = IncrementalAlterConfigsRequest { resources: [altered].into(), validate_only: false };

    let send = async |connection: &mut Connection| {
        let response = Resource { resource_type, name }.call(bootstrap, connection, &request).await?;
        let results: IncrementalAlterConfigsResponse<'_> = response.decode()?;
        let result = results.responses.iter().next().ok_or_else(|| response.bad("the resource is missing"))?;
        check(ApiKey::IncrementalAlterConfigs, result.error_code, result.error_message)
    };
    bootstrap.retry(send).await
}

/// Returns the lines that describe an entity, or all entities of its type if it has no name.
pub(super) async fn describe(
    bootstrap: &Bootstrap,
    resource_type: i8,
    entity: &Entity,
    all: bool,
) -> Result<Vec<String>> {
    let names = match &entity.name {
        Some(name) => vec![name.clone()],
        None => bootstrap.retry(async |connection| list(connection, resource_type).await).await?,
    };

    let mut lines = Vec::new();
    for name in &names {
        lines.push(if name.is_empty() {
            format!("Default configs for {} in the cluster are:", entity.type_name)
        } else {
            format!("{} configs for {} {name} are:", if all { "All" } else { "Dynamic" }, entity.singular())
        });
        let resource = Resource { resource_type, name };
        lines
            .extend(bootstrap.retry(async |connection| resource.config_lines(bootstrap, connection, all).await).await?);
    }
    Ok(lines)
}

async fn list(connection: &mut Connection, resource_type: i8) -> Result<Vec<String>, RunError> {
    let response = connection.call(&ListConfigResourcesRequest { resource_types: [resource_type].into() }).await?;
    let listed: ListConfigResourcesResponse<'_> = response.decode()?;
    RunError::check(ApiKey::ListConfigResources, listed.error_code, None)?;

    let mut names: Vec<_> = listed.config_resources.iter().map(|resource| resource.resource_name.to_owned()).collect();
    names.sort();
    if resource_type == resource_type::BROKER {
        names.push(String::new());
    }
    Ok(names)
}

impl Resource<'_> {
    async fn config_lines(
        self,
        bootstrap: &Bootstrap,
        connection: &mut Connection,
        all: bool,
    ) -> Result<Vec<String>, RunError> {
        let resource = DescribeConfigsResource {
            resource_type: self.resource_type,
            resource_name: self.name,
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: [resource].into(), include_synonyms: true, ..Default::default() };
        let response = self.call(bootstrap, connection, &request).await?;
        let results: DescribeConfigsResponse<'_> = response.decode()?;
        let result = results.results.iter().next().ok_or_else(|| response.bad("the resource is missing"))?;
        check(ApiKey::DescribeConfigs, result.error_code, result.error_message)?;

        let mut configs: Vec<_> = result.configs.iter().filter(|config| all || self.has_set(config)).collect();
        configs.sort_by_key(|config| config.name);
        Ok(configs.iter().map(config_line).collect())
    }

    /// Returns whether a value was set on this resource, rather than inherited.
    fn has_set(self, config: &DescribedConfig<'_>) -> bool {
        match self.resource_type {
            resource_type::TOPIC => config.config_source == config_source::TOPIC,
            resource_type::GROUP => config.config_source == config_source::GROUP,
            resource_type::BROKER if self.name.is_empty() => config.config_source == config_source::BROKER_DEFAULT,
            resource_type::BROKER => config.config_source == config_source::BROKER,
            _ => true,
        }
    }

    /// Sends a request about this resource. Only a broker itself can answer for its own settings and loggers.
    async fn call<'m>(
        self,
        bootstrap: &Bootstrap,
        connection: &mut Connection,
        request: &impl Message<'m>,
    ) -> Result<Response, RunError> {
        if self.name.is_empty() || ![resource_type::BROKER, resource_type::BROKER_LOGGER].contains(&self.resource_type)
        {
            return connection.call(request).await;
        }
        let response = request_brokers(connection).await?;
        let metadata: MetadataResponse<'_> = response.decode()?;
        let Some(broker) = metadata.brokers.iter().find(|broker| broker.node_id.to_string() == self.name) else {
            let message = format!("broker {} does not exist or is down; see `ouzel cluster status`", self.name);
            return Err(RunError::Refused { api: ApiKey::Metadata, code: KafkaError::INVALID_REQUEST, message });
        };
        let address = Address::new(broker.host, broker.port.try_into().map_err(|_| response.bad("invalid port"))?);
        bootstrap.connect(&address).await?.call(request).await
    }
}

/// Checks an error code. The protocol calls an unknown topic retriable, but Kafka's tool does not wait for it either.
fn check(api: ApiKey, code: KafkaError, message: Option<&str>) -> Result<(), RunError> {
    if code == KafkaError::UNKNOWN_TOPIC_OR_PARTITION {
        return RunError::check(api, KafkaError::INVALID_REQUEST, Some("the topic does not exist"));
    }
    RunError::check(api, code, message)
}

fn config_line(config: &DescribedConfig<'_>) -> String {
    let synonyms = config
        .synonyms
        .iter()
        .map(|synonym| format!("{}:{}={}", source_name(synonym.source), synonym.name, synonym.value.unwrap_or("null")));
    format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        config.name,
        config.value.unwrap_or("null"),
        config.is_sensitive,
        synonyms.collect::<Vec<_>>().join(", ")
    )
}

fn source_name(source: i8) -> &'static str {
    match source {
        config_source::TOPIC => "DYNAMIC_TOPIC_CONFIG",
        config_source::BROKER => "DYNAMIC_BROKER_CONFIG",
        config_source::BROKER_DEFAULT => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        config_source::STATIC_BROKER => "STATIC_BROKER_CONFIG",
        config_source::DEFAULT => "DEFAULT_CONFIG",
        config_source::BROKER_LOGGER => "DYNAMIC_BROKER_LOGGER_CONFIG",
        config_source::GROUP => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}
