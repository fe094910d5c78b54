//! Requests with which a tool can work out the effect of a change of settings before it makes that change.

use std::collections::BTreeMap;

use ouzel_protocol::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    KafkaError, ListConfigResourcesRequest, ListConfigResourcesResponse, resource_type,
};

use crate::admin::{Admin, check_topic};
use crate::control::{ControlResponse, version};
use crate::error::ClientError;

/// The value that one source has for a setting. Kafka calls this a synonym.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceValue {
    /// The name that the setting has in this source, such as `log.retention.ms` for a topic's `retention.ms`.
    pub key: String,
    /// The value, as the broker stores it.
    pub value: String,
    /// Kafka's number for the source. A lower number takes precedence.
    pub source: i8,
}

impl Admin {
    /// Returns the values of each changeable setting in order of precedence, for a topic or, with `None`, for the
    /// cluster.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn setting_sources(
        &self,
        topic: Option<&str>,
    ) -> Result<BTreeMap<String, Vec<SourceValue>>, ClientError> {
        self.cluster().retried(|| self.ask_for_sources(topic)).await
    }

    async fn ask_for_sources(&self, topic: Option<&str>) -> Result<BTreeMap<String, Vec<SourceValue>>, ClientError> {
        let connection = self.cluster().any_connection().await?;
        let node = connection.hello().node.to_string();
        let resource = DescribeConfigsResource {
            resource_type: resource_type_of(topic),
            resource_name: topic.unwrap_or(&node),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: [resource].into(), include_synonyms: true, ..Default::default() };
        let response = self.cluster().ask_at(&connection, version::DESCRIBE_CONFIGS, &request).await?;
        let result = response.only(&response.decode::<DescribeConfigsResponse<'_>>()?.results)?;
        check(&response, topic, result.error_code, result.error_message)?;

        let settings = result.configs.iter().filter(|config| !config.read_only).map(|config| {
            let values = config.synonyms.iter().map(|synonym| SourceValue {
                key: synonym.name.to_owned(),
                value: synonym.value.unwrap_or_default().to_owned(),
                source: synonym.source,
            });
            (config.name.to_owned(), values.collect())
        });
        Ok(settings.collect())
    }

    /// Checks whether the broker would accept changes to a topic's settings or, with `None`, to the cluster's.
    ///
    /// # Errors
    /// Fails if the broker would refuse them, or cannot be reached.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn validate_settings(
        &self,
        topic: Option<&str>,
        changes: &[(String, Option<String>)],
    ) -> Result<(), ClientError> {
        let response = self.ask_to_alter(resource_type_of(topic), topic.unwrap_or_default(), changes, true).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        check(&response, topic, result.error_code, result.error_message)
    }

    /// Returns the names of all topics. Unlike [`Self::list_topics`], it includes those that the user may not describe.
    ///
    /// # Errors
    /// Fails if the user may not describe the cluster's settings, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn all_topic_names(&self) -> Result<Vec<String>, ClientError> {
        let request = ListConfigResourcesRequest { resource_types: [resource_type::TOPIC].into() };
        let response = self.cluster().ask(version::LIST_CONFIG_RESOURCES, &request).await?;
        let listed: ListConfigResourcesResponse<'_> = response.decode()?;
        response.check(listed.error_code, None)?;
        Ok(listed.config_resources.iter().map(|resource| resource.resource_name.to_owned()).collect())
    }
}

fn resource_type_of(topic: Option<&str>) -> i8 {
    if topic.is_some() { resource_type::TOPIC } else { resource_type::BROKER }
}

fn check(
    response: &ControlResponse,
    topic: Option<&str>,
    error: KafkaError,
    message: Option<&str>,
) -> Result<(), ClientError> {
    match topic {
        Some(topic) => check_topic(topic, error, message),
        None => response.check(error, message),
    }
}
